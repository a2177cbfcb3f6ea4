//! Warns of a stored exception that will not give its person what it seems to. Its document can be
//! right although the person is not in the team, which only their last known claims can show.

use crate::{AdminState, people::directory};
use daemon_base::view::{Grant, View};
use futures_util::future::join_all;
use http::StatusCode;
use proto::{admin::people::PersonDetails, identity::quoted};
use std::time::Duration;
use tokio::time::timeout;

/// Most exceptions of one change whose people are looked up, and how long that may take.
const CHECKED_MAX: usize = 20;
const WAIT: Duration = Duration::from_secs(2);

/// The warnings about those exceptions whose ids `is_changed` accepts.
pub async fn warnings(
    state: &AdminState,
    view: &View,
    is_changed: impl Fn(&str) -> bool,
) -> Vec<String> {
    let changed = view
        .with_who()
        .filter(|grant| grant.extends().is_some() && is_changed(&grant.id));
    let mut checks = Vec::new();
    for exception in changed.take(CHECKED_MAX) {
        checks.push(warning(state, view, exception));
    }
    let found = timeout(WAIT, join_all(checks)).await.unwrap_or_default();
    found.into_iter().flatten().collect()
}

async fn warning(state: &AdminState, view: &View, exception: &Grant) -> Option<String> {
    let subject = exception.who.as_ref()?.values("sub").first()?;
    let doubt = match directory::person(state, view, subject).await {
        Ok(found) => doubt(view, exception, &found)?,
        Err((StatusCode::NOT_FOUND, _)) => format!(
            "may have no effect: nobody with the subject {} has signed in yet. Check its spelling",
            quoted(subject)
        ),
        Err(_) => return None,
    };
    Some(format!("warning: the exception `{}` {doubt}", exception.id))
}

fn doubt(view: &View, exception: &Grant, found: &PersonDetails) -> Option<String> {
    let person = found.person.described();
    if found.is_by_name {
        return Some(format!(
            "has no effect: its `sub` is the name or address of {person}. Give their subject"
        ));
    }
    if found.person.revoked_by.is_some() {
        return Some(format!("has no effect while {person} is revoked"));
    }
    let extended = exception.extends()?;
    if !found.grants.iter().any(|id| **id == **extended) {
        return Some(format!(
            "has no effect now: {person} does not have the grant `{extended}`, which it extends"
        ));
    }
    let added = exception.servers.keys();
    let mut added = added.filter(|server| !exception.inherits(server));
    added.find_map(|server| {
        let mut theirs = view
            .restrictions()
            .filter(|restriction| found.restrictions.iter().any(|id| **id == *restriction.id));
        let restriction = theirs.find(|restriction| restriction.servers.contains_key(server))?;
        Some(format!(
            "gives the server `{server}`, but the restriction `{}` still limits what {person} may do there. If it should not, lift it in the exception",
            restriction.id
        ))
    })
}
