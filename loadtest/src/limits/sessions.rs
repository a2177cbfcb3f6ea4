//! Chooses how the agents of a test use sessions, and says what that has proved.
//!
//! A limit that counts for each session looks exact to an agent that stays, and does not stop one
//! that reconnects. By default both kinds of agent therefore call in the same window, and their
//! calls together must not exceed the maximum.

use crate::{
    plan::{Plan, call::Protocol},
    preflight,
    result::{LimitWindow, Limits, SessionUse, Verdict},
};
use std::sync::Arc;

pub(super) struct SessionTrial {
    usage: SessionUse,
    /// The plan of the further agents, which open a session for each call.
    pub reconnecting: Option<Arc<Plan>>,
}

impl SessionTrial {
    pub(super) fn choose(plan: &Plan) -> Result<Self, String> {
        let only = |usage| Self {
            usage,
            reconnecting: None,
        };
        let is_sessionless = plan.args.protocol()? == Some(Protocol::Modern);
        if plan.session_calls().is_some() {
            return Ok(only(SessionUse::Replaced));
        }
        if plan.args.session_calls.is_some() || is_sessionless {
            return Ok(only(SessionUse::Kept));
        }
        let mut reconnecting = plan.clone();
        reconnecting.args.session_calls = Some(1);
        if plan.protocol == Protocol::Modern {
            reconnecting.protocol = Protocol::with_sessions();
        }
        let reconnecting = Arc::new(reconnecting);
        if !preflight::has_sessions(&reconnecting)? {
            return Ok(only(SessionUse::Unavailable));
        }
        Ok(Self {
            usage: SessionUse::Both,
            reconnecting: Some(reconnecting),
        })
    }

    pub(super) fn describe(&self, limits: &mut Limits) {
        limits.sessions = Some(self.usage);
        limits.sentence = format!("{} {}", limits.sentence, sentence(self.usage, limits));
    }
}

fn sentence(usage: SessionUse, limits: &Limits) -> String {
    let windows = || limits.keys.iter().flat_map(|key| &key.windows);
    let reconnecting = |window: &LimitWindow| window.reconnecting.unwrap_or_default();
    match (usage, limits.verdict) {
        (SessionUse::Kept, _) => "No agent opened a session for each call.".into(),
        (SessionUse::Unavailable, _) => "The target gave no session, so no agent could open one for each call.".into(),
        (SessionUse::Replaced, _) => "The agents opened a new session after the calls of --session-calls, if they made so many.".into(),
        (SessionUse::Both, Verdict::Exact) => {
            let mut exact = windows().filter(|window| window.verdict == Verdict::Exact);
            if exact.all(|window| reconnecting(window).refused > 0) {
                "It holds for agents that stay connected, and for agents that open a session for each call.".into()
            } else {
                "That is proved only for agents that stay connected: the limit did not refuse those that \
                 open a session for each call in every window."
                    .into()
            }
        }
        (SessionUse::Both, Verdict::Over) if windows().all(|window| reconnecting(window).refused == 0) => {
            "No agent that opened a session for each call was refused, so the limit may count for each \
             session. If that is meant, test it with --session-calls 0."
                .into()
        }
        (SessionUse::Both, _) => "Some agents stayed connected, and some opened a session for each call.".into(),
    }
}
