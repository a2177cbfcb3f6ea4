//! Every bound of the gateway, named (invariant 8). The configuration's `bounds` section fills it.

use std::time::Duration;

/// Defaults are those of the configuration. They have room for 64 agents of one grant with 16 commands each, and for 300 people
/// who list 40 servers.
#[derive(Clone, Debug, PartialEq)]
pub struct Bounds {
    /// Largest request body, bytes. Beyond: 413.
    pub body_bytes: usize,
    /// Largest reply that must be held whole (a filtered list, a message of a stdio server, one SSE event), bytes.
    pub reply_bytes: usize,
    /// Most memory for bodies that are still coming and events that clients have not read, bytes. Beyond: 503.
    pub buffers: usize,
    /// The same for one grant. Beyond: 429.
    pub buffers_grant: usize,
    /// Largest request head, bytes. Beyond: 431.
    pub header_bytes: usize,
    /// Most header fields in a request. Beyond: 431.
    pub headers: usize,
    /// Deepest nesting of a body.
    pub depth: usize,
    /// Most keys in one object.
    pub keys_object: usize,
    /// Most keys in a body.
    pub keys_body: usize,
    /// Most elements in a batch.
    pub batch: usize,
    /// Most open connections of clients. Beyond: one that has shown no grant or is idle is closed, or else the new one.
    pub connections: usize,
    /// Most open connections of one source address.
    pub connections_source: usize,
    /// Most calls in flight. Beyond: code `overloaded`.
    pub calls: usize,
    /// Most calls in flight to one server.
    pub calls_server: usize,
    /// Most calls in flight of one grant.
    pub calls_grant: usize,
    /// Most streams (GET, listen) of one grant.
    pub streams_grant: usize,
    /// Most sessions that hold a process or a connection on this node.
    pub sessions: usize,
    /// Most of them for one grant at one server.
    pub sessions_grant: usize,
    /// Most new ones for one grant at one server in a minute.
    pub sessions_new_minute: usize,
    /// How many sessions' worth a grant gets of a limit for sessions. It is apart from `sessions_grant`, so that room for more
    /// agents does not loosen a policy.
    pub session_limit_factor: usize,
    /// How long a request waits for room in all.
    pub session_wait: Duration,
    /// How long a list at an endpoint for several servers waits for one that has not been heard yet.
    pub list_wait: Duration,
    /// What a session holds is closed after this long without a stream or a request.
    pub session_idle: Duration,
    /// Longest time for one stream, and for which an unused session's location is kept.
    pub session_life: Duration,
    pub processes: usize,
    /// Most child processes of one server (a server may set its own).
    pub processes_server: usize,
    /// Wrong tokens that one source address may send in a minute. Beyond: 429 for wrong ones; right ones pass.
    pub failed_tokens_minute: usize,
    /// From the first byte of a connection (or, in HTTP/1.1, of a further request) to the end of its head; TLS handshake too.
    pub header_timeout: Duration,
    /// From the end of the head to the end of the body.
    pub body_timeout: Duration,
    /// A connection without a request.
    pub idle_timeout: Duration,
    /// To open a connection to an upstream.
    pub connect_timeout: Duration,
    /// From forwarding a call to the end of its reply, absolute. GET streams are bounded by `session_life`.
    pub upstream_timeout: Duration,
    /// Longest time of a call whose server reports progress: each report renews its timeout.
    pub call_life: Duration,
    /// Idle connections kept to one upstream by one runtime.
    pub upstream_idle: usize,
    /// Most counters of limits that this node remembers.
    pub counters: usize,
    /// Longest time that a call waits for quota.
    pub quota_wait: Duration,
    /// How long a full audit queue may delay a call.
    pub audit_wait: Duration,
    /// On shutdown: how long `/readyz` answers 503 while connections are still accepted. Load balancers must notice in this
    /// time: HAProxy does after three checks, one every two seconds.
    pub drain_delay: Duration,
    /// On shutdown: how long calls in flight may take to finish.
    pub drain_timeout: Duration,
}

impl Default for Bounds {
    fn default() -> Self {
        let s = Duration::from_secs;
        Self {
            body_bytes: 4 << 20,
            reply_bytes: 32 << 20,
            buffers: 256 << 20,
            buffers_grant: 64 << 20,
            header_bytes: 32 << 10,
            headers: 100,
            depth: 64,
            keys_object: 16_384,
            keys_body: 262_144,
            batch: 64,
            connections: 4_096,
            connections_source: 2_048,
            calls: 4_096,
            calls_server: 2_048,
            calls_grant: 1_024,
            streams_grant: 1_024,
            sessions: 20_000,
            sessions_grant: 80,
            sessions_new_minute: 256,
            session_limit_factor: 8,
            session_wait: s(15),
            list_wait: s(25),
            session_idle: s(5 * 60),
            session_life: s(24 * 3600),
            processes: 1_024,
            processes_server: 320,
            failed_tokens_minute: 30,
            header_timeout: s(10),
            body_timeout: s(30),
            idle_timeout: s(75),
            connect_timeout: s(30),
            upstream_timeout: s(300),
            call_life: s(4 * 3600),
            upstream_idle: 256,
            counters: 1_000_000,
            quota_wait: s(2),
            audit_wait: Duration::from_millis(100),
            drain_delay: s(8),
            drain_timeout: s(30),
        }
    }
}

impl Bounds {
    /// The keys that differ from those with which the process was started, and take effect only with a restart.
    pub fn needs_restart(&self, first: &Self) -> impl Iterator<Item = String> {
        let keys = [
            ("bounds.counters", self.counters != first.counters),
            ("bounds.quota_wait", self.quota_wait != first.quota_wait),
        ];
        keys.into_iter()
            .filter(|(_, differs)| *differs)
            .map(|(key, _)| key.into())
    }

    /// The part that the reader of HTTP/1.1 needs.
    pub fn head(&self) -> proto::http1::HeadBounds {
        proto::http1::HeadBounds {
            bytes_max: self.header_bytes,
            fields_max: self.headers,
        }
    }

    /// The part that the scanner needs.
    pub fn scan(&self) -> proto::scan::Bounds {
        proto::scan::Bounds {
            depth_max: self.depth,
            keys_object_max: self.keys_object,
            keys_body_max: self.keys_body,
        }
    }
}

macro_rules! refusing_bounds {
    ($($name:ident $key:literal $meaning:literal,)+) => {
        /// A bound that can refuse a caller.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Bound {
            $(#[doc = $meaning] $name,)+
        }

        impl Bound {
            const ALL: &[Self] = &[$(Self::$name,)+];

            /// The key that raises it in the configuration. `*` stands for the name of a server.
            pub fn key(self) -> &'static str {
                match self { $(Self::$name => $key,)+ }
            }

            /// What it bounds, for an operator.
            pub fn meaning(self) -> &'static str {
                match self { $(Self::$name => $meaning,)+ }
            }
        }
    };
}

// The scanner has one reason for both bounds on keys, and the reader of heads has one for both of its bounds.
refusing_bounds! {
    BodyBytes "bounds.body_bytes" "the size of a request's body",
    ReplyBytes "bounds.reply_bytes" "the size of a reply that is held whole",
    Buffers "bounds.buffers" "the memory for large messages",
    BuffersGrant "bounds.buffers_grant" "the memory for large messages of one grant",
    Head "bounds.header_bytes or bounds.headers" "the size of a request's head",
    Depth "bounds.depth" "the nesting of a message",
    Keys "bounds.keys_object or bounds.keys_body" "the keys in a message",
    Batch "bounds.batch" "the messages in a batch",
    Connections "bounds.connections" "the connections of clients",
    ConnectionsSource "bounds.connections_source" "the connections from one address",
    Calls "bounds.calls" "the calls in flight",
    CallsServer "bounds.calls_server" "the calls in flight to one server",
    ServerCalls "servers.*.calls" "the calls in flight to this server",
    CallsGrant "bounds.calls_grant" "the calls in flight of one grant",
    StreamsGrant "bounds.streams_grant" "the open streams of one grant",
    Sessions "bounds.sessions" "the sessions that hold a process or a connection",
    SessionsGrant "bounds.sessions_grant" "the sessions of one grant at one server",
    SessionsNewMinute "bounds.sessions_new_minute" "the new sessions of one grant at one server in a minute",
    Processes "bounds.processes" "the processes of all servers",
    ProcessesServer "bounds.processes_server" "the processes of one server",
    ServerProcesses "servers.*.processes_max" "the processes of this server",
    FailedTokensMinute "bounds.failed_tokens_minute" "the wrong tokens from one address in a minute",
    HeaderTimeout "bounds.header_timeout" "the time for a request's head",
    BodyTimeout "bounds.body_timeout" "the time for a request's body",
    Counters "bounds.counters" "the counters of limits on this node",
    QuotaWait "bounds.quota_wait" "the wait for quota from the cluster",
    AuditWait "bounds.audit_wait" "the wait for a place in the audit queue",
}

impl Bound {
    /// The bound whose key stands in the reason why an exchange with a server has failed.
    pub fn named_in(reason: &str) -> Option<Self> {
        let mut words = reason.split([' ', '(', ')']);
        words.find_map(|word| Self::ALL.iter().copied().find(|bound| bound.key() == word))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_names_a_bound_by_its_whole_key() {
        let named = Bound::named_in;
        assert_eq!(
            named("too many (bounds.calls_grant)"),
            Some(Bound::CallsGrant)
        );
        assert_eq!(
            named("an event over bounds.reply_bytes"),
            Some(Bound::ReplyBytes)
        );
        assert_eq!(named("bounds.callsign is out of bounds"), None);
    }
}
