//! Overrides of tools, and outside deciders and scanners, as typed.

use crate::{
    keys::KeyProperty::{NeverBlank, OfNode, SecretEntries},
    units::{ByteSize, HumanDuration, Text},
};
use daemon_base::view::ScannerApi;
use proto::doc::{Entries, Spanned};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What agents are shown of a tool in the place of what its server says.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ToolOverride {
    /// The name by which agents call it, up to 128 of `A-Z a-z 0-9 _ - .`. Policies, limits, stops and the audit trail keep its own
    /// name, which can no longer be called. Default: its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<Spanned<String>>,
    /// Its title. Default: its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub title: Option<Spanned<String>>,
    /// Its description, at most 64 KiB. Default: its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<Spanned<String>>,
    /// Hints that take the place of its own: `readOnlyHint`, `destructiveHint`, `idempotentHint` and `openWorldHint`. Default: none.
    #[serde(skip_serializing_if = "Entries::is_empty")]
    pub annotations: Entries<bool>,
    /// Whether its schemas keep their descriptions, titles, examples, defaults and unknown
    /// keywords. Default: `true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema_descriptions: Option<bool>,
}

/// A decision server that speaks the evaluation API of AuthZEN 1.0.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Decider {
    /// Its evaluation endpoint. A URL without a path gets `/access/v1/evaluation`. Required.
    pub url: Spanned<String>,
    /// Headers added to every request. Default: none.
    #[serde(default)]
    #[schemars(extend("x-key" = [SecretEntries]))]
    pub headers: Entries<Spanned<Text>>,
    /// How long a call waits for its answer, `10ms` to `30s`. Default: `2s`.
    pub timeout: Option<Spanned<HumanDuration>>,
    /// For how long a node uses an answer for equal questions, at most `1h`. Default: `0s`, not at all.
    pub cache: Option<Spanned<HumanDuration>>,
    /// Other words for the question, by the usual ones: `person`, `grant`, `tools/call`,
    /// `resources/read`, `prompts/get`, `events/poll`, `events/stream`, `events/subscribe`, `tool`,
    /// `resource`, `prompt` and `event`. Default: none.
    #[serde(default)]
    pub words: Entries<Spanned<String>>,
    /// Percent-encodes all but letters, digits and `-._~` in the ids of the subject and the
    /// resource. Default: `false`.
    #[serde(default)]
    pub encode_ids: bool,
    /// An outbound proxy, as for a server. Default: none.
    #[schemars(extend("x-key" = [OfNode]))]
    pub proxy: Option<Spanned<String>>,
    /// PEM file with the certificates to trust instead of the system's. Default: none.
    #[schemars(extend("x-key" = [OfNode]))]
    pub ca_file: Option<Spanned<String>>,
}

/// A service that reads the text of results or arguments, and passes, rewrites or blocks it.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Scanner {
    /// Its base URL, to which the path of its API is added unless the URL ends with that. Required.
    pub url: Spanned<String>,
    /// The API that it speaks. Required.
    pub api: Spanned<ScannerApi>,
    /// Which of NeMo's configurations checks the texts. Default: that server's default.
    pub config_id: Option<Spanned<String>>,
    /// A sentence that it must block or rewrite, of up to 1 KiB. Each node sends it twice a minute,
    /// and a scanner that passes it counts as down. Default: none, so any answer is believed.
    #[schemars(extend("x-key" = [NeverBlank]))]
    pub objects_to: Option<Spanned<String>>,
    /// Headers added to every request. Default: none.
    #[serde(default)]
    #[schemars(extend("x-key" = [SecretEntries]))]
    pub headers: Entries<Spanned<Text>>,
    /// How long a message waits for its verdict, `10ms` to `5m`. Default: `30s`.
    pub timeout: Option<Spanned<HumanDuration>>,
    /// The most text that it is given of one message, `1KiB` to `64MiB`. A message with more does
    /// not pass. Default: `512KiB`.
    pub text_max: Option<Spanned<ByteSize>>,
    /// An outbound proxy, as for a server. Default: none.
    #[schemars(extend("x-key" = [OfNode]))]
    pub proxy: Option<Spanned<String>>,
    /// PEM file with the certificates to trust instead of the system's. Default: none.
    #[schemars(extend("x-key" = [OfNode]))]
    pub ca_file: Option<Spanned<String>>,
}
