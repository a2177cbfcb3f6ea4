//! Signing in and out, and the pages for somebody who is not signed in.

use super::{
    Console, Failure, Visit,
    guard::{self, Listener},
    layout,
    session::{Credential, Session},
    ui::{
        self,
        field::{Field, Problems, hidden},
    },
};
use crate::{admin::Api, clock};
use axum::{
    body::Body,
    response::{IntoResponse as _, Response},
};
use http::{StatusCode, header, request::Parts};
use maud::{Markup, html};
use serde::Deserialize;

/// Wrong tokens and links of one address in a minute.
const ATTEMPTS_MAX: usize = 10;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Claim {
    code: String,
    token: String,
    /// The page that was asked for, below the base path.
    next: String,
}

/// Follows a link of `tollgate dashboard`.
pub(super) fn enter(
    console: &Console,
    listener: &Listener,
    head: &Parts,
) -> Result<Response, Failure> {
    let claim: Claim =
        serde_html_form::from_str(head.uri.query().unwrap_or_default()).unwrap_or_default();
    let by = match listener {
        Listener::Loopback(_) => console.loopback.redeem(&claim.code),
        Listener::Tcp(_) => None,
    };
    let Some(by) = by else {
        count_attempt(console, listener)?;
        return Err(Failure::forbidden(
            "This link was used already, or is older than a minute. `tollgate dashboard` prints a new one.",
        ));
    };
    let mut response = admit(console, listener, Credential::Name(by), "");
    // After a redirect from another site's page, a browser would keep the cookie back.
    if guard::is_from_elsewhere(&head.headers) {
        *response.status_mut() = StatusCode::OK;
        if let Some(location) = response.headers_mut().remove(header::LOCATION) {
            let location = location.to_str().unwrap_or_default();
            let page = layout::alone(
                "Signed in",
                html! { a.button.primary href=(location) { "Open the dashboard" } },
            );
            return Ok((response.headers().clone(), layout::html(page)).into_response());
        }
    }
    Ok(response)
}

/// Takes a person's token, on `admin.tcp`.
pub(super) async fn sign_in(
    console: &Console,
    api: &Api,
    listener: &Listener,
    body: Body,
) -> Result<Response, Failure> {
    if listener.browser().is_none() {
        return Err(Failure::missing(
            "Here only a link of `tollgate dashboard` signs in.",
        ));
    }
    let form = guard::read(body, guard::SIGN_IN_BYTES).await?;
    let claim: Claim = serde_html_form::from_bytes(&form).unwrap_or_default();
    // Counted first: beyond the bound a right guess must look like a wrong one.
    count_attempt(console, listener)?;
    let credential = Credential::Token(claim.token.trim().to_owned());
    if credential.caller(api).is_some() {
        console.attempts.take_back(&listener.source());
        return Ok(admit(console, listener, credential, &claim.next));
    }
    let mut problems = Problems::default();
    problems.add(
        "token",
        "This token is not known. It must be one of `admin.people`, or the admin token.",
    );
    Ok(page(
        StatusCode::FORBIDDEN,
        "Sign in",
        token_form(&claim.next, &problems),
    ))
}

fn count_attempt(console: &Console, listener: &Listener) -> Result<(), Failure> {
    match console.attempts.count(&listener.source(), clock::now()) > ATTEMPTS_MAX {
        true => Err(Failure::new(
            StatusCode::TOO_MANY_REQUESTS,
            "There were too many wrong attempts from your address: try again in a minute.",
        )),
        false => Ok(()),
    }
}

fn admit(console: &Console, listener: &Listener, credential: Credential, next: &str) -> Response {
    let (session, is_tls) = (Session::new(credential), listener.is_tls());
    let sealed = console.sessions.seal(&session, listener.name());
    let headers = [
        (header::SET_COOKIE, session.cookie(&sealed, is_tls)),
        (header::LOCATION, session.base(is_tls) + own_page(next)),
    ];
    (StatusCode::SEE_OTHER, headers).into_response()
}

/// A page below the base path, or else the first one. After a slash, a second one would name another host.
pub(super) fn own_page(next: &str) -> &str {
    let begins_well = next.starts_with(|c: char| c.is_ascii_lowercase());
    match begins_well && next.bytes().all(|byte| byte.is_ascii_graphic()) {
        true => next,
        false => "",
    }
}

pub(super) async fn sign_out(visit: Visit) -> Response {
    visit.console.sessions.end(&visit.session);
    let headers = [
        (header::SET_COOKIE, visit.session.cookie("", visit.is_tls)),
        (header::LOCATION, "/".to_owned()),
    ];
    (StatusCode::SEE_OTHER, headers).into_response()
}

/// What somebody gets who is not signed in.
pub(super) fn welcome(listener: &Listener, head: &Parts, next: &str) -> Response {
    let body = html! {
        @match listener {
            Listener::Loopback(_) => {
                p.muted { "Run this on the gateway's machine, and open the link that it prints." }
                (ui::code("command", "Terminal", "tollgate dashboard"))
            }
            Listener::Tcp(_) => (token_form(next, &Problems::default())),
        }
        // A browser sends no cookie with a link from a chat or a mail, but with the next one.
        @if guard::is_from_elsewhere(&head.headers) && listener.is_tls() {
            p.muted { "Signed in already? " a href={ "/" (own_page(next)) } { "Continue" } }
        }
    };
    let status = match head.uri.path() {
        "/" => StatusCode::OK,
        _ => StatusCode::FORBIDDEN,
    };
    page(status, "Sign in", body)
}

fn token_form(next: &str, problems: &Problems) -> Markup {
    let hint = "Your own token of `admin.people`, or the admin token.";
    html! {
        form.stack method="post" action="/sign-in" {
            (hidden("next", own_page(next)))
            (Field::new("token", "Token", "").password().hint(hint).problems(problems))
            button.button.primary { "Sign in" }
        }
    }
}

/// A request that the guard does not let through.
pub(super) fn refusal(failure: &Failure) -> Response {
    page(
        failure.status,
        failure.title(),
        html! { p.muted { (ui::message(&failure.message)) } },
    )
}

fn page(status: StatusCode, title: &str, body: Markup) -> Response {
    (status, layout::html(layout::alone(title, body))).into_response()
}
