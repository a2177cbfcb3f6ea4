//! Stage 1: who sends this? Refuses before a byte of the body is read.

use super::person::{self, ChallengedRequest};
use crate::gateway::{
    reply::body::{ResponseBody, respond},
    request::{
        access::{Caller, Recent, rejection},
        account,
        callers::{CallerCache, PlainHead},
        context::{ConnectionInfo, RequestContext},
        error::{self, LocalReply, Rejection},
        headers, record,
        state::{SharedState, Worker},
    },
};
use daemon_base::{
    attempts::source,
    clock,
    freshness::Confirmation,
    hash::hash_token,
    heap::boxed,
    metrics::Stage,
    net::http_io::Response,
    view::{Credential, Identity, View},
};
use http::Uri;
use proto::{
    grant::TokenHash,
    http1::{FieldName, Fields},
};
use proto_ledger::{
    id::{GrantId, ServerName},
    time::Now,
};
use std::{
    net::{IpAddr, SocketAddr},
    sync::{Arc, atomic::Ordering::Relaxed},
};

/// Identifies who sent this head, and takes its headers. `verified` is what its token says, if that was checked just now.
pub fn identify(
    worker: &Worker,
    connection: ConnectionInfo,
    cache: &CallerCache,
    endpoint: &str,
    uri: &Uri,
    headers: &mut Fields,
    verified: Option<&Arc<Identity>>,
) -> Result<Box<RequestContext>, LocalReply> {
    let shared = &*worker.shared;
    let now = clock::now();
    let view = worker.callers.view(&shared.views);
    let view = view.ok_or_else(|| error::NO_VIEW.reply(None))?;
    headers::check_size(headers, &view.bounds)?;
    let at_ms = shared.freshness.expiry_ms(now);
    let head = PlainHead::of(connection, endpoint, uri, headers);
    let caller = worker.callers.caller(&view, head, at_ms, || {
        check_origin_by(&view, uri, headers, connection.local)?;
        let member = connection.via.and_then(|_| headers.named(headers::MEMBER));
        let hash = bearer(headers);
        // Clients must get their challenge, however many others behind their address have failed.
        match hash.map_err(|row| row.label) {
            Err(label) if view.auth.is_configured() && label == error::TOKEN_MISSING.label => {
                return Err(error::SIGN_IN.reply(None));
            }
            Err(label) if view.auth.is_configured() && label == error::TOKEN_MALFORMED.label => {
                let (head, place) = ((uri, &*headers), (endpoint, member));
                let found = signed_in(shared, &view, connection, head, place, verified, at_ms);
                return found.map_err(|row| row.reply(None).closing());
            }
            Ok(_) | Err(_) => {}
        }
        let found = hash.and_then(|hash| {
            let found = caller(
                shared,
                &view,
                Credential::Token(hash),
                endpoint,
                member,
                at_ms,
            );
            unless_in_doubt(shared, &view, Some(&hash), found)
        });
        found.map_err(|row| reject(shared, row, source(connection.peer.ip()), &view, now))
    })?;
    cache.is_identified.store(true, Relaxed);
    let permit = caller.calls.grant.try_take(view.bounds.calls_grant);
    let read_ns = clock::boot_ns();
    shared
        .metrics
        .stage(Stage::Identify, read_ns.saturating_sub(now.boot_ns));
    let mut context = boxed(|| RequestContext {
        caller,
        headers: std::mem::take(headers),
        connection,
        view,
        arrived: now,
        began_ns: now.boot_ns,
        now,
        read_ns,
        permit,
        batch_index: None,
        lister: connection.via.map(|via| via.lister).unwrap_or_default(),
        lacks_param_headers: false,
        subscription_id: None,
        clearance: None,
        facts: None,
    });
    account::bind(&mut context);
    Ok(context)
}

/// The context of a caller that sends no HTTP requests, and has this credential without showing it.
pub fn without_request(
    shared: &SharedState,
    credential: Credential,
    endpoint: &str,
) -> Option<Box<RequestContext>> {
    let view = shared.views.load()?;
    let now = clock::now();
    let caller = caller(shared, &view, credential, endpoint, None, now.unix_ms).ok()?;
    let nowhere = SocketAddr::from(([0, 0, 0, 0], 0));
    let connection = ConnectionInfo {
        peer: nowhere,
        local: nowhere,
        is_tls: false,
        via: None,
    };
    Some(RequestContext::new(
        caller.into(),
        Fields::default(),
        connection,
        view.into(),
        now,
    ))
}

/// After [`identify`] has failed: checks a token that is new to this node, or rejects the request.
pub async fn again(
    worker: &Worker,
    connection: ConnectionInfo,
    cache: &CallerCache,
    endpoint: &str,
    uri: &Uri,
    headers: &mut Fields,
    mut reply: LocalReply,
) -> Result<Box<RequestContext>, Box<Response<ResponseBody>>> {
    let shared = &*worker.shared;
    let (view, mut identity) = (shared.views.load(), None);
    if let (Some(view), Some(token)) = (&view, person::token(headers))
        && (reply.label == error::TOKEN_UNSEEN.label || reply.label == error::SCOPE.label)
    {
        reply = match person::verify(shared, view, connection, token).await {
            Err(row) => row.reply(None),
            Ok(verified) if reply.label == error::SCOPE.label => {
                identity = Some(verified);
                reply
            }
            Ok(verified) => {
                identity = Some(verified);
                match identify(
                    worker,
                    connection,
                    cache,
                    endpoint,
                    uri,
                    headers,
                    identity.as_ref(),
                ) {
                    Ok(context) => return Ok(context),
                    Err(reply) => reply,
                }
            }
        };
    }
    record::reject_unidentified(
        shared,
        connection,
        uri.path(),
        &reply,
        owner(shared, headers),
    );
    let Some(view) =
        view.filter(|view| view.auth.is_configured() && person::needs_challenge(&reply))
    else {
        return Err(respond(reply).into());
    };
    let base = person::base(&view, connection, uri, headers).url;
    let asked = ChallengedRequest {
        base: &base,
        path: uri.path(),
        endpoint,
        identity: identity.as_deref(),
    };
    Err(person::challenged(&view, &asked, reply).into())
}

/// A reply of the gateway to a caller who was identified. A token may have expired since.
pub fn respond_to(context: &RequestContext, reply: LocalReply) -> Response<ResponseBody> {
    person::challenged_caller(&context.view, &context.caller, reply)
}

/// The caller behind a token that is no grant's.
#[cold]
fn signed_in(
    shared: &SharedState,
    view: &View,
    connection: ConnectionInfo,
    (uri, headers): (&Uri, &Fields),
    (endpoint, member): (&str, Option<&str>),
    verified: Option<&Arc<Identity>>,
    at_ms: u64,
) -> Result<Caller, Rejection> {
    let token = person::token(headers).ok_or(error::TOKEN_INVALID)?;
    let known = verified
        .cloned()
        .or_else(|| shared.identities.known(token, at_ms));
    let shown = (known.ok_or(error::TOKEN_UNSEEN)?, token);
    let base = person::base(view, connection, uri, headers);
    let person = person::at_endpoint(shared, view, connection, shown, base, endpoint)?;
    let own = view.personal_grant(&person, chosen(view, endpoint, member), at_ms);
    let found = (own.map_err(rejection)).and_then(|own| {
        caller(
            shared,
            view,
            Credential::Person(own),
            endpoint,
            member,
            at_ms,
        )
    });
    let found = unless_in_doubt(shared, view, None, found);
    let grant = found.as_ref().ok().map(|caller| caller.grant.name());
    shared
        .identities
        .note_caller(view, &person.identity, grant, at_ms);
    found.inspect_err(|row| person::log_denial(shared, connection, &person, endpoint, *row))
}

/// Passes on what the view says of a token or a person, unless the cluster may know better.
/// A client that is told that its token is wrong discards it, so only a current view may say so.
#[cold]
fn unless_in_doubt(
    shared: &SharedState,
    view: &View,
    token: Option<&TokenHash>,
    found: Result<Caller, Rejection>,
) -> Result<Caller, Rejection> {
    let is_in_doubt = match shared.freshness.confirmation(clock::now()) {
        Confirmation::Pending => true,
        Confirmation::Current => false,
        // `decide` knows for how long a grant that was confirmed is still served.
        Confirmation::Lapsed => found.is_err(),
    };
    let grant = || token.and_then(|token| view.grants.get(token));
    if is_in_doubt && grant().is_none_or(|grant| grant.depends_on_cluster()) {
        return Err(error::TOKEN_UNCONFIRMED);
    }
    found
}

/// The server that a request is for; `None`: its endpoint has several, and none is chosen yet.
fn chosen<'a>(view: &View, endpoint: &'a str, member: Option<&'a str>) -> Option<&'a str> {
    let is_merged =
        || view.endpoints.contains_key(endpoint) && !view.servers.contains_key(endpoint);
    member.or_else(|| (!is_merged()).then_some(endpoint))
}

/// A server's name comes before an endpoint's: one of the cluster may be the same.
fn caller(
    shared: &SharedState,
    view: &View,
    credential: Credential,
    endpoint: &str,
    member: Option<&str>,
    at_ms: u64,
) -> Result<Caller, Rejection> {
    let merged = view
        .endpoints
        .get_key_value(endpoint)
        .filter(|_| !view.servers.contains_key(endpoint));
    let (grant, name, server) = match (merged, member) {
        (Some((name, _)), None) => (
            view.grant(&credential, at_ms).map_err(rejection)?,
            name,
            None,
        ),
        (None, Some(_)) => return Err(error::NO_SERVER),
        (Some(_), Some(_)) | (None, None) => {
            let (grant, binding) = view
                .authorize(&credential, member.unwrap_or(endpoint), at_ms)
                .map_err(rejection)?;
            if merged.is_some_and(|(_, merged)| !merged.has(&binding.server)) {
                return Err(error::OTHER_SERVER);
            }
            (grant, &binding.server.name, Some(&binding.server))
        }
    };
    Ok(Caller {
        person: match &credential {
            Credential::Token(_) => None,
            Credential::Person(own) => Some(own.person.clone()),
        },
        endpoint: merged.map_or(name, |(name, _)| name).clone(),
        server: name.clone(),
        upstream: server.map(|server| {
            (
                shared.own_copies.of(server),
                shared.sessions.profile(server),
            )
        }),
        is_member: member.is_some(),
        grant: grant.clone(),
        calls: shared.counters(&grant.id, name),
        bytes: shared.bytes.share(&grant.id),
        metrics: shared.metrics.server(name),
        credential,
        recent: Recent::default(),
    })
}

/// Identifies the caller again if another view has become active, while its body was read for example.
#[inline]
pub fn refresh(shared: &SharedState, context: &mut RequestContext) -> Result<(), LocalReply> {
    if shared.views.is_active(context.view.revision) {
        return Ok(());
    }
    let caller = context.caller.clone();
    identify_again(shared, context, caller.is_member.then_some(&caller.server))?;
    account::bind(context);
    Ok(())
}

/// Makes it a request to one of the endpoint's servers.
pub fn choose_member(
    shared: &SharedState,
    context: &mut RequestContext,
    server: &str,
) -> Result<(), LocalReply> {
    identify_again(shared, context, Some(server))?;
    account::bind(context);
    Ok(())
}

/// The same for a client's own request, which is likely to be followed by others to that server.
/// It takes the name, so that the future of the call need not keep it.
pub fn choose_and_keep_member(
    shared: &SharedState,
    context: &mut RequestContext,
    server: ServerName,
) -> Result<(), LocalReply> {
    let at_ms = shared.freshness.expiry_ms(context.now);
    let (before, revision) = (context.caller.clone(), context.view.revision);
    match before.recent.member(&server, at_ms) {
        Some(member) if shared.views.is_active(revision) => context.caller = member,
        Some(_) | None => {
            identify_again(shared, context, Some(&server))?;
            if context.view.revision == revision {
                before.recent.keep_member(context.caller.clone());
            }
        }
    }
    account::bind(context);
    Ok(())
}

fn identify_again(
    shared: &SharedState,
    context: &mut RequestContext,
    member: Option<&str>,
) -> Result<(), LocalReply> {
    let view = shared
        .views
        .load()
        .ok_or_else(|| error::NO_VIEW.reply(None))?;
    let (before, at_ms) = (&context.caller, shared.freshness.expiry_ms(context.now));
    let credential = match (&before.credential, chosen(&view, &before.endpoint, member)) {
        (Credential::Token(hash), _) => Ok(Credential::Token(*hash)),
        (Credential::Person(own), Some(server)) => {
            own.at(&view, server, at_ms).map(Credential::Person)
        }
        (Credential::Person(own), None) => view
            .personal_grant(&own.person, None, at_ms)
            .map(Credential::Person),
    };
    let found = (credential.map_err(rejection))
        .and_then(|credential| caller(shared, &view, credential, &before.endpoint, member, at_ms));
    context.caller = found.map_err(|row| row.reply(None))?.into();
    if view.revision != context.view.revision {
        context.view = view.into();
    }
    Ok(())
}

/// The grant that a token belongs to, whether it is accepted or not.
fn owner(shared: &SharedState, headers: &Fields) -> Option<GrantId> {
    let hash = bearer(headers).ok()?;
    let view = shared.views.load()?;
    view.grants.get(&hash).map(|grant| grant.id.clone())
}

/// Counts wrong tokens. Right ones are never held up by that: behind a load balancer many clients share an address.
fn reject(
    shared: &SharedState,
    row: Rejection,
    source: IpAddr,
    view: &View,
    now: Now,
) -> LocalReply {
    let repeated = row.label == error::TOKEN_REPEATED.label;
    let max = view.bounds.failed_tokens_minute;
    if (row.is_unauthorized() || repeated)
        && let Some(seconds) = shared.failed_tokens.blocked(&source, max, now)
    {
        return error::FAILED_TOKENS.retry_in(None, seconds);
    }
    if row.is_unauthorized() && row.label != error::TOKEN_MISSING.label {
        shared.failed_tokens.count(&source, now);
    }
    row.reply(None).closing()
}

fn bearer(headers: &Fields) -> Result<TokenHash, Rejection> {
    headers::bearer(headers).map(hash_token)
}

/// Checks `Host` and `Origin` against DNS rebinding: loopback names, the address that was connected to, and configured
/// hosts are served.
pub fn check_origin(
    shared: &SharedState,
    uri: &Uri,
    headers: &Fields,
    local: SocketAddr,
) -> Result<(), LocalReply> {
    let view = shared.views.load();
    let view = view.ok_or_else(|| error::NO_VIEW.reply(None))?;
    check_origin_by(&view, uri, headers, local)
}

pub fn check_host(
    view: &View,
    uri: &Uri,
    headers: &Fields,
    local: SocketAddr,
) -> Result<(), LocalReply> {
    let host = match uri.authority() {
        Some(authority) => Some(authority.as_str()),
        None => headers::single(headers, FieldName::Host)?,
    };
    let host = host.ok_or_else(|| error::HOST_MISSING.reply(None))?;
    match host_allowed(view, host, local) {
        true => Ok(()),
        false => Err(error::HOST.reply(None)),
    }
}

fn check_origin_by(
    view: &View,
    uri: &Uri,
    headers: &Fields,
    local: SocketAddr,
) -> Result<(), LocalReply> {
    check_host(view, uri, headers, local)?;
    let Some(origin) = headers::single(headers, FieldName::Origin)? else {
        return Ok(());
    };
    let authority = origin
        .strip_prefix("https://")
        .or_else(|| origin.strip_prefix("http://"));
    let allowed = view.origins.iter().any(|o| o.eq_ignore_ascii_case(origin))
        || authority.is_some_and(|authority| host_allowed(view, authority, local));
    match allowed {
        true => Ok(()),
        false => Err(error::ORIGIN.reply(None)),
    }
}

fn host_allowed(view: &View, authority: &str, local: SocketAddr) -> bool {
    let Ok(authority) = authority.parse::<http::uri::Authority>() else {
        return false;
    };
    let host = authority
        .host()
        .trim_start_matches('[')
        .trim_end_matches(']')
        .to_ascii_lowercase();
    if host == "localhost" || view.hosts.contains(&host) {
        return true;
    }
    host.parse::<IpAddr>()
        .is_ok_and(|ip| ip.is_loopback() || ip == local.ip().to_canonical())
}
