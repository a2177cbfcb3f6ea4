//! Lists people's sign-ins and ends them: on an operator's request, and when a revocation comes.

use super::directory;
use crate::{
    AdminState,
    calls::stop,
    documents::control,
    operate::{ChangeError, ChangeResult, audited},
};
use daemon_api::{
    caller::Caller,
    error::{AdminError, bad},
};
use daemon_base::{tasks::spawn_local, view::View};
use daemon_core::auth::{identity::Listed, own_tokens::LiveSignIn};
use http::StatusCode;
use proto::{
    admin::sign_ins::{GetSignIns, SIGN_INS_MAX, SignIn, SignIns, SignOut, SignedOut},
    identity::{PersonName, quoted},
};
use proto_ledger::{command::Role, time::rfc3339};
use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

/// The pause before the sign-ins of revoked people are looked for again, after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

fn unanswered(why: impl ToString) -> AdminError {
    (StatusCode::SERVICE_UNAVAILABLE, why.to_string())
}

fn shown(live: LiveSignIn, names: PersonName) -> SignIn {
    let (client, client_name) = live.client.unwrap_or(("dashboard".to_owned(), None));
    SignIn {
        id: live.tag.id.unwrap_or_default(),
        key: live.person,
        subject: live.subject,
        names,
        client,
        client_name,
        since: (live.tag.began_ms > 0).then(|| rfc3339(live.tag.began_ms)),
        last_used: rfc3339(live.used_ms),
        until: rfc3339(live.until_ms),
    }
}

pub(crate) async fn list(
    state: &AdminState,
    view: &View,
    request: GetSignIns,
) -> Result<SignIns, AdminError> {
    let people = match &request.person {
        Some(text) => vec![directory::find(state, view, text).await?.0],
        None => state
            .identities
            .directory
            .find(&view.auth, |_| true)
            .await
            .map_err(unanswered)?,
    };
    let key = people
        .first()
        .filter(|_| request.person.is_some())
        .map(Listed::key);
    let mut live = state
        .own_tokens
        .live(view, key.as_deref())
        .await
        .map_err(unanswered)?;
    live.sort_by_key(|sign_in| std::cmp::Reverse(sign_in.used_ms));
    let names: HashMap<_, _> = people
        .into_iter()
        .map(|listed| (listed.key(), listed.names))
        .collect();
    let total = live.len();
    let sign_ins = live.into_iter().take(SIGN_INS_MAX).map(|sign_in| {
        let names = names.get(&sign_in.person).cloned().unwrap_or_default();
        shown(sign_in, names)
    });
    Ok(SignIns {
        sign_ins: sign_ins.collect(),
        total,
    })
}

/// The person with this subject or key.
pub(crate) async fn person(
    state: &AdminState,
    view: &View,
    text: &str,
) -> Result<Listed, AdminError> {
    match directory::find(state, view, text).await? {
        (listed, false) => Ok(listed),
        (listed, true) => Err(bad(format!(
            "nothing was done: that is {}. If this is the person, give the subject",
            listed.names.long(&listed.subject)
        ))),
    }
}

/// A person's sign-ins and sessions.
pub(crate) async fn of_person(
    state: &AdminState,
    view: &View,
    listed: &Listed,
) -> Result<Vec<SignIn>, AdminError> {
    let live = state
        .own_tokens
        .live(view, Some(&listed.key()))
        .await
        .map_err(unanswered)?;
    Ok(live
        .into_iter()
        .map(|sign_in| shown(sign_in, listed.names.clone()))
        .collect())
}

pub(crate) async fn sign_out(
    state: &AdminState,
    caller: &Caller,
    view: &View,
    request: SignOut,
) -> Result<SignedOut, AdminError> {
    let listed = person(state, view, &request.person).await?;
    let mut sign_ins = of_person(state, view, &listed).await?;
    if let Some(id) = &request.id {
        sign_ins.retain(|sign_in| sign_in.id == *id);
        if sign_ins.is_empty() {
            let why = format!(
                "nothing was done: {} has no sign-in {}. `tollgate auth sign-ins` lists their ids",
                listed.names.short(&listed.subject),
                quoted(id)
            );
            return Err((StatusCode::NOT_FOUND, why));
        }
    }
    end(
        state,
        caller,
        view,
        &listed,
        sign_ins,
        request.id.as_deref(),
    )
    .await
}

/// Ends the sign-in with this id, or all, and waits for every node. `sign_ins` are those that end.
pub(crate) async fn end(
    state: &AdminState,
    caller: &Caller,
    view: &View,
    listed: &Listed,
    sign_ins: Vec<SignIn>,
    id: Option<&str>,
) -> Result<SignedOut, AdminError> {
    let by = control::writer(state, caller).by;
    let change = async {
        let ending = state.own_tokens.end(view, &listed.key(), id, &by).await;
        let ending = ending.map_err(|why| ChangeError {
            outcome: "unknown",
            error: unanswered(format!(
                "the sign-ins may not have ended, so try again: {why}"
            )),
        })?;
        Ok(ChangeResult {
            version: Some(ending.version),
            detail: Some(id.unwrap_or("all").to_owned()),
            reply: ending,
        })
    };
    let ending = audited(
        state,
        caller,
        "person.sign_out",
        Some(&listed.subject),
        change,
    )
    .await?;
    let (mut nodes, strays) = tokio::join!(
        stop::confirm(state, ending.version),
        crate::nodes::departures::unconfirmed(state)
    );
    nodes.unheard.extend(strays);
    let unrevoked = (ending.unrevoked > 0).then(|| {
        format!(
            "the provider has not confirmed the revocation of {} of their refresh tokens. The gateway has deleted its only copies",
            ending.unrevoked
        )
    });
    Ok(SignedOut {
        person: directory::row(view, listed),
        sign_ins,
        revoked_at_provider: ending.revoked,
        revocation: None,
        accounts: Vec::new(),
        approvals: Vec::new(),
        remaining: unrevoked.into_iter().collect(),
        failures: Vec::new(),
        nodes,
    })
}

/// Ends the sign-ins that each new revocation covers, whether a file or a command has brought it.
pub async fn follow_revocations(state: Arc<AdminState>) {
    let mut changes = state.views.subscribe();
    // A view from the disk may have a revocation that has been lifted since.
    state.cluster.wait_for_confirmation().await;
    let confirmed = state.cluster.freshness().borrow().version;
    let mut known: Option<BTreeSet<String>> = None;
    loop {
        if let Some(view) = state.views.load().filter(|view| view.control >= confirmed) {
            let present: BTreeSet<_> = view.revocations_text().lines().map(str::to_owned).collect();
            let has_new = match &known {
                Some(known) => !present.is_subset(known),
                None => !present.is_empty() && state.cluster.role() == Role::Voter,
            };
            if has_new {
                spawn_local(end_revoked(state.clone(), view));
            }
            known = Some(present);
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

async fn end_revoked(state: Arc<AdminState>, view: Arc<View>) {
    let by_ms = state.identities.directory.now_ms();
    directory::note_operators(&state, &view).await;
    let subjects = loop {
        match state.own_tokens.end_revoked(&view, by_ms).await {
            Ok(subjects) => break subjects,
            Err(why) => tracing::debug!(why, "the sign-ins of revoked people have not ended yet"),
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    };
    for subject in subjects.into_iter().collect::<BTreeSet<_>>() {
        let detail = Some("a revocation covers them".to_owned());
        state
            .audit
            .note("revocation", "person.sign_out", Some(&subject), detail)
            .await;
    }
}
