//! How calls wait for a person's yes, and who is told.

use super::HttpTarget;
use serde::{Deserialize, Serialize};
use std::{fmt, time::Duration};

#[derive(Debug, PartialEq)]
pub struct ApprovalSettings {
    /// How long a call is held.
    pub hold: Duration,
    /// The dashboard's address, without a slash at its end.
    pub dashboard: Option<String>,
    pub webhooks: Vec<Webhook>,
}

impl Default for ApprovalSettings {
    fn default() -> Self {
        Self {
            hold: Duration::from_secs(45),
            dashboard: None,
            webhooks: Vec::new(),
        }
    }
}

#[derive(PartialEq)]
pub struct Webhook {
    pub target: HttpTarget,
    /// The key of its signatures.
    pub key: Option<Vec<u8>>,
    pub format: WebhookFormat,
    pub arguments: bool,
    pub events: Vec<WebhookEvent>,
}

/// What a webhook is told of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum WebhookEvent {
    /// Each approval that opens.
    Approvals,
    /// Definitions of a server that are new or have changed.
    Definitions,
    /// A grant's budget that is 80 % spent, or has denied its first call.
    Budgets,
    /// A caller whose last ten or more calls of one tool have failed.
    Failures,
}

/// The URL's path and the key are secrets.
impl fmt::Debug for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Webhook({})", self.target.host)
    }
}

/// The form of a webhook's messages.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, schemars::JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum WebhookFormat {
    /// An event as JSON, signed as Standard Webhooks 1.0 says.
    #[default]
    Standard,
    /// A message for an incoming webhook of Slack.
    Slack,
}
