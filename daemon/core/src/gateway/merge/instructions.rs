//! The servers' instructions, for `initialize` and `server/discover` at an endpoint for several.
//!
//! A server's profile has its instructions once the node has reached it. Until then the server is asked, on the connection
//! that the client's first list will use. A server that tells callers apart is asked for every client, since it may write its
//! instructions for one account.

use super::{
    extensions::Extensions,
    members::{ClientInfo, Members},
};
use crate::{
    gateway::request::{account, state::SharedState},
    servers::catalog::{Instructions, LIST_WAIT, List, ListForm, ListId, ListKind},
};
use daemon_base::{
    clock,
    tasks::spawn_local,
    view::{Binding, PinMode, Server, State},
};
use futures_util::future::join_all;
use proto::{
    mcp::{Capabilities, DefinitionKind, Era},
    policy::Policy,
    replies::AcceptedDefinitions,
    scan::{Envelope, Object},
};
use serde_json::json;
use std::sync::Arc;
use tokio::time::timeout;

pub const DISCOVER: &str = "server/discover";
/// Most bytes of one server's instructions.
const INSTRUCTIONS_BYTES: usize = 2 << 10;

/// What the endpoint needs of a server's description.
#[derive(Debug, Hash, PartialEq)]
struct Introduction {
    instructions: Instructions,
    extensions: Extensions,
}

impl List for Introduction {
    fn bytes(&self) -> usize {
        self.instructions.bytes()
    }
}

/// The instructions of all servers, each below its prefix, and each server's extensions if
/// those are known. `greeting` is the client's `initialize` or `server/discover`.
pub async fn of_all(
    members: &Members<'_>,
    greeting: &Envelope<'_>,
) -> (Option<String>, Vec<Option<Extensions>>) {
    // Shared connections are kept apart by capabilities, and the session that will have these has not begun.
    let client = ClientInfo {
        is_modern: greeting.method == DISCOVER,
        capabilities: Capabilities::of(greeting),
        session: None,
    };
    let members = Members::new(members.worker, members.context, &client);
    let servers = members.all();
    let introductions = join_all(servers.iter().map(|binding| of_server(&members, binding))).await;
    let sections = servers
        .iter()
        .zip(&introductions)
        .filter_map(|(binding, introduction)| {
            let text = introduction.as_ref()?.instructions.0.as_ref()?;
            let prefix = Some(&*binding.server.prefix).filter(|prefix| !prefix.is_empty());
            Some(format!(
                "# {}\n\n{text}",
                prefix.unwrap_or(&binding.server.name)
            ))
        });
    let support = introductions
        .iter()
        .map(|one| Some(one.as_ref()?.extensions));
    (
        sections.reduce(|all, one| all + "\n\n" + &one),
        support.collect(),
    )
}

async fn of_server(members: &Members<'_>, binding: &Binding) -> Option<Arc<Introduction>> {
    let shared = &members.worker.shared;
    let server = &binding.server;
    let scope = account::scope(members.context, server);
    if *scope == *server.name
        && let Some(learned) = shared.sessions.profile(server).described()
    {
        if members.client.is_modern && learned.era == Era::Legacy {
            announce_client(members, binding).await;
        }
        let text = pinned(shared, server, learned.description.instructions.as_deref()).await;
        // A mask would not know a secret that is cut in two.
        let text = text.and_then(|text| masked(binding, text));
        return Some(Arc::new(Introduction {
            instructions: Instructions(text.as_deref().map(cut)),
            extensions: Extensions::of(&learned.description.capabilities),
        }));
    }
    let form = ListForm::Instructions {
        policy_revision: masking_policy(binding).map(|policy| policy.revision.clone()),
    };
    let key = ListId::new(&server.name, &scope, form);
    if !may_ask(members, binding) {
        return shared.catalog.last(&key);
    }
    let asked = binding.clone();
    let fetch = members.in_background(async move |members| {
        let response = members
            .response(&asked, false, DISCOVER, &json!({}))
            .await?;
        let response = Object::read(&response).unwrap_or_default();
        response.get("result").ok_or("it did not describe itself")?;
        let text = response.child("result").text("instructions");
        Ok(Introduction {
            instructions: Instructions(text.as_deref().map(cut)),
            extensions: Extensions::in_response(&response),
        })
    });
    let wait = LIST_WAIT.min(members.context.view.bounds.list_wait);
    let fetched = shared.listings.fetch(&key, (server, DISCOVER), wait, fetch);
    fetched.await.listing
}

/// No process is started that the client's first list would not start. With `search`, that list
/// starts none.
fn may_ask(members: &Members<'_>, binding: &Binding) -> bool {
    let server = &binding.server;
    let is_listed = Members::may(binding, ListKind::Tools.method())
        && !(members.client.is_modern && members.lacks_session(binding) == Some(true))
        && !(members.searches() && server.http().is_none());
    let hangs_from = members.worker.shared.listings.hangs_from(server, DISCOVER);
    let hangs = hangs_from.is_some_and(|from| from <= clock::tokio_instant());
    is_listed && !hangs && Members::may(binding, DISCOVER)
}

/// Passes `server/discover` on to the connection that Modern clients share, on whichever node, so
/// that a new client is not told of an earlier one's loss.
async fn announce_client(members: &Members<'_>, binding: &Binding) {
    if binding.server.state != State::Grant || !may_ask(members, binding) {
        return;
    }
    let asked = binding.clone();
    let discovery = members.in_background(async move |members| {
        members.response(&asked, false, DISCOVER, &json!({})).await
    });
    let _ = timeout(LIST_WAIT, spawn_local(discovery)).await;
}

/// Instructions that have not passed the reader of replies, if the server's pins let them pass.
async fn pinned<'t>(
    shared: &SharedState,
    server: &Server,
    text: Option<&'t str>,
) -> Option<&'t str> {
    let is_enforced = server.rules.pin == PinMode::Enforce;
    if is_enforced && !shared.pins.is_confirmed(&server.name) {
        // Pins that cannot be read accept nothing.
        let _ = shared.pins.confirm(&server.name).await;
    }
    let kind = DefinitionKind::Instructions;
    if server.rules.is_pinned() {
        // A client without a session of its own at the server says nothing about those that have
        // one.
        shared.pins.observe_by(
            &server.name,
            kind,
            json!({ kind.key(): text }).to_string().as_bytes(),
            "",
        );
    }
    text.filter(|text| {
        !is_enforced
            || shared
                .pins
                .of(&server.name)
                .accepts(kind, "", json!(text).to_string().as_bytes())
    })
}

fn masking_policy(binding: &Binding) -> Option<&Policy> {
    let policy = binding.policy.as_deref();
    policy.filter(|policy| !policy.uses.result_masks.is_empty() && !policy.shadows_guards())
}

/// Instructions that have not passed the reader of replies, after the grant's masks and without the
/// server's credentials. `None`: they cannot be searched.
fn masked(binding: &Binding, text: &str) -> Option<String> {
    let server = &binding.server;
    let mut string = json!(text).to_string().into_bytes();
    if let Some(policy) = masking_policy(binding) {
        let mut credentials = server.rules.credentials.to_vec();
        credentials.extend(server.http().iter().flat_map(|target| target.presented()));
        let masker = policy.masker(&policy.uses.result_masks, &credentials);
        string = masker.value(&string).ok()?.bytes.unwrap_or(string);
    }
    let presented = server
        .http()
        .and_then(|target| target.presented_credentials());
    let credentials = proto::mask::Credentials {
        configured: &server.rules.hidden_credentials,
        presented: presented.as_deref().unwrap_or_default(),
    };
    let key = binding.policy.as_deref().map(|policy| &policy.mask_key);
    let hidden = credentials.masked(&string, key);
    serde_json::from_slice(&hidden.map_or(string, |(hidden, _)| hidden)).ok()
}

fn cut(text: &str) -> String {
    text[..text.floor_char_boundary(INSTRUCTIONS_BYTES)].to_owned()
}
