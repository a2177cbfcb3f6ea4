//! Finds a person by subject, name or address in the ledger's directory.

use crate::AdminState;
use daemon_api::error::AdminError;
use daemon_base::view::View;
use daemon_core::auth::{
    credentials::person_holder,
    identity::{Listed, person_key},
};
use futures_util::future::join_all;
use http::StatusCode;
use proto::{
    admin::{
        Counter,
        people::{Person, PersonDetails},
    },
    identity::quoted,
    policy::Glob,
};
use proto_ledger::time::rfc3339;
use std::time::Duration;
use tokio::time::timeout;

/// How long a revocation waits for the records of operators.
const OPERATORS_WAIT: Duration = Duration::from_secs(1);
/// Most people whom a message about an ambiguous name lists.
const NAMED_MAX: usize = 5;
/// Most counters of one reply whose people are looked up.
const COUNTERS_MAX: usize = 100;

/// The one person whom a text stands for, and whether it is their name or address.
pub(crate) async fn find(
    state: &AdminState,
    view: &View,
    text: &str,
) -> Result<(Listed, bool), AdminError> {
    let directory = &state.identities.directory;
    let unanswered = |error| {
        let why = format!("people cannot be looked up now: {error}");
        (StatusCode::SERVICE_UNAVAILABLE, why)
    };
    let text = text.trim();
    let issuers = view.auth.issuers.iter();
    let mut keys: Vec<_> = issuers.map(|own| person_key(&own.name, text)).collect();
    keys.extend((text.len() == 32).then(|| text.to_owned()));
    let mut found = Vec::new();
    let mut failure = None;
    for key in &keys {
        // A token on this node is newer than the ledger, and is known without a leader.
        match state.identities.people.token_of(key) {
            Some(token) => found.push(Listed::of(view, &token, daemon_base::clock::now().unix_ms)),
            None => match directory.get(&view.auth, key).await {
                Ok(listed) => found.extend(listed),
                Err(error) => failure = Some(error),
            },
        }
    }
    if let [one, other, ..] = &found[..] {
        let why = format!(
            "{} is ambiguous: it is a subject at {} and at {}. Give the key, {} or {}",
            quoted(text),
            one.issuer,
            other.issuer,
            one.key(),
            other.key()
        );
        return Err((StatusCode::CONFLICT, why));
    }
    if let Some(listed) = found.pop() {
        return Ok((listed, false));
    }
    failure.map_or(Ok(()), |error| Err(unanswered(error)))?;
    let named = directory.find(&view.auth, |listed| listed.names.is(text));
    let mut named = named.await.map_err(unanswered)?;
    let text = quoted(text);
    if named.len() > 1 {
        let first = named.iter().take(NAMED_MAX);
        let first: Vec<_> = first.map(|own| own.names.long(&own.subject)).collect();
        let why = format!(
            "{text} is ambiguous: {} people have that name, such as {}. Give the subject",
            named.len(),
            first.join(" and ")
        );
        return Err((StatusCode::CONFLICT, why));
    }
    let unknown = format!(
        "no person with the subject, name or address {text} is known: `tollgate auth people TEXT` searches for a part"
    );
    let listed = named.pop().ok_or((StatusCode::NOT_FOUND, unknown))?;
    Ok((listed, true))
}

/// A row of `tollgate auth people` for somebody whom only the ledger knows.
pub(crate) fn row(view: &View, listed: &Listed) -> Person {
    let known = listed.identity(&view.auth);
    let mut claims = known.map(|identity| identity.claims()).unwrap_or_default();
    claims.set("iss", &listed.issuer);
    claims.set("sub", &listed.subject);
    if let Some(address) = &listed.names.person_email {
        claims.set("email", address);
    }
    Person {
        key: listed.key(),
        issuer: listed.issuer.clone(),
        subject: listed.subject.clone(),
        name: listed.names.person_name.clone(),
        email: listed.names.person_email.clone(),
        grant: listed.grants.first().cloned(),
        last_seen: rfc3339(listed.seen_ms),
        revoked_by: view.revocation(&claims).map(|grant| grant.id.to_string()),
    }
}

pub(crate) async fn person(
    state: &AdminState,
    view: &View,
    text: &str,
) -> Result<PersonDetails, AdminError> {
    let (listed, is_by_name) = find(state, view, text).await?;
    let key = listed.key();
    let (seen, _) = state.identities.people.list(view, &key, None, 1);
    let person = seen.into_iter().find(|seen| seen.key == key);
    let matched = match listed.identity(&view.auth) {
        Some(identity) => view.grants_for(&identity, daemon_base::clock::now().unix_ms),
        None => {
            let all = view.with_who().map(|grant| &**grant);
            all.filter(|grant| listed.grants.iter().any(|id| *grant.id == **id))
                .collect()
        }
    };
    let (restrictions, grants): (Vec<_>, Vec<_>) =
        matched.into_iter().partition(|grant| grant.terms.restricts);
    let exceptions = view.exceptions_for(&listed.issuer, &listed.subject);
    Ok(PersonDetails {
        person: person.unwrap_or_else(|| row(view, &listed)),
        is_by_name,
        grants: grants.iter().map(|own| own.id.to_string()).collect(),
        restrictions: restrictions.iter().map(|own| own.id.to_string()).collect(),
        accounts: accounts(state, view, &key).await,
        exceptions: exceptions
            .iter()
            .map(|grant| grant.id.to_string())
            .collect(),
    })
}

/// The servers for which the person with this key has stored a connection or a key.
pub(crate) async fn accounts(state: &AdminState, view: &View, key: &str) -> Vec<String> {
    let holder = person_holder(key);
    let accounts = crate::documents::leftovers::personal(view).map(async |target| {
        let is_stored = state.credentials.has_record(&target.server, &holder).await;
        (is_stored == Ok(true)).then(|| target.server.to_string())
    });
    join_all(accounts).await.into_iter().flatten().collect()
}

/// Tells this node all names of the operators who have a token or a certificate, so that a
/// revocation by any name ends those, even if the operator has never come to this node.
pub(crate) async fn note_operators(state: &AdminState, view: &View) {
    let mut entries = view.admin_people.iter();
    if entries
        .any(|entry| entry.who.is_some() && (entry.token.is_some() || entry.certificate.is_some()))
    {
        let finding = state
            .identities
            .directory
            .find(&view.auth, |listed| listed.claims_ms > 0);
        let found = timeout(OPERATORS_WAIT, finding)
            .await
            .into_iter()
            .flatten()
            .flatten();
        for identity in found.filter_map(|listed| listed.identity(&view.auth)) {
            state.views.accounts.note_operator(view, &identity.claims());
        }
    }
}

/// What has become of the text by which a question has named a person.
pub(crate) enum Lookup {
    /// It is a subject, a pattern or an operator, or there is none.
    Unchanged,
    /// It has been replaced by a subject, as this sentence says.
    Replaced(String),
    /// It may still be the subject in an old record.
    Failed(String),
}

impl Lookup {
    pub(crate) fn remark(self, has_results: bool) -> Option<String> {
        match self {
            Self::Replaced(sentence) => Some(sentence),
            Self::Failed(why) if !has_results => Some(why),
            Self::Failed(_) | Self::Unchanged => None,
        }
    }
}

/// Puts a person's subject in the place of their name or address.
pub(crate) async fn replace_name(state: &AdminState, person: &mut Option<String>) -> Lookup {
    let view = state.views.load().filter(|view| view.auth.is_configured());
    let Some((view, text)) = view.zip(person.as_mut()) else {
        return Lookup::Unchanged;
    };
    let mut operators = view.admin_people.iter();
    if text.trim().is_empty() || Glob::is_glob(text) || operators.any(|own| *own.name == **text) {
        return Lookup::Unchanged;
    }
    match find(state, &view, text).await {
        Ok((listed, _)) if listed.subject == text.trim() => Lookup::Unchanged,
        Ok((listed, _)) => {
            let described = listed.names.long(&listed.subject);
            let sentence = format!("{} is {described}", quoted(text));
            *text = listed.subject;
            Lookup::Replaced(sentence)
        }
        Err((_, why)) => Lookup::Failed(why),
    }
}

/// Says whose the first of these counters are.
pub(crate) async fn name_counters(state: &AdminState, view: &View, counters: &mut [Counter]) {
    let of_people = counters
        .iter_mut()
        .filter(|own| own.scope_value.starts_with("person/"));
    let naming = of_people.take(COUNTERS_MAX).map(async |counter| {
        let key = counter.scope_value.trim_start_matches("person/");
        let listed = state.identities.directory.get(&view.auth, key).await;
        counter.person = listed
            .ok()
            .flatten()
            .map(|own| own.names.short(&own.subject));
    });
    join_all(naming).await;
}
