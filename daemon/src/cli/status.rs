//! `tollgate status` and `tollgate reload`

pub use super::admin_client::Gateway;
use super::{
    limits::{lost_text, used_up_text},
    protect::{WRAP_CHECKS, protection_text},
    server::health::{self, WithHealth},
    table::{plain, table},
};
use daemon_admin::control::ReloadState;
use daemon_base::{clock, remark};
use daemon_console::ui::words::counted;
use daemon_laptop::protect::overview;
use proto::admin::{
    Binding, GetStatus, GetView, NodeStatus, ReachedBound, Reload, Status, View,
    control::{ClusterView, kind_word},
    nodes::GetNode,
    sentences::problem_line,
    troubles::{DISK_FULL, OLD_NODE, Trouble, TroubleKind},
};
use proto_ledger::{command::Role, time::span};
use std::{fmt::Display, process::ExitCode};

/// Arguments of `tollgate status`.
#[derive(Debug, clap::Args)]
pub struct StatusArgs {
    #[command(flatten)]
    gateway: Gateway,
    /// Show servers, policies and grants that are in force
    #[arg(long, visible_alias = "all")]
    view: bool,
    /// Show your protected servers, even if there is a gateway
    #[arg(long, conflicts_with_all = ["socket", "config", "admin_url", "view"])]
    wrap: bool,
    /// Only say whether the gateway serves, as /readyz does: for a container's health check
    #[arg(long, conflicts_with_all = ["view", "wrap"])]
    ready: bool,
}

/// The troubles for which the text has lines of its own, made from other fields of the status.
#[rustfmt::skip]
const SHOWN_IN_PLACE: [TroubleKind; 13] = {
    use proto::admin::troubles::*;
    [
        AUDIT, NO_LEADER, CLOCK_WAITS, RELOAD, RESTART, INACTIVE, COMMAND, FAILING_DISK, SLOW_DISK,
        USED_UP, LOST_QUOTA, ISSUER, DECIDER,
    ]
};

/// A rejected reload or a broken file must not make a supervisor replace a gateway that serves.
fn report_readiness(gateway: &Gateway) -> anyhow::Result<ExitCode> {
    let running = gateway.config_path().and_then(super::nearby::socket_of);
    let node = (running.map(Gateway::at).as_ref().unwrap_or(gateway)).call(&GetNode::default())?;
    gateway.print(&node, |node| match &node.unready {
        Some(why) => format!("not ready: {}\n", plain(why)),
        None => "ready\n".to_owned(),
    })?;
    Ok(ExitCode::from(u8::from(node.unready.is_some())))
}

/// Runs `tollgate status`: 1 when the gateway is not ready, has rejected its last reload, has a
/// disk that is nearly full, or has a node that is too old.
pub fn run(args: StatusArgs) -> anyhow::Result<ExitCode> {
    if args.ready {
        return report_readiness(&args.gateway);
    }
    if args.wrap || args.gateway.monitors_protected() {
        let status = overview::Protection::read(WRAP_CHECKS)?;
        args.gateway.print(&status, protection_text)?;
        return Ok(ExitCode::from(u8::from(!status.is_fine())));
    }
    if !args.gateway.is_named() && overview::is_in_use() {
        remark!("This is about a gateway. For your protected servers, add --wrap.");
    }
    if args.view {
        args.gateway.show(&GetView {}, |view| {
            let mut view = view.clone();
            let origins = view.servers.iter_mut().map(|server| &mut server.origin);
            let origins = origins.chain(view.policies.iter_mut().map(|policy| &mut policy.origin));
            args.gateway
                .name_origins(origins.chain(view.grants.iter_mut().map(|grant| &mut grant.origin)));
            view_text(&view)
        })?;
        return Ok(ExitCode::SUCCESS);
    }
    let shown = WithHealth::ask(&args.gateway, args.gateway.call(&GetStatus {})?, None);
    let status = &shown.reply;
    args.gateway.print(&shown, |shown| {
        let servers = shown.health.as_ref().map(health::summary);
        let warnings = status
            .warnings
            .iter()
            .map(|warning| format!("warning: {}\n", plain(warning)));
        let issuers: String = status
            .issuers
            .iter()
            .map(super::auth::issuer_text)
            .collect();
        let bounds = status.bounds_reached.iter();
        let bounds: String = bounds
            .map(|bound| bound_text(bound, clock::now().unix_ms))
            .collect();
        let troubles = status.troubles.iter();
        let troubles = troubles.filter(|own| !SHOWN_IN_PLACE.iter().any(|kind| own.is(*kind)));
        let troubles =
            troubles.map(|own| format!("trouble   {}: {}\n", own.title(), plain(&own.text)));
        status_text(status)
            + &troubles.collect::<String>()
            + &bounds
            + &issuers
            + &super::stop::status_text(&status.stops)
            + &servers.unwrap_or_default()
            + &warnings.collect::<String>()
    })?;
    let is_grave = |trouble: &Trouble| trouble.is(OLD_NODE) || trouble.is(DISK_FULL);
    let fine =
        status.ready && status.reload_error.is_none() && !status.troubles.iter().any(is_grave);
    Ok(ExitCode::from(u8::from(!fine)))
}

/// Arguments of `tollgate reload`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "A gateway also notices changed files by itself. The exit code is 1 if the files are rejected, or a change needs a restart.

Examples:
  tollgate reload
  tollgate reload --config /etc/tollgate/tollgate.yaml"
)]
pub struct ReloadArgs {
    #[command(flatten)]
    gateway: Gateway,
}

pub(super) fn reload(args: &ReloadArgs) -> anyhow::Result<ExitCode> {
    if let Some(why) = args.gateway.other_configuration() {
        anyhow::bail!("nothing was reloaded, because {why}");
    }
    let reloaded = args
        .gateway
        .show(&Reload {}, |reloaded| match &reloaded.needs_restart[..] {
            [] => "The files were read again, and are in force.\n".to_owned(),
            keys => format!(
                "The files were read again. A RESTART IS NEEDED for the changes of {}.\n",
                keys.join(", ")
            ),
        });
    let reloaded = reloaded.map_err(|error| match error.downcast_ref() {
        Some(daemon_api::client::ClientError::Rejected {
            status: http::StatusCode::UNPROCESSABLE_ENTITY,
            error,
        }) if !ReloadState::is_partial(error) => {
            anyhow::anyhow!("the earlier configuration stays in force:\n{error}")
        }
        _ => error,
    })?;
    for warning in &reloaded.warnings {
        eprintln!("warning: {}", plain(warning));
    }
    Ok(ExitCode::from(u8::from(!reloaded.needs_restart.is_empty())))
}

fn status_text(status: &Status) -> String {
    let Status {
        version,
        pid,
        audit,
        ..
    } = status;
    let state = match (status.ready, status.draining, status.revision, audit.ready) {
        (true, ..) if status.node.problem.is_some() => "ready, without new quota",
        (true, ..) => "ready",
        (_, true, ..) => "not ready: shutting down",
        (_, _, None, _) => "not ready: the configuration is not active yet",
        (_, _, _, false) => "not ready: calls cannot be recorded",
        _ => "not ready",
    };
    let view = match status.revision {
        Some(revision) => format!(
            "revision {revision}: {}, {}",
            counted(status.servers, "server"),
            counted(status.grants, "grant")
        ),
        None => "none".to_owned(),
    };
    let up = span(status.uptime_s);
    let recorded = match &audit.problem {
        _ if audit.ready => "writing".to_owned(),
        Some(problem) => format!("NOT WRITING: {}", proto::printable::line(problem)),
        None => "NOT WRITING".to_owned(),
    };
    let is_alone = status.node.is_alone;
    let cluster = status.control.as_ref().map(if is_alone {
        inactive_text
    } else {
        cluster_text
    });
    let label = if is_alone { "serving" } else { "view" };
    let node = match &status.node.problem {
        _ if !is_alone => format!("node      {}\n", node_text(&status.node)),
        Some(why) => format!("limits    NO QUOTA CAN BE LEASED: {why}\n"),
        None => String::new(),
    };
    let limits: String = (status.used_up.iter().map(used_up_text))
        .chain(status.lost.iter().map(lost_text))
        .map(|line| format!("limits    {line}\n"))
        .collect();
    let mut reload = status
        .reload_error
        .as_deref()
        .map(reload_text)
        .unwrap_or_default();
    if !status.needs_restart.is_empty() {
        reload += &format!(
            "restart   NEEDED for the changes of {}\n",
            status.needs_restart.join(", ")
        );
    }
    format!(
        "tollgate {version}, process {pid}, up {up}: {state}\n\
         {label:<10}{view}\n\
         {reload}{}\
         {node}\
         {}\
         sessions  {}\n\
         audit     {recorded}; {} of {} lines waiting; {} calls refused; {} rejections suppressed\n",
        cluster.unwrap_or_default(),
        limits,
        status.sessions,
        audit.queued,
        audit.places,
        audit.refused,
        audit.suppressed
    )
}

fn bound_text(bound: &ReachedBound, now_ms: u64) -> String {
    let ReachedBound {
        key,
        meaning,
        refused,
        ..
    } = bound;
    let ago = span(now_ms.saturating_sub(bound.last_unix_ms) / 1_000);
    let grant = bound.grant.iter().map(|grant| format!(", grant {grant}"));
    let server = bound
        .server
        .iter()
        .map(|server| format!(", server {server}"));
    let who: String = grant.chain(server).collect();
    let line = format!("{key} ({meaning}) has refused {refused}; the last {ago} ago{who}");
    format!("bound     {}\n", plain(&line))
}

/// The first error, and how many more there are.
fn reload_text(why: &str) -> String {
    if ReloadState::is_partial(why) {
        return format!("reload    INCOMPLETE, {why}\n");
    }
    let errors = why
        .lines()
        .filter(|line| matches!(problem_line(line), Some((proto::doc::Severity::Error, _))));
    let first = errors.clone().next().or(why.lines().next());
    let more = match errors.count() {
        0 | 1 => String::new(),
        n => format!(" (and {} more)", n - 1),
    };
    format!(
        "reload    REJECTED, the configuration before it stays active: {}{more}\n",
        first.unwrap_or_default()
    )
}

fn node_text(node: &NodeStatus) -> String {
    let role = match (node.role, node.leads) {
        (_, true) => "voter, leads",
        (Role::Voter, _) => "voter",
        (Role::Client, _) => "lease client",
    };
    let NodeStatus { name, counters, .. } = node;
    let problem = node.problem.as_ref().map(|why| {
        format!("\n          NO QUOTA CAN BE LEASED: {why}.\n          Calls with limits are denied once leased quota is spent.")
    });
    let problem = problem.unwrap_or_default();
    format!("{name}, {role}; {counters} counters here{problem}")
}

fn cluster_text(cluster: &ClusterView) -> String {
    let age = match cluster.age_ms {
        None => "never confirmed".to_owned(),
        Some(ms) if ms > cluster.age_ms_max => {
            format!("TOO OLD: confirmed {} ago", span(ms / 1_000))
        }
        Some(ms) => format!("confirmed {}.{} s ago", ms / 1_000, ms % 1_000 / 100),
    };
    let ClusterView {
        version,
        servers,
        policies,
        grants,
        ..
    } = cluster;
    format!(
        "cluster   version {version}: {servers} servers, {policies} policies, {grants} grants; {age}\n"
    ) + &inactive_text(cluster)
}

/// The stored servers, policies and grants that cannot be used.
fn inactive_text(cluster: &ClusterView) -> String {
    let mut text = String::new();
    for found in &cluster.unresolved {
        let why = found.why.join("\n            ");
        let (kind, name) = (kind_word(found.kind), &found.name);
        text += &format!(
            "          NOT ACTIVE on this node: the {kind} `{name}`:\n            {why}\n"
        );
    }
    let more = cluster
        .unresolved_total
        .saturating_sub(cluster.unresolved.len());
    if more > 0 {
        text += &format!("          and {more} more that are not active on this node\n");
    }
    text
}

fn view_text(view: &View) -> String {
    let servers = view.servers.iter();
    let servers = servers.map(|s| [&s.name, &s.origin, &s.transport, &s.target]);
    let policies = view
        .policies
        .iter()
        .map(|p| -> [&dyn Display; 5] { [&p.name, &p.server, &p.origin, &p.revision, &p.limits] });
    let grants = view.grants.iter().map(|grant| {
        let bound = |binding: &Binding| {
            let policy = binding.policy.as_deref().unwrap_or("(no policy)");
            format!("{}: {policy}", binding.server)
        };
        let people = grant.who.iter().map(|who| format!("for {who}"));
        let servers: Vec<String> = grant.servers.iter().map(bound).chain(people).collect();
        vec![
            grant.id.clone(),
            grant.origin.clone(),
            grant.label.clone().unwrap_or_default(),
            grant.state.clone(),
            grant.expires.clone().unwrap_or_else(|| "never".into()),
            servers.join(", "),
        ]
    });
    format!(
        "revision {}\n\n{}\n{}\n{}",
        view.revision,
        table(&["SERVER", "FROM", "TRANSPORT", "TARGET"], &[], servers),
        table(
            &["POLICY", "SERVER", "FROM", "REVISION", "LIMITS"],
            &[4],
            policies
        ),
        table(
            &["GRANT", "FROM", "LABEL", "STATE", "EXPIRES", "SERVERS"],
            &[],
            grants
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::admin::AuditStatus;

    #[test]
    fn a_status_says_in_words_why_the_gateway_is_not_ready() {
        let mut status = Status {
            issuers: Vec::new(),
            version: "0.1.0".into(),
            pid: 7,
            uptime_s: 200,
            ready: true,
            draining: false,
            revision: Some(3),
            servers: 2,
            grants: 4,
            sessions: 1,
            warnings: Vec::new(),
            stops: Vec::new(),
            reload_error: None,
            needs_restart: Vec::new(),
            control: None,
            node: NodeStatus {
                name: "gate-1".into(),
                role: Role::Voter,
                leads: true,
                is_alone: false,
                has_leader: true,
                problem: None,
                counters: 7,
            },
            used_up: None,
            lost: Vec::new(),
            bounds_reached: Vec::new(),
            troubles: Vec::new(),
            audit: AuditStatus {
                ready: true,
                problem: None,
                queued: 0,
                places: 8,
                refused: 0,
                suppressed: 0,
            },
        };
        assert!(
            status_text(&status).starts_with("tollgate 0.1.0, process 7, up 3 min 20 s: ready\n")
        );
        let alone = "node      gate-1, voter, leads; 7 counters here\n";
        assert!(status_text(&status).contains(alone));
        status.node.leads = false;
        status.node.problem = Some("start b".into());
        let text = status_text(&status);
        for part in [
            "up 3 min 20 s: ready, without new quota\n",
            "voter; 7 counters here\n          NO QUOTA CAN BE LEASED: start b.\n",
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
        status.reload_error =
            Some("f.yaml:1:2: warning: w\nf.yaml:3:1: error: e\nf.yaml:4:1: error: f".into());
        let rejected = "reload    REJECTED, the configuration before it stays active: f.yaml:3:1: error: e (and 1 more)\n";
        assert!(status_text(&status).contains(rejected));
        status.ready = false;
        status.audit.ready = false;
        assert!(status_text(&status).contains("calls cannot be recorded"));
        status.draining = true;
        assert!(status_text(&status).contains("shutting down"));
    }

    #[test]
    fn nobody_answering_is_said_plainly() {
        let dir = tempfile::tempdir().unwrap();
        let gateway = Gateway::at(dir.path().join("no.sock"));
        let error = run(StatusArgs {
            gateway,
            view: false,
            wrap: false,
            ready: false,
        })
        .unwrap_err();
        assert!(
            error.to_string().contains("no gateway answers at"),
            "{error}"
        );
    }
}
