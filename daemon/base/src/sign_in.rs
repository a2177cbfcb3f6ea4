//! How a browser's sign-in at an identity provider begins, and how it can fail.

const NAME_SCOPES: &str =
    ". The gateway's operator can list the scopes to ask for in `auth.oauth_params.scope`";

/// Where to send the browser, with 303.
#[derive(Debug)]
pub struct Departure {
    pub location: String,
    /// The value of a `Set-Cookie` header.
    pub set_cookie: String,
}

/// Each is a sentence that the person may read. Text of strangers in it is printable, and not escaped for HTML.
#[derive(Debug, thiserror::Error)]
pub enum SignInError {
    #[error(
        "Sign-in is not set up: the gateway's configuration needs `auth` with `issuer` and `client_id`"
    )]
    NotConfigured,
    #[error(
        "This sign-in has ended, took over ten minutes, or began in another browser: begin again"
    )]
    Stale,
    #[error("The sign-in was refused: {0}")]
    Refused(String),
    /// The provider has sent an error in the place of a code or of tokens. With `carried`, a
    /// client's sign-in can ask again for less.
    #[error("The sign-in was refused: the provider says {said}{}", if *may_concern_scope { NAME_SCOPES } else { "" })]
    Declined {
        said: String,
        may_concern_scope: bool,
        carried: String,
    },
    #[error("The identity provider cannot be asked now: {0}")]
    Unavailable(String),
    #[error("The gateway cannot store your sign-in now, so try again in a minute: {0}")]
    Ledger(String),
}

impl SignInError {
    /// That of the page which says so.
    pub fn status(&self) -> http::StatusCode {
        match self {
            Self::NotConfigured | Self::Unavailable(_) | Self::Ledger(_) => {
                http::StatusCode::SERVICE_UNAVAILABLE
            }
            Self::Stale | Self::Refused(_) | Self::Declined { .. } => http::StatusCode::FORBIDDEN,
        }
    }
}
