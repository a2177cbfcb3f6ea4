//! The health and the tools of servers.

use super::replicas;
use crate::{
    AdminState,
    control::ViewRequest,
    documents::warnings::idle_settings_among,
    nodes::remembered::Remembered,
    operate::{ChangeError, ChangeResult, audited},
    reports::figures::{add_latency, quantiles_us},
};
use daemon_api::{
    caller::Caller,
    error::{AdminError, conflict},
    tools::page_of_tools,
};
use daemon_base::{
    clock, lock,
    tasks::spawn_local,
    view::{Server, Transport, View},
};
use daemon_core::servers::{
    catalog::{AssessedTools, describe},
    upstream::{Context, Upstreams, stdio},
};
use futures_util::future::join_all;
use http::StatusCode;
use proto::admin::{
    people::AdminRole,
    servers::{
        GetHealth, GetTools, Health, HealthList, HealthState, ServerLimit, TestServer, Tested,
        Tool, Tools,
    },
};
use proto_ledger::{
    control::Kind,
    id::ServerName,
    time::{parse_rfc3339, rfc3339},
};
use std::{rc::Rc, sync::Arc, time::Duration};
use tokio::sync::oneshot;

/// A server whose last request succeeded is degraded if one has failed within this time, and one in so many of the last
/// minutes' requests.
const DEGRADED_MS: u64 = 60_000;
const DEGRADED_ONE_IN: u64 = 20;
/// Most names of servers in a message.
const NAMES_MAX: usize = 20;
/// A list of tools that is younger than this counts as refreshed: a viewer cannot keep a command starting.
const REFRESH_PAUSE: Duration = Duration::from_secs(1);
/// Whoever asks for the health of servers has those tried again whose last failure is this old,
/// and waits so long for them.
const RECHECK_AFTER: Duration = Duration::from_secs(10);
const RECHECK_WAIT: Duration = Duration::from_millis(300);

/// The admin plane's way to servers, and what it remembers of them.
pub struct Servers {
    stdio: Arc<stdio::Pool>,
    others: Remembered<GetHealth>,
}

impl Servers {
    pub fn new(stdio: Arc<stdio::Pool>) -> Self {
        Self {
            stdio,
            others: Remembered::default(),
        }
    }
}

pub async fn health(
    state: &AdminState,
    _: &Caller,
    request: GetHealth,
) -> Result<HealthList, AdminError> {
    let view = active(state)?;
    let mut list = HealthList::default();
    let names: Vec<&ServerName> = match request.server.as_deref() {
        None => view.servers.keys().collect(),
        // It is stored, but not active on this node.
        Some(name) if inactive(&view, name).is_some() => Vec::new(),
        Some(name) => vec![&find(&view, name)?.name],
    };
    let servers = Vec::from_iter(names.into_iter().filter_map(|name| view.servers.get(name)));
    recheck(state, &view, &servers).await;
    state.figures.own.sample();
    list.servers
        .extend(servers.into_iter().map(|server| own_health(state, server)));
    if !request.local {
        let all = GetHealth {
            server: None,
            local: true,
        };
        let others = state.servers.others.ask(state, all).await;
        for theirs in others.replies.iter().flat_map(|(_, all)| &all.servers) {
            if let Ok(at) = (list.servers).binary_search_by(|own| own.server.cmp(&theirs.server)) {
                add(&mut list.servers[at], theirs);
            }
        }
        list.unheard.clone_from(&others.unheard);
    }
    let now_ms = clock::now().unix_ms;
    for health in &mut list.servers {
        health.state = judge(health, now_ms);
        let pinned = view
            .servers
            .get(&*health.server)
            .filter(|server| server.rules.is_pinned());
        health.changed_definitions =
            pinned.map_or(0, |server| state.pins.count_changed(&server.name));
        (health.p50_us, health.p99_us) = quantiles_us(&health.latency);
        if !request.local || health.p50_us.is_none() {
            health.latency = Vec::new();
        }
    }
    Ok(list)
}

/// A server without calls would otherwise count as failing for ever, and a command that cannot
/// start as unused.
async fn recheck(state: &AdminState, view: &View, servers: &[&Arc<Server>]) {
    let before_ms = (clock::now().unix_ms).saturating_sub(RECHECK_AFTER.as_millis() as u64);
    let mut checks = Vec::new();
    for &server in servers {
        let (success_ms, error) = state.metrics.health(&server.name).unwrap_or_default();
        let is_failing = error.map_or(server.cannot_start(), |error| {
            Some(error.unix_ms) >= success_ms && error.unix_ms <= before_ms
        });
        let is_due = match server.http() {
            Some(target) => {
                is_failing
                    || (target.observed.addresses.table().in_use())
                        .any(|own| own.is_listed && own.is_due_for_test(clock::boot_ms()))
            }
            // A second process would say nothing about the one that clients use.
            None => is_failing && state.sessions.running_process(&server.name).is_none(),
        };
        if !is_due {
            continue;
        }
        let server = server.clone();
        let catalog = state.catalog.clone();
        let context = context(state, view);
        let metrics = state.metrics.server(&server.name);
        checks.push(spawn_local(async move {
            let listing = async {
                if is_failing {
                    let _ =
                        (catalog.assessed(&server, context.clone(), metrics, Some(RECHECK_AFTER)))
                            .await;
                }
            };
            tokio::join!(listing, replicas::test(&server, &context, true));
        }));
    }
    let _ = tokio::time::timeout(RECHECK_WAIT, join_all(checks)).await;
}

pub(super) fn own_health(state: &AdminState, server: &Server) -> Health {
    let name = &server.name;
    let losses = server.http().map(|target| &target.observed.session_losses);
    let (success_ms, error) = state.metrics.health(name).unwrap_or_default();
    let counts = state.figures.own.recent(name);
    let assessed = state.catalog.last_assessed(name);
    let listed = || state.catalog.tools(name)?.count();
    let limits = server.rules.limits.iter().map(|own| ServerLimit {
        identity: format!("{:032x}", own.limit.identity.0),
        terms: own.to_string(),
    });
    Health {
        server: name.to_string(),
        limits: limits.collect(),
        last_success: success_ms.map(rfc3339),
        last_failure: error.as_ref().map(|error| rfc3339(error.unix_ms)),
        last_error_code: error.as_ref().map(|error| error.code.to_owned()),
        addresses: server.http().map(replicas::seen).unwrap_or_default(),
        loses_sessions: losses.is_some_and(|losses| lock(losses).are_suspicious(clock::boot_ms())),
        last_error: error.map(|error| error.reason),
        calls: counts.calls.saturating_sub(counts.denials.values().sum()),
        errors: counts.errors,
        tool_errors: counts.tool_errors,
        latency: counts.latency.into(),
        tools: assessed.map(|list| list.tools.len()).or_else(listed),
        ..Health::default()
    }
}

/// Times in RFC 3339 with a fixed number of digits are ordered as texts.
fn add(sum: &mut Health, theirs: &Health) {
    sum.last_success = sum.last_success.take().max(theirs.last_success.clone());
    if theirs.last_failure > sum.last_failure {
        sum.last_failure.clone_from(&theirs.last_failure);
        sum.last_error.clone_from(&theirs.last_error);
        sum.last_error_code.clone_from(&theirs.last_error_code);
    }
    replicas::add(&mut sum.addresses, &theirs.addresses);
    sum.loses_sessions |= theirs.loses_sessions;
    sum.calls = sum.calls.saturating_add(theirs.calls);
    sum.errors = sum.errors.saturating_add(theirs.errors);
    sum.tool_errors = sum.tool_errors.saturating_add(theirs.tool_errors);
    sum.tools = sum.tools.or(theirs.tools);
    add_latency(&mut sum.latency, &theirs.latency);
}

pub(super) fn judge(health: &Health, now_ms: u64) -> HealthState {
    let unix_ms = |time: &Option<String>| parse_rfc3339(time.as_ref()?).ok();
    let fails_often = health.errors > 0 && health.errors >= health.calls.div_ceil(DEGRADED_ONE_IN);
    match (unix_ms(&health.last_success), unix_ms(&health.last_failure)) {
        (None, None) => HealthState::Unused,
        (success_ms, failure_ms) if failure_ms >= success_ms => HealthState::Failing,
        (_, Some(failure_ms)) if fails_often && now_ms < failure_ms + DEGRADED_MS => {
            HealthState::Degraded
        }
        _ if health.loses_sessions || health.addresses.iter().any(|own| own.is_ill()) => {
            HealthState::Degraded
        }
        _ => HealthState::Healthy,
    }
}

pub(crate) async fn test(
    state: &AdminState,
    caller: &Caller,
    request: TestServer,
    document: &[u8],
) -> Result<Tested, AdminError> {
    let (view, began) = (active(state)?, clock::instant());
    let tested = |server: &Server, described: Result<Arc<AssessedTools>, Arc<str>>| Tested {
        warnings: described
            .iter()
            .flat_map(|list| idle_settings_among(server, &list.tools))
            .collect(),
        tools: described.as_ref().map_or(0, |list| list.tools.len()),
        error: described.err().map(|why| why.to_string()),
        took_ms: clock::since(began).as_millis() as u64,
        addresses: Vec::new(),
    };
    if document.trim_ascii().is_empty() {
        let server = find(&view, &request.name)?;
        state.servers.stdio.end_pause(&server.name);
        let listed = listed(state, &view, server, Some(Duration::ZERO)).await;
        let mut tested = explained(state, caller, server, tested(server, listed)).await;
        if tested.error.is_none() {
            tested.addresses = replicas::test(server, &context(state, &view), false).await;
            let failing = tested.addresses.iter().filter(|own| own.is_ill()).count();
            tested.error = (failing > 0).then(|| {
                let all = tested.addresses.len();
                format!("{failing} of its {all} addresses cannot serve. New calls go to the others")
            });
        }
        return Ok(beside_running_process(state, server, tested));
    }
    // It is recorded like a change: a document can start a command, or send this node's secrets to a URL.
    let attempt = async {
        let server = read(state, &request.name, document).await;
        let server = Arc::new(server.map_err(ChangeError::refused)?);
        state.servers.stdio.end_pause(&server.name);
        let described = describe(server.clone(), context(state, &view)).await;
        let described = described.map_err(|error| error.advice.into());
        Ok(ChangeResult::plain(
            explained(
                state,
                caller,
                &server,
                tested(&server, described.map(Arc::new)),
            )
            .await,
        ))
    };
    audited(state, caller, "server.test", Some(&request.name), attempt).await
}

/// Warnings about a server with a `times` that was just stored. A wrong path would make its calls
/// cheaper from now on, so its tools are listed at once. A server that does not answer gets none.
pub(crate) async fn check_counts(state: &AdminState, name: &str) -> Vec<String> {
    const LIST_WAIT: Duration = Duration::from_secs(3);
    if let Some(view) = state.views.load()
        && let Some(server) = view.servers.get(name)
        && let Some(prices) = &server.rules.prices
        && prices
            .written
            .iter()
            .any(|(_, price)| price.times.is_some())
        && let Ok(Ok(list)) =
            tokio::time::timeout(LIST_WAIT, listed(state, &view, server, None)).await
    {
        let sentences = idle_settings_among(server, &list.tools).into_iter();
        return sentences
            .map(|sentence| format!("warning: {sentence}"))
            .collect();
    }
    Vec::new()
}

/// A test starts a process of its own, which may fare differently than the one that clients use.
fn beside_running_process(state: &AdminState, server: &Server, mut tested: Tested) -> Tested {
    let Some(running) = state.sessions.running_process(&server.name) else {
        return tested;
    };
    let pid = running.pid;
    let advice = format!("`tollgate sessions end {}` stops it", running.session);
    if let Some(error) = &mut tested.error {
        *error += &format!(
            "\nIf the command can run only once, its process {pid} is in the way: {advice}"
        );
    } else if running.is_silent {
        tested.error = Some(format!(
            "a new process answers, but the process {pid} that clients share has answered no ping \
             since a call timed out. It is replaced if it stays silent; {advice} now"
        ));
    }
    tested
}

/// Adds to a failed test what a command has written, or the step at which connecting the server would fail too.
async fn explained(
    state: &AdminState,
    caller: &Caller,
    server: &Server,
    mut tested: Tested,
) -> Tested {
    const REHEARSAL_WAIT: Duration = Duration::from_secs(12);
    let Some(error) = &mut tested.error else {
        return tested;
    };
    *error += &standard_error(state, caller, server).await;
    if let Some(target) = server.http().filter(|target| target.oauth().is_some())
        && let Ok(Err(step)) =
            tokio::time::timeout(REHEARSAL_WAIT, state.credentials.rehearse(target)).await
    {
        *error += &format!(". A sign-in would fail: {step}");
    }
    tested
}

/// What a command wrote when it was last started, as the end of a message about its failure. Only admins read the lines, because
/// a command may print its arguments or a secret that it has read.
async fn standard_error(state: &AdminState, caller: &Caller, server: &Server) -> String {
    if !matches!(server.transport, Transport::Stdio(_)) {
        return String::new();
    }
    let lines = match caller.role {
        AdminRole::Admin => {
            let counters = state.servers.stdio.counters(&server.name);
            counters.startup_output.lines().await
        }
        _ => Vec::new(),
    };
    match lines.is_empty() {
        true => ". The gateway's log has whatever it writes to standard error".to_owned(),
        false => format!(". It wrote to standard error:\n  {}", lines.join("\n  ")),
    }
}

/// Reads a document by the rules for one that is put.
async fn read(state: &AdminState, name: &str, document: &[u8]) -> Result<Server, AdminError> {
    let (reply, replied) = oneshot::channel();
    let request = ViewRequest::ReadServer {
        name: name.to_owned(),
        document: crate::documents::masked::restored(state, name, document)?,
        reply,
    };
    let _ = state.manager.send(request).await;
    let stopping = |_| {
        (
            StatusCode::SERVICE_UNAVAILABLE,
            "the gateway is stopping".into(),
        )
    };
    let read = replied.await.map_err(stopping)?;
    read.map_err(|objection| (StatusCode::UNPROCESSABLE_ENTITY, objection.to_string()))
}

pub(crate) async fn tools(
    state: &AdminState,
    caller: &Caller,
    request: GetTools,
) -> Result<Tools, AdminError> {
    let view = active(state)?;
    let server = find(&view, &request.server)?;
    let all = listed(
        state,
        &view,
        server,
        request.refresh.then_some(REFRESH_PAUSE),
    )
    .await;
    let all = match all {
        Ok(all) => all,
        Err(why) => {
            let (name, written) = (&server.name, standard_error(state, caller, server).await);
            let why = format!("the server `{name}` did not list its tools: {why}{written}");
            return Err((StatusCode::BAD_GATEWAY, why));
        }
    };
    let warnings = idle_settings_among(server, &all.tools);
    let page = page_of_tools(&enforced(state, server, all).await?, &request);
    let overridden = |name: &String| {
        let own = server.rules.overrides.as_ref()?.0.get(name)?;
        let texts = [
            ("name", &own.name),
            ("title", &own.title),
            ("description", &own.description),
            (
                "schema_descriptions",
                &own.hides_schema_descriptions.then(|| "false".into()),
            ),
        ];
        let texts = texts
            .into_iter()
            .filter_map(|(key, text)| Some((key.to_owned(), text.clone()?)));
        Some((
            name.clone(),
            texts.chain(own.annotations.iter().cloned()).collect(),
        ))
    };
    let prices = server.rules.prices.as_ref().map(|prices| {
        let priced = |tool: &Tool| Some((tool.name.clone(), prices.of(&tool.name)?.to_string()));
        page.tools.iter().filter_map(priced).collect()
    });
    Ok(Tools {
        prices,
        warnings,
        declared_secrets: server.rules.declared_secrets.to_vec(),
        overrides: page
            .tools
            .iter()
            .filter_map(|tool| overridden(&tool.name))
            .collect(),
        ..page
    })
}

/// A server's current tools, if an operator has asked for them before.
pub(crate) async fn known_tools(
    state: &AdminState,
    name: &str,
) -> Result<Option<Vec<Tool>>, AdminError> {
    if let Some(view) = state.views.load()
        && let Some(server) = view.servers.get(name)
        && state.catalog.last_assessed(&server.name).is_some()
        && let Ok(listed) = listed(state, &view, server, None).await
    {
        return enforced(state, server, listed).await.map(Some);
    }
    Ok(None)
}

/// A server's tools with the risk that this node enforces, or why they do not come soon.
pub(crate) async fn tools_in_time(
    state: &AdminState,
    view: &View,
    server: &Arc<Server>,
) -> Result<Vec<Tool>, String> {
    const LIST_WAIT: Duration = Duration::from_secs(5);
    let listing = tokio::time::timeout(LIST_WAIT, listed(state, view, server, None)).await;
    let listed = listing.map_err(|_| "it did not reply in time")?;
    let listed = listed.map_err(|why| why.to_string())?;
    enforced(state, server, listed)
        .await
        .map_err(|(_, why)| why)
}

/// A server's tools with the risk that this node enforces.
pub(crate) async fn enforced(
    state: &AdminState,
    server: &Server,
    listed: Arc<AssessedTools>,
) -> Result<Vec<Tool>, AdminError> {
    let pins = state.pins.document(&server.name).await;
    let mode = server.rules.pin;
    crate::blocking::aside(move || Ok(listed.enforced(&pins, mode))).await
}

async fn listed(
    state: &AdminState,
    view: &View,
    server: &Arc<Server>,
    age_max: Option<Duration>,
) -> Result<Arc<AssessedTools>, Arc<str>> {
    let metrics = state.metrics.server(&server.name);
    let catalog = &state.catalog;
    catalog
        .assessed(server, context(state, view), metrics, age_max)
        .await
}

fn context(state: &AdminState, view: &View) -> Context {
    Context {
        upstreams: Upstreams {
            http: Rc::default(),
            stdio: state.servers.stdio.clone(),
            credentials: state.credentials.clone(),
        },
        bounds: view.bounds.clone(),
        share: None,
    }
}

fn active(state: &AdminState) -> Result<Arc<View>, AdminError> {
    let missing = || {
        (
            StatusCode::SERVICE_UNAVAILABLE,
            "the configuration is not active yet".into(),
        )
    };
    state.views.load().ok_or_else(missing)
}

/// Why a stored server is not active on this node.
fn inactive(view: &View, name: &str) -> Option<String> {
    let mut all = view.unresolved.iter();
    let found = all.find(|found| found.kind == Kind::Server && found.name == name)?;
    (!view.servers.contains_key(name)).then(|| found.why.join("; "))
}

pub(crate) fn find<'v>(view: &'v View, name: &str) -> Result<&'v Arc<Server>, AdminError> {
    if let Some(server) = view.servers.get(name) {
        return Ok(server);
    }
    if let Some(why) = inactive(view, name) {
        let why = format!("the server `{name}` is not active on this node: {why}");
        return Err(conflict(why));
    }
    let names: Vec<&str> = view.servers.keys().map(|name| &**name).collect();
    let known = match names.len() {
        1..=NAMES_MAX => format!("there are: {}", names.join(", ")),
        _ => "see `tollgate server list`".to_owned(),
    };
    let why = format!("the gateway has no server `{name}`; {known}");
    Err((StatusCode::NOT_FOUND, why))
}
