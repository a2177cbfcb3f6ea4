//! The known people, each with the grants that their claims match.
//!
//! Pages that refresh themselves ask for this every few seconds. A large roster is therefore kept
//! for a while, and a small one is read anew.

use super::directory;
use crate::{AdminState, blocking::aside};
use daemon_api::error::AdminError;
use daemon_base::{
    clock,
    view::{Grant, View},
};
use daemon_core::auth::{
    credentials::person_holder,
    identity::{Listed, is_found},
};
use http::StatusCode;
use proto::{
    admin::{
        access::GetGrantPeople,
        people::{PEOPLE_MAX, People, Person},
    },
    identity::{PersonName, quoted},
};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{sync::Mutex, time::timeout};

/// How long the ledger may take to send all people.
const READ_WAIT: Duration = Duration::from_secs(20);
/// A roster is kept for this long for each of its people, and at most for [`KEPT_MAX`].
const KEPT_PER_PERSON: Duration = Duration::from_millis(1);
const KEPT_MAX: Duration = Duration::from_secs(30);

pub(crate) struct Member {
    pub(crate) person: Person,
    pub(crate) names: PersonName,
    /// What stands for the person in the keys of their counters.
    pub(crate) owner: String,
    /// The ids of the grants, restrictions and revocations that match the person.
    pub(crate) grants: Vec<String>,
}

/// The last roster. The lock is held while one is read, so that readers share that work.
#[derive(Default)]
pub struct Roster(Mutex<Option<KeptRoster>>);

struct KeptRoster {
    revision: u64,
    until: Instant,
    members: Arc<[Member]>,
}

/// Reads every record of a person from the ledger.
pub(crate) async fn records(state: &AdminState, view: &View) -> Result<Vec<Listed>, AdminError> {
    if !view.auth.is_configured() {
        return Ok(Vec::new());
    }
    let finding = state.identities.directory.find(&view.auth, |_| true);
    let why = match timeout(READ_WAIT, finding).await {
        Ok(Ok(people)) => return Ok(people),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the ledger did not reply in time".to_owned(),
    };
    let why = format!("the people cannot be read now ({why}): see `tollgate cluster status`");
    Err((StatusCode::SERVICE_UNAVAILABLE, why))
}

pub(crate) async fn members(
    state: &AdminState,
    view: &Arc<View>,
) -> Result<Arc<[Member]>, AdminError> {
    let mut kept = state.roster.0.lock().await;
    if let Some(kept) = &*kept
        && kept.revision == view.revision
        && clock::instant() < kept.until
    {
        return Ok(kept.members.clone());
    }
    let people = records(state, view).await?;
    let judging = view.clone();
    let members: Arc<[Member]> = aside(move || {
        Ok(people
            .iter()
            .map(|listed| member(&judging, listed))
            .collect())
    })
    .await?;
    *kept = Some(KeptRoster {
        revision: view.revision,
        until: clock::instant() + KEPT_MAX.min(KEPT_PER_PERSON * members.len() as u32),
        members: members.clone(),
    });
    Ok(members)
}

fn member(view: &View, listed: &Listed) -> Member {
    let person = directory::row(view, listed);
    let mut grants = match listed.identity(&view.auth) {
        Some(identity) => {
            let matching = view.grants_for(&identity, clock::now().unix_ms);
            matching.iter().map(|grant| grant.id.to_string()).collect()
        }
        None => listed.grants.clone(),
    };
    grants.extend(person.revoked_by.clone());
    Member {
        owner: person_holder(&person.key),
        names: listed.names.clone(),
        person,
        grants,
    }
}

/// Errors: the view has no grant for people with this id.
pub(crate) fn grant<'v>(view: &'v View, id: &str) -> Result<&'v Arc<Grant>, AdminError> {
    let found = view.with_who().find(|grant| *grant.id == *id);
    found.ok_or_else(|| {
        let why = format!(
            "no grant with `who` has the id {}: see `tollgate grant list`",
            quoted(id)
        );
        (StatusCode::NOT_FOUND, why)
    })
}

pub(crate) async fn people_of(
    state: &AdminState,
    view: Arc<View>,
    request: GetGrantPeople,
) -> Result<People, AdminError> {
    grant(&view, &request.grant)?;
    let filter = request.filter.unwrap_or_default().to_lowercase();
    let members = members(state, &view).await?;
    let found = members.iter().filter(|member| {
        member.grants.contains(&request.grant)
            && is_found(&filter, &member.person.subject, &member.names)
    });
    let mut found: Vec<_> = found.map(|member| &member.person).collect();
    found.sort_by(|one, other| other.last_seen.cmp(&one.last_seen));
    Ok(People {
        total: found.len(),
        people: found.into_iter().take(PEOPLE_MAX).cloned().collect(),
        unheard: Vec::new(),
    })
}
