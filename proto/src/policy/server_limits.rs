//! A server's own limits, which count the requests of all grants and policies together
//! (docs/src/server-limits.md). To the ledger and the limiter they are ordinary limits.

use super::{compile::server::label, ir, text};
use crate::names::Glob;
use proto_ledger::limit::{
    Charge, CounterKey, HashKey, Kind, Limit,
    identity::{IdentityParts, counter_key},
};
use std::{fmt, sync::Arc};

/// Stands for the policy in the label of such a limit, and begins its rule: `(server)/limits/0`.
pub const SERVER_RULE: &str = "(server)";

#[derive(Debug)]
pub struct ServerLimit {
    pub limit: Arc<Limit>,
    /// Without any, it counts every request that a limit can count.
    pub tools: Vec<Glob>,
    server: Box<str>,
    key: CounterKey,
}

impl ServerLimit {
    /// `max` is no part of the limit's identity, so changing it keeps the count.
    pub fn new(server: &str, read: ir::ServerLimit, secret: &HashKey) -> Self {
        let terms = read.limit;
        let tools = if read.tools.is_empty() {
            "(all)".to_owned()
        } else {
            read.tools.join(",")
        };
        let parts = IdentityParts {
            server,
            policy: SERVER_RULE,
            tool: &tools,
            counter: &terms.counter,
            scope: terms.scope,
            window: match terms.kind {
                Kind::Rate(window) => Some(window),
                Kind::InFlight => None,
            },
            scale: terms.scale,
            shadow: false,
        };
        let identity = parts.hash(secret);
        let max = terms.max.unwrap_or(0);
        let busy = || format!("The server `{server}` is busy with the calls of all its callers");
        let limit = Limit {
            identity,
            label: label(&[server, SERVER_RULE, &tools, &terms.counter]),
            rule: format!("{SERVER_RULE}{}", read.pointer).into(),
            kind: terms.kind,
            scope: terms.scope,
            scale: terms.scale,
            max,
            on_deny: Some(read.on_deny.unwrap_or_else(busy).into()),
            on_unreachable: terms.on_unreachable,
            refund_on: terms.refund_on,
            refund_max: max,
            counts_only: false,
            has_key: false,
            counts_equal_calls: false,
            is_read: false,
            wait_ms: terms.wait_ms.unwrap_or(0),
            variant: None,
        };
        Self {
            limit: limit.into(),
            tools: read.tools.iter().map(|name| Glob::new(name)).collect(),
            server: server.into(),
            key: counter_key(secret, identity, server, None),
        }
    }

    /// Whether a limit is a server's own, and not one of a policy or a budget.
    #[inline]
    pub fn is(limit: &Limit) -> bool {
        limit.rule.starts_with(SERVER_RULE)
    }

    pub fn names(&self, tool: &str) -> bool {
        self.tools.iter().any(|pattern| pattern.matches(tool))
    }

    /// What one request of this caller takes.
    pub fn charge<'a>(&'a self, caller: &'a str) -> Charge<'a> {
        Charge {
            limit: &self.limit,
            key: self.key,
            amount: 1,
            scope_value: &self.server,
            grant: caller,
            key_text: None,
            keys_max: None,
        }
    }
}

impl PartialEq for ServerLimit {
    fn eq(&self, other: &Self) -> bool {
        let terms = |own: &Limit| {
            (
                own.max,
                own.wait_ms,
                own.on_unreachable,
                own.on_deny.clone(),
            )
        };
        self.key == other.key && terms(&self.limit) == terms(&other.limit)
    }
}

/// `600 per rolling minute`, or `1 in flight, for export_*`
impl fmt::Display for ServerLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.limit.kind {
            Kind::Rate(window) => write!(f, "{} {}", self.limit.max, text::per(&window.name()))?,
            Kind::InFlight => write!(f, "{} in flight", self.limit.max)?,
        }
        if !self.tools.is_empty() {
            let tools: Vec<_> = self.tools.iter().map(Glob::as_str).collect();
            write!(f, ", for {}", tools.join(", "))?;
        }
        Ok(())
    }
}
