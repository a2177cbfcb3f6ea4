//! Whether a change of the cluster makes a view that can be activated here: checked before the change is proposed.

use super::{
    builder::{ViewBuilder, WHY_MAX},
    imported,
};
use daemon_base::view::{Grant, Server, Unresolved, View};
use daemon_config::{
    FileProblem, Loaded, PATTERN_BYTES_MAX, Surroundings, documents::StoredGrant, hidden_grants,
    overlaps, resource,
};
use proto::{
    admin::{
        control::{a_kind, kind_word},
        sentences::UNUSABLE_DOCUMENT,
    },
    doc::{ProblemKind, Severity},
    grant::without_tokens,
};
use proto_ledger::{
    control::{Change, Control, Kind, Refusal},
    limit::ledger::Bounds,
};
use std::collections::HashSet;

/// Why a change is not proposed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Objection {
    /// The document has errors, each a line with its place.
    #[error("{UNUSABLE_DOCUMENT}\n{0}")]
    Unreadable(String),
    /// The name is in this node's files.
    #[error("{0}")]
    Taken(String),
    /// Others would no longer resolve.
    #[error("{0}")]
    Needed(String),
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error("the gateway is stopping")]
    Stopping,
}

/// A warning or a note about changes that can be made.
#[derive(Debug, PartialEq, Eq)]
pub struct Remark {
    pub severity: Severity,
    pub line: String,
}

impl Remark {
    pub(super) fn warning(line: String) -> Self {
        Self {
            severity: Severity::Warning,
            line,
        }
    }
}

/// Most documents whose problems are reported at once.
const REPORTED_MAX: usize = 50;

/// Checks changes against what this node knows: its files, and the cluster so far. Returns remarks.
pub(super) fn check_changes(
    mut builder: ViewBuilder,
    files: &Loaded,
    control: &Control,
    active: Option<&View>,
    changes: &[Change],
) -> Result<Vec<Remark>, Objection> {
    let changed: HashSet<(Kind, &str)> = changes.iter().map(|c| (c.kind, &*c.name)).collect();
    let mut pattern_bytes =
        builder.pattern_bytes_beside(|name| changed.contains(&(Kind::Policy, name)));
    let objections = changes
        .iter()
        .filter_map(|change| check_document(files, control, change, &mut pattern_bytes).err());
    match &objections.take(REPORTED_MAX).collect::<Vec<_>>()[..] {
        [] => {}
        [one] => return Err(one.clone()),
        several => {
            let lines = several.iter().map(|objection| match objection {
                Objection::Unreadable(why) => why.clone(),
                other => other.to_string(),
            });
            return Err(Objection::Unreadable(lines.collect::<Vec<_>>().join("\n")));
        }
    }
    let before = match active {
        Some(view) if view.control == control.version() => view.unresolved.clone(),
        _ => builder.build(files, control, 0).unresolved,
    };
    let mut next = control.clone();
    for change in changes {
        let unconditional = Change {
            expect: None,
            ..change.clone()
        };
        next.apply(&unconditional, 0)?;
    }
    let after = builder.build(files, &next, 0);
    let was: HashSet<(Kind, &str)> = before.iter().map(key).collect();
    let own = after.unresolved.iter();
    let own = own.filter(|u| changed.contains(&key(u))).take(REPORTED_MAX);
    let mut own: Vec<String> = own.flat_map(placed_reasons).collect();
    let grants = after
        .with_who()
        .filter(|grant| changed.contains(&(Kind::Grant, &*grant.id)));
    own.extend(
        grants
            .filter_map(|grant| futile_revocation(grant, files, control))
            .take(REPORTED_MAX),
    );
    if !own.is_empty() {
        return Err(Objection::Unreadable(own.join("\n")));
    }
    let broken: Vec<&Unresolved> = after
        .unresolved
        .iter()
        .filter(|unresolved| !was.contains(&key(unresolved)))
        .collect();
    if let Some(first) = broken.first() {
        let names: Vec<_> = broken.iter().take(5).map(|u| place(u)).collect();
        let more = broken.len().saturating_sub(names.len());
        let more = if more > 0 {
            format!(" and {more} more")
        } else {
            String::new()
        };
        return Err(Objection::Needed(format!(
            "{}{more} would no longer be active ({}): change or revoke that first",
            names.join(", "),
            first.why.join("; ")
        )));
    }
    let (limits, most) = (limits(&after), Bounds::default().limits_max);
    if limits > most {
        return Err(Objection::Unreadable(format!(
            "with it this node would have {limits} limits; a cluster takes {most}"
        )));
    }
    let remarks = changes
        .iter()
        .flat_map(|c| builder.remarks(c.kind, &c.name))
        .map(|found| Remark {
            severity: found.problem.severity,
            line: found.to_string(),
        });
    let sets = after
        .access
        .iter()
        .filter(|set| changed.contains(&(Kind::Access, &set.name)));
    let sets = sets.map(|set| (Kind::Access, &set.name, &set.unmatched[..]));
    let grants = changes.iter().filter(|change| change.kind == Kind::Grant);
    let grants = grants.map(|own| (Kind::Grant, &own.name, builder.unmatched(&own.name)));
    let unmatched = sets.chain(grants).flat_map(|(kind, name, patterns)| {
        let place = resource::place(kind, name);
        let warning = move |pattern| format!("{place}: warning: `{pattern}` matches no server");
        patterns.iter().map(warning)
    });
    let mut unknown_names =
        &after.unknown_approvers() - &active.map(View::unknown_approvers).unwrap_or_default();
    let policies = changes.iter().filter(|change| change.kind == Kind::Policy);
    for document in policies.filter_map(|change| builder.policy(&change.name)) {
        unknown_names
            .extend(after.unknown_approvers_of(&document.name, document.loaded.policy.approvers()));
        unknown_names.extend(after.unlinked_approvers(&document.name, &document.loaded.policy));
        let uses = proto::policy::Uses::of(&document.loaded.policy);
        unknown_names.extend(after.unknown_outsiders(&document.name, &uses));
    }
    let unknown_names = unknown_names
        .into_iter()
        .map(|why| format!("warning: {why}"));
    let for_everyone = after.grants_of_people().filter(|grant| {
        let is_changed = changed.contains(&(Kind::Grant, &*grant.id));
        is_changed && !grant.revoked && grant.who.iter().any(|who| who.is_everyone())
    });
    let public = for_everyone.filter_map(|grant| {
        let place = resource::place(Kind::Grant, &grant.id);
        Some(format!(
            "{place}: warning: {}",
            daemon_config::public_provider(&after.auth)?
        ))
    });
    let warnings = unmatched
        .chain(unknown_names)
        .chain(public)
        .map(Remark::warning);
    let has_sets = changes.iter().any(|change| change.kind == Kind::Access);
    let is_changed = |grant: &Grant| has_sets || changed.contains(&(Kind::Grant, &*grant.id));
    let hidden = hidden_grants::notes(&after, is_changed, |id| builder.rank(id));
    // Temporary access relies on such an end, so it is a note, which `check --strict` accepts.
    let ends = hidden_grants::widening_ends(&after, is_changed);
    let is_stored = |grant: &Grant| changed.contains(&(Kind::Grant, &*grant.id));
    let overlapping = overlaps::notes(&after, is_stored, daemon_base::clock::now().unix_ms);
    let notes = overlapping
        .into_iter()
        .chain(ends)
        .chain(hidden)
        .map(|(id, note)| Remark {
            severity: Severity::Note,
            line: format!("{}: note: {note}", resource::place(Kind::Grant, id)),
        });
    Ok(remarks.chain(warnings).chain(notes).collect())
}

/// Why a revocation or a restriction would match nobody. A stored grant may go on naming an issuer that has been removed.
fn futile_revocation(grant: &Grant, files: &Loaded, control: &Control) -> Option<String> {
    let who = grant
        .who
        .as_ref()
        .filter(|_| grant.revoked || grant.terms.restricts)?;
    let issuer = daemon_config::unknown_issuer(who, &files.view.auth)?;
    let stored = control
        .get(Kind::Grant, &grant.id)
        .and_then(StoredGrant::of);
    let before = stored.and_then(|stored| stored.who());
    let is_new = before.is_none_or(|who| !who.values("iss").iter().any(|name| **name == *issuer));
    let place = resource::place(Kind::Grant, &grant.id);
    let verb = if grant.revoked {
        "revokes"
    } else {
        "restricts"
    };
    is_new.then(|| format!("{place}: `{issuer}` is no issuer of `auth`, so this {verb} nobody: correct `iss`, or leave it out"))
}

/// Checks one change by itself. `pattern_bytes` is the memory of the other policies' patterns, and grows by its own.
fn check_document(
    files: &Loaded,
    control: &Control,
    change: &Change,
    pattern_bytes: &mut usize,
) -> Result<(), Objection> {
    let (word, a_kind) = (kind_word(change.kind), a_kind(change.kind));
    let (kind, name) = (change.kind, &change.name);
    if kind == Kind::Stop {
        let why = "stops are changed by `tollgate stop` and `tollgate resume`";
        return Err(Objection::Unreadable(why.to_owned()));
    }
    if !daemon_base::view::is_name(name) {
        let message = format!("`{name}`: the name of {a_kind} is 1 to 64 of A-Z a-z 0-9 _ . -");
        return Err(Objection::Unreadable(message));
    }
    if let Some(body) = change
        .body
        .as_ref()
        .filter(|_| kind == Kind::Grant && control.get(kind, name).is_none())
        && let text = format!("{name} {}", String::from_utf8_lossy(body))
        && without_tokens(&text) != text
    {
        let why = "viewers can read a grant, so its id, label and claims must not contain a token";
        return Err(Objection::Unreadable(why.to_owned()));
    }
    let stored = control.get(kind, name).and_then(|own| own.body.as_deref());
    let present = control.get(kind, name).and_then(StoredGrant::of);
    let new = StoredGrant::put_by(change);
    let replaced = new.as_ref().and_then(StoredGrant::replaced_token);
    let is_copy = replaced.is_some_and(|token| {
        present.as_ref().and_then(StoredGrant::replaced_token) == Some(token)
            || imported::is_replaceable(&files.view, name, token)
    });
    let now_ms = daemon_base::clock::now().unix_ms;
    if let Some((new, token)) = new.as_ref().zip(replaced)
        && let Some(original) = imported::original(&files.view, name, token)
        && let Some(end) = imported::outlasts(original, present.as_ref(), new, now_ms)
        && let Some(place) = files.grant_places.get(name)
    {
        return Err(Objection::Taken(format!(
            "the grant `{name}` ends at {end} by its `expires` in {place}: change or remove that first"
        )));
    }
    if kind == Kind::Grant
        && stored.is_none()
        && let Some(place) = files.grant_places.get(name).filter(|own| own.is_kept)
    {
        return Err(Objection::Taken(format!(
            "the grant `{name}` is a revocation or a restriction that stays in force while {} is empty: write `[]` into that file, and reload",
            place.file
        )));
    }
    if change.body.is_some() && files.has(kind, name) && !is_copy {
        return Err(Objection::Taken(format!(
            "{a_kind} `{name}` is in this node's files: give it another name, or remove it from the files first"
        )));
    }
    if change.body.is_none() && control.get(kind, name).is_none() && files.has(kind, name) {
        let change = match files.grant_places.get(name).filter(|_| kind == Kind::Grant) {
            Some(place) => format!(
                "is in {place}: edit it there (its policies are under `servers`). To end it, set `revoked: true` there"
            ),
            None => "is in this node's files: change it there".to_owned(),
        };
        return Err(Objection::Taken(format!(
            "the {word} `{name}` {change}; only what is stored can be changed by commands"
        )));
    }
    // The builder tolerates in a stored document what earlier releases allow; a new one is held to today's rules.
    if let Some(body) = &change.body {
        let with = Surroundings::new(files);
        let problems = match kind {
            Kind::Server => resource::server(name, body, with).problems,
            Kind::Policy => {
                let reading = resource::policy(name, body, with);
                let own = reading
                    .value
                    .map_or(0, |policy| policy.loaded.pattern_bytes);
                *pattern_bytes += own;
                if own > 0 && *pattern_bytes > PATTERN_BYTES_MAX {
                    return Err(Objection::Unreadable(format!(
                        "with it the patterns of the cluster's policies would need more than {PATTERN_BYTES_MAX} bytes: \
                         use fewer or smaller ones"
                    )));
                }
                reading.problems
            }
            Kind::Access => resource::access(name, body, with).problems,
            Kind::Grant => new_blanks(name, body, stored, with),
            Kind::Stop => Vec::new(),
        };
        let errors = errors_of_new(problems);
        if !errors.is_empty() {
            return Err(Objection::Unreadable(errors.join("\n")));
        }
    }
    Ok(())
}

/// The errors of a document that is about to be stored. A blank bound is one of them.
fn errors_of_new(mut problems: Vec<FileProblem>) -> Vec<String> {
    for found in problems.iter_mut().filter(|found| is_void(found)) {
        found.problem.severity = Severity::Error;
    }
    let errors = problems.iter().filter(|found| found.is_error());
    errors.take(WHY_MAX).map(FileProblem::to_string).collect()
}

fn is_void(found: &FileProblem) -> bool {
    found.problem.kind == ProblemKind::VoidRule
}

/// The blank bounds that a change adds to a grant. One that is already stored must not keep the
/// grant from being revoked, narrowed or rotated.
fn new_blanks(
    name: &str,
    body: &[u8],
    stored: Option<&[u8]>,
    with: Surroundings<'_>,
) -> Vec<FileProblem> {
    let blanks = |body: &[u8]| {
        let problems = resource::grant(name, body, with).problems.into_iter();
        problems.filter(is_void)
    };
    // The new document has its keys in the usual spelling, and the stored one may not.
    let is_stored = |new: &FileProblem| {
        let mut old = stored.into_iter().flat_map(blanks);
        old.any(|old| {
            old.problem
                .message
                .eq_ignore_ascii_case(&new.problem.message)
        })
    };
    blanks(body).filter(|new| !is_stored(new)).collect()
}

/// Reads a server's document by the rules for one that is put.
pub(super) fn read_server(files: &Loaded, name: &str, body: &[u8]) -> Result<Server, Objection> {
    let reading = resource::server(name, body, Surroundings::new(files));
    let errors = errors_of_new(reading.problems);
    let server = reading.value.filter(|_| errors.is_empty());
    server.ok_or_else(|| Objection::Unreadable(errors.join("\n")))
}

/// Why a resource is not active, each line beginning with the resource.
fn placed_reasons(unresolved: &Unresolved) -> impl Iterator<Item = String> {
    let place = resource::place(unresolved.kind, &unresolved.name);
    let reasons = unresolved.why.iter();
    reasons.map(move |why| match why.starts_with(&place) {
        true => why.clone(),
        false => format!("{place}: {why}"),
    })
}

fn key(unresolved: &Unresolved) -> (Kind, &str) {
    (unresolved.kind, &unresolved.name)
}

fn place(unresolved: &Unresolved) -> String {
    let word = kind_word(unresolved.kind);
    format!("the {word} `{}`", unresolved.name)
}

fn limits(view: &View) -> usize {
    let identities: HashSet<_> = view.limits().map(|limit| limit.identity).collect();
    identities.len()
}
