//! Reads the `limits` of a server. They are written like those of a policy, with fewer keys.

use super::{Allow, Diagnostics, LimitIn, ScopeIn, below, limit};
use crate::{
    doc::{Any, OneOrMany, Pos, Problem, Spanned},
    policy::{
        dialect::{is_void_name, message, names},
        ir::{ServerLimit, SourceLocation},
    },
};
use proto_ledger::limit::Kind;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};

const LIMITS_MAX: usize = 32;
const TOOLS_MAX: usize = 64;
/// How long a call waits for a place in flight, unless its limit says otherwise.
const PLACE_WAIT_MS: u64 = 10_000;
const NO_WAIT: [&str; 2] = ["0s", "0"];

/// A limit that all callers of a server share: `counter`, `window` and `max`, or `max_in_flight`.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[schemars(rename = "ServerLimit")]
pub struct ServerLimitIn {
    /// It counts only the calls of these tools, by their own names or by patterns with `*`, at most
    /// 64. Default: it counts all calls, and the requests for resources, prompts and events.
    #[serde(deserialize_with = "limit::with_value")]
    #[serde(skip_serializing_if = "Option::is_none")]
    tools: Option<Spanned<OneOrMany<Spanned<String>>>>,
    /// The counter's name. With `tools` and the window it is the counter's identity. Default: none;
    /// a limit has this or `max_in_flight`.
    #[serde(skip_serializing_if = "Option::is_none")]
    counter: Option<Spanned<String>>,
    /// `second`, `minute`, `hour`, `day`, `week`, `month` or a duration such as `90s`. Default:
    /// none; a `counter` needs it.
    #[serde(deserialize_with = "time")]
    #[serde(skip_serializing_if = "Option::is_none")]
    window: Option<Spanned<String>>,
    /// Most requests in one window. Default: none; a `counter` needs it.
    #[serde(skip_serializing_if = "Option::is_none")]
    max: Option<Spanned<u64>>,
    /// Whether `max` holds in every span of the window's length. Default: `true`, except for
    /// `month`, which cannot roll.
    #[serde(deserialize_with = "limit::with_value")]
    #[serde(skip_serializing_if = "Option::is_none")]
    rolling: Option<Spanned<bool>>,
    /// Most calls in flight on each node, at least 1. Default: none; a limit has this or `counter`.
    #[serde(deserialize_with = "limit::with_value")]
    #[serde(skip_serializing_if = "Option::is_none")]
    max_in_flight: Option<Spanned<u64>>,
    /// A call that would fit within this time is delayed instead of denied: `1s` to `50s`, or `0s`.
    /// Default: `10s` with `max_in_flight`, and otherwise `0s`.
    #[serde(deserialize_with = "time")]
    #[serde(skip_serializing_if = "Option::is_none")]
    wait: Option<Spanned<String>>,
    /// What happens to a call when quota cannot be had from the cluster: `allow` or `deny`.
    /// Default: `deny`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    on_unreachable: Option<Allow>,
    /// The agent's message. Default: a sentence which says that the server is busy.
    #[serde(skip_serializing_if = "Option::is_none")]
    on_deny: Option<String>,
}

/// Takes a number for a text too, so that its error can say which unit to add.
fn time<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Spanned<String>>, D::Error> {
    let Spanned { value, at } = Spanned::<Any>::deserialize(from)?;
    let (Any::String(value) | Any::Number(value)) = value else {
        return Err(D::Error::custom(
            "write a time with its unit, such as `30s`",
        ));
    };
    Ok(Some(Spanned { value, at }))
}

/// Returns the limits that have no errors, and all problems.
pub fn read_server_limits(written: &[Spanned<ServerLimitIn>]) -> (Vec<ServerLimit>, Vec<Problem>) {
    let mut diagnostics = Diagnostics::default();
    if let Some(beyond) = written.get(LIMITS_MAX) {
        let why = format!("a server has at most {LIMITS_MAX} limits: use patterns in `tools`");
        diagnostics.error(beyond.at, "/limits", why);
    }
    let mut limits: Vec<ServerLimit> = Vec::new();
    for (index, written) in written.iter().take(LIMITS_MAX).enumerate() {
        let place = SourceLocation::new(written.at, below("/limits", index));
        let Some(read) = written.read(&place, &mut diagnostics) else {
            continue;
        };
        if limits.iter().any(|earlier| earlier.shares_counter(&read)) {
            let why =
                "an earlier limit counts the same calls under the same name: remove one of the two";
            diagnostics.error(place.at, place.pointer, why);
        }
        limits.push(read);
    }
    (limits, diagnostics.problems)
}

impl ServerLimitIn {
    fn read(&self, place: &SourceLocation, diagnostics: &mut Diagnostics) -> Option<ServerLimit> {
        let tools = self.tools(&place.pointer, diagnostics);
        let mut limit = super::limit(self.as_of_policy(place.at), place, diagnostics)?;
        if limit.kind == Kind::InFlight {
            let note = "a call under `max_in_flight` cannot run as a task, which would go on uncounted after its reply";
            diagnostics.note(place.at, place.pointer.as_str(), note);
            if self.wait.is_none() {
                limit.wait_ms = Some(PLACE_WAIT_MS);
            }
        }
        Some(ServerLimit {
            pointer: place.pointer.clone(),
            tools,
            limit,
            on_deny: message(self.on_deny.clone()),
        })
    }

    /// The same limit as a policy would have it, so that both are read and checked alike.
    fn as_of_policy(&self, at: Pos) -> LimitIn {
        let window = (self.window.as_ref()).and_then(|text| limit::window(text).ok());
        let can_roll = window.is_some_and(|window| window.rolling().is_some());
        let rolls =
            (can_roll && self.max_in_flight.is_none()).then_some(Spanned { value: true, at });
        let wait = self
            .wait
            .as_ref()
            .filter(|wait| !NO_WAIT.contains(&wait.as_str()));
        LimitIn {
            counter: self.counter.clone(),
            window: self.window.clone(),
            rolling: self.rolling.or(rolls),
            wait: wait.map(|wait| Spanned {
                value: Any::String(wait.value.clone()),
                at: wait.at,
            }),
            max: self.max.as_ref().map(|max| Spanned {
                value: Any::Number(max.value.to_string()),
                at: max.at,
            }),
            scope: Some(ScopeIn::Server),
            max_in_flight: self.max_in_flight,
            on_unreachable: self.on_unreachable,
            ..LimitIn::default()
        }
    }

    /// The names in a fixed order, since they are a part of the counter's identity.
    fn tools(&self, pointer: &str, diagnostics: &mut Diagnostics) -> Vec<String> {
        let Some(written) = &self.tools else {
            return Vec::new();
        };
        let pointer = below(pointer, "tools");
        if !(1..=TOOLS_MAX).contains(&written.0.len()) {
            let why = format!(
                "`tools` has 1 to {TOOLS_MAX} names or patterns: remove it to count all calls"
            );
            diagnostics.error(written.at, pointer.as_str(), why);
        }
        for name in &written.0 {
            if is_void_name(name) {
                let why = "this can match no tool: write a tool's own name, or a pattern such as `export_*`, whose one wildcard is `*`";
                diagnostics.error(name.at, pointer.as_str(), why);
            } else if name.contains(',') {
                let why = "write several tools as a list, such as `tools: [export, import]`";
                diagnostics.error(name.at, pointer.as_str(), why);
            } else {
                names::check(name, name.at, &pointer, diagnostics);
            }
        }
        let mut tools: Vec<_> = written.0.iter().map(|name| name.value.clone()).collect();
        tools.sort_unstable();
        tools.dedup();
        tools
    }
}
