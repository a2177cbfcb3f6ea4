//! A call that a policy holds: what its yes covers, what people are asked, and what their answers mean for it.
//!
//! If a call matches two rules, and approving under one also satisfies the other, they share one
//! approval. Rules that name different people get one each.
//!
//! Arguments of over 16 KiB stay out of the Raft log. The node that received the call keeps them,
//! up to 256 MiB in all, and lists show only their beginning, with `is_excerpt`. If that node has
//! gone, the call cannot be approved until the agent repeats it.

use super::{
    arguments::{SHOWN_BYTES_MAX, canonical, excerpt, shown, spelled_out},
    extras::{EXTRAS_BYTES_MAX, Extras, with_extras},
    inquiry::{DoubtedTool, Inquiry},
    notice::Notice,
    progress::{Confirmation, ForwardedCall, Progress, WrongState},
};
use crate::{
    mcp::Named,
    policy::{BASELINE_RULE, Code, Denial, Hold, POSTURE_RULE, Policy, ir::Asked},
    scan::Envelope,
};
use proto_ledger::{
    approval::{
        self, ARGUMENTS_BYTES_MAX, Approval, ApprovalId, Fingerprint, State, TEXT_BYTES_MAX, Terms,
        WholeArguments,
    },
    id::NodeId,
};
use std::{borrow::Cow, sync::Arc};

/// The hashes that `proto` has no library for.
pub trait Hashes {
    /// Under a secret, so that nobody can test a guess at hidden arguments. Different lists of parts have different hashes.
    fn keyed(&self, parts: &[&[u8]]) -> [u8; 32];
    fn sha256(bytes: &[u8]) -> [u8; 32];
}

/// Who calls which server.
#[derive(Clone)]
pub struct Origin<'a> {
    pub server: &'a str,
    pub grant: &'a str,
    pub label: Option<&'a str>,
    pub person: Option<&'a str>,
    /// The key of the person's account.
    pub account: Option<&'a str>,
    /// The headers that the server gets from the request and from claims.
    pub headers: Vec<(&'a str, &'a str)>,
}

/// What the names in an [`Origin`] stand for at the moment. See [`Terms`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setting {
    pub node: NodeId,
    pub grant_key: [u8; 32],
    pub target: u64,
}

impl Origin<'_> {
    /// Tells a call from all others, whatever the policy says about it. Its extras are left out, so
    /// that a client which repeats the call with a renewed credential is asked anew, not rejected.
    pub fn digest(&self, call: &Envelope<'_>, hashes: &impl Hashes) -> Fingerprint {
        let (name, arguments) = name_and_arguments(call);
        Fingerprint(hashes.keyed(&[
            self.server.as_bytes(),
            self.grant.as_bytes(),
            self.person.unwrap_or_default().as_bytes(),
            name.as_bytes(),
            &canonical(arguments.as_deref()),
        ]))
    }
}

/// What people are shown as the tool and its arguments. For anything else, the method
/// stands in the tool's place.
fn name_and_arguments<'m>(call: &'m Envelope<'_>) -> (Cow<'m, str>, Option<Cow<'m, [u8]>>) {
    let name = call.name.as_deref().unwrap_or_default();
    match call.method {
        "resources/read" => (
            call.method.into(),
            Some(
                serde_json::json!({ "uri": call.uri })
                    .to_string()
                    .into_bytes()
                    .into(),
            ),
        ),
        _ if matches!(call.mcp_method().names(), Named::Prompt | Named::Event) => (
            format!("{} {name}", call.method).into(),
            call.arguments.map(Cow::Borrowed),
        ),
        _ => (name.into(), call.arguments.map(Cow::Borrowed)),
    }
}

#[derive(Clone, Debug)]
pub struct HeldCall {
    pub digest: Fingerprint,
    /// The message as the rules have read it.
    pub request: Arc<[u8]>,
    setting: Setting,
    confirmation: Option<Inquiry>,
    pub approvals: Vec<Inquiry>,
    /// It would bring its server a `requestState`, or answers to questions.
    has_state: bool,
    /// `denial_detail: code`
    pub hides_rule: bool,
}

/// What a held call needs next.
#[derive(Debug)]
pub enum Need<'a> {
    /// It answers its server's question, if this claim can still be taken.
    Claim(u128),
    /// A yes of the client's user.
    Confirmation(&'a Inquiry),
    /// All of its approvals, of which there may be none.
    Approvals,
    /// Nothing helps.
    Denied(Notice),
}

/// What the approvals of a call mean together.
#[derive(Debug, PartialEq, Eq)]
pub enum Standing {
    Approved,
    /// This one is open. The notice is for an agent that cannot wait for it.
    Open(ApprovalId, Notice),
    /// This one is refused, used or expired.
    Over(ApprovalId, Notice),
}

impl HeldCall {
    /// Denies a call that is too large to be shown.
    pub fn new<H: Hashes>(
        hold: &Hold<'_>,
        call: &Envelope<'_>,
        policy: &Policy,
        origin: &Origin<'_>,
        setting: Setting,
        hashes: &H,
    ) -> Result<Self, Denial<'static>> {
        let (name, sent) = name_and_arguments(call);
        let tool = spelled_out(&name);
        let too_large = |what: &str, bytes_max: usize| {
            let rule = hold
                .questions
                .first()
                .map_or("(gateway)", |first| first.rule);
            let message = format!(
                "This call needs a person's approval, and is too large to be shown to one (over {bytes_max} bytes{what}): \
                 send less at a time"
            );
            Denial::new(Code::Approval, rule.to_owned(), message)
        };
        let extras = Extras::of(call, &origin.headers);
        let shown_extras = extras
            .as_ref()
            .map(|extras| {
                let shown = extras.shown();
                shown.ok_or_else(|| too_large(" beside its arguments", EXTRAS_BYTES_MAX))
            })
            .transpose()?;
        let arguments = shown(sent.as_deref(), &hold.hidden())
            .map(|arguments| with_extras(shown_extras.as_deref(), arguments))
            .filter(|arguments| arguments.len() <= SHOWN_BYTES_MAX && tool.len() <= TEXT_BYTES_MAX)
            .ok_or_else(|| too_large("", SHOWN_BYTES_MAX))?;
        let whole = (arguments.len() > ARGUMENTS_BYTES_MAX).then(|| Arc::<str>::from(&*arguments));
        let whole_arguments = whole.as_ref().map(|text| WholeArguments {
            sha256: H::sha256(text.as_bytes()),
            bytes: text.len() as u64,
        });
        let arguments = if whole.is_some() {
            // The whole text hides all that must be hidden.
            excerpt(Some(arguments.as_bytes()), &[])
        } else {
            arguments
        };
        let mut held = Self {
            digest: origin.digest(call, hashes),
            request: call.raw.into(),
            setting,
            confirmation: None,
            approvals: Vec::new(),
            has_state: call.request_state || call.input_responses.is_some(),
            hides_rule: policy.hides_detail(),
        };
        let bounded = |text: &str| text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
        let whole_call = extras.map_or(held.digest.0, |extras| {
            hashes.keyed(&[b"extras", &held.digest.0, &extras.canonical()])
        });
        for question in &hold.questions {
            let target = setting.target.to_le_bytes();
            let covered = [&whole_call, question.meaning.as_bytes(), &target];
            // An approval has the target among its terms. A confirmation has only its fingerprint.
            let covered = if question.asked == Asked::User {
                &covered[..]
            } else {
                &covered[..2]
            };
            let inquiry = Inquiry {
                fingerprint: Fingerprint(hashes.keyed(covered)),
                terms: Terms {
                    node: setting.node,
                    grant_key: setting.grant_key,
                    target: setting.target,
                    whole_arguments,
                    excluded_account: origin
                        .account
                        .filter(|_| question.excludes_caller)
                        .map(bounded),
                    counts_accounts: question.counts_accounts,
                },
                excludes_caller: question.excludes_caller,
                whole_arguments: whole.clone(),
                question: Arc::new(approval::Question {
                    grant: bounded(origin.grant),
                    label: origin.label.map(bounded),
                    person: origin.person.map(bounded),
                    server: bounded(origin.server),
                    tool: tool.clone(),
                    policy: bounded(&policy.name),
                    rule: bounded(question.rule),
                    message: bounded(&question.message),
                    arguments: arguments.clone(),
                    by: question.by.to_vec(),
                    needs: question.needs,
                }),
                prompt: bounded(&question.prompt),
                life_ms: question.expires_ms,
                doubt: None,
                advice: None,
            };
            match question.asked {
                Asked::User => held.confirmation = Some(inquiry),
                Asked::Approvers => held.approvals.push(inquiry),
            }
        }
        Ok(held)
    }

    /// Adds a sentence to what approvers read.  The approval does not depend on it.
    pub fn tell_approvers(&mut self, sentence: &str) {
        for inquiry in &mut self.approvals {
            let message = &mut Arc::make_mut(&mut inquiry.question).message;
            let room = TEXT_BYTES_MAX
                .saturating_sub(sentence.len() + 2)
                .max(TEXT_BYTES_MAX / 2);
            *message = format!(
                "{}. {sentence}",
                message[..message.floor_char_boundary(room)].trim_end_matches(['.', ' '])
            );
            message.truncate(message.floor_char_boundary(TEXT_BYTES_MAX));
        }
    }

    /// Offers to settle a doubt in a posture's question. A question that a written rule asks too
    /// has that rule's name and gets no offer, because it would be asked again.
    pub fn offer_to_settle(&mut self, doubt: DoubtedTool, advice: String) {
        let mut all = self.confirmation.iter_mut().chain(&mut self.approvals);
        if let Some(inquiry) =
            all.find(|own| [POSTURE_RULE, BASELINE_RULE].contains(&&*own.question.rule))
        {
            inquiry.doubt = Some(doubt);
            inquiry.advice = Some(advice);
        }
    }

    /// Gives each question a sentence for whoever answers it, in the place of other advice.
    pub fn advise(&mut self, advice: impl Fn(&approval::Question) -> String) {
        if let Some(inquiry) = &mut self.confirmation {
            inquiry.prompt += &format!("\n{}", advice(&inquiry.question));
        }
        for inquiry in &mut self.approvals {
            inquiry.advice = Some(advice(&inquiry.question));
        }
    }

    /// Turns a posture's question into an approval if the client has shown it to nobody.
    pub fn escalate_if_unseen(&mut self, progress: &Progress) {
        let is_unseen = |inquiry: &mut Inquiry| {
            progress.is_unseen
                && progress.confirmation == Some((inquiry.fingerprint, Confirmation::Declined))
                && [POSTURE_RULE, BASELINE_RULE].contains(&&*inquiry.question.rule)
        };
        // The fingerprints keep their order, by which a clearance knows its call.
        self.approvals
            .splice(..0, self.confirmation.take_if(is_unseen));
    }

    fn fingerprints(&self) -> Vec<Fingerprint> {
        let all = self.confirmation.iter().chain(&self.approvals);
        all.map(|inquiry| inquiry.fingerprint).collect()
    }

    /// The rule that audit lines name.
    pub fn rule(&self) -> &str {
        let mut all = self.approvals.iter().chain(&self.confirmation);
        all.next().map_or("(gateway)", |first| &first.question.rule)
    }

    /// `can_confirm`: the client shows forms to its user, and can be asked now.
    pub fn need(&self, progress: &Progress, can_confirm: bool) -> Result<Need<'_>, WrongState> {
        match &progress.sequel {
            Some(sequel) if sequel.cleared == self.fingerprints() => {
                return Ok(Need::Claim(sequel.claim));
            }
            // Another state could bring the server what the person has not seen.
            None if !self.has_state => {}
            Some(_) | None => return Err(WrongState),
        }
        let Some(inquiry) = &self.confirmation else {
            return Ok(Need::Approvals);
        };
        let rule = inquiry.question.rule.as_str();
        let answer = progress.confirmation;
        Ok(
            match answer.filter(|(asked, _)| *asked == inquiry.fingerprint) {
                Some((_, Confirmation::Accepted)) => Need::Approvals,
                Some((_, Confirmation::Declined)) => {
                    Need::Denied(Notice::refused(rule, None, "the user", ""))
                }
                Some((_, Confirmation::Asked)) | None if can_confirm => Need::Confirmation(inquiry),
                Some((_, Confirmation::Asked)) | None => {
                    let message = "This call needs its user's confirmation, and this client cannot be asked for one \
                               (it does not offer elicitation)";
                    Need::Denied(Denial::new(Code::Approval, rule, message).into())
                }
            },
        )
    }

    /// `approvals` are those of this call, in its order. `names_them`: the agent may know their ids.
    pub fn standing(&self, approvals: &[Approval], names_them: bool) -> Standing {
        let mut standing = Standing::Approved;
        for (inquiry, approval) in self.approvals.iter().zip(approvals) {
            let (rule, message) = (&inquiry.question.rule, &inquiry.question.message);
            let id = names_them.then(|| approval.id.to_string());
            let id = id.as_deref();
            let notice = match approval.state {
                State::Approved => continue,
                State::Open => {
                    if standing == Standing::Approved {
                        let executed_ms = approval.details.repeats.map(|repeat| repeat.used_ms);
                        let notice =
                            Notice::open(rule, message, id, approval.until_ms, executed_ms);
                        standing = Standing::Open(approval.id, notice);
                    }
                    continue;
                }
                State::Refused => match approval.refusal() {
                    Some(answer) => Notice::refused(rule, id, &answer.by, &answer.note),
                    None => Notice::refused(rule, id, "an approver", ""),
                },
                State::Used => Notice::used(rule, id),
                State::Expired => Notice::expired(rule, id),
            };
            return Standing::Over(approval.id, notice);
        }
        standing
    }

    /// For the reply of its server, once it is forwarded.
    pub fn forwarded(&self, progress: &Progress) -> ForwardedCall {
        ForwardedCall {
            call: self.digest,
            cleared: self.fingerprints(),
            progress: progress.clone(),
        }
    }
}

/// The questions that people have answered with a yes, for one decision about their call. The default has none.
#[derive(Debug, Default)]
pub struct Clearance(Option<(Vec<Fingerprint>, Setting)>);

impl Clearance {
    /// For a call whose every yes is spent.
    pub fn of(call: &HeldCall) -> Self {
        Self(Some((call.fingerprints(), call.setting)))
    }

    /// Whether exactly the questions of this call were answered.
    pub fn covers(&self, call: &HeldCall) -> bool {
        self.0 == Self::of(call).0
    }
}
