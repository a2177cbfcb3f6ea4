//! The same call on every other node. It travels as HTTP on a stream between nodes, and only voters may send one.

use crate::AdminState;
use ::cluster::handle::KnownMember;
use bytes::Bytes;
use daemon_api::{
    client,
    reader::{Askable, ReplyTo},
};
use daemon_base::clock;
use daemon_core::state::peers::Preface;
use futures_util::{StreamExt as _, stream};
use http::StatusCode;
use proto::admin::{AdminCall, Failure, Unheard, sentences};
use proto_ledger::command::Role;
use std::time::Duration;
use tokio::time::timeout_at;

/// Most nodes that are asked at once.
const AT_ONCE: usize = 256;

/// What the other nodes said, by their names.
pub(crate) struct Replies<R> {
    pub(crate) replies: Vec<(String, R)>,
    pub(crate) unheard: Vec<Unheard>,
}

/// Asks all other nodes, and waits for them at most `patience`. They take the caller for a viewer,
/// who sees arguments only if the question's reader does. The request must not make them ask
/// in turn.
pub(crate) async fn ask<Q: Askable>(
    state: &AdminState,
    request: &Q,
    patience: Duration,
) -> Replies<ReplyTo<Q>> {
    ask_among(state, |_| true, request, patience).await
}

/// Asks those of the other nodes whose names `is_asked` accepts.
pub(crate) async fn ask_among<Q: Askable>(
    state: &AdminState,
    is_asked: impl Fn(&str) -> bool,
    request: &Q,
    patience: Duration,
) -> Replies<ReplyTo<Q>> {
    let until = clock::tokio_instant() + patience;
    let mut members = state.cluster.members().await;
    members.retain(|member| member.node != state.cluster.node() && is_asked(&member.name));
    members.sort_by(|one, other| one.name.cmp(&other.name));
    let asked = stream::iter(members).map(|member| async move {
        let reply = timeout_at(until, ask_one(state, &member, request)).await;
        let node = match member.name.is_empty() {
            true => format!("{:016x}", member.node.0),
            false => member.name,
        };
        (
            node,
            reply.unwrap_or_else(|_| Err("it did not reply in time".into())),
        )
    });
    let (mut replies, mut unheard) = (Vec::new(), Vec::new());
    for (node, reply) in asked.buffered(AT_ONCE).collect::<Vec<_>>().await {
        match reply {
            Ok(reply) => replies.push((node, reply)),
            Err(why) => unheard.push(Unheard { node, why }),
        }
    }
    Replies { replies, unheard }
}

/// Asks all other nodes, and returns the first reply that is wanted.
pub(crate) async fn first<Q: Askable>(
    state: &AdminState,
    request: &Q,
    patience: Duration,
    is_wanted: impl Fn(&ReplyTo<Q>) -> bool,
) -> Option<ReplyTo<Q>> {
    let mut members = state.cluster.members().await;
    members.retain(|member| member.node != state.cluster.node());
    let asked = stream::iter(&members).map(|member| ask_one(state, member, request));
    let wanted = asked
        .buffer_unordered(AT_ONCE)
        .filter_map(|reply| std::future::ready(reply.ok().filter(&is_wanted)));
    timeout_at(
        clock::tokio_instant() + patience,
        std::pin::pin!(wanted).next(),
    )
    .await
    .ok()?
}

/// Whether all of these members answer now. This node does.
pub(crate) async fn are_heard(
    state: &AdminState,
    is_asked: impl Fn(&KnownMember) -> bool,
    patience: Duration,
) -> bool {
    let mut members = state.cluster.members().await;
    members.retain(|member| member.node != state.cluster.node() && is_asked(member));
    let request = proto::admin::people::GetMe {};
    let asked = stream::iter(&members).map(|member| ask_one(state, member, &request));
    let all = asked
        .buffer_unordered(AT_ONCE)
        .all(|reply| std::future::ready(reply.is_ok()));
    timeout_at(clock::tokio_instant() + patience, all).await == Ok(true)
}

async fn ask_one<Q: Askable>(
    state: &AdminState,
    member: &KnownMember,
    request: &Q,
) -> Result<ReplyTo<Q>, String> {
    if state.cluster.role() == Role::Client {
        return Err("a lease client asks no other node: run the command on a voter".into());
    }
    let preface = Preface {
        is_admin: true,
        ..Preface::of_node()
    };
    let stream = state.peers.try_connect(member.node, preface).await;
    let stream = stream.map_err(|_| "it cannot be reached")?;
    let (request, right) = request.parts();
    let (target, body) = client::encode(request, Bytes::new())?;
    let exchanged = client::exchange(stream, Q::Call::FORM.method(), &target, right, body).await;
    match exchanged.map_err(|_| "its connection broke")? {
        (StatusCode::OK, body) => {
            serde_json::from_slice(&body).map_err(|_| "its reply cannot be read".into())
        }
        (_, body) => Err(match serde_json::from_slice(&body) {
            Ok(Failure { error }) if !sentences::is_no_route(&error, Q::Call::PATH) => error,
            _ => "it runs an earlier release".into(),
        }),
    }
}
