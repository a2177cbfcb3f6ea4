//! Connections and personal keys for servers.

use crate::{
    AdminState,
    operate::{ChangeError, ChangeResult, audited},
};
use daemon_api::{
    caller::Caller,
    error::{AdminError, bad},
};
use daemon_base::view::{HttpTarget, OAuthMode, View};
use daemon_core::auth::credentials::{
    Disconnection, Holder, Problem, SHARED, checked_key, grant_holder,
};
use http::StatusCode;
use proto::admin::{
    connections::{
        ConnectLink, ConnectServer, Connections, DisconnectServer, Disconnected, GetConnections,
        GetVault, PutSecret, ResealVault, VaultPage,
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
            "the configuration is not active yet".into(),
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
    let grant = view.grants.named(id).next();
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
    match problem {
        Problem::NoVaultKey => (StatusCode::CONFLICT, problem.to_string()),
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

pub(crate) async fn list(
    state: &AdminState,
    request: GetConnections,
) -> Result<Connections, AdminError> {
    let view = view(state)?;
    let target = target(&view, &request.server);
    let auth = target
        .as_ref()
        .ok()
        .and_then(|target| target.auth.clone())
        .unwrap_or_default();
    let mut reply = Connections {
        oauth: auth.mode().map(|mode| mode.as_str().to_owned()),
        personal_headers: auth
            .personal
            .iter()
            .map(|header| header.name.to_string())
            .collect(),
        ..Connections::default()
    };
    let after = request.after.as_deref().unwrap_or_default();
    let page = match &target {
        Ok(target) if auth.is_stored() => {
            state.credentials.connections(target, after, PAGE_MAX).await
        }
        // The pages of other servers must not wait for the cluster.
        _ if view.servers.contains_key(&*request.server) => Ok(Default::default()),
        _ => {
            state
                .credentials
                .orphans(&request.server, after, PAGE_MAX)
                .await
        }
    };
    (reply.connections, reply.next) = page.map_err(|problem| failed(&request.server, &problem))?;
    if reply.connections.is_empty() && after.is_empty() {
        target?;
    }
    Ok(reply)
}

pub(crate) async fn vault(state: &AdminState, request: GetVault) -> Result<VaultPage, AdminError> {
    let view = view(state)?;
    let page = state
        .credentials
        .survey(&view, request.after.unwrap_or_default(), false)
        .await;
    page.map_err(|problem| failed("vault", &problem))
}

pub(crate) async fn reseal(
    state: &AdminState,
    caller: &Caller,
    request: ResealVault,
) -> Result<VaultPage, AdminError> {
    let view = view(state)?;
    let change = async {
        let page = state
            .credentials
            .survey(&view, request.after.unwrap_or_default(), true)
            .await;
        page.map(ChangeResult::plain)
            .map_err(|problem| ChangeError::refused(failed("vault", &problem)))
    };
    audited(state, caller, "vault.reseal", None, change).await
}

pub(crate) async fn connect(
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
    let has_default_host = request.url.is_none() && view.auth.url.is_none();
    let begin = state
        .credentials
        .begin_at(target, holder, base, None, has_default_host);
    recorded((state, caller), "server.connect", (server, &key), begin).await
}

pub(crate) async fn disconnect(
    state: &AdminState,
    caller: &Caller,
    request: DisconnectServer,
) -> Result<Disconnected, AdminError> {
    const ACTION: &str = "server.disconnect";
    let (view, server) = (view(state)?, &*request.server);
    if !daemon_base::view::is_name(server) {
        return Err(bad("that is not the name of a server".to_owned()));
    }
    let holder = match request.all {
        true => "all",
        false => request.holder.as_deref().unwrap_or(SHARED),
    };
    let credentials = &state.credentials;
    let end = async {
        // Without its server's URL a record cannot be opened, so its token cannot be revoked.
        let count = match (target(&view, server), request.all) {
            (Ok(target), true) => return credentials.revoke_all(target).await,
            (Ok(target), false) => return credentials.revoke(target, holder).await,
            (Err(_), true) => credentials.forget(server).await?,
            (Err(_), false) => credentials.forget_holder(server, holder).await?.into(),
        };
        Ok(Disconnection {
            count,
            unrevoked: count,
        })
    };
    let change = async {
        let done = end
            .await
            .map_err(|problem| ChangeError::refused(failed(server, &problem)))?;
        if done.count == 0 && !request.all {
            target(&view, server).map_err(ChangeError::refused)?;
            let why = format!(
                "`{server}` has no connection of `{holder}`: see `tollgate server connections {server}`"
            );
            return Err(ChangeError::refused((StatusCode::NOT_FOUND, why)));
        }
        let reply = Disconnected {
            disconnected: done.count,
            unrevoked: Some(done.unrevoked),
        };
        Ok(ChangeResult {
            detail: Some(holder.to_owned()),
            ..ChangeResult::plain(reply)
        })
    };
    audited(state, caller, ACTION, Some(server), change).await
}

pub(crate) async fn secret(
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
