//! Servers' tools as operators see them, with class and risk.
//!
//! The gateway lists them in its own name, and reads them into the same pages that judge calls. If
//! a reader has another page, the server counts as changed, and the next call lists first. Only
//! that list reaches the pins: this one is made without a client's account and capabilities, so it
//! could pin forms that no agent gets.

use super::{
    DEFINITION_LIFE, ListForm, ListId, Tools,
    guessed::guess_of,
    list::{definitions, faulty, pages},
    page::Page,
    store::{Catalog, List, ListFailure, Stamp},
};
use crate::{
    servers::upstream::{Context, Error, ErrorKind},
    state::pins::PinDocument,
};
use daemon_base::{
    clock,
    metrics::{ServerMetrics, reason},
    view::{PinMode, Server, Transport},
};
use proto::{
    admin::servers::Tool,
    mcp::{self, DefinitionKind},
    scan::{self, Sender, Value},
    tool_risk::ToolDefinition,
};
use proto_ledger::id::ServerName;
use std::{
    collections::{HashMap, HashSet},
    hash::{Hash, Hasher},
    sync::Arc,
    time::Duration,
};
use tokio::{task::spawn_blocking, time::timeout};

/// How long a server may take to start and to list its tools.
const LIST_WAIT: Duration = Duration::from_secs(30);
/// For how long a failure is the answer.
const FAILURE_FRESH: Duration = Duration::from_secs(3);
/// How long the dashboard waits for a server that has failed, or whose list is merely old.
const RETRY_WAIT: Duration = Duration::from_secs(1);

/// A server's tools in the order of their names, each with its class and risk.
#[derive(Debug, PartialEq)]
pub struct AssessedTools {
    pub tools: Vec<Tool>,
    pages: Vec<Arc<Page>>,
    /// For each tool that can be read, the index of its page.
    places: Vec<Option<usize>>,
    /// No change up to this moment outdates it.
    as_of: Stamp,
    /// The length of their JSON.
    bytes: usize,
}

pub struct ListError {
    /// What has happened, and what to do.
    pub advice: String,
    cause: Error,
}

impl AssessedTools {
    /// The tools with the risk that postures enforce. Under `pin: off`, only the settled doubts
    /// of `pins` count.
    pub fn enforced(&self, pins: &PinDocument, mode: PinMode) -> Vec<Tool> {
        let tools = self.tools.iter().zip(&self.places).map(|(tool, place)| {
            let Some(listed) = place.and_then(|at| self.pages[at].by_name.get(&tool.name)) else {
                return tool.clone();
            };
            let others =
                (mode != PinMode::Off).then(|| pins.forms_beside(&tool.name, &listed.digests()[0]));
            let others = others.into_iter().flatten().map(str::as_bytes);
            let others = Vec::from_iter(others.map(guess_of));
            let mut guess = listed
                .guess()
                .enforced(&others, |digest| pins.is_settled(&tool.name, digest));
            guess.is_withheld = mode == PinMode::Enforce
                && !pins.accepts_tool(&tool.name, &listed.json, clock::now().unix_ms);
            guess.shown(tool.clone().into())
        });
        tools.collect()
    }
}

impl Catalog {
    /// The tools that a server had when an operator last asked for them.
    pub fn last_assessed(&self, server: &ServerName) -> Option<Arc<AssessedTools>> {
        self.last(&key(server))
    }

    /// A server's current tools, or why there are none and what to do. Without `age_max` the last
    /// list stands in for one that fails, so that a policy can be edited while its server is down.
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
        let life = failure.as_ref().map_or(DEFINITION_LIFE, |_| FAILURE_FRESH);
        let is_recent = last.is_some_and(|last| clock::since(last.at) < age_max.unwrap_or(life));
        let news = self.last_news(&server.name);
        let known = self.last_assessed(&server.name);
        let current = async {
            // A request that is under way may be from before a change. The next one is not.
            loop {
                let fetch = ask(
                    self.clone(),
                    server.clone(),
                    context.clone(),
                    metrics.clone(),
                );
                let list = self.request(&key, fetch).reply::<AssessedTools>().await?;
                if list.as_of >= news {
                    return Ok(list);
                }
            }
        };
        let listed = match failure.map(Err).or(known.clone().map(Ok)) {
            Some(Ok(list)) if list.as_of < news => current.await,
            Some(last) if is_recent => last,
            Some(last) if age_max.is_none() => timeout(RETRY_WAIT, current).await.unwrap_or(last),
            Some(_) | None => current.await,
        };
        listed.or_else(|why| known.filter(|_| age_max.is_none()).ok_or(why))
    }

    /// Reads the results of a list that was requested at this stamp.
    fn assess(
        &self,
        server: &ServerName,
        results: &[Vec<u8>],
        requested: Stamp,
        bounds: &scan::Bounds,
    ) -> anyhow::Result<AssessedTools> {
        let kind = DefinitionKind::Tool;
        let sound = (results.iter()).filter(|result| {
            scan::read(&mcp::result(b"0", result), bounds, Sender::Server).is_ok()
        });
        let pages = sound.map(|result| self.share(server, Page::of(kind, Value::new(result))).0);
        let pages = Vec::from_iter(pages);
        let mut by_name = HashMap::new();
        for (at, page) in pages.iter().enumerate() {
            by_name.extend(page.by_name.iter().map(|(name, own)| (name, (at, own))));
        }
        let shown = |tool: ToolDefinition| match by_name.get(&tool.name) {
            _ if tool.fault.is_some() => (Tool::from(tool), None),
            Some((at, listed)) => (listed.guess().shown(tool), Some(*at)),
            None => (
                faulty(tool.name, "its list cannot be read strictly".into()).into(),
                None,
            ),
        };
        let (tools, places) = definitions(results)?.into_iter().map(shown).unzip();
        // Equal pages are one copy.
        let own: HashSet<_> = pages.iter().map(Arc::as_ptr).collect();
        let as_of = self.outdate_if(server, requested, |key, theirs: &Tools, changed| {
            let mut latest = (theirs.pages.iter()).filter(|dated| theirs.is_latest(dated, changed));
            key.kind == kind && latest.any(|dated| !own.contains(&Arc::as_ptr(&dated.page)))
        });
        let bytes = results.iter().map(Vec::len).sum();
        Ok(AssessedTools {
            tools,
            pages,
            places,
            as_of,
            bytes,
        })
    }
}

fn key(server: &ServerName) -> ListId {
    ListId::new(server, "", ListForm::AssessedTools)
}

/// Lists a server's tools. The outcome counts for its health.
async fn ask(
    catalog: Arc<Catalog>,
    server: Arc<Server>,
    context: Context,
    metrics: Arc<ServerMetrics>,
) -> Result<AssessedTools, ListFailure> {
    let listed = describe_in(catalog, server, context).await;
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

    fn parts(&self) -> Vec<Arc<dyn List>> {
        self.pages.iter().map(|page| page.clone() as _).collect()
    }
}

impl Hash for AssessedTools {
    /// A server has only one such list, so the length is enough to tell it from its predecessor in most cases.
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.bytes.hash(state);
    }
}

/// Connects to a server and lists its tools, without any effect on calls.
pub async fn describe(server: Arc<Server>, context: Context) -> Result<AssessedTools, ListError> {
    describe_in(Arc::default(), server, context).await
}

async fn describe_in(
    catalog: Arc<Catalog>,
    server: Arc<Server>,
    context: Context,
) -> Result<AssessedTools, ListError> {
    let requested = catalog.stamp();
    let listed = timeout(LIST_WAIT, Box::pin(pages(&server, &context))).await;
    let late = |_| Error::unsent(ErrorKind::Timeout, format!("nothing within {LIST_WAIT:?}"));
    let failed = |cause: Error| ListError {
        advice: advice(&server, &cause),
        cause,
    };
    let (pages, _) = listed.map_err(late).flatten().map_err(failed)?;
    let name = server.name.clone();
    let bounds = context.bounds.scan();
    // Thousands of tools take a while, and revocations run on this thread.
    let read = spawn_blocking(move || catalog.assess(&name, &pages, requested, &bounds));
    let read: anyhow::Result<_> = read.await.unwrap_or_else(|error| Err(error.into()));
    read.map_err(|error| failed(Error::broken(format!("{error:#}"))))
}

fn advice(server: &Server, error: &Error) -> String {
    let reason = reason(error.kind.label(), &error.detail);
    let is_command = matches!(server.transport, Transport::Stdio(_));
    let advice = match error.kind {
        ErrorKind::OAuth
        | ErrorKind::NotExchanged
        | ErrorKind::SignInNeeded
        | ErrorKind::NotConnected => {
            return error.detail.clone();
        }
        ErrorKind::StreamRejected => return reason,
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
        ErrorKind::Misdirected => {
            "It does not serve this host name: set the one that it expects as `Host` in its `headers`"
        }
        _ => "Check that its `url` is the endpoint for MCP, which mostly ends in /mcp",
    };
    format!("{reason}. {advice}")
}
