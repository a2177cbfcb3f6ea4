//! Servers' tools as operators see them, with class and risk. The gateway lists them in its own name, and remembers them.

use super::{
    Assessment, Guess, ToolDefinition,
    list::{definitions, pages},
    store::{Catalog, List, ListFailure, ListKey},
};
use crate::{
    base::{
        clock,
        metrics::{ServerMetrics, reason},
        view::{Server, Transport},
    },
    servers::upstream::{Context, Error, ErrorKind},
    state::pins::{PinDocument, digest_of},
};
use proto::{admin::servers::Tool, id::ServerName};
use std::{
    hash::{Hash, Hasher},
    sync::Arc,
    time::Duration,
};
use tokio::{task::spawn_blocking, time::timeout};

/// How long a server may take to start and to list its tools.
const LIST_WAIT: Duration = Duration::from_secs(30);
/// An older list is still shown, while the server is asked again.
const FRESH: Duration = Duration::from_secs(300);
/// For how long a failure is the answer.
const FAILURE_FRESH: Duration = Duration::from_secs(3);
/// How long a page waits for a server that failed the last time.
const RETRY_WAIT: Duration = Duration::from_secs(1);

/// A server's tools in the order of their names, each with its class and risk.
#[derive(Debug, PartialEq)]
pub struct AssessedTools {
    pub tools: Vec<Tool>,
    /// The digest by which pins know each of them.
    digests: Vec<String>,
    /// The length of their JSON.
    bytes: usize,
}

pub struct ListError {
    /// What has happened, and what to do.
    pub advice: String,
    cause: Error,
}

impl AssessedTools {
    /// The tools with the risk that postures enforce. Without `is_pinned`, only the settled doubts
    /// of `pins` count.
    pub fn enforced(&self, pins: &PinDocument, is_pinned: bool) -> Vec<Tool> {
        let tools = self.tools.iter().zip(&self.digests).map(|(tool, digest)| {
            let others = pins.forms_beside(&tool.name, digest).filter(|_| is_pinned);
            let others = Vec::from_iter(others.map(str::as_bytes).map(Guess::of_definition));
            if others.is_empty() && tool.digest.is_none() {
                return tool.clone();
            }
            Guess::of_shown(tool)
                .enforced(&others, |digest| pins.is_settled(&tool.name, digest))
                .shown(tool.clone().into())
        });
        tools.collect()
    }
}

impl Catalog {
    /// The tools that a server had when an operator last asked for them.
    pub fn last_assessed(&self, server: &ServerName) -> Option<Arc<AssessedTools>> {
        self.last(&key(server))
    }

    /// A server's tools, or why there are none and what to do. Without `age_max` any list that is known will do, so that a
    /// policy can be edited while its server is down.
    pub async fn assessed(
        self: &Arc<Self>,
        server: &Arc<Server>,
        context: Context,
        metrics: Arc<ServerMetrics>,
        age_max: Option<Duration>,
    ) -> Result<Arc<AssessedTools>, Arc<str>> {
        let key = key(&server.name);
        self.forget_if_changed(&key, server);
        let last = self.last_request(&key);
        let last =
            last.filter(|last| !last.failure.as_ref().is_some_and(|why| why.awaits_operator));
        let failure = last
            .as_ref()
            .and_then(|last| Some(last.failure.clone()?.why));
        let usual_age = failure.as_ref().map_or(FRESH, |_| FAILURE_FRESH);
        let is_fresh =
            last.is_some_and(|last| clock::since(last.at) < age_max.unwrap_or(usual_age));
        let pending =
            (!is_fresh).then(|| self.request(&key, ask(server.clone(), context, metrics)));
        match (self.last(&key), pending, failure) {
            (Some(list), ..) if age_max.is_none() => Ok(list),
            (Some(list), None, None) => Ok(list),
            (_, None, failure) => Err(failure.unwrap_or_default()),
            (_, Some(mut pending), Some(failure)) if age_max.is_none() => {
                timeout(RETRY_WAIT, pending.reply())
                    .await
                    .unwrap_or(Err(failure))
            }
            (_, Some(mut pending), _) => pending.reply().await,
        }
    }
}

fn key(server: &ServerName) -> ListKey {
    ListKey {
        server: server.clone(),
        reader: "operators".into(),
        is_of_session: false,
    }
}

/// Lists a server's tools. The outcome counts for its health.
async fn ask(
    server: Arc<Server>,
    context: Context,
    metrics: Arc<ServerMetrics>,
) -> Result<AssessedTools, ListFailure> {
    let listed = describe(server, context).await;
    let now_ms = clock::now().unix_ms;
    match &listed {
        Ok(_) => metrics.health.succeeded(now_ms),
        // The gateway's own bounds say nothing about the server.
        Err(error) if error.cause.kind.label() == ErrorKind::Overloaded.label() => {}
        // Nor does the lack of a caller at a server that is called as each person.
        Err(error) if error.cause.kind == ErrorKind::NotConnected => {}
        Err(ListError { cause, .. }) => {
            metrics.health.explain(cause.kind.label(), &cause.detail);
            metrics.health.failed(cause.kind.label(), now_ms);
        }
    }
    listed.map_err(|error| ListFailure {
        why: error.advice.into(),
        awaits_operator: error.cause.kind == ErrorKind::OAuth,
    })
}

impl List for AssessedTools {
    fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Hash for AssessedTools {
    /// A server has only one such list, so the length is enough to tell it from its predecessor in most cases.
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.bytes.hash(state);
    }
}

/// Connects to a server and lists its tools.
pub async fn describe(server: Arc<Server>, context: Context) -> Result<AssessedTools, ListError> {
    let listed = timeout(LIST_WAIT, Box::pin(pages(&server, &context))).await;
    let late = |_| Error::unsent(ErrorKind::Timeout, format!("nothing within {LIST_WAIT:?}"));
    let failed = |cause: Error| ListError {
        advice: advice(&server, &cause),
        cause,
    };
    let (pages, _) = listed.map_err(late).flatten().map_err(failed)?;
    // Thousands of tools take a while, and revocations run on this thread.
    let read = spawn_blocking(move || {
        let (tools, digests) = definitions(&pages)?.into_iter().map(assess).unzip();
        let bytes = pages.iter().map(Vec::len).sum();
        Ok(AssessedTools {
            tools,
            digests,
            bytes,
        })
    });
    let read: anyhow::Result<_> = read.await.unwrap_or_else(|error| Err(error.into()));
    read.map_err(|error| failed(Error::broken(format!("{error:#}"))))
}

fn assess((tool, json): (ToolDefinition, String)) -> (Tool, String) {
    // A digest is computed recursively, and this reader bounds the depth.
    if tool.fault.is_some() || serde_json::from_str::<serde_json::Value>(&json).is_err() {
        return (tool.into(), String::new());
    }
    let guess = Guess::of(&tool).with_digest_of(json.as_bytes());
    (guess.shown(tool), digest_of(json.as_bytes()))
}

fn advice(server: &Server, error: &Error) -> String {
    let reason = reason(error.kind.label(), &error.detail);
    if error.detail.contains("check its") {
        return reason;
    }
    let is_command = matches!(server.transport, Transport::Stdio(_));
    let advice = match error.kind {
        ErrorKind::OAuth | ErrorKind::NotConnected => return error.detail.clone(),
        ErrorKind::Overloaded | ErrorKind::Descriptors | ErrorKind::Busy { .. } => {
            "Try again later"
        }
        ErrorKind::Timeout if is_command => {
            "A command that installs itself first may need a second try"
        }
        _ if is_command => "Check its `command`",
        ErrorKind::Credentials => "Check its credentials",
        ErrorKind::Connect | ErrorKind::Timeout => "Check its `url`, and that it runs",
        ErrorKind::Forbidden => "Check its `ca_file` and its `proxy`",
        _ if error.detail.contains("(421 ") => {
            "It does not serve this host name: set the one that it expects as `Host` in its `headers`"
        }
        _ => "Check that its `url` is the endpoint for MCP, which mostly ends in /mcp",
    };
    format!("{reason}. {advice}")
}

impl From<ToolDefinition> for Tool {
    fn from(tool: ToolDefinition) -> Self {
        Guess::of(&tool).shown(tool)
    }
}

impl From<Tool> for ToolDefinition {
    fn from(tool: Tool) -> Self {
        Self {
            name: tool.name,
            description: Some(tool.description).filter(|text| !text.is_empty()),
            input_schema: tool.input_schema,
            annotations: tool.annotations,
            meta: serde_json::json!({ "ui": { "resourceUri": tool.page } }),
            fault: (tool.class == Assessment::UNKNOWN).then_some(tool.reason),
        }
    }
}
