//! A call that an admin makes as a grant, to see what its agent would get.

use crate::{
    AdminState,
    operate::{ChangeError, ChangeResult, audited},
};
use daemon_api::{
    caller::Caller,
    error::{AdminError, bad},
};
use daemon_base::{clock, view::View};
use futures_util::future::LocalBoxFuture;
use http::StatusCode;
use proto::{
    admin::editor::{CallAsGrant, Called},
    grant::TokenHash,
};
use proto_ledger::id::RequestId;
use serde_json::{json, value::RawValue};

/// Sends the `params` of a `tools/call` to a server as the grant with this token, and returns the response with the
/// request's id in the audit trail, or why there is none.
pub type ToolCaller = Box<
    dyn Fn(
            TokenHash,
            String,
            String,
        ) -> LocalBoxFuture<'static, Result<(Vec<u8>, RequestId), String>>
        + Send
        + Sync,
>;

pub(crate) async fn call(
    state: &AdminState,
    caller: &Caller,
    view: &View,
    request: CallAsGrant,
    arguments: &[u8],
) -> Result<Called, AdminError> {
    let CallAsGrant {
        grant: id,
        server,
        tool,
    } = request;
    let arguments = if arguments.trim_ascii().is_empty() {
        b"{}"
    } else {
        arguments
    };
    // They stay as they were written, so that the call is the one whose decision was shown.
    let arguments = serde_json::from_slice::<&RawValue>(arguments)
        .ok()
        .filter(|json| json.get().starts_with('{'));
    let params = format!(
        r#"{{"name":{},"arguments":{}}}"#,
        json!(tool),
        arguments.ok_or_else(|| bad("the arguments are a JSON object"))?
    );
    let found = view.grants.tokens_of(&id).find(|(_, grant)| !grant.former);
    let (token, grant) =
        found.ok_or_else(|| (StatusCode::NOT_FOUND, format!("there is no grant `{id}`")))?;
    if grant.who.is_some() {
        return Err(bad(
            "this grant is for people who sign in, and nobody else can call as one of them",
        ));
    }
    if grant.revoked
        || grant.barred
        || !grant.lives(clock::now().unix_ms)
        || !grant.servers.contains_key(&*server)
    {
        return Err(bad(format!(
            "the grant `{id}` is not active, or does not have the server `{server}`"
        )));
    }
    let send = state
        .call_tool
        .as_ref()
        .ok_or_else(|| bad("this gateway serves no calls"))?;
    let target = format!("{id} {server}/{tool:.128}");
    let admin = crate::callers::approvers::trial_caller(state, view, caller);
    let attempt = async {
        let sent = tokio::select! {
            biased;
            () = authority_changes(state, caller, view) => Err("the call was given up, because your access has changed; it may have run".to_owned()),
            sent = admin.makes(send(*token, server, params)) => sent,
        };
        let (response, request) = sent.map_err(|why| ChangeError {
            outcome: "unknown",
            error: (StatusCode::BAD_GATEWAY, why),
        })?;
        Ok(ChangeResult::plain(Called {
            response: String::from_utf8_lossy(&response).into_owned(),
            request: request.to_string(),
        }))
    };
    audited(state, caller, "grant.call", Some(&target), attempt).await
}

/// Returns once anything has changed that the caller's role may rest on.
async fn authority_changes(state: &AdminState, caller: &Caller, before: &View) {
    let basis = |view: &View| {
        let entry = view
            .admin_people
            .iter()
            .find(|person| *person.name == *caller.name);
        let of_account = caller.account.as_ref().zip(entry).map(|(account, entry)| {
            (
                view.admin_claims_up_to(entry),
                view.revocations_text_for(account.names.as_deref()),
            )
        });
        (entry.cloned(), view.admin_access.clone(), of_account)
    };
    let mut changes = state.views.subscribe();
    while state.views.load().is_some_and(|now| {
        basis(&now) == basis(before) && !state.views.is_entry_revoked(&now, &caller.name, None)
    }) && changes.changed().await.is_ok()
    {}
}
