//! Connections and personal keys for servers.

use super::{
    AdminState,
    error::{AdminError, bad},
    guard::Caller,
    operate::{ChangeError, ChangeResult, audited},
};
use crate::{
    credentials::{CALLBACK, Holder, Problem, SHARED, checked_key, grant_holder},
    view::{HttpTarget, NO_VAULT_KEY, OAuthMode, View},
};
use http::StatusCode;
use proto::admin::{
    connections::{
        ConnectLink, ConnectServer, Connections, DisconnectServer, Disconnected, GetConnections,
        PutSecret,
    },
    members::Done,
};
use std::sync::Arc;
use url::Url;

/// Most connections in one reply.
const PAGE_MAX: u32 = 500;

fn view(state: &AdminState) -> Result<Arc<View>, AdminError> {
    let missing = || {
        (
            StatusCode::SERVICE_UNAVAILABLE,
            "no view is active yet".into(),
        )
    };
    state.views.load().ok_or_else(missing)
}

fn target<'v>(view: &'v View, name: &str) -> Result<&'v HttpTarget, AdminError> {
    let unknown = format!("there is no server `{name}`: see `tollgate server list`");
    let server = view
        .servers
        .get(name)
        .ok_or((StatusCode::NOT_FOUND, unknown))?;
    server.http().ok_or_else(|| {
        bad(format!(
            "`{name}` is a command: give it its credentials in `env`"
        ))
    })
}

/// The holder for a grant with a token that may use this server.
fn of_grant(view: &View, id: &str, server: &str) -> Result<Holder, AdminError> {
    let grant = view.grants.values().find(|grant| *grant.id == *id);
    let grant =
        grant.ok_or_else(|| (StatusCode::NOT_FOUND, format!("there is no grant `{id}`")))?;
    if grant.who.is_some() {
        return Err(bad(format!(
            "`{id}` is for people, who connect for themselves at <url>/connect/{server}"
        )));
    }
    if !grant.servers.contains_key(server) {
        return Err(bad(format!("the grant `{id}` does not cover `{server}`")));
    }
    Ok(Holder {
        key: grant_holder(id),
        name: id.to_owned(),
    })
}

fn failed(server: &str, problem: &Problem) -> AdminError {
    match problem.to_string() {
        why if why == NO_VAULT_KEY => (StatusCode::CONFLICT, why),
        why => (StatusCode::BAD_GATEWAY, format!("{server}: {why}")),
    }
}

/// Records a change with its holder.
async fn recorded<T>(
    (state, caller): (&AdminState, &Caller),
    action: &'static str,
    (server, holder): (&str, &str),
    change: impl Future<Output = Result<T, Problem>>,
) -> Result<T, AdminError> {
    let change = async {
        let reply = change
            .await
            .map_err(|problem| ChangeError::refused(failed(server, &problem)))?;
        Ok(ChangeResult {
            detail: Some(holder.to_owned()),
            ..ChangeResult::plain(reply)
        })
    };
    audited(state, caller, action, Some(server), change).await
}

pub(super) async fn list(
    state: &AdminState,
    request: GetConnections,
) -> Result<Connections, AdminError> {
    let view = view(state)?;
    let target = target(&view, &request.server)?;
    let auth = target.auth.clone().unwrap_or_default();
    let mut reply = Connections {
        oauth: auth.mode().map(|mode| mode.as_str().to_owned()),
        personal_headers: auth
            .personal
            .iter()
            .map(|header| header.name.to_string())
            .collect(),
        ..Connections::default()
    };
    if auth.is_stored() {
        let after = request.after.as_deref().unwrap_or_default();
        let page = state.credentials.connections(target, after, PAGE_MAX).await;
        (reply.connections, reply.next) =
            page.map_err(|problem| failed(&request.server, &problem))?;
    }
    Ok(reply)
}

pub(super) async fn connect(
    state: &AdminState,
    caller: &Caller,
    request: ConnectServer,
) -> Result<ConnectLink, AdminError> {
    let (view, server) = (view(state)?, &*request.server);
    let target = target(&view, server)?;
    let holder = match (target.oauth().map(|oauth| oauth.mode), &request.grant) {
        (Some(OAuthMode::Shared), None) => Holder {
            key: SHARED.into(),
            name: String::new(),
        },
        (Some(OAuthMode::Person), Some(grant)) => of_grant(&view, grant, server)?,
        (Some(OAuthMode::Shared), Some(_)) => {
            return Err(bad(format!(
                "`{server}` has one connection for all: leave out --grant"
            )));
        }
        (Some(OAuthMode::Person), None) => {
            return Err(bad(format!(
                "people connect `{server}` for themselves, at <url>/connect/{server}; --grant connects it for a grant with a token"
            )));
        }
        (Some(mode), _) => {
            return Err(bad(format!(
                "`{server}` has `oauth: {}`, which needs no connection",
                mode.as_str()
            )));
        }
        (None, _) => {
            return Err(bad(format!(
                "give `{server}` the key `oauth: shared` first"
            )));
        }
    };
    let listener = state.credentials.listener.get().map(String::as_str);
    let base = request
        .url
        .as_deref()
        .or(view.auth.url.as_deref())
        .or(listener);
    let is_plain = |url: Url| {
        matches!(url.scheme(), "http" | "https")
            && url.query().is_none()
            && url.fragment().is_none()
    };
    let base = base.filter(|base| Url::parse(base).is_ok_and(is_plain)).ok_or_else(|| {
        bad("name the gateway's URL, such as https://gate.example.com, with --url or `auth.url`".to_owned())
    })?;
    let (base, key) = (base.trim_end_matches('/'), holder.key.clone());
    let begin = state.credentials.begin(target, holder, base, None);
    Ok(ConnectLink {
        link: recorded((state, caller), "server.connect", (server, &key), begin).await?,
        redirect_uri: format!("{base}{CALLBACK}"),
    })
}

pub(super) async fn disconnect(
    state: &AdminState,
    caller: &Caller,
    request: DisconnectServer,
) -> Result<Disconnected, AdminError> {
    const ACTION: &str = "server.disconnect";
    let (view, server) = (view(state)?, &*request.server);
    if !crate::config::is_name(server) {
        return Err(bad("that is not the name of a server".to_owned()));
    }
    if request.all {
        let forget = state.credentials.forget(server);
        let disconnected = recorded((state, caller), ACTION, (server, "all"), forget).await?;
        return Ok(Disconnected { disconnected });
    }
    let holder = request.holder.as_deref().unwrap_or(SHARED);
    let end = state.credentials.disconnect(target(&view, server)?, holder);
    match recorded((state, caller), ACTION, (server, holder), end).await? {
        true => Ok(Disconnected { disconnected: 1 }),
        false => Err((
            StatusCode::NOT_FOUND,
            format!(
                "`{server}` has no connection of `{holder}`: see `tollgate server connections {server}`"
            ),
        )),
    }
}

pub(super) async fn secret(
    state: &AdminState,
    caller: &Caller,
    request: PutSecret,
) -> Result<Done, AdminError> {
    let (view, server) = (view(state)?, &*request.server);
    let target = target(&view, server)?;
    let holder = of_grant(&view, &request.grant, server)?;
    let personal = target.auth.iter().flat_map(|auth| &auth.personal);
    let names: Vec<_> = personal.map(|header| header.name.as_str()).collect();
    let name = match (
        &names[..],
        request.header.map(|name| name.to_ascii_lowercase()),
    ) {
        ([], _) => {
            return Err(bad(format!(
                "`{server}` takes no personal key: write `headers: {{ X-Api-Key: {{ personal: \"Your API key\" }} }}`"
            )));
        }
        ([only], None) => (*only).to_owned(),
        (_, Some(name)) if names.contains(&&*name) => name,
        _ => return Err(bad(format!("choose with --header: {}", names.join(", ")))),
    };
    let (keys, key) = (
        vec![(name, checked_key(&request.key).map_err(bad)?)],
        holder.key.clone(),
    );
    let enter = state.credentials.enter_keys(target, holder, keys);
    recorded((state, caller), "grant.secret", (server, &key), enter).await?;
    Ok(Done {})
}
