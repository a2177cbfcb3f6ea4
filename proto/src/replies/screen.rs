//! Masks a message on its way to the client, and cuts a result that is too large.

use super::{
    Awaited, Reading, RequestKind, lists, occurrences,
    rules::{ReplyRules, ResponseKind},
    size, without_credentials,
};
use crate::{
    mask::{DeclaredHandles, Masked, Quoting, Unsearchable, with_note},
    mcp::{self, Era},
    policy::{Policy, RPC_DENIED, TargetKind},
    scan::{Kind, Object, loose, repair},
};

/// What a message is to the request whose reply it came in.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    Response,
    /// A notification, a question, or a response on a session's stream.
    Other,
}

/// Why a message that is no JSON does not pass.
pub(super) fn unreadable(why: Unsearchable) -> String {
    format!("a message that cannot be masked: {why}")
}

/// The message as the client gets it; `None`: as it is. An error: it must not pass, and nothing takes its place.
#[inline(never)]
pub(super) fn screened(
    message: &[u8],
    relation: Relation,
    rules: &ReplyRules,
    awaited: &Awaited<'_>,
    reading: &mut Reading,
) -> Result<Option<Vec<u8>>, String> {
    let Some(policy) = awaited.policy else {
        return Ok(None);
    };
    let is_result = relation == Relation::Response
        && reading.answer.is_some_and(|(_, kind)| kind == Kind::Result);
    if is_result && matches!(rules.response, ResponseKind::Skills | ResponseKind::Webhook) {
        return Ok(None);
    }
    // Clients read a message that is not UTF-8, so it must be masked, withheld and cut as they would read it.
    let decoded = repair::encoding(message);
    let message = decoded.as_deref().unwrap_or(message);
    let has_definitions = is_result
        && matches!(
            rules.response,
            ResponseKind::Definitions | ResponseKind::EventTypes
        )
        || awaited.request == RequestKind::Stream && lists::is_list(message);
    let changed = if has_definitions {
        masked_definitions(message, policy, rules, awaited.era, reading)
    } else if rules.response.delivers_events() && (is_result || mcp::events::is_push(message)) {
        occurrences::screened(message, policy, rules, reading)
    } else {
        masked_and_cut(message, relation, policy, rules, awaited, reading)
    };
    if policy.shadows_guards() {
        Ok(None)
    } else {
        changed
    }
}

/// A list, or a server's description of itself, belongs to no call and so gets all masks. It is
/// neither cut nor withheld for a find, since no client could start without it.
fn masked_definitions(
    response: &[u8],
    policy: &Policy,
    rules: &ReplyRules,
    era: Era,
    reading: &mut Reading,
) -> Result<Option<Vec<u8>>, String> {
    let masker = policy.masker(&rules.all_masks, &rules.credentials);
    let masked = masker.definitions(response).map_err(unreadable)?;
    note_finds(&masked, reading);
    Ok(masked.bytes.map(|response| {
        Object::edited_valid(&response, |response| {
            response.edit("result", |result| lists::make_private(result, era))
        })
    }))
}

#[inline]
pub(super) fn note_finds(masked: &Masked<'_>, reading: &mut Reading) {
    if !masked.counts.is_empty() {
        let findings = reading.findings();
        findings.found.extend(&masked.counts);
        let acting = masked.denied_by.map(|(mask, _)| mask).or(masked.acting);
        findings.mask = findings
            .mask
            .take()
            .or(acting.map(|mask| mask.rule.clone()));
    }
}

fn masked_and_cut(
    message: &[u8],
    relation: Relation,
    policy: &Policy,
    rules: &ReplyRules,
    awaited: &Awaited<'_>,
    reading: &mut Reading,
) -> Result<Option<Vec<u8>>, String> {
    // A command's log messages and questions arrive with whichever call is open, and may be about another.
    let is_own = relation == Relation::Response || loose::begins_as_progress(message);
    let masks = rules
        .own_masks
        .as_deref()
        .filter(|_| is_own)
        .unwrap_or(&rules.all_masks);
    let is_tool = matches!(rules.response, ResponseKind::Of(TargetKind::Tool, _));
    let tools = rules
        .tools
        .as_deref()
        .map(|tools| tools as &dyn DeclaredHandles);
    let mut masked = policy
        .masker(masks, &rules.credentials)
        .message_of(message, tools)
        .map_err(unreadable)?;
    note_finds(&masked, reading);
    // A notification or a question passes with placeholders: a server would wait for ever for an answer to one that is dropped.
    if let Some((_, label)) = masked.denied_by
        && let Some(response) = loose::read(message)
    {
        reading.findings().is_withheld = true;
        let why = match policy.hides_detail() {
            true => "it contains a value that the policy does not let pass".to_owned(),
            false => format!(
                "it contains a value of the kind `{label}`, which the policy does not let pass"
            ),
        };
        return Ok(Some(withheld(response.id, is_tool, awaited.era, &why)));
    }
    if rules.result_max.is_some() && !policy.shadows_guards() {
        // The reader would not know a credential that is cut in two.
        let message = masked.bytes.as_deref().unwrap_or(message);
        let hidden = without_credentials(message, Quoting::Outside, awaited, &mut reading.findings);
        masked.bytes = hidden.or(masked.bytes);
    }
    if masked.bytes.is_some()
        && let Some(refusal) = refused_skill(message, "a mask would change", rules, awaited)
    {
        reading.findings().is_withheld = true;
        return Ok(Some(refusal));
    }
    let message = masked.bytes.as_deref().unwrap_or(message);
    let noted = masked.bytes.as_deref().map(with_note);
    let note_bytes = noted
        .as_ref()
        .map_or(0, |noted| noted.len() - message.len());
    let exceeded = rules
        .result_max
        .as_ref()
        .filter(|max| message.len() + note_bytes > max.bytes);
    if let Some(max) = exceeded {
        // The note of a resource repeats its URI, which may leave no room for anything else.
        let note_bytes = Some(note_bytes).filter(|bytes| (1..=max.bytes / 2).contains(bytes));
        let room = max.bytes - note_bytes.unwrap_or(0);
        // A text with half of an emoji could not be decoded, and none of it would be kept.
        let repaired = repair::text(message);
        if let Some(response) = Object::read(repaired.as_deref().unwrap_or(message))
            && let Some(cut) = size::cut(&response, room, &rules.response, awaited.era)
        {
            reading.findings().cut = Some((max.rule.clone(), cut.missing_bytes));
            if let Some(refusal) = refused_skill(message, "`result_max` would cut", rules, awaited)
            {
                reading.findings().is_withheld = true;
                return Ok(Some(refusal));
            }
            let noted = note_bytes.map(|_| with_note(&cut.response));
            return Ok(noted.or(Some(cut.response)));
        }
        if note_bytes.is_none() {
            return Ok(masked.bytes);
        }
    }
    Ok(noted)
}

/// The error in the place of a skill's file that a rule would change. A client checks such a file
/// against its digest, and could not tell its user why it differs. `None`: the message is no such
/// file.
fn refused_skill(
    message: &[u8],
    change: &str,
    rules: &ReplyRules,
    awaited: &Awaited<'_>,
) -> Option<Vec<u8>> {
    let ResponseKind::SkillFile(uri) = &rules.response else {
        return None;
    };
    let mut dynamic = rules.dynamic_skills.iter();
    if dynamic.any(|skills| skills.has_file(uri)) {
        return None;
    }
    let response = loose::read(message)?;
    (response.kind == Kind::Result).then(|| {
        let why = format!(
            "{change} this file of a skill, which would then not match its digest. Change the \
             file, or the policy's rule for it"
        );
        withheld(response.id, false, awaited.era, &why)
    })
}

/// The response in the place of one that the client must not have. `why` ends a sentence.
pub fn withheld(id: &[u8], is_tool: bool, era: Era, why: &str) -> Vec<u8> {
    match is_tool {
        true => {
            let text =
                format!("[RESULT WITHHELD] The tool did run, but its result is withheld: {why}.");
            mcp::result(id, size::tool_error(&text, era))
        }
        false => mcp::error(
            Some(id),
            RPC_DENIED,
            &format!("[RESULT WITHHELD] The server did answer, but its answer is withheld: {why}."),
            None,
        ),
    }
}
