//! Servers' tools as operators see them, with class and risk. The gateway lists them in its own name, and remembers them.

use super::{
    Assessment, ToolDefinition,
    list::{definitions, pages},
};
use crate::{
    clock, lock,
    metrics::{ServerMetrics, reason},
    upstream::{Context, Error, ErrorKind},
    view::{Server, Transport},
};
use proto::{admin::servers::Tool, id::ServerName};
use std::{
    cmp::Reverse,
    collections::HashMap,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};
use tokio::{
    sync::watch,
    task::{spawn_blocking, spawn_local},
    time::timeout,
};

/// How long a server may take to start and to list its tools.
const LIST_WAIT: Duration = Duration::from_secs(30);
/// An older list is still shown, while the server is asked again.
const FRESH: Duration = Duration::from_secs(300);
/// For how long a failure is the answer.
const FAILURE_FRESH: Duration = Duration::from_secs(3);
/// How long a page waits for a server that failed the last time.
const RETRY_WAIT: Duration = Duration::from_secs(1);
/// Bytes of JSON that all lists together had, beyond which the oldest are forgotten.
const BYTES_MAX: usize = 32 << 20;

/// A server's tools in the order of their names, or why there are none and what to do.
pub type Described = Result<Arc<[Tool]>, String>;

#[derive(Clone)]
pub struct ToolList {
    pub tools: Arc<[Tool]>,
    bytes: usize,
}

pub struct ListError {
    /// What has happened, and what to do.
    pub advice: String,
    cause: Error,
}

#[derive(Default)]
pub struct Descriptions(Mutex<HashMap<ServerName, Entry>>);

struct Entry {
    server: Arc<Server>,
    /// The last list that it gave. A failure leaves it, so that a policy can be edited while its server is down.
    list: Option<ToolList>,
    /// When it was last asked, and why that failed if it did.
    asked: Option<(Instant, Option<String>)>,
    /// Set while the server is asked: everybody waits for the same reply.
    asking: Option<watch::Receiver<Option<Described>>>,
}

impl Descriptions {
    /// How many tools a server had when it was last asked.
    pub fn count(&self, server: &ServerName) -> Option<usize> {
        Some(lock(&self.0).get(server)?.list.as_ref()?.tools.len())
    }

    /// The tools that a server had when it was last asked.
    pub fn known(&self, server: &ServerName) -> Option<Arc<[Tool]>> {
        Some(lock(&self.0).get(server)?.list.as_ref()?.tools.clone())
    }

    /// Forgets servers that are gone.
    pub fn retain(&self, is_there: impl Fn(&ServerName) -> bool) {
        lock(&self.0).retain(|server, _| is_there(server));
    }

    /// A server's tools. Without `age_max` any list that is known will do. What the server is asked counts for its health.
    pub async fn tools(
        self: &Arc<Self>,
        server: &Arc<Server>,
        context: Context,
        metrics: Arc<ServerMetrics>,
        age_max: Option<Duration>,
    ) -> Described {
        let (mut asking, failure) = {
            let mut entries = lock(&self.0);
            let new = || Entry {
                server: server.clone(),
                list: None,
                asked: None,
                asking: None,
            };
            let entry = entries.entry(server.name.clone()).or_insert_with(new);
            if entry.server != *server {
                *entry = new();
            }
            let asking = (!entry.is_fresh(age_max)).then(|| {
                let ask = || self.clone().ask(server.clone(), context, metrics);
                entry.asking.get_or_insert_with(ask).clone()
            });
            let failure = entry
                .asked
                .as_ref()
                .and_then(|(_, failure)| failure.clone());
            match (&entry.list, asking, failure) {
                (Some(list), ..) if age_max.is_none() => return Ok(list.tools.clone()),
                (_, Some(asking), failure) => (asking, failure.filter(|_| age_max.is_none())),
                (Some(list), None, None) => return Ok(list.tools.clone()),
                (_, None, failure) => return Err(failure.unwrap_or_default()),
            }
        };
        let replied = async {
            let replied = asking.wait_for(Option::is_some).await;
            let described = replied.ok().and_then(|described| described.clone());
            described.unwrap_or_else(|| Err("the gateway is stopping".into()))
        };
        match failure {
            Some(failure) => timeout(RETRY_WAIT, replied).await.unwrap_or(Err(failure)),
            None => replied.await,
        }
    }

    /// Asks in a task of its own, which goes on when the operator leaves.
    fn ask(
        self: Arc<Self>,
        server: Arc<Server>,
        context: Context,
        metrics: Arc<ServerMetrics>,
    ) -> watch::Receiver<Option<Described>> {
        let (reply, replied) = watch::channel(None);
        spawn_local(async move {
            let listed = describe(server.clone(), context).await;
            let (health, now_ms) = (&metrics.health, clock::now().unix_ms);
            match &listed {
                Ok(_) => health.succeeded(now_ms),
                // The gateway's own bounds say nothing about the server.
                Err(error) if error.cause.kind.label() == ErrorKind::Overloaded.label() => {}
                // Nor does the lack of a caller at a server that is called as each person.
                Err(error) if error.cause.kind == ErrorKind::NotConnected => {}
                Err(ListError { cause, .. }) => {
                    health.explain(cause.kind.label(), &cause.detail);
                    health.failed(cause.kind.label(), now_ms);
                }
            }
            self.note(&server, &listed);
            let described = listed.map(|list| list.tools).map_err(|error| error.advice);
            reply.send_replace(Some(described));
        });
        replied
    }

    fn note(&self, server: &Arc<Server>, listed: &Result<ToolList, ListError>) {
        let mut entries = lock(&self.0);
        let entry = entries.get_mut(&server.name);
        if let Some(entry) = entry.filter(|entry| entry.server == *server) {
            entry.list = listed.as_ref().ok().cloned().or(entry.list.take());
            entry.asked = match listed {
                Ok(_) => Some((Instant::now(), None)),
                // The operator may connect the server at any moment, and must not be told to do so afterwards.
                Err(error) if error.cause.kind == ErrorKind::OAuth => None,
                Err(error) => Some((Instant::now(), Some(error.advice.clone()))),
            };
            entry.asking = None;
        }
        let mut all: Vec<_> = entries.values_mut().collect();
        all.sort_by_key(|entry| Reverse(entry.asked.as_ref().map(|(at, _)| *at)));
        let mut newer_bytes = 0;
        for entry in all {
            if newer_bytes > BYTES_MAX {
                (entry.list, entry.asked) = (None, None);
            }
            newer_bytes += entry.list.as_ref().map_or(0, |list| list.bytes);
        }
    }
}

impl Entry {
    fn is_fresh(&self, age_max: Option<Duration>) -> bool {
        self.asked.as_ref().is_some_and(|(at, failure)| {
            let usual = failure.as_ref().map_or(FRESH, |_| FAILURE_FRESH);
            at.elapsed() < age_max.unwrap_or(usual)
        })
    }
}

/// Connects to a server and lists its tools.
pub async fn describe(server: Arc<Server>, context: Context) -> Result<ToolList, ListError> {
    let listed = timeout(LIST_WAIT, Box::pin(pages(&server, &context))).await;
    let late = |_| Error::unsent(ErrorKind::Timeout, format!("nothing within {LIST_WAIT:?}"));
    let failed = |cause: Error| ListError {
        advice: advice(&server, &cause),
        cause,
    };
    let pages = listed.map_err(late).flatten().map_err(failed)?;
    // Thousands of tools take a while, and revocations run on this thread.
    let read = spawn_blocking(move || {
        let tools = definitions(&pages)?.into_iter().map(Tool::from).collect();
        let bytes = pages.iter().map(Vec::len).sum();
        Ok(ToolList { tools, bytes })
    });
    let read: anyhow::Result<_> = read.await.unwrap_or_else(|error| Err(error.into()));
    read.map_err(|error| failed(Error::broken(format!("{error:#}"))))
}

fn advice(server: &Server, error: &Error) -> String {
    let reason = reason(error.kind.label(), &error.detail);
    if error.detail.contains("check its") {
        return reason;
    }
    let is_command = matches!(server.transport, Transport::Stdio(_));
    let advice = match error.kind {
        ErrorKind::OAuth | ErrorKind::NotConnected => return error.detail.clone(),
        ErrorKind::Overloaded | ErrorKind::Descriptors => "Try again later",
        ErrorKind::Timeout if is_command => {
            "A command that installs itself first may need a second try"
        }
        _ if is_command => {
            "Check its `command`; the gateway's log has what it wrote to standard error"
        }
        ErrorKind::Credentials => "Check its credentials",
        ErrorKind::Connect | ErrorKind::Timeout => "Check its `url`, and that it runs",
        ErrorKind::Forbidden => "Check its `ca_file` and its `proxy`",
        _ => "Check that its `url` is the endpoint for MCP, which mostly ends in /mcp",
    };
    format!("{reason}. {advice}")
}

impl From<ToolDefinition> for Tool {
    fn from(tool: ToolDefinition) -> Self {
        let assessed = Assessment::of(&tool);
        Self {
            class: assessed.class_word().to_owned(),
            risk: assessed.risk,
            reason: tool.fault.unwrap_or_else(|| assessed.reason.to_owned()),
            name: tool.name,
            description: tool.description.unwrap_or_default(),
            input_schema: tool.input_schema,
            annotations: tool.annotations,
        }
    }
}

impl From<Tool> for ToolDefinition {
    fn from(tool: Tool) -> Self {
        Self {
            name: tool.name,
            description: Some(tool.description).filter(|text| !text.is_empty()),
            input_schema: tool.input_schema,
            annotations: tool.annotations,
            fault: (tool.class == Assessment::UNKNOWN).then_some(tool.reason),
        }
    }
}
