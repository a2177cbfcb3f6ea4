//! The view and the state as plain data, without secrets.

use super::{
    quorum,
    troubles::{self, LedgerFacts},
};
use crate::{AdminState, documents::warnings::warnings};
use daemon_api::caller::Caller;
use daemon_base::{
    clock,
    view::{DefinedIn, Grant, Server, Transport, View, without_secrets},
};
use proto::{
    admin::{
        self, Limits, NodeStatus, Status,
        control::{ClusterView, Unresolved},
    },
    grant::TokenHash,
};
use proto_ledger::time::rfc3339;
use std::{
    collections::{BTreeMap, HashSet},
    sync::{Arc, atomic::Ordering::Relaxed},
};

/// Resources that are not active, shown at once.
const UNRESOLVED_MAX: usize = 20;
/// Characters of a token's hash that are shown, `sha256:` included.
const HASH_CHARS: usize = "sha256:".len() + 8;

pub(crate) async fn status(state: &AdminState, stops: Vec<admin::stop::Stop>) -> Status {
    let ledger = LedgerFacts::ask(state).await;
    let slow_disk = ledger.slow_disk(state);
    let mut troubles = troubles::of_node(state);
    troubles.extend(ledger.troubles());
    let view = state.views.load();
    let (shown, catalog) = (view.clone(), state.catalog.clone());
    // Revocations run on this thread, and a server's list can be long.
    let warnings =
        tokio::task::spawn_blocking(move || Some(warnings(&*shown?, &catalog.names(), &catalog)));
    let mut warnings = warnings.await.ok().flatten().unwrap_or_default();
    warnings.splice(
        ..0,
        view.iter().flat_map(|view| {
            let failing = state.outages.warnings(view).into_iter();
            failing.chain(crate::servers::pins::warnings(state, view))
        }),
    );
    warnings.extend(crate::documents::imported::lost_grants(state));
    if let Some(files) = state.reload_state.files() {
        warnings.extend(files.settings.cluster.ignored_name(state.cluster.name()));
    }
    if let Some(view) = &view {
        warnings.extend(crate::documents::restrictions::warnings(state, view, None).await);
    }
    if let Some(percent) = state.metrics.high_wait_percent() {
        warnings.push(format!(
            "{percent} % of this node's recent calls have waited for the ledger, because their limits \
             are too small for every node to hold a part: in a large fleet, let the load balancer \
             keep each agent at one node (see \"Large fleets\" in the manual's page on limits)"
        ));
    }
    let draining = state.draining.load(Relaxed);
    let audit = &state.audit;
    Status {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        pid: std::process::id(),
        uptime_s: clock::since(state.started).as_secs(),
        ready: view.is_some() && audit.ready() && !draining,
        draining,
        revision: view.as_ref().map(|view| view.revision),
        servers: view.as_ref().map_or(0, |view| view.servers.len()),
        grants: view.as_deref().map_or(0, count_grants),
        sessions: state.sessions.count_held(),
        issuers: view
            .iter()
            .flat_map(|view| state.identities.status(&view.auth))
            .collect(),
        warnings: (warnings.into_iter())
            .chain(slow_disk.map(|slow| format!("SLOW DISK: {slow}")))
            .collect(),
        stops,
        reload_error: state.reload_state.error(),
        needs_restart: state.reload_state.needs_restart(),
        control: view.as_deref().map(|view| cluster_view(state, view)),
        node: node(state, quorum::problem(&ledger.status)),
        used_up: ledger.used_up,
        lost: ledger.lost,
        troubles,
        bounds_reached: state.metrics.bounds.reached(),
        audit: audit.status(),
    }
}

/// An id that the files and the cluster both have counts once.
fn count_grants(view: &View) -> usize {
    let in_files = view.grants.ids(DefinedIn::File);
    let only_in_files = in_files.filter(|id| !view.grants.has(DefinedIn::Cluster, id));
    only_in_files.count() + view.grants.count(DefinedIn::Cluster)
}

/// The cluster's part of the view.
fn cluster_view(state: &AdminState, view: &View) -> ClusterView {
    let of_cluster = |origin: DefinedIn| origin == DefinedIn::Cluster;
    let policies = view
        .policies
        .iter()
        .filter(|(_, used)| of_cluster(used.origin));
    let policies: HashSet<&str> = policies.map(|((name, _), _)| &**name).collect();
    let servers = view
        .servers
        .values()
        .filter(|server| of_cluster(server.origin));
    let unresolved = view.unresolved.iter().take(UNRESOLVED_MAX);
    ClusterView {
        version: view.control,
        age_ms: age_ms(state),
        age_ms_max: u64::try_from(state.freshness.max().as_millis()).unwrap_or(u64::MAX),
        servers: servers.count(),
        policies: policies.len(),
        grants: view.grants.count(DefinedIn::Cluster),
        unresolved: unresolved
            .map(|found| Unresolved {
                kind: found.kind,
                name: found.name.clone(),
                why: found.why.clone(),
            })
            .collect(),
        unresolved_total: view.unresolved.len(),
    }
}

/// How long ago a majority confirmed what this node knows of the control plane.
pub(crate) fn age_ms(state: &AdminState) -> Option<u64> {
    let age = state.freshness.age(clock::now())?;
    Some(u64::try_from(age.as_millis()).unwrap_or(u64::MAX))
}

fn node(state: &AdminState, problem: Option<String>) -> NodeStatus {
    let (handle, local) = (&state.cluster, state.cluster.local());
    NodeStatus {
        name: handle.name().to_owned(),
        role: handle.role(),
        leads: local.leader == Some(handle.node()),
        is_alone: state.is_alone,
        has_leader: local.leader.is_some(),
        problem,
        counters: state.limiter.len(),
    }
}

/// The view without what this caller's role does not show.
pub(crate) fn view_for(active: &View, caller: &Caller, unix_ms: u64) -> admin::View {
    let mut shown = view(active, unix_ms);
    for server in &mut shown.servers {
        server.target = target_for(caller, &server.transport, &server.target);
    }
    shown
}

/// Hosted servers have keys in their paths.
fn target_for(caller: &Caller, transport: &str, target: &str) -> String {
    match transport == "http" && !caller.sees_settings() {
        true => without_secrets(target),
        false => target.to_owned(),
    }
}

/// A counter's key is the value of an argument. One that only its key made match the filter would give that away too.
pub(crate) fn hide_keys(limits: &mut Limits, filter: Option<&str>) {
    if let Some(text) = filter {
        limits.counters.retain(|counter| {
            let names = [&counter.limit, &counter.scope_value, &counter.counter];
            counter.key.is_none() || names.iter().any(|name| name.contains(text))
        });
        limits.total = limits.counters.len();
    }
    for key in limits
        .counters
        .iter_mut()
        .flat_map(|counter| &mut counter.key)
    {
        *key = "(hidden)".to_owned();
    }
}

fn view(view: &View, unix_ms: u64) -> admin::View {
    let policies = view
        .policies
        .iter()
        .map(|((name, server), used)| admin::Policy {
            name: name.to_string(),
            server: server.to_string(),
            origin: used.origin.as_str().to_owned(),
            revision: used.policy.revision.to_string(),
            limits: used.policy.limits.len(),
        });
    admin::View {
        revision: view.revision,
        servers: view.servers.values().map(|s| server(s)).collect(),
        policies: policies.collect(),
        grants: grants(view, unix_ms),
    }
}

/// The grants of the view by id.
pub(crate) fn grants(view: &View, unix_ms: u64) -> Vec<admin::Grant> {
    some_grants(view, None, unix_ms)
}

pub(crate) fn grant(view: &View, id: &str, unix_ms: u64) -> Option<admin::Grant> {
    some_grants(view, Some(id), unix_ms).pop()
}

fn some_grants(view: &View, id: Option<&str>, unix_ms: u64) -> Vec<admin::Grant> {
    let shown = |(grant, hashes): (&Arc<Grant>, Vec<&TokenHash>)| {
        let mut servers: Vec<_> = grant
            .servers
            .iter()
            .map(|(server, binding)| admin::Binding {
                server: server.to_string(),
                policy: binding
                    .policy
                    .as_ref()
                    .map(|policy| policy.name.to_string()),
            })
            .collect();
        servers.sort_by(|a, b| a.server.cmp(&b.server));
        let mut tokens: Vec<String> = hashes.iter().map(|hash| short(hash)).collect();
        tokens.sort();
        let former_tokens = hashes.iter().filter_map(|hash| {
            let entry = view.grants.get(hash).filter(|entry| entry.former)?;
            Some((short(hash), rfc3339(entry.expires_ms?)))
        });
        let inherited = grant.servers.keys().filter(|name| grant.inherits(name));
        let mut inherited: Vec<_> = inherited.map(ToString::to_string).collect();
        inherited.sort();
        let lifts = grant
            .terms
            .exception
            .iter()
            .flat_map(|exception| &exception.lifts);
        admin::Grant {
            id: grant.id.to_string(),
            origin: grant.origin.as_str().to_owned(),
            label: grant.label.as_ref().map(ToString::to_string),
            tokens,
            former_tokens: former_tokens.collect(),
            who: grant.who.as_ref().map(ToString::to_string),
            restricts: grant.terms.restricts,
            extends: grant.extends().map(ToString::to_string),
            inherited,
            lifts: lifts.map(ToString::to_string).collect(),
            budget: grant.terms.budget.map(|terms| terms.to_string()),
            state: state(grant, unix_ms).to_owned(),
            expires: grant.expires_ms.map(rfc3339),
            servers,
        }
    };
    by_id(view, id).into_values().map(shown).collect()
}

/// During a rotation one grant has several hashes.
fn by_id<'v>(
    view: &'v View,
    only: Option<&str>,
) -> BTreeMap<&'v str, (&'v Arc<Grant>, Vec<&'v TokenHash>)> {
    let mut grants = BTreeMap::new();
    let entries: Vec<_> = match only {
        Some(id) => view.grants.tokens_of(id).collect(),
        None => view.grants.iter().collect(),
    };
    for (hash, grant) in entries {
        let entry = grants.entry(&*grant.id).or_insert((grant, Vec::new()));
        if !grant.former {
            entry.0 = grant;
        }
        entry.1.extend(grant.who.is_none().then_some(hash));
    }
    grants
}

pub(crate) fn state(grant: &Grant, unix_ms: u64) -> &'static str {
    match (grant.revoked, grant.expires_ms) {
        (true, _) => "revoked",
        (false, _) if grant.barred => "not active",
        (false, Some(expires_ms)) if unix_ms >= expires_ms => "expired",
        (false, _) => "active",
    }
}

fn server(server: &Server) -> admin::Server {
    let (transport, target) = reached(server);
    admin::Server {
        name: server.name.to_string(),
        origin: server.origin.as_str().to_owned(),
        transport: transport.to_owned(),
        target,
    }
}

/// Transport and target.
pub(crate) fn summary(server: &Server, caller: &Caller) -> String {
    let (transport, target) = reached(server);
    format!("{transport} {}", target_for(caller, transport, &target))
}

fn reached(server: &Server) -> (&'static str, String) {
    match &server.transport {
        Transport::Http(http) => {
            let shown = url(&http.url);
            // Hosted servers have keys in their paths too.
            let in_path = server
                .rules
                .credentials
                .iter()
                .filter(|secret| http.url.path().contains(&***secret));
            (
                "http",
                in_path.fold(shown, |shown, secret| shown.replace(&**secret, "…")),
            )
        }
        Transport::Stdio(stdio) => {
            let program = stdio.command.first().cloned();
            ("stdio", program.unwrap_or_default())
        }
    }
}

/// Scheme, host, port and path: users, passwords and queries may hold keys.
fn url(url: &http::Uri) -> String {
    let scheme = url.scheme_str().unwrap_or("http");
    let host = url.host().unwrap_or_default();
    let port = url
        .port()
        .map(|port| format!(":{port}"))
        .unwrap_or_default();
    format!("{scheme}://{host}{port}{}", url.path())
}

fn short(hash: &TokenHash) -> String {
    shortened(&hash.to_string())
}

/// Enough of a hash to distinguish it from others.
pub fn shortened(hash: &str) -> String {
    format!("{}…", hash.get(..HASH_CHARS).unwrap_or_default())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use daemon_base::view::{Binding, DefinedIn, HttpTarget};
    use proto_ledger::id::{GrantId, ServerName};
    use std::time::Duration;

    /// A view with one server and two grants, one of them under two hashes.
    pub(crate) fn sample() -> View {
        let server = Arc::new(Server {
            rules: Default::default(),
            name: ServerName::new("flux"),
            origin: DefinedIn::File,
            transport: Transport::Http(Arc::new(
                HttpTarget::new(
                    "https://user:pass@example.com:8443/mcp?key=secret"
                        .parse()
                        .unwrap(),
                    Vec::new(),
                    None,
                )
                .unwrap(),
            )),
            state: daemon_base::view::State::Grant,
            prefix: "s".into(),
            extra_methods: Vec::new(),
            roots: false,
            timeout: Duration::from_secs(1),
            calls: 1,
        });
        let grant = |id: &str, expires_ms, revoked| {
            let binding = Binding {
                budget: None,
                server: server.clone(),
                policy: None,
            };
            Arc::new(Grant {
                id: GrantId::new(id),
                who: None,
                copy_of: None,
                terms: Default::default(),
                client: None,
                label: Some(format!("the {id}").into()),
                expires_ms,
                revoked,
                origin: DefinedIn::Cluster,
                former: false,
                barred: false,
                generation: None,
                unresolved: Vec::new(),
                servers: Arc::new([(server.name.clone(), binding)].into_iter().collect()),
                keys: Default::default(),
            })
        };
        let rotated = grant("b", Some(2_000), false);
        View {
            endpoints: Arc::default(),
            revision: 3,
            people: Vec::new(),
            restricted: Default::default(),
            auth: Arc::default(),
            policies: BTreeMap::new(),
            policy_texts: Arc::default(),
            policy_files: Arc::default(),
            admin_people: Arc::default(),
            admin_access: None,
            stops: None,
            ends: Default::default(),
            control: 0,
            unresolved: Arc::default(),
            warnings: Vec::new(),
            grants: [
                (TokenHash([0x11; 32]), rotated.clone()),
                (TokenHash([0x22; 32]), rotated),
                (TokenHash([0x33; 32]), grant("a", None, true)),
            ]
            .into_iter()
            .collect(),
            servers: [(server.name.clone(), server.clone())]
                .into_iter()
                .collect(),
            access: Arc::default(),
            approvals: Arc::default(),
            deciders: Arc::default(),
            scanners: Arc::default(),
            baseline: Default::default(),
            rules: Default::default(),
            bounds: Arc::default(),
            hosts: Vec::new(),
            origins: Vec::new(),
        }
    }

    #[test]
    fn the_view_is_shown_without_anything_that_opens_a_door() {
        let shown = view(&sample(), 1_999);
        assert_eq!(shown.servers[0].target, "https://example.com:8443/mcp");
        assert_eq!(shown.grants.len(), 2);
        assert_eq!(shown.grants[0].state, "revoked");
        assert_eq!(shown.grants[1].state, "active");
        assert_eq!(
            shown.grants[1].tokens,
            ["sha256:11111111…", "sha256:22222222…"]
        );
        assert_eq!(grants(&sample(), 2_000)[1].state, "expired");
        let json = serde_json::to_string(&shown).unwrap();
        for secret in ["pass", "secret", &"11".repeat(5)] {
            assert!(!json.contains(secret), "{secret} in {json}");
        }
    }
}
