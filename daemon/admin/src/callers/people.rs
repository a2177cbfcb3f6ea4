//! Who is behind a request. People are looked up each time, so that a reload takes effect at once.

use crate::AdminState;
use daemon_api::{
    browser::ClientCertificate,
    caller::{self, Caller},
    error::AdminError,
};
use daemon_base::{hash::hash_token, view::AdminPerson};
use http::{HeaderMap, StatusCode};
use proto::{admin::people::AdminRole, grant::TokenHash};

/// What a connection tells about its other end.
#[derive(Clone, Debug)]
pub(crate) enum Peer {
    /// It could open the socket, or it is a node of the cluster.
    Known(Caller),
    /// It is connected over TCP.
    Remote(Option<ClientCertificate>),
}

/// The caller of a request to the API. Errors: it is a browser, or proves nothing.
pub(crate) fn admit(
    state: &AdminState,
    peer: &Peer,
    headers: &HeaderMap,
) -> Result<Caller, AdminError> {
    if caller::is_browser(headers) {
        return Err((StatusCode::FORBIDDEN, "not for browsers".into()));
    }
    let certificate = match peer {
        Peer::Known(caller) => return Ok(caller.clone().asking_with(headers)),
        Peer::Remote(certificate) => *certificate,
    };
    let token = caller::bearer(headers).map(hash_token);
    identify(state, token, certificate).ok_or_else(|| {
        let is_listed = |person: &AdminPerson| {
            token.is_some() && person.token == token
                || certificate.is_some_and(|shown| person.certificate == Some(shown.sha256))
        };
        let is_revoked = state.views.load().is_some_and(|view| {
            let mut listed = view.admin_people.iter().filter(|person| is_listed(person));
            listed.any(|person| state.views.is_entry_revoked(&view, &person.name, None))
        });
        let why = match token {
            _ if is_revoked => "your account is revoked, and with it your role in `admin.people`",
            Some(_) => {
                "this token is not accepted: it must be one of `admin.people`, or the admin token"
            }
            None if certificate.is_some() => "this certificate has no role: list it in `admin.people`, send a token with it, or set `admin.tcp.tls.client_ca_role`",
None => "an admin token is needed, or that of one of `admin.people`",
        };
        (StatusCode::UNAUTHORIZED, why.to_owned())
    })
}

/// Whoever has this token and this certificate. The role is the highest that any of them proves, so that nobody gains a role
/// when one of their proofs is withdrawn. Comparing hashes tells nothing about a token, wherever they differ.
pub(crate) fn identify(
    state: &AdminState,
    token: Option<TokenHash>,
    certificate: Option<ClientCertificate>,
) -> Option<Caller> {
    let view = state.views.load()?;
    let access = view.admin_access.as_ref()?;
    let shown = certificate.map(|certificate| certificate.sha256);
    let mut people = view.admin_people.iter();
    let by_token = token.and_then(|_| people.clone().find(|person| person.token == token));
    let by_certificate = shown.and_then(|_| people.find(|person| person.certificate == shown));
    if by_token
        .iter()
        .chain(&by_certificate)
        .any(|person| state.views.is_entry_revoked(&view, &person.name, None))
    {
        return None;
    }
    let has_admin_token = token.is_some() && token == access.token;
    let knows_tokens = access.has_people || access.token.is_some();
    if token.is_some() && knows_tokens && by_token.is_none() && !has_admin_token {
        return None;
    }
    let issued = certificate.filter(|certificate| {
        certificate.authority.is_some() && certificate.authority == access.authority
    });
    let is_admin = has_admin_token && (issued.is_some() || !access.needs_certificate());
    let of_people = by_token
        .iter()
        .chain(&by_certificate)
        .map(|person| person.role);
    let of_authority = issued.and(access.certificate_role);
    let role = of_people
        .chain(of_authority)
        .chain(is_admin.then_some(AdminRole::Admin))
        .max()?;
    let name = match (by_token.or(by_certificate), issued) {
        (Some(person), _) => person.name.to_string(),
        (None, Some(issued)) => {
            let digits = issued.sha256.to_string();
            format!("certificate:{:.16}", digits.trim_start_matches("sha256:"))
        }
        (None, None) => "token".to_owned(),
    };
    Some(Caller::new(name, role))
}

/// Like [`Caller::require`], and records a refusal.
pub(crate) fn require(
    state: &AdminState,
    caller: &Caller,
    role: AdminRole,
    path: &str,
) -> Result<(), AdminError> {
    caller.require(role).inspect_err(|(status, _)| {
        let mut rejection = proto::audit::Rejection::new(
            daemon_base::clock::now().unix_ms,
            "admin_role",
            None,
            path,
            status.as_u16(),
        );
        rejection.by = Some(caller.name.to_string());
        state.audit.count_rejection(rejection);
    })
}

pub(crate) fn roles(view: &daemon_base::view::View) -> proto::admin::people::Roles {
    let people = view
        .admin_people
        .iter()
        .map(|person| proto::admin::people::Me {
            name: person.name.to_string(),
            role: person.role,
        });
    proto::admin::people::Roles {
        people: people.collect(),
    }
}
