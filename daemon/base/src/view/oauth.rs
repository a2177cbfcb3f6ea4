//! What an operator can say about an authorization server that departs from the specifications.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const PARAMS_MAX: usize = 16;
const PARAM_BYTES_MAX: usize = 2 << 10;
/// The parameters on which the security of a flow rests, or which carry its credentials.
const RESERVED: &[&str] = &[
    "assertion",
    "client_assertion",
    "client_assertion_type",
    "client_id",
    "client_secret",
    "code",
    "code_challenge",
    "code_challenge_method",
    "code_verifier",
    "grant_type",
    "nonce",
    "redirect_uri",
    "refresh_token",
    "response_type",
    "state",
    "subject_token",
];

/// A product whose departures from the specifications are known.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema, clap::ValueEnum,
)]
#[serde(rename_all = "snake_case")]
pub enum KnownProvider {
    Atlassian,
    Cognito,
    Dex,
    Dropbox,
    Entra,
    Gitlab,
    Google,
    Meta,
    Okta,
    Pagerduty,
    Salesforce,
    Slack,
    None,
}

/// Where a client's secret is sent: in `Authorization`, or in the form.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema, clap::ValueEnum,
)]
#[serde(rename_all = "snake_case")]
pub enum SecretMethod {
    Basic,
    Post,
}

/// What a client assertion has in `aud`: the issuer, or the URL that it is sent to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AssertionAudience {
    Issuer,
    Endpoint,
}

/// URLs that take the place of those in an authorization server's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OAuthEndpoints {
    pub authorization: Option<String>,
    pub token: Option<String>,
    pub registration: Option<String>,
    pub revocation: Option<String>,
}

/// `oauth_params`. An empty value removes its parameter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OAuthParams(Vec<(String, String)>);

impl OAuthParams {
    pub fn add(&mut self, name: &str, value: &str) -> Result<(), String> {
        let is_part = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        if name.is_empty() || !name.bytes().all(is_part) {
            return Err(
                "the name of a parameter consists of letters, digits, `-`, `.` and `_`".into(),
            );
        }
        if RESERVED.contains(&&*name.to_ascii_lowercase()) {
            return Err(format!("Tollgate sets `{name}` itself: remove it"));
        }
        if self.0.len() == PARAMS_MAX || name.len() + value.len() > PARAM_BYTES_MAX {
            return Err(format!(
                "at most {PARAMS_MAX} parameters of {PARAM_BYTES_MAX} bytes each"
            ));
        }
        if self.get(name).is_some() {
            return Err(format!("`{name}` is given twice"));
        }
        self.0.push((name.to_owned(), value.to_owned()));
        Ok(())
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.iter()
            .find_map(|(own, value)| (own == name).then_some(value))
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (&**name, &**value))
    }
}
