//! Lists of tools, prompts and resources, and a server's instructions, as the rules let a client see them.

use super::{
    Awaited, Reading, occurrences,
    rules::{ReplyRules, ResponseKind},
    skills, suggestions,
};
use crate::{
    mcp::{DefinitionKind, Era},
    policy::{
        PageOwner,
        ir::{Target, TargetKind},
    },
    scan::{Object, Value, splice::spelled_like, value::Type},
};
use std::{borrow::Cow, convert::Infallible};

/// The member of a result that is a list, the member of an entry that names it, and what that name stands for.
const LISTS: [(&str, &str, TargetKind); 6] = [
    ("tools", "name", TargetKind::Tool),
    ("prompts", "name", TargetKind::Prompt),
    ("events", "name", TargetKind::Event),
    ("resources", "uri", TargetKind::Resource),
    ("resourceTemplates", "uriTemplate", TargetKind::Resource),
    ("skills", "uri", TargetKind::Resource),
];

/// Keeps a result's definitions for the pins, before anything is changed in them.
pub(super) fn note(result: &[u8], reading: &mut Reading) {
    let keys = Vec::from_iter(Value::new(result).members().map(|(key, _)| key));
    for kind in [
        DefinitionKind::Tool,
        DefinitionKind::Prompt,
        DefinitionKind::Instructions,
    ] {
        // A server that describes itself without instructions may add some later.
        let key = if kind == DefinitionKind::Instructions {
            "capabilities"
        } else {
            kind.key()
        };
        if keys.iter().any(|own| own == key) {
            reading.findings().definitions.push((kind, result.to_vec()));
        }
    }
}

/// A response that the scanner has accepted, after the rules. `None`: it stays as it is. An error: a client could read another
/// list in it than the rules did.
#[inline(never)]
pub(super) fn edited(
    response: &[u8],
    rules: &ReplyRules,
    awaited: &Awaited<'_>,
) -> Result<Option<Vec<u8>>, String> {
    let Some(result) = Value::new(response).get("result") else {
        return Ok(None);
    };
    let mut changes: Vec<(&str, Option<Vec<u8>>)> = Vec::new();
    for (key, name_key, kind) in LISTS {
        // The result of a poll has the same key.
        if kind == TargetKind::Event && rules.response != ResponseKind::EventTypes {
            continue;
        }
        let Some(list) = only_member(result, key)?.filter(|list| list.kind() == Type::Array) else {
            continue;
        };
        let (mut entries, mut is_changed) = (Vec::new(), false);
        for entry in list.elements() {
            let name = only_member(entry, name_key)?.and_then(|name| name.as_str());
            let shown = if key == "skills" {
                skills::shown(entry, rules, awaited)?
            } else {
                let is_template = name_key == "uriTemplate";
                name.and_then(|name| {
                    let target = Target { kind, name: &name };
                    shown(entry.raw(), target, is_template, rules, awaited)
                })
            };
            is_changed |= !matches!(shown, Some(Cow::Borrowed(_)));
            entries.extend(shown);
        }
        if is_changed {
            changes.push((key, Some(array(&entries))));
        }
    }
    if let Some(skill) = only_member(result, "skill")?.filter(|one| one.kind() == Type::Object) {
        match skills::shown(skill, rules, awaited)? {
            Some(Cow::Borrowed(_)) => {}
            changed => changes.push(("skill", changed.map(Cow::into_owned))),
        }
    }
    let key = DefinitionKind::Instructions.key();
    if let (Some(pins), Some(text)) = (&rules.pins, only_member(result, key)?)
        && text.kind() != Type::Null
        && !pins.accepts(DefinitionKind::Instructions, "", text.raw())
    {
        changes.push((key, None));
    }
    if let Some(policy) = awaited.policy.filter(|_| rules.has_sections)
        && let Some(resources) = policy.section(TargetKind::Resource)
        && let Some(completion) = only_member(result, "completion")?
    {
        let params = if let ResponseKind::Suggestions(params) = &rules.response {
            params.as_deref()
        } else {
            None
        };
        let shown = suggestions::filtered(completion, params, resources);
        changes.extend(shown.map(|shown| ("completion", Some(shown))));
    }
    let change = |result: &mut Object<'_>| {
        for (key, list) in &changes {
            match list {
                Some(list) => result.set(key, list.clone()),
                None => result.remove(key),
            }
        }
        make_private(result, awaited.era);
    };
    Ok((!changes.is_empty())
        .then(|| Object::edited_valid(response, |response| response.edit("result", change))))
}

/// Keeps a result that now depends on its caller out of shared caches.
pub(super) fn make_private(result: &mut Object<'_>, era: Era) {
    if era == Era::Modern || result.get("cacheScope").is_some() {
        result.set_text("cacheScope", "private");
    }
}

/// Whether a response whose request is not known has a list, and nothing that a list would lack.
pub(super) fn is_list(response: &[u8]) -> bool {
    let Some(result) = Value::new(response).get("result") else {
        return false;
    };
    let mut keys = result.members().map(|(key, _)| key).filter(|key| {
        !matches!(
            &**key,
            "nextCursor" | "_meta" | "resultType" | "ttlMs" | "cacheScope"
        )
    });
    let is_of_list = |key: Cow<'_, str>| {
        !matches!(&*key, "skills" | "events") && LISTS.iter().any(|list| list.0 == key)
    };
    keys.next().is_some_and(is_of_list) && keys.next().is_none()
}

pub(super) fn array(elements: &[Cow<'_, [u8]>]) -> Vec<u8> {
    [b"[", &elements.join(&b',')[..], b"]"].concat()
}

pub(super) fn only_member<'v>(
    object: Value<'v>,
    key: &'v str,
) -> Result<Option<Value<'v>>, String> {
    let exact = object.get(key);
    match spelled_like(object, key).count() > usize::from(exact.is_some()) {
        true => Err(format!("a list with another spelling of `{key}`")),
        false => Ok(exact),
    }
}

/// An entry as the client sees it. `None`: it is left out.
fn shown<'e>(
    entry: &'e [u8],
    target: Target<'_>,
    is_template: bool,
    rules: &ReplyRules,
    awaited: &Awaited<'_>,
) -> Option<Cow<'e, [u8]>> {
    let pinned = match target.kind {
        TargetKind::Tool => Some(DefinitionKind::Tool),
        TargetKind::Prompt => Some(DefinitionKind::Prompt),
        TargetKind::Resource | TargetKind::Event => None,
    };
    if rules
        .pins
        .as_ref()
        .zip(pinned)
        .is_some_and(|(pins, kind)| !pins.accepts(kind, target.name, entry))
    {
        return None;
    }
    let policy = awaited.policy;
    let section = policy
        .filter(|_| rules.has_sections && target.kind != TargetKind::Tool)
        .and_then(|policy| policy.section(target.kind));
    let is_directory = || {
        let media_type = Value::new(entry).get("mimeType");
        target.kind == TargetKind::Resource
            && media_type.and_then(|text| text.as_str()).as_deref() == Some("inode/directory")
    };
    let closure = section.and_then(|section| {
        if is_template {
            section.template_closure(target.name)
        } else if is_directory() {
            section.directory_closure(target.name)
        } else {
            section.closure(target.name)
        }
    });
    let owner = |policy: &_| {
        let pages = rules.pages.as_ref();
        Ok::<_, Infallible>(pages.map_or(PageOwner::None, |pages| pages.owner(target.name, policy)))
    };
    if let Some(policy) = policy
        && rules.has_sections
        && target.kind == TargetKind::Resource
        && !is_template
        && let Ok(Some(_)) = policy.page_denial(target.name, owner)
    {
        return None;
    }
    let overrides = rules
        .overrides
        .as_ref()
        .filter(|_| target.kind == TargetKind::Tool);
    if closure.is_some() || overrides.is_some_and(|overrides| overrides.is_displaced(target.name)) {
        return None;
    }
    let listed = policy
        .filter(|_| target.kind != TargetKind::Resource)
        .and_then(|policy| policy.listed_definition(target, entry));
    if target.kind == TargetKind::Event {
        let entry = listed.map_or(Cow::Borrowed(entry), Cow::Owned);
        return occurrences::with_allowed_modes(entry, target, rules, policy?);
    }
    let overridden = overrides
        .and_then(|overrides| overrides.applied(target.name, listed.as_deref().unwrap_or(entry)));
    Some(
        overridden
            .or(listed)
            .map_or(Cow::Borrowed(entry), Cow::Owned),
    )
}
