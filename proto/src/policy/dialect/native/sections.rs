//! `resources`, `prompts` and `events`.

use super::{Allow, Rules, entry};
use crate::{
    doc::{Entries, Spanned},
    mask::MaskSide,
    policy::{
        dialect::{Diagnostics, below, names},
        ir::{Amount, Policy, SourceLocation, Subject, TargetKind, Tool, Unlisted},
        path::Path,
        uri,
    },
};
use schemars::JsonSchema;
use serde::Deserialize;

/// Rules for `resources/read`. What they always deny is not listed, completed or subscribed to.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ResourcesIn {
    /// What happens to a resource that is not listed under `uris`. Required.
    default: Allow,
    /// Rules by URI, with `*`. All entries that match apply. Conditions and limits can read
    /// `args.uri`. Default: none.
    #[serde(default)]
    uris: Entries<Rules>,
}

/// Rules for `prompts/get`. What they always deny is not listed or completed.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct PromptsIn {
    /// What happens to a prompt that is not listed under `names`. Required.
    default: Allow,
    /// Rules by name, with `*`. All entries that match apply. Default: none.
    #[serde(default)]
    names: Entries<Rules>,
}

/// Rules for `events/poll`, `events/stream` and `events/subscribe`. What they always deny is not
/// listed.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct EventsIn {
    /// What happens to an event that is not listed under `names`. Required.
    default: Allow,
    /// Rules by name, with `*`. All entries that match apply. Default: none.
    #[serde(default)]
    names: Entries<Rules>,
}

pub(super) fn resources(
    read: ResourcesIn,
    whole: &Policy,
    diagnostics: &mut Diagnostics,
) -> Box<Policy> {
    let one = |(name, rules): (Spanned<String>, Rules)| {
        let place = SourceLocation::new(name.at, below("/resources/uris", &name.value));
        let uri = match pattern(&name) {
            Ok(uri) => uri,
            Err(why) => {
                diagnostics.error(name.at, place.pointer.as_str(), why);
                name.value
            }
        };
        if let Some(doubt) = doubt(&uri) {
            diagnostics.warning(place.at, place.pointer.as_str(), doubt);
        }
        let mut entry = entry(uri, rules, place, diagnostics);
        for lifted in &mut entry.instead_of {
            if let Ok(decoded) = pattern(lifted) {
                *lifted = decoded;
            }
        }
        check_arguments(&entry, diagnostics);
        entry
    };
    section(
        TargetKind::Resource,
        read.default,
        read.uris.0.into_iter().map(one).collect(),
        whole,
    )
}

pub(super) fn prompts(
    read: PromptsIn,
    whole: &Policy,
    diagnostics: &mut Diagnostics,
) -> Box<Policy> {
    let entries = by_name("/prompts/names", read.names, diagnostics);
    section(TargetKind::Prompt, read.default, entries, whole)
}

pub(super) fn events(read: EventsIn, whole: &Policy, diagnostics: &mut Diagnostics) -> Box<Policy> {
    let entries = by_name("/events/names", read.names, diagnostics);
    section(TargetKind::Event, read.default, entries, whole)
}

fn by_name(pointer: &str, entries: Entries<Rules>, diagnostics: &mut Diagnostics) -> Vec<Tool> {
    let one = |(name, rules): (Spanned<String>, Rules)| {
        let place = SourceLocation::new(name.at, below(pointer, &name.value));
        names::check(&name, name.at, &place.pointer, diagnostics);
        entry(name.value, rules, place, diagnostics)
    };
    entries.0.into_iter().map(one).collect()
}

/// What stands for a section that the document leaves out. `None`: all of its kind pass.
pub(super) fn inherited(kind: TargetKind, whole: &Policy) -> Option<Box<Policy>> {
    if whole.unlisted == Unlisted::Allow {
        return None;
    }
    let mut section = section(kind, Allow::Deny, Vec::new(), whole);
    section.is_inherited = true;
    Some(section)
}

fn section(kind: TargetKind, default: Allow, tools: Vec<Tool>, whole: &Policy) -> Box<Policy> {
    Box::new(Policy {
        kind,
        tools,
        shadow: whole.shadow,
        terse: whole.terse,
        ..Policy::new(whole.dialect, default.unlisted())
    })
}

/// A pattern in the form in which URIs are compared with it.
fn pattern(written: &str) -> Result<String, String> {
    if written.contains(['{', '}']) {
        return Err(format!(
            "write `*` in the place of a template's variables: {}",
            uri::template_as_glob(written)
        ));
    }
    if written.contains(", ") || written.matches("://").count() > 1 && written.contains([',', ' '])
    {
        return Err("these are several URIs in one: give each an entry of its own".into());
    }
    // Such a pattern stands for any scheme.
    let any_scheme = if written.starts_with('*') && !written.contains(':') {
        "*:"
    } else {
        ""
    };
    let with_scheme = format!("{any_scheme}{written}");
    let decoded = uri::decoded(&with_scheme)
        .map_err(|why| format!("this pattern {why}, so it matches no URI that passes"))?;
    let on_web = decoded
        .strip_prefix("https://")
        .or(decoded.strip_prefix("http://"));
    on_web
        .and_then(|rest| uri::overreach(rest.split('/').next()?))
        .map_or(Ok(()), Err)?;
    Ok(decoded[any_scheme.len()..].to_owned())
}

/// Why a pattern probably covers less than its author means.
fn doubt(pattern: &str) -> Option<&'static str> {
    if pattern
        .strip_prefix("file://")
        .is_some_and(|rest| !rest.starts_with(['/', '*']) && !rest.starts_with("localhost/"))
    {
        return Some(
            "behind two slashes stands a host: for a path write three, as in file:///srv/docs/*",
        );
    }
    if pattern.ends_with("/.*") && pattern.matches('*').count() == 1 {
        return Some(
            "this is no regular expression, so it covers only names that begin with a dot: write `/*`, or `/.**` if those are meant",
        );
    }
    if uri::is_bare_site(pattern) {
        return Some(uri::BARE_SITE);
    }
    pattern
        .ends_with('/')
        .then_some("this covers the folder's own URI and nothing in it: end it with `/*`")
}

/// A request for a resource has its URI and no other arguments.
fn check_arguments(entry: &Tool, diagnostics: &mut Diagnostics) {
    let is_other = |path: &Path| path.as_str() != "args.uri";
    for step in &entry.steps {
        let in_condition =
            step.what.conditions().iter().any(
                |condition| matches!(&condition.subject, Subject::Args(path) if is_other(path)),
            );
        let in_limit = step.what.limit().is_some_and(|limit| {
            limit.key_paths().iter().any(is_other) || matches!(limit.amount, Amount::From(_))
        });
        if in_condition || in_limit {
            diagnostics.error(
                step.place.at,
                step.place.pointer.as_str(),
                "a resource has no arguments: the only path here is args.uri",
            );
        }
    }
    let mut scans = entry.guards.scans.iter();
    if !entry.guards.set.is_empty()
        || scans.any(|scan| scan.side == MaskSide::Args)
        || entry
            .guards
            .masks
            .iter()
            .any(|mask| mask.side == MaskSide::Args)
    {
        diagnostics.error(
            entry.place.at,
            entry.place.pointer.as_str(),
            "a resource has no arguments to set, to mask or to scan",
        );
    }
}
