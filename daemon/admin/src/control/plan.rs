//! The changes that make the cluster equal to a folder.
//!
//! A folder has no tokens, not even their hashes. It can therefore never bring back a token that was rotated away or whose
//! grant was deleted, whichever commit is applied. A revoked grant is never deleted, and changes only to revoke more people.
//!
//! `--prune` rejects a folder that is empty, or that has no servers, no policies or no grants while
//! the cluster has some to delete.

use daemon_base::clock;
use daemon_config::{
    FileProblem,
    documents::{
        DocumentFields, StoredAccess, StoredDocument, StoredGrant, UnreadableDocument, unplaced,
    },
    raw,
    resource::place,
};
use proto::{
    admin::{
        control::{Document, kind_word},
        sentences::NOT_IN_FOLDER,
    },
    doc::{self, Node, Pos, Problem},
    grant::{TokenHash, is_token_shaped},
    policy::Glob,
};
use proto_ledger::control::{Change, Control, Kind, Resource};
use std::collections::{BTreeMap, BTreeSet};

/// Most problems that are reported at once.
const PROBLEMS_MAX: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Create,
    Update,
    Revoke,
    Delete,
}

#[derive(Debug, Default)]
pub struct Plan {
    /// Each is made only if its resource still has the version that it was planned with, or that an earlier one gave it.
    pub changes: Vec<(Action, Change)>,
    pub unchanged: usize,
    /// What stays different from the folder.
    pub remarks: Vec<String>,
}

/// Errors: every problem of the folder that shows without building a view, each a line.
pub fn plan(
    documents: &[Document],
    control: &Control,
    prune: bool,
    by: &str,
) -> Result<Plan, Vec<String>> {
    let (mut plan, mut problems) = (Plan::default(), Vec::new());
    let mut files = BTreeMap::new();
    for document in documents {
        let Document {
            kind, name, file, ..
        } = document;
        if let Some(first) = files.insert((*kind, name.as_str()), file) {
            let word = kind_word(*kind);
            problems.push(format!("{file}: the {word} `{name}` is in {first} too"));
        }
        let stored = control.get(*kind, name);
        match change_of(document, stored, &mut plan.remarks) {
            Ok(Some((action, body))) => {
                let change = Change {
                    kind: *kind,
                    name: name.clone(),
                    body: Some(body.into()),
                    expect: Some(stored.map_or(0, |stored| stored.version)),
                    by: by.to_owned(),
                };
                plan.changes.push((action, change));
            }
            Ok(None) => plan.unchanged += 1,
            Err(found) => problems.extend(found),
        }
    }
    if prune && documents.is_empty() {
        return Err(vec![
            "the folder is empty, so pruning would delete everything: is it the right one?".into(),
        ]);
    }
    for kind in [Kind::Server, Kind::Policy, Kind::Access, Kind::Grant] {
        let is_extra = |stored: &&Resource| {
            !files.contains_key(&(kind, stored.name.as_str()))
                && (kind != Kind::Grant
                    || StoredGrant::of(stored).is_some_and(|grant| !grant.is_revoked()))
        };
        let extra = control.iter(kind).filter(is_extra);
        let (imported, extra): (Vec<&Resource>, Vec<_>) =
            extra.partition(|own| prune && is_only_imported(own));
        if let [Resource { name, .. }, ..] = &imported[..] {
            plan.remarks.push(format!(
                "warning: imported grants are kept unless a folder has had them since all nodes were upgraded: {}, such as `{name}`. `tollgate grant delete` deletes one",
                imported.len()
            ));
        }
        let (word, count) = (kind_word(kind), extra.len());
        let Some(Resource { name: first, .. }) = extra.first() else {
            continue;
        };
        if !prune {
            plan.remarks.push(format!(
                "{NOT_IN_FOLDER}, and kept without --prune: {count} of kind {word}, such as `{first}`"
            ));
        } else if documents.iter().all(|document| document.kind != kind) {
            problems.push(format!(
                "the folder has no {word}, so pruning would delete every one, such as `{first}`: if that is meant, use \
                 `tollgate {} delete`", proto::admin::control::kind_command(kind)
            ));
        } else {
            let restrictions = extra.iter().filter(|stored| {
                StoredGrant::of(stored).is_some_and(|grant| grant.is_restriction())
            });
            plan.remarks
                .extend(restrictions.map(|own| lifted(&own.name)));
            plan.changes.extend(extra.iter().map(|stored| {
                let change = Change {
                    kind,
                    name: stored.name.clone(),
                    body: None,
                    expect: Some(stored.version),
                    by: by.to_owned(),
                };
                (Action::Delete, change)
            }));
        }
    }
    if !problems.is_empty() {
        problems.truncate(PROBLEMS_MAX);
        return Err(problems);
    }
    plan.changes
        .sort_by_cached_key(|(action, change)| rank(*action, change, control));
    let guards: Vec<_> = plan
        .changes
        .iter()
        .filter_map(|(_, change)| guard(change, control, &plan.changes))
        .collect();
    let first_put = plan
        .changes
        .partition_point(|(action, change)| rank(*action, change, control) == 0);
    plan.changes.splice(first_put..first_put, guards);
    Ok(plan)
}

/// Creates each document as it is written. Errors: the documents whose names are taken.
pub fn plan_new(documents: &[Document], control: &Control, by: &str) -> Result<Plan, Vec<String>> {
    let mut names = BTreeSet::new();
    let taken = documents.iter().filter(|Document { kind, name, .. }| {
        !names.insert((kind, name)) || control.get(*kind, name).is_some()
    });
    let problems = taken.take(PROBLEMS_MAX).map(|taken| {
        let word = kind_word(taken.kind);
        format!("{}: the {word} `{}` exists already", taken.file, taken.name)
    });
    let problems: Vec<_> = problems.collect();
    if !problems.is_empty() {
        return Err(problems);
    }
    let changes = documents.iter().map(|document| Change {
        kind: document.kind,
        name: document.name.clone(),
        body: Some(document.text.as_bytes().into()),
        expect: Some(0),
        by: by.to_owned(),
    });
    let mut changes: Vec<_> = changes.map(|change| (Action::Create, change)).collect();
    changes.sort_by_cached_key(|(action, change)| rank(*action, change, control));
    Ok(Plan {
        changes,
        ..Plan::default()
    })
}

/// A command that changes an imported grant stores it, which does not hand it over to a folder.
fn is_only_imported(stored: &Resource) -> bool {
    StoredGrant::of(stored)
        .is_some_and(|grant| grant.fields.replaces.is_some() && !grant.is_applied())
}

/// New servers are put before the sets that name them. Until a set's own change is made, its old patterns would cover them, so
/// it first gets them as exceptions.
fn guard(change: &Change, control: &Control, all: &[(Action, Change)]) -> Option<(Action, Change)> {
    let stored = control
        .get(change.kind, &change.name)
        .filter(|_| change.kind == Kind::Access)?;
    let mut set = StoredAccess::read(stored.body.as_deref()?).ok()?;
    let patterns = set.fields.servers.iter();
    let patterns: Vec<_> = patterns.map(|(pattern, _)| Glob::new(pattern)).collect();
    let new = all
        .iter()
        .filter(|(action, new)| (*action, new.kind) == (Action::Create, Kind::Server));
    let covered = new
        .map(|(_, new)| new.name.as_str())
        .filter(|name| patterns.iter().any(|glob| glob.matches(name)));
    let covered: Vec<_> = covered.map(|name| unplaced(name.to_owned())).collect();
    if covered.is_empty() {
        return None;
    }
    set.fields.except.extend(covered);
    let body = Some(set.to_bytes().into());
    Some((
        Action::Update,
        Change {
            body,
            ..change.clone()
        },
    ))
}

/// Access is taken away first. After that, nothing is put before what it needs, nor deleted before what needs it.
/// A restriction comes before the grants that it holds back, and goes after them.
fn rank(action: Action, change: &Change, control: &Control) -> u8 {
    let grant = match change.body {
        Some(_) => StoredGrant::put_by(change),
        None => control
            .get(change.kind, &change.name)
            .and_then(StoredGrant::of),
    };
    let is_restriction = grant.as_ref().is_some_and(StoredGrant::is_restriction);
    let is_exception = grant.is_some_and(|grant| grant.fields.extends.is_some());
    match (action, change.kind) {
        (Action::Delete, Kind::Grant) if is_restriction => 7,
        (Action::Revoke | Action::Delete, Kind::Grant) => 0,
        (Action::Delete, Kind::Access) => 8,
        (Action::Delete, _) => 9,
        (_, Kind::Server) => 1,
        (_, Kind::Policy) => 2,
        (_, Kind::Access) => 3,
        (_, Kind::Grant) if is_restriction => 4,
        (_, Kind::Grant) if is_exception => 6,
        (_, Kind::Grant | Kind::Stop) => 5,
    }
}

/// What an operator is told who deletes a restriction.
pub(super) fn lifted(name: &str) -> String {
    format!(
        "warning: deleting the restriction `{name}` allows more: its people get all that their grants give"
    )
}

/// The document to store, if it differs from the stored one.
fn change_of(
    document: &Document,
    stored: Option<&Resource>,
    remarks: &mut Vec<String>,
) -> Result<Option<(Action, Vec<u8>)>, Vec<String>> {
    let Document {
        kind, file, text, ..
    } = document;
    if has_token(text) {
        return Err(vec![format!(
            "{file}: it contains a token: remove it, and replace it with `tollgate grant rotate`"
        )]);
    }
    let action = stored.map_or(Action::Create, |_| Action::Update);
    Ok(match kind {
        Kind::Grant => return change_of_grant(document, stored, remarks),
        Kind::Access => {
            let (wanted, present) = read::<raw::Access>(document, stored)?;
            // In a set the order of patterns decides.
            let order = |set: &StoredAccess| -> Vec<String> {
                let patterns = set.fields.servers.iter();
                patterns.map(|(pattern, _)| pattern.value.clone()).collect()
            };
            let present = present.filter(|present| order(present) == order(&wanted));
            if_changed(action, &wanted, present.as_ref())
        }
        Kind::Server => {
            let (wanted, present) = read::<raw::Server>(document, stored)?;
            if_changed(action, &wanted, present.as_ref())
        }
        Kind::Policy | Kind::Stop => {
            // Git may check the same file out with other line ends.
            let lines = |text: &str| text.replace("\r\n", "\n");
            let body = stored.and_then(|stored| stored.body.as_deref());
            let is_same =
                body.is_some_and(|body| lines(&String::from_utf8_lossy(body)) == lines(text));
            (!is_same).then(|| (action, text.clone().into_bytes()))
        }
    })
}

/// Servers and grants are replicated as JSON, whatever they were written in.
fn if_changed<T: DocumentFields>(
    action: Action,
    wanted: &StoredDocument<T>,
    present: Option<&StoredDocument<T>>,
) -> Option<(Action, Vec<u8>)> {
    let is_same = present.is_some_and(|present| present.to_json() == wanted.to_json());
    (!is_same).then(|| (action, wanted.to_bytes()))
}

/// The folder's document, and the cluster's if it has one.
type DocumentPair<T> = (StoredDocument<T>, Option<StoredDocument<T>>);

fn read<T: DocumentFields>(
    Document { file, text, .. }: &Document,
    stored: Option<&Resource>,
) -> Result<DocumentPair<T>, Vec<String>> {
    let wanted = StoredDocument::read(text.as_bytes()).map_err(|why| match why {
        UnreadableDocument::Malformed(problems) => {
            let line = |found: &Problem| format!("{file}:{}: {}", found.at, found.message);
            problems.iter().map(line).collect()
        }
        UnreadableDocument::Rejected(problems) => {
            let line = |problem| {
                FileProblem {
                    file: file.clone(),
                    problem,
                }
                .to_string()
            };
            problems.into_iter().map(line).collect()
        }
        UnreadableDocument::NoMapping(_) => vec![format!("{file}: {why}")],
    })?;
    let present = stored.map(|stored| {
        StoredDocument::read(stored.body.as_deref().unwrap_or_default()).map_err(|_| {
            vec![format!(
                "{file}: the cluster's document cannot be read: delete it first"
            )]
        })
    });
    Ok((wanted, present.transpose()?))
}

fn change_of_grant(
    document: &Document,
    stored: Option<&Resource>,
    remarks: &mut Vec<String>,
) -> Result<Option<(Action, Vec<u8>)>, Vec<String>> {
    let Document { name, file, .. } = document;
    let (mut wanted, present) = read::<raw::Grant>(document, stored)?;
    check_grant(document, &mut wanted)?;
    let Some(present) = present else {
        if !wanted.is_for_people() {
            // Nobody has a token with this hash.
            wanted.set_token(TokenHash(clock::random()));
        }
        return Ok(Some((Action::Create, wanted.to_bytes())));
    };
    if present.is_revoked() && wanted.is_revoked() && wanted.is_for_people() {
        return change_of_revocation(document, &wanted, &present, remarks);
    }
    if present.is_revoked() {
        if !wanted.is_revoked() {
            remarks.push(format!(
                "{file}: the grant `{name}` stays revoked: remove the file, or give it another name"
            ));
        }
        return Ok(None);
    }
    if present.is_for_people() != wanted.is_for_people() {
        return Err(vec![format!(
            "{file}: the grant `{name}` cannot change between tokens and `who`: give the file another name"
        )]);
    }
    wanted.inherit(&present);
    if wanted.fields.replaces.is_some() && !wanted.is_revoked() {
        wanted.set_applied();
    }
    wanted.fields.token_sha256 = present.fields.token_sha256.clone();
    wanted.fields.former_tokens = present.fields.former_tokens.clone();
    let action = if wanted.is_revoked() {
        Action::Revoke
    } else {
        Action::Update
    };
    Ok(if_changed(action, &wanted, Some(&present)))
}

/// A stored revocation of people changes only to revoke more of them.
fn change_of_revocation(
    Document { name, file, .. }: &Document,
    wanted: &StoredGrant,
    present: &StoredGrant,
    remarks: &mut Vec<String>,
) -> Result<Option<(Action, Vec<u8>)>, Vec<String>> {
    let includes = |one: &StoredGrant, other: &StoredGrant| {
        let both = one.who().zip(other.who());
        both.is_some_and(|(one, other)| one.includes(&other))
    };
    if includes(present, wanted) {
        if present.to_json() != wanted.to_json() {
            remarks.push(format!("{file}: the revocation `{name}` stays as it is stored: only `tollgate grant delete` lifts it"));
        }
        return Ok(None);
    }
    if !includes(wanted, present) {
        return Err(vec![format!(
            "{file}: the revocation `{name}` can only gain people: keep those it has, or give the file another name"
        )]);
    }
    Ok(Some((Action::Revoke, wanted.to_bytes())))
}

/// Also removes an `id` that repeats the file's name.
fn check_grant(document: &Document, grant: &mut StoredGrant) -> Result<(), Vec<String>> {
    let Document { name, file, .. } = document;
    if let Some(key) = grant.token_key() {
        return Err(vec![format!(
            "{file}: remove `{key}`: tokens stay in the gateway, where `tollgate grant rotate {name}` makes one"
        )]);
    }
    match grant.take_id() {
        Some(id) if id != name.as_str() => Err(vec![format!(
            "{file}: `id` is {id}, but the file's name is the grant's id: rename the file, or remove `id`"
        )]),
        _ => Ok(()),
    }
}

fn has_token(text: &str) -> bool {
    let is_part = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-');
    let mut words = text.split(|c| !is_part(c));
    // A tool's name can be as long as a token, but random letters have both cases.
    words.any(|word| {
        is_token_shaped(word.as_bytes()) && word.contains(|c: char| c.is_ascii_uppercase())
    })
}

/// A message about changed documents, with the places in their files instead of those in the cluster.
pub fn with_files(message: &str, documents: &[Document], changes: &[(Action, Change)]) -> String {
    let placed = |line: &str| {
        let (change, rest) = changes.iter().find_map(|(_, change)| {
            let rest = line.strip_prefix(&place(change.kind, &change.name))?;
            Some((change, rest.strip_prefix(':')?))
        })?;
        let is_own = |own: &&Document| (own.kind, &own.name) == (change.kind, &change.name);
        let Document { file, text, .. } = documents.iter().find(is_own)?;
        let is_position = |at: &str| at.starts_with(|c: char| c.is_ascii_digit());
        let position = rest.split_once(": ").filter(|(at, _)| is_position(at));
        let Some((at, why)) = position.filter(|_| change.kind != Kind::Policy) else {
            return Some(format!("{file}:{rest}"));
        };
        let json = doc::parse(&String::from_utf8_lossy(change.body.as_deref()?)).ok()?;
        Some(match same_place(&json, &doc::parse(text).ok()?, at) {
            Some(at) => format!("{file}:{at}: {why}"),
            None => format!("{file}: {why}"),
        })
    };
    let lines = message.lines();
    let lines = lines.map(|line| placed(line).unwrap_or_else(|| line.to_owned()));
    lines.collect::<Vec<_>>().join("\n")
}

/// The position in a file that corresponds to one in the JSON that the file became.
fn same_place(json: &Node, file: &Node, at: &str) -> Option<Pos> {
    match (&json.value, &file.value) {
        _ if json.at.to_string() == at => Some(file.at),
        (doc::Value::List(json), doc::Value::List(file)) => {
            let mut pairs = json.iter().zip(file);
            pairs.find_map(|(json, file)| same_place(json, file, at))
        }
        _ => json.entries().iter().find_map(|json| {
            // The JSON has each key in its usual spelling.
            let is_meant = |entry: &&doc::Entry| entry.key.eq_ignore_ascii_case(&json.key);
            let file = file
                .entry(&json.key)
                .or_else(|| file.entries().iter().find(is_meant))?;
            match json.key_at.to_string() == at {
                true => Some(file.key_at),
                false => same_place(&json.value, &file.value, at),
            }
        }),
    }
}
