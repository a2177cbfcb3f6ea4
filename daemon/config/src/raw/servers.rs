//! A server behind the gateway, as typed.

use crate::{
    keys::KeyProperty::{
        FewerIsStricter, Harmless, LowerIsStricter, NeverBlank, OfNode, SecretEntries, Shown,
    },
    units::{ByteSize, HumanDuration, SecretRef, Text},
};
use daemon_base::view::{
    AssertionAudience, HttpTransport, KnownProvider, OAuthMode, PinMode, SecretMethod, State,
};
use proto::{
    doc::{Entries, OneOrMany, Spanned},
    policy::dialect::ServerLimitIn,
};
use schemars::JsonSchema;
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{self, MapAccess, Visitor, value::MapAccessDeserializer},
};
use std::fmt;

/// A server: an HTTP endpoint (`url`) or a child process (`command`).
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Server {
    /// `http` or `https` URL, of streamable HTTP or of HTTP+SSE. Default: none; a server has this or `command`.
    pub url: Option<Spanned<String>>,
    /// What `url` speaks: `http` (streamable HTTP), `sse` (HTTP+SSE), or `auto` to find out. Default: `auto`.
    #[schemars(extend("x-key" = [Shown]))]
    pub transport: Option<Spanned<HttpTransport>>,
    /// Headers added to every request to `url`; `Host` replaces that of the URL. Default: none.
    #[schemars(extend("x-key" = [SecretEntries]))]
    pub headers: Option<Spanned<Entries<Spanned<Header>>>>,
    /// Headers of the client that are passed on to `url`, at most 32. Default: none.
    pub forward_headers: Option<Spanned<Vec<Spanned<String>>>>,
    /// Whose OAuth token `url` gets: the gateway's own (`client`), that of one connection (`shared`) or of each person's
    /// (`person`), or one in exchange for the caller's (`exchange`, `on_behalf_of` as in Entra, or `id_jag`).
    /// Default: none.
    pub oauth: Option<Spanned<OAuthMode>>,
    /// The gateway's client at the authorization server. Default: it registers one; for an exchange, `auth.client_id`;
    /// `id_jag` needs it.
    pub client_id: Option<Spanned<String>>,
    /// That client's secret. Default: none.
    #[schemars(extend("x-key" = [OfNode]))]
    pub client_secret: Option<Spanned<Text>>,
    /// PEM file with that client's P-256 or RSA key, instead of a secret (`private_key_jwt`). A certificate in it is named in
    /// `x5t`. Default: none.
    #[schemars(extend("x-key" = [OfNode]))]
    pub client_key_file: Option<Spanned<String>>,
    /// The `kid` of that key. Default: none.
    pub client_key_id: Option<Spanned<String>>,
    /// What that key signs as `aud`: the `issuer`, or the `endpoint` that is asked. Default: `issuer`, but as `provider` needs.
    pub client_assertion_audience: Option<Spanned<AssertionAudience>>,
    /// Where `client_secret` is sent: in a header (`basic`) or in the form (`post`). Default: as the metadata say, else `basic`.
    pub client_auth: Option<Spanned<SecretMethod>>,
    /// The scopes that are asked for, at most 32. Default: those that the server names.
    pub scopes: Option<Spanned<OneOrMany<Spanned<String>>>>,
    /// The authorization server that you vouch for. It may have a private address, and its metadata may name another issuer and
    /// omit PKCE. Default: the one that the server names.
    pub issuer: Option<Spanned<String>>,
    /// The `audience` that tokens are asked for, at authorization servers that want one. Default: none.
    pub audience: Option<Spanned<String>>,
    /// The product that the issuer runs, on a domain of your own. Default: as the issuer's host says.
    pub provider: Option<Spanned<KnownProvider>>,
    /// Parameters that are added to OAuth requests, or with `null` removed; at most 16. Default: none.
    pub oauth_params: Option<Spanned<Entries<Option<String>>>>,
    /// The URL at which a browser signs in. Default: from the metadata.
    pub authorization_endpoint: Option<Spanned<String>>,
    /// The URL that issues tokens. Without `issuer`, no metadata of the authorization server are read. Default: from the metadata.
    pub token_endpoint: Option<Spanned<String>>,
    /// The URL at which the gateway registers a client. Default: from the metadata.
    pub registration_endpoint: Option<Spanned<String>>,
    /// The URL at which tokens are revoked. Default: from the metadata.
    pub revocation_endpoint: Option<Spanned<String>>,
    /// PEM file with the authorities to trust for `url` instead of the system's. Default: the system's.
    #[schemars(extend("x-key" = [OfNode]))]
    pub ca_file: Option<Spanned<String>>,
    /// PEM file with the client certificate that `url` is shown, and its chain. Default: none.
    #[schemars(extend("x-key" = [OfNode]))]
    pub cert_file: Option<Spanned<String>>,
    /// PEM file with the private key of that certificate. Default: the key is in `cert_file`.
    #[schemars(extend("x-key" = [OfNode]))]
    pub key_file: Option<Spanned<String>>,
    /// The way to `url`: the URL of an HTTP proxy, `env` (as HTTPS_PROXY, HTTP_PROXY and NO_PROXY say) or `none`. Default: `none`.
    #[schemars(extend("x-key" = [OfNode]))]
    pub proxy: Option<Spanned<String>>,

    /// Program to start, found in PATH when it holds no `/`. Default: none; a server has this or `url`.
    pub command: Option<Spanned<String>>,
    /// Its arguments. Default: none.
    pub args: Option<Spanned<Vec<String>>>,
    /// Its environment beyond PATH, LANG, HOME, TMPDIR, USER, LOGNAME and SHELL. Default: none.
    #[schemars(extend("x-key" = [SecretEntries]))]
    pub env: Option<Spanned<Entries<Spanned<Text>>>>,
    /// Names of the gateway's environment variables that are passed on. Default: none.
    #[schemars(extend("x-key" = [Shown]))]
    pub pass_env: Option<Spanned<Vec<Spanned<String>>>>,
    /// Its working directory. Default: its home; with `same_user` the gateway's.
    #[schemars(extend("x-key" = [OfNode]))]
    pub dir: Option<Spanned<String>>,
    /// How processes are shared: `session` = one a session, `shared` = the same as `state: none`. Default: as `state` says.
    pub processes: Option<Spanned<Processes>>,
    /// Most processes at once, at least 1. Default: `bounds.processes_server`.
    #[schemars(extend("x-key" = [NeverBlank, OfNode]))]
    pub processes_max: Option<Spanned<u64>>,
    /// Numeric user and group to run as, neither root nor the gateway's. Default: a user that no other server has.
    #[schemars(extend("x-key" = [OfNode]))]
    pub user: Option<Spanned<User>>,
    /// Whether it runs as the gateway's user, who can read all secrets and change grants. Default: false.
    #[schemars(extend("x-key" = [Shown]))]
    pub same_user: Option<Spanned<bool>>,
    /// Most memory of a process (on Linux its private writable memory), at least `16MiB`. Default: not limited.
    #[schemars(extend("x-key" = [NeverBlank, OfNode]))]
    pub memory: Option<Spanned<ByteSize>>,
    /// Most processor time of a process, whole seconds, at least `1s`. Default: not limited.
    #[schemars(extend("x-key" = [NeverBlank, OfNode]))]
    pub cpu: Option<Spanned<HumanDuration>>,
    /// Most open files of a process, at least 16. Default: 1024.
    #[schemars(extend("x-key" = [OfNode]))]
    pub files: Option<Spanned<u64>>,

    /// For whom it remembers something between calls: `none` (all grants share a connection or process), `grant` (clients without
    /// a session share one), `session` (only clients with a session get the server) or `client` (the same, and `/mcp` makes the
    /// others begin one). Default: `grant`.
    #[schemars(extend("x-key" = [NeverBlank, Shown]))]
    pub state: Option<Spanned<State>>,
    /// What the names of its tools, prompts and events begin with at `/mcp`, up to 32 of `A-Z a-z 0-9 _ -`; `""` for none. Default: its name.
    #[schemars(extend("x-key" = [Shown]))]
    pub prefix: Option<Spanned<String>>,
    /// Methods passed on although the MCP versions that Tollgate knows do not have them, at most 64. Default: none.
    #[schemars(extend("x-key" = [Shown, FewerIsStricter]))]
    pub extra_methods: Vec<Spanned<String>>,
    /// The origins to which it may post events for an agent, such as `https://hooks.example.com`, at most 64. Default: none.
    #[schemars(extend("x-key" = [Shown, FewerIsStricter]))]
    pub webhook_origins: Vec<Spanned<String>>,
    /// Whose roots (directories that a server may work in) it is told: `none`, or those of its `client`, which can name any
    /// directory. Default: `none`.
    #[schemars(extend("x-key" = [Shown]))]
    pub roots: Option<Spanned<Roots>>,
    /// Timeout of one call, at least `100ms`; each report of progress renews it. Default: `bounds.upstream_timeout`.
    #[schemars(extend("x-key" = [NeverBlank, Shown, Harmless]))]
    pub timeout: Option<Spanned<HumanDuration>>,
    /// Most calls in flight, at least 1. Default: `bounds.calls_server`.
    #[schemars(extend("x-key" = [NeverBlank, OfNode, LowerIsStricter]))]
    pub calls: Option<Spanned<u64>>,
    /// For how long `/mcp` shows its lists again without asking it; `0s` for never. Default: as its `ttlMs` says, at most `1h`.
    #[schemars(extend("x-key" = [Shown, Harmless]))]
    pub list_ttl: Option<Spanned<HumanDuration>>,
    /// What becomes of a tool, a prompt or instructions that differ from those that were seen first: `watch` reports them, `enforce`
    /// also withholds them until an operator accepts them, and `off` compares nothing. Default: `watch`.
    #[schemars(extend("x-key" = [NeverBlank, Shown]))]
    pub pin: Option<Spanned<PinMode>>,
    /// Overrides by a tool's own name, at most 1000. Default: none.
    pub tools: Option<Entries<super::ToolOverride>>,
    /// What a call costs, by a tool's own name or by a pattern with `*`, at most 1000. A grant's
    /// `budget` counts that. Default: every tool is free.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-key" = [NeverBlank, Shown]))]
    pub prices: Option<Entries<Spanned<super::Price>>>,
    /// What it can bear from all grants together: requests in a window, or calls in flight. At most
    /// 32. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-key" = [NeverBlank, Shown]))]
    pub limits: Option<Vec<Spanned<ServerLimitIn>>>,
}

/// The value of a header.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(untagged)]
pub enum Header {
    /// The same for every caller.
    Fixed(Text),
    /// Another for each caller.
    Caller(CallerValue),
}

/// What a header takes from the caller: exactly one of `claim` and `personal`.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CallerValue {
    /// A claim of the caller's token, such as `sub`. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claim: Option<String>,
    /// What each caller is asked to enter, such as `Your API key`. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub personal: Option<String>,
    /// Text put before the value, e.g. `"Bearer "`. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
}

impl Header {
    pub fn fixed(&self) -> Option<&Text> {
        match self {
            Self::Fixed(text) => Some(text),
            Self::Caller(_) => None,
        }
    }
}

impl<'de> Deserialize<'de> for Header {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Keys {
            file: Option<String>,
            env: Option<String>,
            sealed: Option<String>,
            prefix: Option<String>,
            claim: Option<String>,
            personal: Option<String>,
        }
        struct Reader;
        impl<'de> Visitor<'de> for Reader {
            type Value = Header;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(
                    "text in quotes, `{file: …}`, `{env: …}`, `{claim: …}` or `{personal: …}`",
                )
            }
            fn visit_str<E: de::Error>(self, text: &str) -> Result<Header, E> {
                Ok(Header::Fixed(Text::Literal(text.to_owned())))
            }
            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Header, A::Error> {
                let Keys {
                    file,
                    env,
                    sealed,
                    prefix,
                    claim,
                    personal,
                } = Keys::deserialize(MapAccessDeserializer::new(map))?;
                match (
                    claim.is_some(),
                    personal.is_some(),
                    file.is_some() || env.is_some() || sealed.is_some(),
                ) {
                    (false, false, _) => Ok(Header::Fixed(Text::From(SecretRef {
                        file,
                        env,
                        sealed,
                        prefix,
                    }))),
                    (true, false, false) | (false, true, false) => {
                        Ok(Header::Caller(CallerValue {
                            claim,
                            personal,
                            prefix,
                        }))
                    }
                    _ => Err(de::Error::custom(
                        "give exactly one of `file`, `env`, `claim` and `personal`",
                    )),
                }
            }
        }
        deserializer.deserialize_any(Reader)
    }
}

/// How processes are shared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Processes {
    /// One process a session.
    Session,
    /// One process for all on each node.
    Shared,
}

/// One path for several servers.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Endpoint {
    /// Its servers. A caller gets those that its grant covers. Default: all.
    #[schemars(extend("x-key" = [NeverBlank]))]
    pub servers: Option<Vec<Spanned<String>>>,
    /// Whether it lists only `find_tools` and `call_tool`, with which an agent finds and calls the others. Default: false.
    pub search: bool,
}

/// Whose roots a server is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Roots {
    /// Nobody's: its own configuration says where it works.
    None,
    /// The client's.
    Client,
}

/// Numeric user and group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct User {
    /// User id. Required.
    pub uid: u32,
    /// Group id. Required.
    pub gid: u32,
}
