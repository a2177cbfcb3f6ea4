//! Who is behind a request. People are looked up each time, so that a reload takes effect at once.

use super::{
    AdminState,
    error::AdminError,
    guard::{self, Caller},
    tls::ClientCertificate,
};
use crate::{hash::hash_token, view::AdminPerson};
use http::{HeaderMap, StatusCode};
use proto::{admin::people::AdminRole, grant::TokenHash};

/// What a connection tells about its other end.
#[derive(Clone, Debug)]
pub(super) enum Peer {
    /// It could open the socket, or it is a node of the cluster.
    Known(Caller),
    /// It is connected over TCP.
    Remote(Option<ClientCertificate>),
}

/// The caller of a request to the API. Errors: it is a browser, or proves nothing.
pub(super) fn admit(
    state: &AdminState,
    peer: &Peer,
    headers: &HeaderMap,
) -> Result<Caller, AdminError> {
    if guard::is_browser(headers) {
        return Err((StatusCode::FORBIDDEN, "not for browsers".into()));
    }
    let certificate = match peer {
        Peer::Known(caller) => return Ok(caller.clone()),
        Peer::Remote(certificate) => *certificate,
    };
    let token = guard::bearer(headers).map(hash_token);
    identify(state, token, certificate).ok_or_else(|| {
        let why = match token {
            Some(_) => {
                "this token is not accepted: it must be one of `admin.people`, or the admin token"
            }
            None => "an admin token is needed, or that of one of `admin.people`",
        };
        (StatusCode::UNAUTHORIZED, why.to_owned())
    })
}

/// Whoever has this token and this certificate: a person, or else the admin with all that `admin.tcp` asks for. Comparing
/// hashes tells nothing about a token, wherever they differ.
pub(super) fn identify(
    state: &AdminState,
    token: Option<TokenHash>,
    certificate: Option<ClientCertificate>,
) -> Option<Caller> {
    let shown = certificate.map(|certificate| certificate.sha256);
    let by_token = token.and_then(|_| person(state, |person| person.token == token));
    let by_certificate = || shown.and_then(|_| person(state, |person| person.certificate == shown));
    if let Some(person) = by_token.or_else(by_certificate) {
        return Some(person);
    }
    let tcp = state.tcp.as_ref()?;
    if tcp.token_sha256.is_some() && tcp.token_sha256 != token {
        return None;
    }
    let name = match tcp.tls.as_ref().is_some_and(|tls| tls.client_ca.is_some()) {
        true => {
            let issued = certificate.filter(|certificate| certificate.is_issued)?;
            let digits = issued.sha256.to_string();
            let digits = digits.trim_start_matches("sha256:");
            format!("certificate:{}", digits.get(..16).unwrap_or_default())
        }
        false => tcp.token_sha256.map(|_| "token".to_owned())?,
    };
    Some(Caller {
        name: name.into(),
        role: AdminRole::Admin,
    })
}

/// Whoever was given this name earlier, with the role of this moment; none: the name no longer opens anything.
pub(super) fn named(state: &AdminState, name: &str) -> Option<Caller> {
    match name {
        "local" => Some(Caller::local(None)),
        "token" => identify(state, state.tcp.as_ref()?.token_sha256, None),
        _ => match name.strip_prefix("uid:") {
            Some(uid) => Some(Caller::local(Some(uid.parse().ok()?))),
            None => person(state, |person| *person.name == *name),
        },
    }
}

fn person(state: &AdminState, is_wanted: impl Fn(&AdminPerson) -> bool) -> Option<Caller> {
    let view = state.views.load()?;
    let person = view.admin_people.iter().find(|person| is_wanted(person))?;
    Some(Caller {
        name: person.name.clone(),
        role: person.role,
    })
}
