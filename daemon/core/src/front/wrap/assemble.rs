//! Builds the gateway of one client: its bounds, its view, and its state in memory and in a directory.

use super::{PLACEHOLDER_KEY, Setup, follow::PolicyFollower, hook::ReportedCall};
use crate::{
    auth::credentials::{Credentials, SharedSignIn, user::Browser},
    gateway::{LineFront, SharedState, SoleClient, Worker},
    rules::approvals::{ApprovalStore, Withdrawals},
    servers::{
        spawner::Spawner,
        upstream::{Connection, Upstreams, stdio},
    },
    state::{
        limiter::Limiter,
        marks::{CallerMarks, MarkStore},
        peers::Peers,
        pins::Reporter,
    },
};
use anyhow::Context as _;
use daemon_base::{
    audit::Audit,
    bounds::Bounds,
    clock,
    drain::Phase,
    freshness::Freshness,
    hash::{fingerprint, sha256},
    logs::tell_user,
    metrics::Metrics,
    net::http_client::SWEEP,
    seal::Sealer,
    tasks::spawn_local,
    view::{
        ApprovalSettings, Binding, Credential, DefinedIn, Grant, GrantTerms, HttpTarget, PinMode,
        Rlimits, RunAs, Server, ServerRules, State, StdioTarget, Transport, UsedPolicy, View,
        WRAP_NAME,
    },
};
use proto::{grant::TokenHash, policy::Policy};
use proto_ledger::{
    id::{GrantId, PolicyName, ServerName},
    limit::HashKey,
};
use std::{path::Path, rc::Rc, sync::Arc, time::Duration};
use tokio::{sync::mpsc, time::sleep};

/// Longest message in either direction, bytes.
pub const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// Most requests that wait for their replies.
const REQUESTS_MAX: usize = 1_024;
/// In the place of a timeout that is not wanted.
const NEVER: Duration = Duration::from_secs(365 * 24 * 3_600);
/// How long a message waits for a server that cannot be reached. Most clients give up after a minute.
const RESTART_WAIT: Duration = Duration::from_secs(45);
/// How long a connection outlasts a network that is away. A laptop has no other way to its server.
const SILENCE_MAX: Duration = Duration::from_secs(5 * 60);
/// How often the tables are swept where there are no HTTP connections to look after.
const COMMAND_SWEEP: Duration = Duration::from_secs(60);
/// The key of the one grant. No request shows a token.
const TOKEN: TokenHash = TokenHash([0; 32]);

/// The server at the other end.
pub enum Upstream<'a> {
    Command(Connection),
    Remote(&'a HttpTarget, Browser),
    /// It takes the place of a server that the client calls by itself, for this one call.
    StandIn(Connection, &'a ReportedCall<'a>),
}

pub struct Gateway {
    worker: Rc<Worker>,
    pub(super) client: Arc<SoleClient>,
    pub(super) follower: Option<Rc<PolicyFollower>>,
}

/// The client and the server are the user's own, so the bounds only keep a runaway from taking all memory.
pub fn bounds() -> Bounds {
    Bounds {
        body_bytes: MESSAGE_BYTES_MAX,
        reply_bytes: MESSAGE_BYTES_MAX,
        buffers: 16 * MESSAGE_BYTES_MAX,
        buffers_grant: 16 * MESSAGE_BYTES_MAX,
        // Beside the requests there are subscriptions, held calls and notifications.
        calls: 4 * REQUESTS_MAX,
        calls_grant: 4 * REQUESTS_MAX,
        calls_server: 2 * REQUESTS_MAX,
        streams_grant: REQUESTS_MAX,
        session_idle: NEVER,
        session_life: NEVER,
        ..Bounds::default()
    }
}

/// The same without any timeout: a command that hangs is its user's to end.
pub fn command_bounds() -> Bounds {
    Bounds {
        upstream_timeout: NEVER,
        call_life: NEVER,
        ..bounds()
    }
}

impl Gateway {
    pub fn new(upstream: Upstream<'_>, mut setup: Setup) -> Self {
        let is_protected = setup.rules.as_ref().is_some_and(|rules| rules.is_protected);
        let mut client = SoleClient {
            passes_any_method: setup.extra_methods.is_none(),
            passes_any_notification: is_protected,
            state_directory: setup.state_directory.clone(),
            placeholder_key: setup
                .rules
                .as_ref()
                .and_then(|rules| Some(rules.shared_directory.as_ref()?.join(PLACEHOLDER_KEY))),
            has_other_answerer: setup
                .rules
                .as_ref()
                .is_some_and(|rules| rules.has_other_answerer),
            receipts: setup.rules.as_mut().and_then(|rules| rules.receipts.take()),
            trail: setup.trail,
            advice_after_401: setup.advice_after_401,
            ..SoleClient::default()
        };
        let mut limiter = Limiter::in_directory(setup.state_directory.clone(), &setup.policy);
        let (transport, bounds, sweep) = match upstream {
            Upstream::StandIn(connection, call) => {
                client.command = Some(connection);
                client.is_hook = true;
                client.precedes_wrap = call.precedes_wrap;
                client.is_answer_garbled = call.is_answer_garbled;
                client.remedies = Some(call.remedies.clone());
                client.session = format!("{:.16}", fingerprint(&call.id.session));
                limiter.count_in_flight_as(call.id.clone());
                (started_command(), command_bounds(), COMMAND_SWEEP)
            }
            Upstream::Command(connection) => {
                client.command = Some(connection);
                (started_command(), command_bounds(), COMMAND_SWEEP)
            }
            Upstream::Remote(target, browser) => {
                client.sign_in = SharedSignIn::new(browser);
                let mut target = HttpTarget {
                    restart_wait: RESTART_WAIT,
                    waits_for_start: !is_protected,
                    ..target.clone()
                };
                Arc::make_mut(&mut target.pool).silence_max = Some(SILENCE_MAX);
                (Transport::Http(target.into()), bounds(), SWEEP)
            }
        };
        let rules = setup.rules.as_ref().map_or(
            ServerRules {
                pin: PinMode::Off,
                webhook_origins: Vec::from_iter(
                    client
                        .passes_any_method
                        .then(|| ServerRules::ANY_ORIGIN.to_owned()),
                ),
                ..ServerRules::default()
            },
            |rules| rules.server.clone(),
        );
        let server = Server {
            name: ServerName::new(WRAP_NAME),
            origin: DefinedIn::File,
            transport: transport.with_rules(&rules),
            state: State::Session,
            prefix: String::new(),
            extra_methods: setup.extra_methods.unwrap_or_default(),
            roots: true,
            timeout: bounds.call_life,
            calls: REQUESTS_MAX,
            rules,
        };

        // The key is no secret. Fingerprints stay in the user's own directory, and a forged state gains nothing: it names an
        // approval or a claim, which are looked up, or says that the user has confirmed, which is the client's to say anyway.
        let key = HashKey(sha256(setup.server_identity.as_bytes()).as_chunks().0[0]);
        let metrics = Metrics::unexported();
        let mut shared = SharedState::new(
            Freshness::new(NEVER).into(),
            limiter.into(),
            Audit::closed(),
            metrics.clone(),
            stdio::Pool::new(metrics, Spawner::default()).into(),
            Peers::in_memory(),
            Sealer::new(&key),
        );
        let client = Arc::new(client);
        shared.sole_client = Some(client.clone());
        let is_of_sole_client = setup.rules.is_some();
        let mut later_policies = None;
        if let Some(rules) = setup.rules {
            later_policies = rules.later_policies;
            let directory = rules
                .shared_directory
                .as_ref()
                .unwrap_or(&setup.state_directory);
            shared.marks = CallerMarks::new(MarkStore::in_directory(directory)).into();
            shared.marks.store.share_durations(&setup.policy);
            shared.keep_pins_in(rules.pins);
            let _ = shared.pins.reporter.set(reporter(&setup.state_directory));
        }
        shared.approvals = ApprovalStore::in_directory(setup.state_directory).into();
        shared.credentials = Credentials::of_user();
        let binding = Binding {
            budget: None,
            server: server.into(),
            policy: Some(setup.policy.into()),
        };
        let terms = GrantTerms {
            hold_max: setup.hold_max,
            ..GrantTerms::default()
        };
        let mut view = view(binding, setup.server_label, setup.hold, terms, bounds);
        view.rules.is_of_sole_client = is_of_sole_client;
        view.rules.is_protected = is_protected;
        shared.views.activate(view.into());

        let upstreams = Upstreams {
            http: Rc::default(),
            stdio: shared.stdio.clone(),
            credentials: shared.credentials.clone(),
        };
        let worker = Worker::new(shared.into(), upstreams);
        spawn_local(keep_sweeping(worker.clone(), sweep));
        if is_of_sole_client && !client.is_hook {
            let shared = &worker.shared;
            let withdrawals = Withdrawals {
                views: shared.views.clone(),
                store: shared.approvals.clone(),
                identities: shared.identities.clone(),
                catalog: shared.catalog.clone(),
                marks: shared.marks.clone(),
                sealer: shared.sealer.clone(),
            };
            spawn_local(withdrawals.run());
        }
        let follower = later_policies.map(|source| {
            let follower = Rc::new(PolicyFollower {
                source: source.into(),
                shared: worker.shared.clone(),
            });
            spawn_local(follower.clone().keep_looking());
            follower
        });
        Self {
            worker,
            client,
            follower,
        }
    }

    /// The front that sends the client's lines to `out`.
    pub fn front(&self, out: mpsc::Sender<Vec<u8>>) -> anyhow::Result<Rc<LineFront>> {
        let front = LineFront::start(
            self.worker.clone(),
            Credential::Token(TOKEN),
            WRAP_NAME,
            out,
        );
        front.context("the gateway does not know its own client")
    }

    /// Tells the requests in flight that nothing goes on after them.
    pub fn end(&self) {
        self.client.end();
        self.worker.shared.drain.advance(Phase::Ended);
    }

    pub async fn store_unsaved(&self) {
        self.worker.shared.store_unsaved().await;
    }

    pub fn close_trail(&self) {
        if let Some(trail) = &self.client.trail {
            trail.close();
        }
    }
}

/// Tells the user how to look at changed definitions. The agent is not told, because one with a shell would accept them.
fn reporter(state_directory: &Path) -> Reporter {
    let directory =
        std::path::absolute(state_directory).unwrap_or_else(|_| state_directory.to_owned());
    let directory = daemon_base::sys::programs::quoted(&directory);
    Box::new(move |_, changed| {
        tell_user(format_args!(
            "the server has new or changed definitions ({}). In a terminal, run: tollgate server diff --state {directory}",
            changed.len()
        ));
    })
}

/// Describes a command that runs already. The gateway has its connection, and never starts it.
fn started_command() -> Transport {
    Transport::Stdio(StdioTarget {
        command: Vec::new(),
        env: Vec::new(),
        dir: None,
        processes_max: 0,
        run_as: RunAs::Gateway,
        rlimits: Rlimits::default(),
    })
}

pub(crate) fn view(
    binding: Binding,
    label: String,
    hold: Duration,
    terms: GrantTerms,
    bounds: Bounds,
) -> View {
    let server = binding.server.clone();
    let used = binding.policy.clone().map(|policy| {
        (
            (PolicyName::new(WRAP_NAME), server.name.clone()),
            UsedPolicy {
                policy,
                origin: DefinedIn::File,
            },
        )
    });
    let grant = Grant {
        id: GrantId::new(WRAP_NAME),
        who: None,
        copy_of: None,
        terms,
        client: None,
        label: Some(label.into()),
        expires_ms: None,
        revoked: false,
        origin: DefinedIn::File,
        former: false,
        barred: false,
        generation: None,
        unresolved: Vec::new(),
        servers: Arc::new([(server.name.clone(), binding)].into_iter().collect()),
        keys: Default::default(),
    };
    let approvals = ApprovalSettings {
        hold,
        ..ApprovalSettings::default()
    };
    View {
        revision: 1,
        grants: [(TOKEN, grant.into())].into_iter().collect(),
        people: Vec::new(),
        restricted: Default::default(),
        auth: Arc::default(),
        servers: [(server.name.clone(), server)].into(),
        endpoints: Arc::default(),
        policies: used.into_iter().collect(),
        policy_texts: Arc::default(),
        policy_files: Arc::default(),
        admin_people: Arc::default(),
        admin_access: None,
        stops: None,
        ends: Default::default(),
        control: 0,
        unresolved: Arc::default(),
        warnings: Vec::new(),
        access: Arc::default(),
        approvals: approvals.into(),
        deciders: Arc::default(),
        scanners: Arc::default(),
        baseline: Arc::default(),
        rules: Default::default(),
        bounds: bounds.into(),
        hosts: Vec::new(),
        origins: Vec::new(),
    }
}

/// The same view under another policy.
pub(super) fn with_policy(earlier: &View, policy: Policy) -> View {
    let binding = Binding {
        budget: None,
        server: earlier.servers[WRAP_NAME].clone(),
        policy: Some(policy.into()),
    };
    let label = earlier.grants[&TOKEN].label.as_deref().unwrap_or_default();
    View {
        rules: earlier.rules,
        ..view(
            binding,
            label.to_owned(),
            earlier.approvals.hold,
            earlier.grants[&TOKEN].terms.clone(),
            Bounds::clone(&earlier.bounds),
        )
    }
}

/// Drops idle connections before their server does, and the entries of tables that nothing needs any more.
async fn keep_sweeping(worker: Rc<Worker>, pause: Duration) {
    loop {
        sleep(pause).await;
        worker.sweep();
        worker.shared.sweep(clock::now());
    }
}
