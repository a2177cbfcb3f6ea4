//! Limits of the native dialect.

mod of_server;

pub use of_server::{ServerLimitIn, read_server_limits};

use super::{Allow, Diagnostics, below, condition, limit};
use crate::{
    doc::{Any, OneOrMany, Pos, Spanned},
    policy::ir::{self, Amount, KEYS_MAX, LimitKey, SourceLocation},
};
use proto_ledger::limit::{Kind, OnUnreachable, RefundOn, Scale, Scope, Window};
use schemars::JsonSchema;
use serde::Deserialize;

/// Longest counter name, bytes.
const COUNTER_BYTES_MAX: usize = 128;
/// Longest `wait`. Clients give a call up after a minute.
const WAIT_MS_MAX: u64 = 50_000;
/// Largest `keys_max`.
const KEYS_MAX_MAX: u32 = 1_000_000;
/// The default of `keys_max` for equal calls. Distinct calls are an agent's ordinary work.
const CALLS_MAX: u32 = 100_000;
/// Most paths in a `key`.
const KEY_PATHS_MAX: usize = 16;

/// A limit: `counter`, `window` and `max`, or `max_in_flight` alone.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("anyOf" = [{"required": ["counter", "window", "max"]}, {"required": ["max_in_flight"]}]))]
pub(in crate::policy) struct LimitIn {
    /// The counter's name: with its tool, window and scope it is the counter's identity. Required.
    pub(super) counter: Option<Spanned<String>>,
    /// `second`, `minute`, `hour`, `day`, `week`, `month` (UTC calendar) or a duration such as `90s`, `15m`; 1 s to
    /// 366 d. Required.
    window: Option<Spanned<String>>,
    /// `max` holds in every span of the window's length, and not only between its borders. Not with
    /// `month`. Default: `true` for a window of a minute or less, and otherwise `false`.
    #[serde(default, deserialize_with = "limit::with_value")]
    #[schemars(with = "Option<bool>", !default)]
    rolling: Option<Spanned<bool>>,
    /// A call that would fit within this time is delayed instead of denied, `1s` to `50s`. Default:
    /// no wait.
    #[serde(default, deserialize_with = "limit::with_value")]
    #[schemars(with = "Option<String>", !default)]
    wait: Option<Spanned<Any>>,
    /// Most that is counted in one window, 0 to 10^15 (10^9 with `increment_from` or fractions). Required.
    #[schemars(with = "Option<f64>", range(min = 0))]
    max: Option<Spanned<Any>>,
    /// Over what is counted: one MCP session, one grant, one caller on all servers, one server, or
    /// the whole gateway. Default: `grant`.
    scope: Option<ScopeIn>,
    /// What one call counts, more than 0, at most 6 decimals. Default: 1.
    #[schemars(with = "Option<f64>", range(min = 0.000_001))]
    increment: Option<Spanned<Any>>,
    /// The argument whose number a call counts, e.g. `args.amount`. Default: none.
    increment_from: Option<Spanned<String>>,
    /// Splits the counter by this argument's value, e.g. `args.customer_id`. `args` counts equal
    /// calls, and a list of at most 16 paths counts the calls of one tool that are equal in those.
    /// Default: not split.
    #[schemars(with = "Option<OneOrMany<String>>")]
    key: Option<Spanned<Any>>,
    /// Most distinct values of `key` a grant and window, 1 to 1,000,000. Default: 1000, or 100000
    /// for equal calls.
    #[schemars(with = "Option<u32>", range(min = 1, max = KEYS_MAX_MAX))]
    keys_max: Option<Spanned<u32>>,
    /// Calls that may be in flight at once, on each node; instead of `counter`, `window` and `max`. Minimum 1.
    #[schemars(with = "Option<u64>", range(min = 1))]
    max_in_flight: Option<Spanned<u64>>,
    /// What happens when quota cannot be had from the cluster. Default: `deny`.
    on_unreachable: Option<Allow>,
    /// Outcomes, besides a call that was never sent, that give back what was taken. Each includes
    /// `rejected`. Default: `rejected`, but none with `scope: server` or `all`.
    refund_on: Option<Vec<RefundOnIn>>,
    /// Most that is given back in one window on a node. Default: `max`.
    #[schemars(with = "Option<f64>", range(min = 0))]
    refund_max: Option<Spanned<Any>>,
    /// The agent's message. Default: a sentence made from the limit.
    pub(super) on_deny: Option<String>,
    /// Another name for `on_deny`.
    pub(super) reason: Option<String>,
}

#[derive(Clone, Copy, Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(in crate::policy) enum ScopeIn {
    /// One MCP session; where there is none, the grant.
    Session,
    /// One grant.
    Grant,
    /// One grant, or one person, over all servers that have the policy.
    Caller,
    /// All callers of the server.
    Server,
    /// The whole gateway.
    All,
}

#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, PartialEq)]
#[serde(rename_all = "snake_case")]
pub(in crate::policy) enum RefundOnIn {
    /// The server has refused the request before any tool ran, for example with HTTP status 429.
    Rejected,
    /// JSON-RPC error -32600 or -32602, HTTP status 400 or 422.
    InvalidParams,
    /// Any JSON-RPC error, and all of `invalid_params`.
    RpcError,
    /// An HTTP status of 500 to 599.
    #[serde(rename = "http_5xx")]
    Http5xx,
    /// A tool result with `isError: true`.
    ToolError,
}

/// Reads a limit; `None` if it has errors, which are in `diagnostics`.
pub(super) fn limit(
    read: LimitIn,
    place: &SourceLocation,
    diagnostics: &mut Diagnostics,
) -> Option<ir::Limit> {
    if read.max_in_flight.is_some() {
        return in_flight(read, place, diagnostics);
    }
    let pointer = |key: &str| below(&place.pointer, key);
    let missing = [
        ("counter", read.counter.is_none()),
        ("window", read.window.is_none()),
        ("max", read.max.is_none()),
    ];
    for (key, _) in missing.iter().filter(|(_, missing)| *missing) {
        diagnostics.error(
            place.at,
            place.pointer.as_str(),
            format!("`{key}` is missing"),
        );
    }
    if let (Some(_), Some(from)) = (&read.increment, &read.increment_from) {
        diagnostics.error(
            from.at,
            pointer("increment_from"),
            "either `increment` or `increment_from`, not both",
        );
    }
    if let (Some(keys), None) = (&read.keys_max, &read.key) {
        diagnostics.error(
            keys.at,
            pointer("keys_max"),
            "`keys_max` bounds the values of `key`, which is missing",
        );
    }
    let fraction = has_fraction(&read);
    let scale = if fraction {
        Scale::Micro
    } else {
        Scale::Integer
    };
    let counter = read
        .counter
        .as_ref()
        .and_then(|name| counter(name, pointer("counter"), diagnostics));
    let window = read.window.as_ref().and_then(|text| {
        limit::window(text)
            .map_err(|why| diagnostics.error(text.at, pointer("window"), why))
            .ok()
    });
    let wait_ms = wait_ms(&read, place, diagnostics);
    let max = read
        .max
        .as_ref()
        .and_then(|max| limit::units(max, scale, &pointer("max"), diagnostics));
    let refund_max = match &read.refund_max {
        Some(most) => Some(limit::units(
            most,
            scale,
            &pointer("refund_max"),
            diagnostics,
        )?),
        None => None,
    };
    let key = match &read.key {
        Some(written) => Some(key(written, &pointer("key"), diagnostics)?),
        None => None,
    };
    let usual_max = if matches!(key, Some(LimitKey::Call(_))) {
        CALLS_MAX
    } else {
        KEYS_MAX
    };
    let keys_max = read.keys_max.map_or(usual_max, |keys| {
        if !(1..=KEYS_MAX_MAX).contains(&keys.value) {
            diagnostics.error(keys.at, pointer("keys_max"), format!("1 to {KEYS_MAX_MAX}"));
        }
        keys.value
    });
    let amount = match (&read.increment_from, &read.increment) {
        (Some(path), _) => Amount::From(condition::one_argument(
            path,
            pointer("increment_from"),
            diagnostics,
        )?),
        (None, Some(by)) => {
            Amount::Fixed(increment(by, scale, &pointer("increment"), diagnostics)?)
        }
        (None, None) => Amount::Fixed(scale.units("1").unwrap_or(1)),
    };
    let fixed = ir::Limit {
        counter: counter?,
        kind: Kind::Rate(window?),
        scope: scope(read.scope),
        scale,
        max: Some(max?),
        amount,
        key,
        keys_max,
        on_unreachable: match read.on_unreachable {
            Some(Allow::Allow) => OnUnreachable::Allow,
            Some(Allow::Deny) | None => OnUnreachable::Deny,
        },
        refund_on: refund_on(
            read.refund_on.as_deref().unwrap_or_default(),
            scope(read.scope),
        ),
        refund_max,
        wait_ms,
        rolls_by_default: false,
    };
    limit::roll(
        fixed,
        read.rolling.as_ref(),
        &pointer("rolling"),
        diagnostics,
    )
}

fn key(written: &Spanned<Any>, pointer: &str, diagnostics: &mut Diagnostics) -> Option<LimitKey> {
    let mut path = |written: &Spanned<Any>| {
        let Any::String(text) = &written.value else {
            let message = format!(
                "write `args`, a path such as `args.customer_id`, or a list of 1 to {KEY_PATHS_MAX} paths"
            );
            diagnostics.error(written.at, pointer, message);
            return None;
        };
        let text = Spanned {
            value: text.clone(),
            at: written.at,
        };
        condition::one_argument(&text, pointer.to_owned(), diagnostics)
    };
    match &written.value {
        Any::String(text) if text == "args" => Some(LimitKey::Call(Vec::new())),
        Any::List(items) if (1..=KEY_PATHS_MAX).contains(&items.len()) => items
            .iter()
            .map(path)
            .collect::<Option<_>>()
            .map(LimitKey::Call),
        Any::String(_) | Any::List(_) | Any::Null | Any::Bool(_) | Any::Number(_) | Any::Map(_) => {
            path(written).map(LimitKey::Argument)
        }
    }
}

fn wait_ms(read: &LimitIn, place: &SourceLocation, diagnostics: &mut Diagnostics) -> Option<u64> {
    let written = read.wait.as_ref()?;
    if let Any::String(text) = &written.value
        && let Ok(Window::Duration(ms @ ..=WAIT_MS_MAX)) = limit::window(text)
    {
        return Some(ms);
    }
    let message = "a call can wait from 1 to 50 seconds, since clients give up after a minute: write a time such as `5s`, or remove `wait`";
    diagnostics.error(written.at, below(&place.pointer, "wait"), message);
    None
}

fn has_fraction(read: &LimitIn) -> bool {
    let numbers = [&read.max, &read.increment, &read.refund_max];
    read.increment_from.is_some()
        || numbers
            .iter()
            .any(|number| limit::has_fraction(number.as_ref()))
}

fn counter(
    name: &Spanned<String>,
    pointer: String,
    diagnostics: &mut Diagnostics,
) -> Option<String> {
    let fits = !name.trim().is_empty() && name.len() <= COUNTER_BYTES_MAX;
    if !fits {
        diagnostics.error(
            name.at,
            pointer,
            format!("a counter's name has 1 to {COUNTER_BYTES_MAX} bytes"),
        );
    }
    fits.then(|| name.value.clone())
}

fn increment(
    by: &Spanned<Any>,
    scale: Scale,
    pointer: &str,
    diagnostics: &mut Diagnostics,
) -> Option<u64> {
    let units = limit::units(by, scale, pointer, diagnostics)?;
    if units == 0 {
        diagnostics.error(
            by.at,
            pointer,
            "an increment of 0 would never count anything",
        );
        return None;
    }
    Some(units)
}

fn scope(read: Option<ScopeIn>) -> Scope {
    match read {
        Some(ScopeIn::Session) => Scope::Session,
        Some(ScopeIn::Grant) | None => Scope::Grant,
        Some(ScopeIn::Caller) => Scope::Caller,
        Some(ScopeIn::Server) => Scope::Server,
        Some(ScopeIn::All) => Scope::All,
    }
}

fn refund_on(read: &[RefundOnIn], scope: Scope) -> RefundOn {
    RefundOn {
        // A limit that all callers share protects the server, which has to bear rejected requests too.
        keeps_rejected: read.is_empty() && matches!(scope, Scope::Server | Scope::All),
        invalid_params: read.contains(&RefundOnIn::InvalidParams),
        rpc_error: read.contains(&RefundOnIn::RpcError),
        http_5xx: read.contains(&RefundOnIn::Http5xx),
        tool_error: read.contains(&RefundOnIn::ToolError),
    }
}

/// `{"max_in_flight": N, "scope": …}`
fn in_flight(
    read: LimitIn,
    place: &SourceLocation,
    diagnostics: &mut Diagnostics,
) -> Option<ir::Limit> {
    let at = |value: &Option<Spanned<Any>>| value.as_ref().map(|v| v.at);
    let text = |value: &Option<Spanned<String>>| value.as_ref().map(|v| v.at);
    let others: [(&str, Option<Pos>); 10] = [
        ("rolling", read.rolling.as_ref().map(|own| own.at)),
        ("counter", text(&read.counter)),
        ("window", text(&read.window)),
        ("max", at(&read.max)),
        ("increment", at(&read.increment)),
        ("increment_from", text(&read.increment_from)),
        ("key", at(&read.key)),
        ("refund_max", at(&read.refund_max)),
        ("refund_on", read.refund_on.as_ref().map(|_| place.at)),
        ("on_unreachable", read.on_unreachable.map(|_| place.at)),
    ];
    for (key, at) in others {
        if let Some(at) = at {
            diagnostics.error(
                at,
                below(&place.pointer, key),
                format!("`{key}` does not go with `max_in_flight`: give a limit with a window an entry of its own"),
            );
        }
    }
    let wait_ms = wait_ms(&read, place, diagnostics);
    let max = read.max_in_flight?;
    if max.value == 0 || max.value > u32::MAX.into() {
        diagnostics.error(
            max.at,
            below(&place.pointer, "max_in_flight"),
            format!("write a number of calls from 1 to {}", u32::MAX),
        );
    }
    diagnostics.note(
        max.at,
        below(&place.pointer, "max_in_flight"),
        "calls in flight are counted on each node, not over the cluster",
    );
    Some(ir::Limit {
        kind: Kind::InFlight,
        wait_ms,
        ..limit::calls(
            "_in_flight".to_owned(),
            Window::Week,
            max.value,
            scope(read.scope),
        )
    })
}
