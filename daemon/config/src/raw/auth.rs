//! `auth`: the identity providers whose tokens are accepted.

use super::super::units::Text;
use crate::keys::KeyProperty::{NeverBlank, OfNode};
use daemon_base::view::KnownProvider;
use proto::doc::{Entries, OneOrMany, Spanned};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{self, MapAccess, Visitor, value::MapAccessDeserializer},
};
use std::{borrow::Cow, fmt};

/// An identity provider whose tokens are accepted for grants with `who`.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Issuer {
    /// Its URL, exactly as its tokens have it in `iss`. Every other key but `url` and `vault_key` needs it. Default: none.
    pub issuer: Option<Spanned<String>>,
    /// What its tokens may have in `aud` beside the URL that was asked: one text, or a list of at most 16. Default: none.
    #[serde(default)]
    pub audience: OneOrMany<Spanned<String>>,
    /// Scopes that clients are told to ask for, and that every token must have; at most 16. Default: none.
    #[serde(default)]
    pub scopes: OneOrMany<Spanned<String>>,
    /// The claim that tells people apart. It takes the place of `sub`, in `who` too. Default: `sub`.
    #[schemars(extend("x-key" = [NeverBlank]))]
    pub subject: Option<Spanned<String>>,
    /// A client of the provider that MCP clients are given in place of a registration: its id, or `client_id` and
    /// `client_secret`. Default: none.
    pub lend: Option<Spanned<Lend>>,
    /// The gateway issues tokens of its own to MCP clients, and asks this provider who a person is.
    /// It needs `client_id`, and in a cluster `vault_key`. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub own_tokens: bool,
    /// With `own_tokens`, the clients that may sign people in, at most 64. Each is `loopback`, one
    /// of `chatgpt`, `claude`, `claude-code`, `codex`, `cursor` and `vscode`, a redirect URI, or the
    /// URL of a metadata document. Default: `loopback` and all six.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-key" = [NeverBlank]))]
    pub clients: Option<Spanned<OneOrMany<Spanned<String>>>>,
    /// Whether the gateway passes the client credentials of programs on to this issuer. Default: only
    /// for the issuer with `own_tokens`, unless another one has `true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub programs: Option<Spanned<bool>>,
    /// The gateway's own client at the provider, for sign-in with a browser, introspection and token exchange. Default:
    /// none.
    pub client_id: Option<Spanned<String>>,
    /// That client's secret. Default: none.
    #[schemars(extend("x-key" = [OfNode]))]
    pub client_secret: Option<Spanned<Text>>,
    /// Asks the provider about tokens that are no JWT (RFC 7662); needs `client_id`. Default: false.
    #[serde(default)]
    pub introspect: bool,
    /// Accepts tokens with `at_hash` or `c_hash`, for a provider whose access tokens look like ID tokens; needs `audience`.
    /// Default: false.
    #[serde(default)]
    pub accept_id_tokens: bool,
    /// Whether records, approvals and pages show the names and addresses in its tokens. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub names: Option<bool>,
    /// Whether a sign-in completes the ID token by the provider's userinfo endpoint, and fails if
    /// that cannot be read. Default: true, except at Entra, whose ID tokens have the same claims.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub userinfo: Option<bool>,
    /// With `own_tokens`, how long a sign-in lasts from its person's visit to the provider.
    /// Default: `30d`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-key" = [NeverBlank]))]
    pub sign_in_max: Option<Spanned<super::HumanDuration>>,
    /// The product that the issuer runs, on a domain of your own. Default: as the issuer's host says.
    pub provider: Option<Spanned<KnownProvider>>,
    /// Parameters that are added to the sign-ins of `lend` and of browsers, or with `null` removed;
    /// at most 16. Without `lend`, `scope` lists the scopes that a sign-in asks for. Default: none.
    pub oauth_params: Option<Spanned<Entries<Option<String>>>>,
    /// The gateway's URL as clients know it, where a proxy in front changes scheme, host or path; the same for all issuers.
    /// Default: from the request's `Host`.
    pub url: Option<Spanned<String>>,
    /// The key that seals connections and personal keys for servers, at least 32 characters and the same on all nodes. Of a
    /// list of at most 8, the first seals and all open. Default: none.
    #[schemars(extend("x-key" = [OfNode]))]
    pub vault_key: Option<OneOrMany<Spanned<Text>>>,
    /// The URL or the file of its key set, for an issuer that is no OAuth server. Default: from its metadata.
    #[schemars(extend("x-key" = [OfNode]))]
    pub jwks: Option<Spanned<String>>,
    /// PEM file with the certificates to trust for it. Default: the system's.
    #[schemars(extend("x-key" = [OfNode]))]
    pub ca_file: Option<Spanned<String>>,
    /// The HTTP proxy on the way to it: a URL, `env` for `HTTPS_PROXY` and `NO_PROXY`, or `none`. Default: `none`.
    #[schemars(extend("x-key" = [OfNode]))]
    pub proxy: Option<Spanned<String>>,
}

/// An OAuth client that you have registered at the provider, and that all MCP clients share.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "SharedClient")]
pub struct LentClient {
    /// Its id at the provider. Required.
    pub client_id: String,
    /// Its secret, which the gateway adds when a client asks for a token. Default: none.
    #[schemars(extend("x-key" = [OfNode]))]
    pub client_secret: Option<Spanned<Text>>,
}

/// A [`LentClient`], or only its id.
#[derive(Clone, Debug, Serialize)]
pub struct Lend(pub LentClient);

impl<'de> Deserialize<'de> for Lend {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Reader;
        impl<'de> Visitor<'de> for Reader {
            type Value = LentClient;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a client's id in quotes, or `{client_id: …, client_secret: …}`")
            }
            fn visit_str<E: de::Error>(self, id: &str) -> Result<LentClient, E> {
                Ok(LentClient {
                    client_id: id.to_owned(),
                    client_secret: None,
                })
            }
            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<LentClient, A::Error> {
                LentClient::deserialize(MapAccessDeserializer::new(map))
            }
        }
        deserializer.deserialize_any(Reader).map(Self)
    }
}

impl JsonSchema for Lend {
    fn inline_schema() -> bool {
        true
    }
    fn schema_name() -> Cow<'static, str> {
        "Lend".into()
    }
    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let client = generator.subschema_for::<LentClient>();
        json_schema!({ "anyOf": [{ "type": "string" }, client] })
    }
}

/// `everyone`, or claims with their values. `Resolver::who` reads it.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(transparent)]
pub struct Who(pub Spanned<serde_json::Value>);

impl JsonSchema for Who {
    fn inline_schema() -> bool {
        true
    }
    fn schema_name() -> Cow<'static, str> {
        "Who".into()
    }
    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "anyOf": [{ "type": "string", "enum": ["everyone"] }, { "type": "object" }] })
    }
}
