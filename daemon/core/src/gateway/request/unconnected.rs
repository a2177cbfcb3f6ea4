//! Callers who have not connected a server yet: the gateway answers in its place, and tells them when that has changed.

use super::{
    access::Caller,
    context::RequestContext,
    error::{self, LocalReply},
    state::SharedState,
};
use crate::{
    auth::credentials::{
        Problem,
        stand_in::{self, CONNECT, Invitation, Subscription},
    },
    servers::upstream::{Body, Reply, messages::event},
};
use daemon_base::{
    clock,
    logs::tell_user,
    tasks::spawn_local,
    view::{Account, HttpTarget, OAuthMode},
};
use proto::{
    http1::FieldName,
    mcp::{self, Capabilities, Description, Era},
    scan::Envelope,
};
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tokio::{sync::mpsc, time::sleep};

/// How often a stream, or a request that waits, looks for the connection.
const POLL: Duration = Duration::from_secs(1);
/// A stream looks less and less often, down to this.
const POLL_MAX: Duration = Duration::from_secs(10);
/// How long a request waits after its user has agreed to open the link. Most clients give up after a minute.
const LINK_WAIT: Duration = Duration::from_secs(45);
/// For so long after connecting, a client may still have the list with the one tool.
const STALE_LIST_MS: u64 = 600_000;

fn bound(caller: &Caller) -> Option<(&HttpTarget, &Account)> {
    let target = caller.upstream.as_ref()?.0.http()?;
    Some((target, target.account.as_deref()?))
}

fn personal(caller: &Caller) -> Option<(&HttpTarget, &Account)> {
    bound(caller).filter(|(target, _)| {
        target
            .auth
            .iter()
            .any(|auth| auth.is_personal() || auth.is_of_user())
    })
}

/// Whether each caller connects this server for itself.
pub fn is_personal(caller: &Caller) -> bool {
    personal(caller).is_some()
}

/// Makes a reply about credentials one that counts against no server, if they are the caller's own.
pub fn blame(caller: &Caller, mut reply: LocalReply) -> LocalReply {
    let is_own = bound(caller).is_some_and(|(_, account)| account.holder.is_some());
    if is_own && [error::CREDENTIALS.label, error::NOT_CONNECTED.label].contains(&reply.label) {
        reply.side = "downstream";
    }
    reply
}

/// Notes that the server has refused this request's credential. `false`: its caller can do nothing about that.
pub fn must_connect(caller: &Caller) -> bool {
    personal(caller).is_some_and(|(_, account)| !account.must_connect.swap(true, Relaxed))
}

/// When the caller connected, in milliseconds since 1970; `None`: it has not. Other failures are left to the call.
async fn since_ms(shared: &SharedState, target: &HttpTarget) -> Option<u64> {
    match shared.credentials.present(target).await {
        Ok(presented) => Some(presented.since_ms),
        Err(Problem::NotConnected(_)) => None,
        Err(
            Problem::Failed(_)
            | Problem::Refused(_)
            | Problem::SignInNeeded(_)
            | Problem::ProviderDown(_)
            | Problem::NoVaultKey,
        ) => Some(0),
    }
}

/// Whether the gateway stands in for the server.
pub async fn is_absent(shared: &SharedState, caller: &Caller) -> bool {
    match personal(caller) {
        Some((target, account)) => {
            account.must_connect.load(Relaxed) || since_ms(shared, target).await.is_none()
        }
        None => false,
    }
}

/// Refuses a caller who cannot have an account at its server.
pub fn check(
    shared: &SharedState,
    context: &RequestContext,
    id: Option<&[u8]>,
) -> Result<(), LocalReply> {
    let Some((target, account)) = bound(&context.caller) else {
        return Ok(());
    };
    if let Some(why) = &account.fault {
        return Err(error::NO_ACCOUNT.explain(id, why));
    }
    // Whatever waits holds a place in the audit queue, so it needs a permit.
    if context.permit.is_none() && id.is_some() && is_personal(&context.caller) {
        return Err(error::CALLS_GRANT.reply(id));
    }
    shared.credentials.note_caller(target);
    Ok(())
}

/// Starts the sign-in of a sole client's user after the server has asked for one, and waits for it briefly.
pub async fn sign_in_user(
    shared: &SharedState,
    caller: &Caller,
    message: &Envelope<'_>,
) -> Result<(), LocalReply> {
    let (Some(client), Some((target, account))) = (&shared.sole_client, personal(caller)) else {
        return Ok(());
    };
    // Nobody expects a browser to open for a ping.
    let id = message.request_id().filter(|_| message.method != "ping");
    if id.is_none() || !account.must_connect.load(Relaxed) {
        return Ok(());
    }
    if let Some(advice) = &client.advice_after_401 {
        // A gateway that takes grants' tokens may offer a sign-in too, which its user does not want.
        let why = format!(
            "The server wants a sign-in, for which `tollgate login` takes its URL. {advice}"
        );
        tell_user(&why);
        return Err(error::OAUTH.explain(id, &why));
    }
    let signed_in = Box::pin(client.sign_in.wait(&shared.credentials, target)).await;
    let is_signed_in = signed_in.map_err(|problem| {
        let why = format!(
            "The server cannot be used: it wants an OAuth sign-in, which has failed: {problem}"
        );
        tell_user(&why);
        error::OAUTH.explain(id, &why)
    })?;
    account.must_connect.store(!is_signed_in, Relaxed);
    Ok(())
}

/// What a server that is not connected is said to be.
pub fn description(shared: &SharedState) -> Description {
    let invitation = (shared.sole_client.as_ref()).map(|client| client.sign_in.invitation().text());
    Description {
        instructions: invitation.map(|text| format!("If this server has no tools yet: {text}")),
        ..stand_in::description()
    }
}

/// Answers a request in the server's place; `Ok`: the request goes on to the server.
pub async fn answer(
    shared: &SharedState,
    caller: &Caller,
    message: &Envelope<'_>,
    era: Era,
    client: &Capabilities,
) -> Result<(), LocalReply> {
    let (Some((target, account)), Some(id)) = (personal(caller), message.request_id()) else {
        return Ok(());
    };
    let (answered, began) = (stand_in::answer(message), clock::instant());
    let mut since = since_ms(shared, target).await;
    // A client says yes as soon as it has opened the link.
    let refused = since.filter(|_| account.must_connect.load(Relaxed));
    while answered == Some(true) && since == refused && clock::since(began) < LINK_WAIT {
        sleep(POLL).await;
        since = since_ms(shared, target).await;
    }
    let invitation = invitation(shared, caller, target);
    let reply = |body: Vec<u8>| LocalReply {
        body: body.into(),
        ..LocalReply::own(Some(id), "")
    };
    let Some(since_ms) = since.filter(|since| Some(*since) != refused) else {
        let declined = Capabilities::default();
        let client = if answered == Some(false) {
            &declined
        } else {
            client
        };
        return Err(match invitation.respond(id, message.method, era, client) {
            (body, false) => reply(body),
            (body, true) => LocalReply {
                decision: "error",
                label: error::NOT_CONNECTED.label,
                ..reply(body)
            },
        });
    };
    let is_stale = || {
        let listed = shared
            .catalog
            .tools_for(&caller.server, caller.list_reader());
        clock::now().unix_ms.saturating_sub(since_ms) < STALE_LIST_MS
            && listed.is_none_or(|tools| tools.types(CONNECT).is_none())
    };
    let calls_connect = message.method == "tools/call" && message.name.as_deref() == Some(CONNECT);
    let was_asked = answered.is_some() && !shared.tenancy().may_front_gateway;
    match calls_connect && (was_asked || is_stale()) {
        true => Err(reply(invitation.connected(id, era))),
        false => Ok(()),
    }
}

fn invitation(shared: &SharedState, caller: &Caller, target: &HttpTarget) -> Invitation {
    if let Some(client) = &shared.sole_client {
        return client.sign_in.invitation();
    }
    let (server, grant) = (&caller.server, &caller.grant.id);
    let signs_in = target
        .oauth()
        .is_some_and(|oauth| oauth.mode == OAuthMode::Person);
    let view = shared.views.load();
    let issuer = view.as_ref().and_then(|view| view.auth.for_browsers());
    if let Some(person) = &caller.person
        && issuer.is_none_or(|issuer| issuer.name != person.issuer)
    {
        let message = format!(
            "`{server}` needs the user's own account, but people of {} cannot sign in at the gateway's page: its operator \
             must make that the first issuer in `auth` with a `client_id`.",
            person.issuer
        );
        return Invitation {
            message,
            link: None,
        };
    }
    let link = (caller.person.as_ref())
        .map(|person| shared.credentials.link(&person.base, server, &person.key));
    let message = match (&link, signs_in) {
        (Some(_), true) => format!("`{server}` needs a sign-in to the user's own account."),
        (Some(_), false) => format!("`{server}` needs the user's own key."),
        (None, true) => format!(
            "`{server}` needs a sign-in for this grant: the gateway's operator runs `tollgate server connect {server} --grant {grant}`."
        ),
        (None, false) => format!(
            "`{server}` needs a key for this grant: the gateway's operator runs `tollgate grant secret {grant} {server}`."
        ),
    };
    Invitation { message, link }
}

/// A stream that says that the lists have changed once the caller has connected, and then ends, so that the client opens
/// the server's own. `request` is a `subscriptions/listen`; `None`: it is a session's stream.
pub fn changes(
    shared: &Arc<SharedState>,
    caller: &Caller,
    request: Option<&[u8]>,
) -> Option<Reply> {
    let (target, account) = personal(caller)?;
    let (shared, target, is_refused) = (
        shared.clone(),
        target.clone(),
        account.must_connect.load(Relaxed),
    );
    let (subscription, (out, events)) = (Subscription::of(request), mpsc::channel(8));
    spawn_local(async move {
        let send = |message: &[u8]| drop(out.try_send(Ok(event(message).into())));
        let waiting = async {
            match &subscription.acknowledged {
                Some(message) => send(message),
                // Load balancers send the head on only with the first bytes of the body.
                None => drop(out.try_send(Ok(": keep-alive\n\n".into()))),
            }
            let (refused, began) = (
                since_ms(&shared, &target).await.filter(|_| is_refused),
                clock::instant(),
            );
            loop {
                sleep((clock::since(began) / 60).clamp(POLL, POLL_MAX)).await;
                let since = since_ms(&shared, &target).await;
                if since.is_some_and(|since| since > refused.unwrap_or(0)) {
                    break;
                }
            }
            subscription
                .changed
                .iter()
                .for_each(|message| send(message));
            if let Some(id) = &subscription.id {
                let meta = format!(
                    r#"{{"{}":{}}}"#,
                    mcp::bridge::META_SUBSCRIPTION,
                    String::from_utf8_lossy(id)
                );
                send(&mcp::result(
                    id,
                    format!(r#"{{"resultType":"complete","_meta":{meta}}}"#),
                ));
            }
        };
        tokio::select! {
            () = waiting => {}
            () = out.closed() => {}
        }
    });
    let mut reply = Reply::new(Body::Channel(events));
    reply
        .headers
        .insert(FieldName::ContentType, "text/event-stream");
    Some(reply)
}
