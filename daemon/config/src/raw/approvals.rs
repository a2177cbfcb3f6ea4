//! The section `approvals`.

use crate::{
    keys::KeyProperty::{NeverBlank, OfNode},
    units::{HumanDuration, SecretRef},
};
use daemon_base::view::{WebhookEvent, WebhookFormat};
use proto::doc::Spanned;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Calls that wait for a person's approval.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Approvals {
    /// How long a call is held before its agent is told to call again, at most `10m`; `0s` = not at all. Clients of the
    /// TypeScript SDK give up after a minute. Default: `45s`.
    pub hold: Option<Spanned<HumanDuration>>,
    /// The dashboard's address as people reach it, e.g. `https://gate.example.com:7421`, for the links in notifications.
    /// Default: none.
    #[schemars(extend("x-key" = [OfNode]))]
    pub dashboard: Option<Spanned<String>>,
    /// Webhooks that are told of each approval that opens, at most 16; the leading voter sends them. Default: none.
    #[schemars(extend("x-key" = [OfNode]))]
    pub notify: Vec<Webhook>,
}

/// A webhook.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Webhook {
    /// Where to POST: https, or http on loopback. `${NAME}` is replaced by that environment variable; Slack's URLs are
    /// secrets. Required.
    pub url: Spanned<String>,
    /// The key that signs each message: `whsec_` and 24 to 64 bytes in base64. Default: none, which only `slack` allows.
    pub secret: Option<Spanned<SecretRef>>,
    /// `standard` (Standard Webhooks 1.0) or `slack`. Default: `standard`.
    #[serde(default)]
    pub format: WebhookFormat,
    /// Whether messages contain the call's arguments. Default: false.
    #[serde(default)]
    pub arguments: bool,
    /// What it is told of: `approvals`, `definitions` that have changed, `budgets` that run out, and
    /// `failures` of a caller's calls in a row. Default: `[approvals]`.
    #[schemars(extend("x-key" = [NeverBlank]))]
    pub events: Option<Spanned<Vec<WebhookEvent>>>,
    /// An outbound proxy, as for a server. Default: none.
    pub proxy: Option<Spanned<String>>,
    /// PEM file with the certificates to trust instead of the system's. Default: none.
    pub ca_file: Option<Spanned<String>>,
}
