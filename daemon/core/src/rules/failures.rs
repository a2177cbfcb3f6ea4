//! Tells webhooks of callers whose calls keep failing.

use super::approvals::{post, slack_text, webhook_number};
use daemon_base::{
    audit::totals::streak_id,
    clock,
    view::{View, WebhookEvent, WebhookFormat},
};
use proto::admin::figures::CallerCalls;
use proto_ledger::time::rfc3339;
use serde_json::{Value, json};
use std::collections::{HashMap, HashSet};

const LOG: &str = "daemon::failures";

/// The streaks that each webhook has been told of.
#[derive(Default)]
pub struct FailureNotices(HashMap<u64, HashSet<u64>>);

impl FailureNotices {
    /// Sends each webhook one message with the streaks that are new to it, so that a server's
    /// outage does not cause one message for each caller. What fails is still new the next time.
    pub async fn tell(&mut self, view: &View, failing: &[CallerCalls]) {
        let id_of = |caller: &CallerCalls| streak_id(caller.names());
        let present: HashSet<_> = failing.iter().map(id_of).collect();
        let mut known = std::mem::take(&mut self.0);
        let webhooks = view.approvals.webhooks.iter();
        for webhook in webhooks.filter(|webhook| webhook.events.contains(&WebhookEvent::Failures)) {
            let number = webhook_number(webhook);
            let mut told = &known.remove(&number).unwrap_or_default() & &present;
            let is_new = |caller: &&CallerCalls| !told.contains(&id_of(caller));
            let new: Vec<_> = failing.iter().filter(is_new).collect();
            if let Some(first) = new.first() {
                let hashes = new.iter().map(|caller| id_of(caller) ^ caller.since_ms);
                let id = format!("failures_{:016x}", hashes.fold(0, u64::wrapping_add));
                let message = match webhook.format {
                    WebhookFormat::Standard => json!({
                        "type": "calls.failing",
                        "timestamp": rfc3339(clock::now().unix_ms),
                        "data": { "id": id, "callers": new },
                        "link": view.approvals.dashboard,
                    }),
                    WebhookFormat::Slack => slack(first, new.len()),
                };
                match post(webhook, view, &id, message.to_string()).await {
                    Ok(()) => told.clone_from(&present),
                    Err(why) => {
                        let host = &webhook.target.host;
                        tracing::warn!(target: LOG, host, why, "a webhook was not told of failing calls; it is tried again");
                    }
                }
            }
            self.0.insert(number, told);
        }
    }
}

fn slack(first: &CallerCalls, count: usize) -> Value {
    let [grant, _, server, tool] = first.names();
    let calls = first.calls;
    let mut text = format!(
        "Calls keep failing: a caller with the grant {grant} has failed {calls} times in a row at {server}/{tool}."
    );
    if count > 1 {
        text += &format!(" The dashboard's Overview has {} more.", count - 1);
    }
    slack_text(&text)
}
