//! Arguments that every kind of load has in common.

use super::{
    Balance, Plan,
    call::{Call, Protocol},
    grants, text,
};
use crate::{
    result::{Config, Mode, Tls},
    target::{Connector, Endpoint},
    tls,
};
use clap::ValueEnum as _;
use std::{
    path::PathBuf,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

/// The targets and how to reach them.
#[derive(Clone, Debug, clap::Args)]
pub struct TargetArgs {
    /// Endpoints, e.g. http://127.0.0.1:8080/mcp; several take turns
    #[arg(required = true, value_name = "URL")]
    pub urls: Vec<String>,
    /// A file with one grant a line: NAME TOKEN, or TOKEN alone; or what `tollgate grant create
    /// --csv` prints. Tokens are never given on the command line
    #[arg(long, value_name = "FILE", help_heading = "Callers")]
    pub grants: Option<PathBuf>,
    /// A file with headers for every request, one a line: NAME: VALUE
    #[arg(long, value_name = "FILE", help_heading = "Callers")]
    pub headers: Option<PathBuf>,
    /// How requests find a target
    #[arg(long, value_enum, default_value_t, help_heading = "Callers")]
    pub balance: Balance,
    /// auto, 2026-07-28 (no sessions), 2025-11-25, 2025-06-18 or 2025-03-26 (sessions)
    #[arg(long, default_value = "auto", help_heading = "Protocol")]
    pub protocol: String,
    /// Sessions a thread, target and grant
    #[arg(long, default_value_t = 1, help_heading = "Protocol")]
    pub sessions: usize,
    /// End a session after this many calls and open another: 1 = a session for each call, as some
    /// agent frameworks have it; 0 = keep it. By default `run` keeps it, and `limits` tries both
    #[arg(long, value_name = "N", help_heading = "Protocol")]
    pub session_calls: Option<u64>,
    /// HTTP/2 instead of HTTP/1.1 (without TLS: with prior knowledge)
    #[arg(long, help_heading = "Connections")]
    pub http2: bool,
    /// A new connection for every request
    #[arg(long, help_heading = "Connections")]
    pub churn: bool,
    /// Trust only the certificate authorities in this PEM file
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with = "insecure",
        help_heading = "Connections"
    )]
    pub ca: Option<PathBuf>,
    /// Accept any certificate: an attacker on the way can read and change everything
    #[arg(long, help_heading = "Connections")]
    pub insecure: bool,
    /// How long to wait for a reply
    #[arg(long, default_value = "30s", value_parser = text::duration, value_name = "DURATION", help_heading = "Connections")]
    pub timeout: Duration,
    /// Threads of the client (default: one a processor, no more than requests in flight)
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1024), help_heading = "Connections")]
    pub threads: Option<u16>,
    /// Seed of all random choices: equal seeds send equal requests
    #[arg(long, default_value_t = 1, help_heading = "Protocol")]
    pub seed: u64,
    /// Call tools that the target does not list
    #[arg(long, help_heading = "Protocol")]
    pub unlisted: bool,
    /// Write the result to this file, as JSON (`-` = standard output)
    #[arg(short, long, value_name = "FILE", help_heading = "Result")]
    pub out: Option<PathBuf>,
    /// A name for the result
    #[arg(long, help_heading = "Result")]
    pub label: Option<String>,
}

impl TargetArgs {
    /// The version of `--protocol`; `None` = the newest that the target has.
    ///
    /// # Errors
    /// A sentence that names the versions.
    pub fn protocol(&self) -> Result<Option<Protocol>, String> {
        let needs_sessions = self.session_calls.is_some_and(|calls| calls > 0);
        match self.protocol.as_str() {
            "auto" => Ok(needs_sessions.then(Protocol::with_sessions)),
            loadtest_server::MODERN | "modern" if needs_sessions => Err(format!(
                "protocol {} has no sessions: leave out --protocol or --session-calls",
                loadtest_server::MODERN
            )),
            loadtest_server::MODERN | "modern" => Ok(Some(Protocol::Modern)),
            "legacy" => Ok(Some(Protocol::with_sessions())),
            version if loadtest_server::LEGACY.contains(&version) => {
                Ok(Some(Protocol::Legacy(version.into())))
            }
            other => Err(format!(
                "--protocol {other} is not known: write auto, {} or {}",
                loadtest_server::MODERN,
                loadtest_server::LEGACY.join(", ")
            )),
        }
    }

    /// A plan that still lacks what the checks of the targets add.
    ///
    /// # Errors
    /// A sentence that says what is wrong.
    pub fn plan(&self, calls: Vec<Call>) -> Result<Plan, String> {
        let endpoints: Result<Vec<Endpoint>, String> =
            self.urls.iter().map(|url| Endpoint::parse(url)).collect();
        let grants = match &self.grants {
            Some(path) => grants::read(path)?,
            None => Vec::new(),
        };
        let headers = self.headers.as_deref().map(grants::headers).transpose()?;
        Ok(Plan {
            args: self.clone(),
            headers: headers.unwrap_or_default(),
            endpoints: endpoints?,
            connector: Connector {
                tls: tls::client(self.ca.as_deref(), self.insecure, self.http2)?,
                http2: self.http2,
            },
            calls,
            visit_calls: None,
            grants,
            protocol: self.protocol()?.unwrap_or(Protocol::Modern),
            progress: false,
            listens: 0,
            check: false,
            workers: 1,
            connections: 1,
            queue_max: 0,
            poisson: false,
            pause: None,
            busy_poll: false,
            threads: 1,
            interrupted: Arc::new(AtomicBool::new(false)),
        })
    }

    /// The plan as results show it.
    pub fn config(&self, plan: &Plan, mode: Mode) -> Config {
        Config {
            mode,
            connections: match self.http2 {
                true => plan.connections * plan.endpoints.len(),
                false => plan.workers * plan.endpoints.len(),
            },
            threads: plan.threads,
            http: if self.http2 { "2" } else { "1.1" }.into(),
            churn: self.churn,
            tls: match plan.endpoints.iter().any(Endpoint::is_tls) {
                false => Tls::None,
                true if self.insecure => Tls::Insecure,
                true => Tls::Verified,
            },
            protocol: plan.protocol.version().into(),
            balance: self
                .balance
                .to_possible_value()
                .map_or_else(String::new, |v| v.get_name().into()),
            grants: plan.grants.len(),
            mix: plan.calls.iter().map(Call::entry).collect(),
            visit_calls: plan.visit_calls,
            pause_s: plan
                .pause
                .map(|pause| [pause.min, pause.max].map(|end| end.as_secs_f64())),
            busy_poll: plan.busy_poll,
            listens: plan.listens,
            session_calls: plan.session_calls(),
            timeout_ms: u64::try_from(self.timeout.as_millis()).unwrap_or(u64::MAX),
            seed: self.seed,
            checked: plan.check,
            ..Config::default()
        }
    }
}
