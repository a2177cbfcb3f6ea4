//! The health of servers in words, for `server list`, `server show` and `status`.

use crate::cli::{status::Gateway, table::plain};
use daemon_base::clock;
use proto::admin::servers::{GetHealth, Health, HealthList, HealthState};
use proto_ledger::time::{parse_rfc3339, span};
use serde::Serialize;

/// Most servers and nodes that `status` names.
const NAMED_MAX: usize = 10;

/// A reply, and in its JSON the key `health`.
#[derive(Serialize)]
pub(in crate::cli) struct WithHealth<R> {
    #[serde(flatten)]
    pub reply: R,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<HealthList>,
}

impl<R> WithHealth<R> {
    /// The reply is of use without health, which a gateway of an earlier release, or one without a view, cannot tell.
    pub fn ask(gateway: &Gateway, reply: R, server: Option<String>) -> Self {
        let request = GetHealth {
            server,
            local: false,
        };
        Self {
            reply,
            health: gateway.call(&request).ok(),
        }
    }
}

fn word(state: HealthState) -> &'static str {
    match state {
        HealthState::Unused => "not used yet",
        HealthState::Healthy => "healthy",
        HealthState::Degraded => "DEGRADED",
        HealthState::Failing => "FAILING",
    }
}

/// As [`word`], but it tells a server that is throttled or silent from one that fails.
fn own_word(health: &Health) -> String {
    match health.state {
        HealthState::Unused | HealthState::Healthy => word(health.state).to_owned(),
        HealthState::Degraded | HealthState::Failing => health.word().to_uppercase(),
    }
}

/// For example `healthy (0.5 % errors, p99 12 ms)`.
pub(super) fn brief(health: &Health) -> String {
    let p99 = health.p99_us.map(|us| format!(", p99 {}", latency(us)));
    match health.calls {
        0 => own_word(health),
        _ => {
            let (state, errors) = (own_word(health), error_rate(health));
            format!("{state} ({errors} errors{})", p99.unwrap_or_default())
        }
    }
}

/// All that is known, a line for each fact.
pub(super) fn details(health: &Health) -> String {
    let mut text = format!("health        {}\n", own_word(health));
    if health.state == HealthState::Unused {
        let name = &health.server;
        return format!(
            "{}: `tollgate server test {name}` tries it\n",
            text.trim_end()
        );
    }
    text += &format!("last success  {}\n", ago(health.last_success.as_deref()));
    text += &format!("last error    {}\n", last_error(health));
    text += &format!("calls         {} in the last 5 minutes", health.calls);
    if health.calls > 0 {
        text += &format!(", {} failed ({})", health.errors, error_rate(health));
    }
    if let Some((p50, p99)) = health.p50_us.zip(health.p99_us) {
        text += &format!("; p50 {}, p99 {}", latency(p50), latency(p99));
    }
    let tools = health.tools.map(|count| format!("tools         {count}\n"));
    text += &format!("\n{}", tools.unwrap_or_default());
    for address in &health.addresses {
        text += &format!("address       {}\n", plain(&address.sentence()));
    }
    if health.loses_sessions {
        text += &format!("It {}.\n", Health::HIDDEN_REPLICAS);
    }
    text
}

/// A line for each server that needs attention, and one for nodes that were not heard.
pub(super) fn problems(list: &HealthList) -> Vec<String> {
    let is_ill = |it: &&Health| matches!(it.state, HealthState::Failing | HealthState::Degraded);
    let lines = list.servers.iter().filter(is_ill).flat_map(|health| {
        let name = &health.server;
        let success = ago(health.last_success.as_deref());
        let error = last_error(health);
        let mut lines = vec![format!(
            "{name} is {}: last success {success}; last error {error}",
            own_word(health)
        )];
        let ill = health
            .addresses
            .iter()
            .filter(|own| own.is_ill() && health.addresses.len() > 1);
        lines.extend(ill.map(|own| format!("{name} at {}", plain(&own.sentence()))));
        lines
            .extend((health.loses_sessions).then(|| format!("{name} {}", Health::HIDDEN_REPLICAS)));
        lines
    });
    unheard(list).into_iter().chain(lines).collect()
}

pub(super) fn unheard(list: &HealthList) -> Option<String> {
    let why = &list.unheard.first()?.why;
    let names = list.unheard.iter().take(NAMED_MAX);
    let mut names: Vec<&str> = names.map(|unheard| &*unheard.node).collect();
    names.extend((list.unheard.len() > NAMED_MAX).then_some("…"));
    let names = names.join(", ");
    Some(plain(&format!(
        "health leaves out what was seen by {names} ({why})"
    )))
}

/// The lines of `status`.
pub(in crate::cli) fn summary(list: &HealthList) -> String {
    use HealthState::*;
    let counts = [Failing, Degraded, Healthy, Unused].map(|state| {
        let count = list.servers.iter().filter(|it| it.state == state).count();
        (count > 0).then(|| format!("{count} {}", word(state)))
    });
    let counts: Vec<String> = counts.into_iter().flatten().collect();
    if counts.is_empty() {
        return String::new();
    }
    let mut lines = problems(list);
    if lines.len() > NAMED_MAX {
        lines.truncate(NAMED_MAX);
        lines.push("and more: see `tollgate server list`".into());
    }
    lines.insert(0, counts.join(", "));
    format!("servers   {}\n", lines.join("\n          "))
}

fn last_error(health: &Health) -> String {
    let when = ago(health.last_failure.as_deref());
    match &health.last_error {
        Some(error) => format!("{when}: {}", plain(error)),
        None => "none".to_owned(),
    }
}

fn ago(time: Option<&str>) -> String {
    match time.and_then(|time| parse_rfc3339(time).ok()) {
        Some(ms) => format!(
            "{} ago",
            span(clock::now().unix_ms.saturating_sub(ms) / 1_000)
        ),
        None => "never".to_owned(),
    }
}

fn error_rate(health: &Health) -> String {
    let percent = 100.0 * health.errors as f64 / health.calls.max(health.errors) as f64;
    format!("{percent:.1} %").replace(".0 ", " ")
}

fn latency(us: u64) -> String {
    match us {
        ..10_000 => format!("{:.1} ms", us as f64 / 1e3),
        10_000..1_000_000 => format!("{} ms", us / 1_000),
        _ => format!("{:.1} s", us as f64 / 1e6),
    }
}
