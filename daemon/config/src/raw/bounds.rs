//! The bounds as typed: one table gives the keys, their documentation, defaults and ranges.

use crate::{
    keys::KeyProperty::{Harmless, Unordered},
    units::{ByteSize, HumanDuration},
};
use daemon_base::bounds::Bounds as Active;
use proto::doc::{Pos, Spanned};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::{fmt::Display, str::FromStr, time::Duration};

/// A unit of a bound and the type of the bound in it.
trait Unit: Copy + Display + FromStr + PartialOrd {
    type Active;
    fn active(self) -> Self::Active;
    fn typed(value: Self::Active) -> Self;
}

macro_rules! unit {
    ($unit:ty, $active:ty, |$typed:ident| $to:expr, |$bound:ident| $from:expr) => {
        impl Unit for $unit {
            type Active = $active;
            fn active(self) -> $active {
                let $typed = self;
                $to
            }
            fn typed($bound: $active) -> Self {
                $from
            }
        }
    };
}
unit!(u64, usize, |n| clamp(n), |n| n as u64);
unit!(ByteSize, usize, |size| clamp(size.0), |n| ByteSize(
    n as u64
));
unit!(
    HumanDuration,
    Duration,
    |time| time.0,
    |time| HumanDuration(time)
);

fn clamp(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

macro_rules! bounds {
    ($($(#[doc = $doc:literal])+ $field:ident: $unit:ident = $default:literal, $least:literal..=$most:literal $(, $change:ident)?;)+) => {
        /// Every bound of the gateway. What is beyond is refused with 429 or 503 and `Retry-After`, or code
        /// `overloaded`, unless the bound says otherwise.
        #[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
        #[serde(deny_unknown_fields, default)]
        pub struct Bounds {$(
            $(#[doc = $doc])+
            #[doc = concat!("Default: `", $default, "`; from `", $least, "` to `", $most, "`.")]
            $(#[schemars(extend("x-key" = [$change]))])?
            pub $field: Option<Spanned<$unit>>,
        )+}

        impl Bounds {
            /// The active bounds; one that is out of range is reported with its place.
            pub fn resolve(&self, problem: &mut dyn FnMut(Pos, String)) -> Active {
                let default = Active::default();
                let mut active = Active {$(
                    $field: in_range(stringify!($field), &self.$field, ($least, $most), problem)
                        .map_or(default.$field, Unit::active),
                )+};
                if self.session_limit_factor.is_none() && self.sessions_grant.is_some() {
                    active.session_limit_factor = active.sessions_grant;
                }
                active
            }
        }

        impl From<&Active> for Bounds {
            fn from(bounds: &Active) -> Self {
                Self {$(
                    $field: Some(Spanned {
                        value: Unit::typed(bounds.$field),
                        at: Pos::default(),
                    }),
                )+}
            }
        }

        #[cfg(test)]
        mod tests {
            use super::*;

            #[test]
            fn documented_defaults_are_active_and_in_range() {
                let default = Active::default();
                $({
                    let parse = |text: &str| text.parse::<$unit>().unwrap();
                    assert_eq!(parse($default).active(), default.$field, stringify!($field));
                    assert!(parse($least) <= parse($default) && parse($default) <= parse($most));
                })+
                assert_eq!(Bounds::default().resolve(&mut |_, _| unreachable!()), default);
            }
        }
    };
}

fn in_range<T: Unit>(
    name: &str,
    value: &Option<Spanned<T>>,
    (least, most): (&str, &str),
    problem: &mut dyn FnMut(Pos, String),
) -> Option<T> {
    let value = value.as_ref()?;
    let parsed = |text: &str| text.parse::<T>().ok();
    let fits = parsed(least).is_none_or(|least| least <= value.value)
        && parsed(most).is_none_or(|most| value.value <= most);
    if !fits {
        let message = format!("`{name}` goes from {least} to {most}, not {}", value.value);
        problem(value.at, message);
    }
    Some(value.value)
}

// A lower bound is stricter, with two kinds of exception. One that says how long something may
// take, and not whether it is admitted, is `Harmless`. Three are `Unordered`, because a new session
// starts its limits anew, and `on_unreachable: allow` begins after the wait for quota.
bounds! {
    /// Largest request body. Beyond: 413.
    body_bytes: ByteSize = "4MiB", "1KiB"..="1GiB";
    /// Largest reply that must be held whole: a filtered list, a message of a stdio server, one SSE event, an error, compressed JSON, JSON whose id comes last.
    reply_bytes: ByteSize = "32MiB", "1KiB"..="1GiB";
    /// Most memory for request bodies and for replies that clients have not read yet. Messages up to 16 KiB are not counted.
    /// Beyond it, a reply waits and a request gets 503.
    buffers: ByteSize = "256MiB", "1MiB"..="1024GiB";
    /// The same for one grant, whose request gets 429.
    buffers_grant: ByteSize = "64MiB", "1MiB"..="1024GiB";
    /// Largest request head. Beyond: 431.
    header_bytes: ByteSize = "32KiB", "8KiB"..="1MiB";
    /// Most header fields in a request. Beyond: 431.
    headers: u64 = "100", "16"..="10000";
    /// Deepest nesting of a body. Beyond: 400.
    depth: u64 = "64", "8"..="512";
    /// Most keys in one object of a body. Beyond: 400.
    keys_object: u64 = "16384", "16"..="1048576";
    /// Most keys in a body. Beyond: 400.
    keys_body: u64 = "262144", "16"..="1048576";
    /// Most elements in a batch. Beyond: 400.
    batch: u64 = "64", "1"..="1024";
    /// Most open connections of clients. Beyond: one that has shown no grant or is idle is closed, or else the new one.
    connections: u64 = "4096", "1"..="1048576";
    /// Most open connections of one source address. Beyond: accepted and closed at once.
    connections_source: u64 = "2048", "1"..="1048576";
    /// Most calls in flight. Beyond: code `overloaded`.
    calls: u64 = "4096", "1"..="1048576";
    /// Most calls in flight to one server, unless the server sets its own. Beyond: code `overloaded`.
    calls_server: u64 = "2048", "1"..="1048576";
    /// Most calls in flight of one grant. Beyond: code `overloaded`.
    calls_grant: u64 = "1024", "1"..="1048576";
    /// Most long-lived streams (GET, listen) of one grant.
    streams_grant: u64 = "1024", "1"..="1048576";
    /// Most sessions that hold a process or a connection on this node. At its own path, one of a streamable HTTP server holds nothing.
    sessions: u64 = "20000", "1"..="1048576";
    /// Most of them for one grant at one server. The one that was idle for longest makes room; if all stay in use: 429.
    sessions_grant: u64 = "80", "1"..="65536";
    /// Most new ones for one grant at one server in a minute, without those that their clients have ended. Under a policy with limits for sessions, every session counts.
    sessions_new_minute: u64 = "256", "1"..="65536";
    /// A limit with `scope: session` allows a grant this many times its `max` over all its sessions. Where only `sessions_grant` is set, this has its value.
    session_limit_factor: u64 = "8", "1"..="65536";
    /// How long a request waits for room in all, at these bounds and at those on processes.
    session_wait: HumanDuration = "15s", "0s"..="1m";
    /// How long a list at `/mcp` waits for a server that is asked for the first time, and may be starting.
    list_wait: HumanDuration = "25s", "100ms"..="1m", Harmless;
    /// A process or connection without a stream or a request for this long is closed. The next request opens another.
    session_idle: HumanDuration = "5m", "1s"..="366d", Unordered;
    /// Longest time for one stream of a session, and for which the cluster remembers where an unused session is.
    session_life: HumanDuration = "24h", "1s"..="366d", Unordered;
    /// Most child processes.
    processes: u64 = "1024", "1"..="65536";
    /// Most child processes of one server, unless the server sets its own.
    processes_server: u64 = "320", "1"..="65536";
    /// Wrong tokens that one source address may send in a minute. Beyond: 429 for wrong tokens;
    /// right ones pass.
    failed_tokens_minute: u64 = "30", "1"..="1000000";
    /// From the first byte of a connection (or, in HTTP/1.1, of a further request) to the end of its head; TLS
    /// handshakes too.
    header_timeout: HumanDuration = "10s", "100ms"..="1h", Harmless;
    /// From the end of the head to the end of the body.
    body_timeout: HumanDuration = "30s", "100ms"..="1h", Harmless;
    /// A connection without a request ends after this long.
    idle_timeout: HumanDuration = "75s", "100ms"..="1d", Harmless;
    /// Time to open a connection to a server. While another of its addresses can be tried, each
    /// gets at most five seconds.
    connect_timeout: HumanDuration = "30s", "10ms"..="10m", Harmless;
    /// From forwarding a call to the end of its reply, unless the server sets its own. Each report
    /// of progress renews it.
    upstream_timeout: HumanDuration = "5m", "100ms"..="1d", Harmless;
    /// Longest time of a call whose server reports progress or whose client reads slowly.
    call_life: HumanDuration = "4h", "1s"..="366d", Harmless;
    /// Idle connections kept to one server by one runtime; 0 = none.
    upstream_idle: u64 = "256", "0"..="65536", Harmless;
    /// Most counters of limits that this node remembers; changes with a restart. Beyond: code `overloaded` for calls
    /// that need a new one.
    counters: u64 = "1000000", "1000"..="100000000";
    /// Longest time that a call waits for quota from the ledger, also through an election; changes
    /// with a restart. Beyond: code `unreachable`.
    quota_wait: HumanDuration = "2s", "10ms"..="2s", Unordered;
    /// How long a full audit queue may delay a call. Beyond: code `audit`.
    audit_wait: HumanDuration = "100ms", "0ms"..="10s";
    /// On shutdown: how long `/readyz` replies 503 while connections are still accepted, so that load balancers notice.
    drain_delay: HumanDuration = "8s", "0s"..="10m", Harmless;
    /// On shutdown: how long calls in flight may take to finish.
    drain_timeout: HumanDuration = "30s", "0s"..="1h", Harmless;
}
