//! The gateway's own replies, as data: one row for each way in which a request is rejected.

use crate::servers::{
    sessions::Unavailable,
    upstream::{self, ErrorKind},
};
use bytes::Bytes;
use daemon_base::bounds::Bound;
use http::StatusCode;
use proto::{
    mcp::{self, Era},
    policy::{Code, Denial},
    replies::{self, LossFound},
    scan::{Kind, Reason, Refusal},
};
use proto_ledger::id::RequestId;

/// JSON-RPC code where a session is missing or gone, or a bound of the gateway is reached.
const RPC_GATEWAY: i64 = -32000;
const INVALID_REQUEST: i64 = -32600;
const INVALID_PARAMS: i64 = -32602;
const INTERNAL_ERROR: i64 = -32603;
const HEADER_MISMATCH: i64 = -32020;

/// One way in which a request is rejected or fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rejection {
    status: StatusCode,
    /// JSON-RPC code.
    code: i64,
    /// For the record and metrics.
    pub label: &'static str,
    /// What the client reads.
    pub message: &'static str,
    retry_after_s: Option<u64>,
    allow: Option<&'static str>,
    authenticate: bool,
    closes: bool,
    decision: &'static str,
    side: &'static str,
    bound: Option<Bound>,
}

/// The client's mistake.
const fn refuse(
    status: StatusCode,
    code: i64,
    label: &'static str,
    message: &'static str,
) -> Rejection {
    Rejection {
        status,
        code,
        label,
        message,
        retry_after_s: None,
        allow: None,
        authenticate: false,
        closes: false,
        decision: "refuse",
        side: "downstream",
        bound: None,
    }
}

/// The log and `tollgate status` tell of each refusal by such a row.
const fn by(bound: Bound, mut row: Rejection) -> Rejection {
    row.bound = Some(bound);
    row
}

/// A bound is reached, or something is missing for a while.
const fn retry(
    status: StatusCode,
    label: &'static str,
    retry_after_s: u64,
    message: &'static str,
) -> Rejection {
    let mut row = refuse(status, RPC_GATEWAY, label, message);
    row.retry_after_s = Some(retry_after_s);
    row
}

/// The server's fault.
const fn fail(status: StatusCode, label: &'static str, message: &'static str) -> Rejection {
    let mut row = refuse(status, INTERNAL_ERROR, label, message);
    row.decision = "error";
    row.side = "upstream";
    row
}

const fn internal(mut row: Rejection) -> Rejection {
    row.side = "internal";
    row
}

const fn allowing(mut row: Rejection, allow: &'static str) -> Rejection {
    row.allow = Some(allow);
    row
}

const fn unauthorized(label: &'static str) -> Rejection {
    challenging(
        label,
        "A valid grant is required: send it as `Authorization: Bearer tg_…`",
    )
}

const fn challenging(label: &'static str, message: &'static str) -> Rejection {
    let mut row = refuse(StatusCode::UNAUTHORIZED, RPC_GATEWAY, label, message);
    row.authenticate = true;
    closing(row)
}

/// What still comes of the request is not read: the connection ends after the reply.
const fn closing(mut row: Rejection) -> Rejection {
    row.closes = true;
    row
}

/// The table.
#[rustfmt::skip]
mod rows {
    use super::*;
    use StatusCode as S;

    // Who sends it, and where to.
    pub const NO_PATH: Rejection = closing(refuse(S::NOT_FOUND, RPC_GATEWAY, "no_path", "There is nothing here: endpoints are /mcp and /mcp/<server>"));
    pub const NO_SERVER: Rejection = closing(refuse(S::NOT_FOUND, RPC_GATEWAY, "no_server", "There is no such server behind this gateway"));
    pub const UNKNOWN_VERB: Rejection = closing(allowing(refuse(S::METHOD_NOT_ALLOWED, RPC_GATEWAY, "method", "This endpoint knows POST, GET and DELETE"), "POST, GET, DELETE"));
    pub const HOST_MISSING: Rejection = closing(refuse(S::FORBIDDEN, RPC_GATEWAY, "host", "The request names no Host"));
    pub const HOST: Rejection = closing(refuse(S::FORBIDDEN, RPC_GATEWAY, "host", "This Host is not served here: add it to `hosts` in the configuration"));
    pub const ORIGIN: Rejection = closing(refuse(S::FORBIDDEN, RPC_GATEWAY, "origin", "This Origin is not allowed: add it to `origins` in the configuration"));
    pub const TOKEN_MISSING: Rejection = unauthorized("token_missing");
    pub const TOKEN_MALFORMED: Rejection = unauthorized("token_malformed");
    pub const TOKEN_WRONG: Rejection = unauthorized("token_wrong");
    pub const TOKEN_REVOKED: Rejection = unauthorized("token_revoked");
    pub const TOKEN_EXPIRED: Rejection = unauthorized("token_expired");
    pub const TOKEN_UNCONFIRMED: Rejection = closing(internal(retry(S::SERVICE_UNAVAILABLE, "token_unconfirmed", 1, "This node cannot reach its cluster to check the token, which may be good: keep it and try again")));
    pub const TOKEN_REPEATED: Rejection = closing(refuse(S::BAD_REQUEST, INVALID_REQUEST, "token_repeated", "The header authorization must come once"));
    pub const FAILED_TOKENS: Rejection = by(Bound::FailedTokensMinute, closing(retry(S::TOO_MANY_REQUESTS, "failed_tokens", 60, "Too many wrong tokens from this address")));
    pub const UNRESOLVED: Rejection = closing(retry(S::SERVICE_UNAVAILABLE, "grant_unresolved", 5, "This grant cannot be used on this node: its operator finds why in `tollgate status`"));
    pub const OTHER_SERVER: Rejection = refuse(S::FORBIDDEN, RPC_GATEWAY, "other_server", "Your token gives no access to this server: ask the gateway's operator");

    // Tokens of an issuer.
    pub const SIGN_IN: Rejection = challenging("token_missing", "Sign in as the header WWW-Authenticate says, or send a grant's token as `Authorization: Bearer tg_…`");
    pub const TOKEN_INVALID: Rejection = challenging("token_invalid", "The token is not accepted: sign in again. If that does not help, the gateway's log says why");
    pub const SIGN_IN_NEEDED: Rejection = challenging("sign_in_needed", "The identity provider wants a new sign-in");
    pub const TOKEN_ENDED: Rejection = challenging("token_expired", "The token has expired: renew it, or sign in again");
    pub const SIGNED_OUT: Rejection = challenging("signed_out", "This sign-in has been ended: sign in again");
    pub const SCOPE: Rejection = refuse(S::FORBIDDEN, RPC_GATEWAY, "insufficient_scope", "The token lacks a scope: sign in again with those that the header WWW-Authenticate names");
    pub const NO_GRANT: Rejection = refuse(S::FORBIDDEN, RPC_GATEWAY, "no_grant", "You are signed in, but no grant gives you this server: ask the gateway's operator");
    pub const PERSON_REVOKED: Rejection = refuse(S::FORBIDDEN, RPC_GATEWAY, "person_revoked", "Your access to this gateway is revoked: ask its operator");
    pub const CLAIM_WITHHELD: Rejection = refuse(S::FORBIDDEN, RPC_GATEWAY, "claim_withheld", "Your token leaves out a claim that decides your access, such as your groups: sign in at the gateway's page /connect, or ask the operator of this gateway");
    pub const ISSUER: Rejection = closing(internal(retry(S::SERVICE_UNAVAILABLE, "issuer_unavailable", 5, "The token cannot be checked now, and may be good: keep it and try again")));
    // Nobody reads this one: `identify::again` checks the token.
    pub const TOKEN_UNSEEN: Rejection = retry(S::SERVICE_UNAVAILABLE, "token_unseen", 1, "");

    // Head and body.
    pub const PAGE_BYTES: Rejection = closing(refuse(S::PAYLOAD_TOO_LARGE, INVALID_REQUEST, "body_bytes", "The body is too large: this path takes 64 KiB"));
    pub const HEADER_BYTES: Rejection = by(Bound::Head, closing(refuse(S::REQUEST_HEADER_FIELDS_TOO_LARGE, INVALID_REQUEST, "header_bytes", "The request's head is too large")));
    pub const HEADER_REPEATED: Rejection = closing(refuse(S::BAD_REQUEST, INVALID_REQUEST, "header_repeated", "A header that must come once came twice"));
    pub const CONTENT_ENCODING: Rejection = closing(refuse(S::UNSUPPORTED_MEDIA_TYPE, INVALID_REQUEST, "content_encoding", "Send the body without Content-Encoding"));
    pub const CONTENT_TYPE: Rejection = closing(refuse(S::UNSUPPORTED_MEDIA_TYPE, INVALID_REQUEST, "content_type", "Content-Type must be application/json, charset absent or utf-8"));
    pub const ACCEPT: Rejection = closing(refuse(S::NOT_ACCEPTABLE, INVALID_REQUEST, "accept", "Accept must name application/json and text/event-stream"));
    pub const BODY_TIMEOUT: Rejection = by(Bound::BodyTimeout, closing(refuse(S::REQUEST_TIMEOUT, INVALID_REQUEST, "body_timeout", "The body did not arrive in time")));
    pub const BODY_CUT: Rejection = closing(refuse(S::BAD_REQUEST, INVALID_REQUEST, "body_cut", "The body broke off"));
    pub const BODY_BYTES: Rejection = by(Bound::BodyBytes, closing(refuse(S::PAYLOAD_TOO_LARGE, INVALID_REQUEST, "body_bytes", "The body is too large (bounds.body_bytes)")));
    pub const BUFFERS: Rejection = by(Bound::Buffers, closing(retry(S::SERVICE_UNAVAILABLE, "buffers", 1, "The gateway holds too many large messages at once (bounds.buffers)")));
    pub const BUFFERS_GRANT: Rejection = by(Bound::BuffersGrant, closing(retry(S::TOO_MANY_REQUESTS, "buffers_grant", 1, "This grant sends too many large messages at once (bounds.buffers_grant)")));
    pub const BATCH_VERSION: Rejection = refuse(S::BAD_REQUEST, INVALID_REQUEST, "batch", "Batches exist only in sessions of 2025-03-26");
    pub const BATCH_LENGTH: Rejection = by(Bound::Batch, refuse(S::BAD_REQUEST, INVALID_REQUEST, "batch", "The batch has too many messages (bounds.batch)"));
    pub const BATCH_MESSAGE: Rejection = refuse(S::BAD_REQUEST, INVALID_REQUEST, "batch", "initialize and 2026-07-28 requests cannot be in a batch");

    // Versions and sessions.
    pub const NO_STREAM: Rejection = allowing(refuse(S::METHOD_NOT_ALLOWED, RPC_GATEWAY, "method", "2026-07-28 has neither GET nor DELETE: POST subscriptions/listen instead"), "POST");
    pub const VERSION: Rejection = refuse(S::BAD_REQUEST, INVALID_REQUEST, "version", "MCP-Protocol-Version is not a version that has sessions");
    // A 4xx without a 2026-07-28 error body makes a client that speaks both eras send `initialize`.
    pub const SESSIONS_ONLY: Rejection = refuse(S::BAD_REQUEST, RPC_GATEWAY, "legacy_only", "This server is used only in sessions (2025-11-25 and older): send initialize, then its Mcp-Session-Id. For a client that cannot, its operator must set `state: grant`");
    pub const SESSION_UNKNOWN: Rejection = refuse(S::NOT_FOUND, RPC_GATEWAY, "session_unknown", "Session not found: it has ended or is another grant's; initialize again");
    pub const NO_SESSION: Rejection = allowing(refuse(S::METHOD_NOT_ALLOWED, RPC_GATEWAY, "session_missing", "GET and DELETE need an Mcp-Session-Id. For HTTP+SSE, add /sse to this path"), "POST");
    pub const NOTHING_TO_END: Rejection = allowing(refuse(S::METHOD_NOT_ALLOWED, RPC_GATEWAY, "nothing_to_end", "This session holds nothing that could be ended"), "POST, GET");
    pub const SSE_ONLY: Rejection = allowing(refuse(S::METHOD_NOT_ALLOWED, RPC_GATEWAY, "method", "This path is for HTTP+SSE, which begins with GET. For streamable HTTP, leave out /sse"), "GET");
    pub const PARAM_HEADER: Rejection = refuse(S::BAD_REQUEST, HEADER_MISMATCH, "header_mismatch", "An Mcp-Param header is missing or differs from its argument");
    pub const LOG_LEVEL: Rejection = refuse(S::OK, INVALID_PARAMS, "log_level", "params.level is no log level");
    pub const REQUEST_STATE: Rejection = refuse(S::OK, INVALID_PARAMS, "request_state", "No call waits for this requestState: it was used, is too old, or belongs to another request");
    pub const UNKNOWN_TASK: Rejection = refuse(S::OK, INVALID_PARAMS, "unknown_task", "Task not found: it is another grant's, it was not used for a day, or the cluster did not answer");
    pub const MOVED: Rejection = retry(S::SERVICE_UNAVAILABLE, "session_moved", 1, "The gateway's connection to the server has changed. Nothing was executed: send the request again");
    pub const NODE_UNREACHABLE: Rejection = internal(retry(S::SERVICE_UNAVAILABLE, "node_unreachable", 1, "The node that has this session cannot be reached. Nothing was executed"));
    pub const NODE_LOST: Rejection = internal(fail(S::BAD_GATEWAY, "node_lost", "The node that has this session broke off. The request may have been executed"));
    pub const DUPLICATE_ID: Rejection = refuse(S::BAD_REQUEST, INVALID_REQUEST, "duplicate_id", "A request with this id is in flight in this session: give each its own");
    pub const SESSIONS: Rejection = by(Bound::Sessions, retry(S::TOO_MANY_REQUESTS, "sessions", 5, "The gateway has too many sessions (bounds.sessions)"));
    pub const SESSIONS_GRANT: Rejection = by(Bound::SessionsGrant, retry(S::TOO_MANY_REQUESTS, "sessions_grant", 5, "This grant has too many sessions with open streams or calls (bounds.sessions_grant)"));
    pub const NO_SPARE_ROOM: Rejection = retry(S::TOO_MANY_REQUESTS, "sessions", 5, "The gateway has no room to spare for a connection that only listens");
    pub const SESSIONS_RATE: Rejection = by(Bound::SessionsNewMinute, retry(S::TOO_MANY_REQUESTS, "sessions_new_minute", 60, "This grant opens sessions too fast (bounds.sessions_new_minute)"));

    // Endpoints for several servers.
    pub const UNKNOWN_NAME: Rejection = refuse(S::OK, INVALID_PARAMS, "unknown_name", "Unknown name: no such tool or prompt exists here, or you have no access to its server. Use a name exactly as it is listed, or ask the gateway's operator for access");
    pub const NAME_CLASH: Rejection = refuse(S::OK, INVALID_PARAMS, "unknown_name", "Several servers here have this name: the gateway's operator must give one of them a `prefix`");
    pub const NO_LIST: Rejection = fail(S::OK, "no_list", "None of your servers has answered the request for its list: try again, or ask the gateway's operator");
    pub const UNKNOWN_RESOURCE: Rejection = refuse(S::OK, INVALID_PARAMS, "unknown_resource", "Resource not found: no server here has it, or several do. Use the server's own endpoint");
    pub const CURSOR: Rejection = refuse(S::OK, INVALID_PARAMS, "cursor", "The cursor is unknown, or the list has changed: begin with the first page");
    pub const CALL_TOOL: Rejection = refuse(S::OK, INVALID_PARAMS, "tool_name", "call_tool takes `name`, a string, and the tool's arguments inside `arguments`, an object");

    // Bounds and what the gateway needs to decide.
    pub const NO_VIEW: Rejection = retry(S::SERVICE_UNAVAILABLE, "no_view", 1, "The gateway has no active configuration yet");
    pub const STALE: Rejection = retry(S::SERVICE_UNAVAILABLE, "unreachable", 1, "This node could not confirm recently that the grant is still valid; no limit was reached");
    pub const AUDIT: Rejection = by(Bound::AuditWait, retry(S::SERVICE_UNAVAILABLE, "audit", 1, "The call could not be recorded"));
    pub const CALLS: Rejection = by(Bound::Calls, retry(S::SERVICE_UNAVAILABLE, "overloaded", 1, "The gateway has too many calls in flight (bounds.calls)"));
    pub const CALLS_SERVER: Rejection = by(Bound::CallsServer, retry(S::SERVICE_UNAVAILABLE, "overloaded", 1, "This server has too many calls in flight (its `calls`)"));
    pub const SERVER_CALLS: Rejection = by(Bound::ServerCalls, CALLS_SERVER);
    pub const CALLS_GRANT: Rejection = by(Bound::CallsGrant, retry(S::SERVICE_UNAVAILABLE, "overloaded", 1, "This grant has too many calls in flight (bounds.calls_grant)"));
    pub const STREAMS_GRANT: Rejection = by(Bound::StreamsGrant, retry(S::TOO_MANY_REQUESTS, "streams_grant", 5, "This grant has too many open streams (bounds.streams_grant)"));
    pub const INTERNAL: Rejection = internal(fail(S::INTERNAL_SERVER_ERROR, "internal", "The gateway could not check this call"));

    // Nobody reads this one.
    pub const CLIENT_LEFT: Rejection = refuse(S::REQUEST_TIMEOUT, RPC_GATEWAY, "client_left", "The client has left");

    // The server behind the gateway.
    pub const CONNECT: Rejection = fail(S::BAD_GATEWAY, "upstream_connect", "The server behind the gateway cannot be reached: the gateway's log has the reason");
    pub const TIMEOUT: Rejection = fail(S::GATEWAY_TIMEOUT, "upstream_timeout", "The server behind the gateway did not answer in time (its `timeout`, or bounds.call_life)");
    pub const PROTOCOL: Rejection = fail(S::BAD_GATEWAY, "upstream_protocol", "The server behind the gateway broke off or broke the protocol: the gateway's log has the reason");
    pub const REDIRECT: Rejection = fail(S::BAD_GATEWAY, "upstream_redirect", "The server behind the gateway answered a redirect, which is not followed: the gateway's log says where to");
    pub const PROCESSES: Rejection = internal(fail(S::SERVICE_UNAVAILABLE, "overloaded", "The gateway has no more processes for this server now"));
    pub const DESCRIPTORS: Rejection = internal(fail(S::SERVICE_UNAVAILABLE, "overloaded", "The gateway is out of file descriptors (`ulimit -n`, or LimitNOFILE in a systemd unit)"));
    pub const SESSION_GONE: Rejection = fail(S::BAD_GATEWAY, "session_gone", "The server behind the gateway keeps losing its sessions");
    pub const SESSION_ENDED: Rejection = internal(fail(S::BAD_GATEWAY, "session_ended", "The session or its grant ended before the answer: the call may have been executed"));
    pub const SHUT_DOWN: Rejection = internal(fail(S::BAD_GATEWAY, "shut_down", "The gateway's node shut down before the answer: the call may have been executed"));
    pub const STREAM_LOST: Rejection = fail(S::BAD_REQUEST, "session_gone", "The server behind the gateway has lost the session in which this stream began");
    pub const CREDENTIALS: Rejection = fail(S::BAD_GATEWAY, "upstream_credentials", "The server behind the gateway refused the gateway's own credentials");
    pub const OAUTH: Rejection = fail(S::BAD_GATEWAY, "upstream_credentials", "The server behind the gateway wants an OAuth sign-in, and the gateway has no valid token for it: its log tells the operator what to do");
    pub const NOT_CONNECTED: Rejection = fail(S::BAD_GATEWAY, "not_connected", "The server behind the gateway needs the caller's own connection or key: call again for the link");
    pub const NO_ACCOUNT: Rejection = refuse(S::FORBIDDEN, RPC_GATEWAY, "no_account", "This server is only for people who sign in, and your token belongs to no person");
    pub const THROTTLED: Rejection = fail(S::TOO_MANY_REQUESTS, "upstream_throttled", "The server behind the gateway answered");
    pub const UNAVAILABLE: Rejection = fail(S::SERVICE_UNAVAILABLE, "upstream_status", "The server behind the gateway answered");
    pub const REPLY: Rejection = fail(S::BAD_GATEWAY, "upstream_protocol", "The reply of the server behind the gateway was refused");
}
pub use rows::*;

/// A reply that no server gave.
#[derive(Debug)]
pub struct LocalReply {
    pub status: StatusCode,
    /// JSON; empty for none.
    pub body: Bytes,
    pub retry_after_s: Option<u64>,
    pub allow: Option<&'static str>,
    /// With a challenge in `WWW-Authenticate`.
    pub authenticate: bool,
    /// The connection ends after it.
    pub closes: bool,
    /// For the record: `deny`, `refuse`, `error` or `allow`.
    pub decision: &'static str,
    /// For the record and metrics: why. Empty if nothing went wrong.
    pub label: &'static str,
    /// The rule that denied.
    pub rule: Option<String>,
    /// Whose fault: `downstream`, `upstream` or `internal`.
    pub side: &'static str,
    /// The bound that refused.
    pub bound: Option<Bound>,
}

impl Rejection {
    /// Whether a valid credential would have helped.
    pub fn is_unauthorized(&self) -> bool {
        self.authenticate
    }

    /// With this id, the JSON text of the request's.
    #[cold]
    pub fn reply(&self, id: Option<&[u8]>) -> LocalReply {
        self.explain(id, self.message)
    }

    /// With another sentence.
    #[cold]
    pub fn explain(&self, id: Option<&[u8]>, message: &str) -> LocalReply {
        LocalReply {
            status: self.status,
            body: mcp::error(id, self.code, message, None).into(),
            retry_after_s: self.retry_after_s,
            allow: self.allow,
            authenticate: self.authenticate,
            closes: self.closes,
            decision: self.decision,
            label: self.label,
            rule: None,
            side: self.side,
            bound: self.bound,
        }
    }

    /// With the reason why the caller's token was not exchanged for one of their server.
    #[cold]
    pub fn not_in_your_name(&self, error: &upstream::Error, id: Option<&[u8]>) -> LocalReply {
        let why = format!(
            "The gateway cannot call this server in your name: {}",
            error.detail
        );
        self.explain(id, &why)
    }

    /// With another time to wait.
    #[cold]
    pub fn retry_in(&self, id: Option<&[u8]>, seconds: u64) -> LocalReply {
        LocalReply {
            retry_after_s: Some(seconds),
            ..self.reply(id)
        }
    }

    /// For a `tools/call`, where a bound or the audit trail rejects it: a tool result that the agent can read.
    #[cold]
    pub fn tool_result(&self, code: Code, id: &[u8], era: Era, request: RequestId) -> LocalReply {
        let denial = Denial {
            retry_after_ms: Some(1000),
            ..Denial::new(code, "(gateway)", self.message)
        };
        LocalReply {
            side: "internal",
            bound: self.bound,
            ..LocalReply::denied(&denial, true, denial.to_message(id, era, request, false))
        }
    }
}

impl LocalReply {
    fn new(status: StatusCode, body: Vec<u8>, decision: &'static str, label: &'static str) -> Self {
        Self {
            status,
            body: body.into(),
            retry_after_s: None,
            allow: None,
            authenticate: false,
            closes: false,
            decision,
            label,
            rule: None,
            side: "downstream",
            bound: None,
        }
    }

    #[cold]
    pub fn session_ended() -> Self {
        let status = StatusCode::NO_CONTENT;
        Self::new(status, Vec::new(), "allow", "session_ended")
    }

    /// The gateway's own result for a request; without an id, the acceptance of any other message.
    pub fn own(id: Option<&[u8]>, result: impl AsRef<[u8]>) -> Self {
        match id {
            Some(id) => Self::new(StatusCode::OK, mcp::result(id, result), "allow", ""),
            None => Self::new(StatusCode::ACCEPTED, Vec::new(), "allow", ""),
        }
    }

    /// In the place of the first call of a tool after the server has lost what it remembered.
    #[cold]
    pub fn restarted(id: Option<&[u8]>, era: Era, found: LossFound) -> Self {
        Self {
            decision: "error",
            label: "session_restarted",
            side: "upstream",
            ..Self::own(id, replies::restarted(era, found))
        }
    }

    #[cold]
    pub fn unavailable(unavailable: &Unavailable, id: Option<&[u8]>) -> Self {
        match unavailable {
            Unavailable::All => SESSIONS.reply(id),
            Unavailable::Grant => SESSIONS_GRANT.reply(id),
            Unavailable::Processes(bound) => {
                let key = bound.key().trim_start_matches("servers.*.");
                Self {
                    retry_after_s: Some(1),
                    ..by(*bound, PROCESSES).explain(id, &format!("{} ({key})", PROCESSES.message))
                }
            }
            Unavailable::NoSpareRoom => NO_SPARE_ROOM.reply(id),
            Unavailable::Rate(seconds) => SESSIONS_RATE.retry_in(id, *seconds),
            Unavailable::Server(error) => Self::upstream(error, id),
        }
    }

    /// Bytes that the scanner refused.
    #[cold]
    pub fn unreadable(refusal: &Refusal, id: Option<&[u8]>) -> Self {
        let bounds = [
            (Reason::TooDeep, Bound::Depth),
            (Reason::TooManyKeys, Bound::Keys),
        ];
        let bound = bounds.iter().find(|(reason, _)| *reason == refusal.reason);
        Self {
            bound: bound.map(|(_, bound)| *bound),
            ..Self::violation(&mcp::Violation::unreadable(refusal), id)
        }
    }

    /// A message that its protocol version does not allow.
    #[cold]
    pub fn violation(violation: &mcp::Violation, id: Option<&[u8]>) -> Self {
        let status = StatusCode::from_u16(violation.status).unwrap_or(StatusCode::BAD_REQUEST);
        let body = match status {
            StatusCode::ACCEPTED => Vec::new(),
            _ => violation.to_error(id),
        };
        Self::new(status, body, "refuse", violation.label)
    }

    /// A request for a method that the gateway does not serve on this route.
    #[cold]
    pub fn unknown_method(id: Option<&[u8]>, era: Era, method: &str) -> Self {
        Self::violation(
            &mcp::Violation::unknown_method(Kind::Request, era, method),
            id,
        )
    }

    /// A denial with its message. A request gets it with HTTP 200, so that its client reads it.
    #[cold]
    pub fn denied(denial: &Denial<'_>, is_request: bool, body: Vec<u8>) -> Self {
        let status = match is_request {
            true => StatusCode::OK,
            false => StatusCode::FORBIDDEN,
        };
        Self {
            retry_after_s: denial.retry_after_ms.map(|ms| ms.div_ceil(1000).max(1)),
            rule: Some(denial.rule.to_string()),
            ..Self::new(status, body, "deny", denial.code.as_str())
        }
    }

    /// What the record says of a call that has waited for a person by this rule, and ends without running. It has no message.
    #[cold]
    pub fn held(rule: &str) -> Self {
        Self::denied(&Denial::new(Code::Approval, rule, ""), true, Vec::new())
    }

    /// A server failed before it replied.
    #[cold]
    pub fn upstream(error: &upstream::Error, id: Option<&[u8]>) -> Self {
        match error.kind {
            ErrorKind::Connect | ErrorKind::Forbidden => CONNECT.reply(id),
            ErrorKind::Timeout => TIMEOUT.reply(id),
            ErrorKind::Protocol
            | ErrorKind::OtherTransport
            | ErrorKind::StreamRejected
            | ErrorKind::Misdirected => PROTOCOL.reply(id),
            ErrorKind::Redirect => REDIRECT.reply(id),
            ErrorKind::Descriptors => DESCRIPTORS.retry_in(id, 1),
            ErrorKind::Overloaded => PROCESSES.retry_in(id, 1),
            ErrorKind::SessionGone => SESSION_GONE.reply(id),
            ErrorKind::SessionEnded => SESSION_ENDED.reply(id),
            ErrorKind::DuplicateId => DUPLICATE_ID.reply(id),
            ErrorKind::Credentials => CREDENTIALS.reply(id),
            ErrorKind::OAuth => OAUTH.reply(id),
            ErrorKind::NotExchanged | ErrorKind::SignInNeeded => OAUTH.not_in_your_name(error, id),
            ErrorKind::NotConnected => NOT_CONNECTED.reply(id),
            ErrorKind::Busy {
                is_throttling,
                retry_after_s,
            } => {
                let row = if is_throttling {
                    THROTTLED
                } else {
                    UNAVAILABLE
                };
                let pause = retry_after_s.map(|seconds| format!(" (Retry-After: {seconds})"));
                let message = format!(
                    "{} {}{}",
                    row.message,
                    error.detail,
                    pause.unwrap_or_default()
                );
                Self {
                    retry_after_s: retry_after_s.map(u64::from),
                    ..row.explain(id, &message)
                }
            }
        }
    }

    /// The same reply, closing the connection.
    pub fn closing(mut self) -> Self {
        self.closes = true;
        self
    }
}

/// Why a message that was admitted has no reply of its server.
pub enum Failure {
    Server(upstream::Error),
    /// It was not sent.
    Local(Box<LocalReply>),
    /// The server has rejected it for its era, transport or headers, and so before it ran.
    Mismatch,
    /// Its client has cancelled it, so it was not sent.
    Cancelled,
}

impl Failure {
    #[cold]
    pub fn of(unavailable: Unavailable, id: Option<&[u8]>) -> Self {
        match unavailable {
            Unavailable::Server(error) => Self::Server(upstream::Error {
                unsent: true,
                ..error
            }),
            Unavailable::All
            | Unavailable::Grant
            | Unavailable::Processes(_)
            | Unavailable::NoSpareRoom
            | Unavailable::Rate(_) => LocalReply::unavailable(&unavailable, id).into(),
        }
    }
}

impl From<upstream::Error> for Failure {
    fn from(error: upstream::Error) -> Self {
        Self::Server(error)
    }
}

impl From<LocalReply> for Failure {
    fn from(reply: LocalReply) -> Self {
        Self::Local(reply.into())
    }
}
