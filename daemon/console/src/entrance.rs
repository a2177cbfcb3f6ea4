//! Signing in and out, and the pages for somebody who is not signed in.

use super::{
    Console, Failure, Visit,
    guard::{self, Listener},
    layout,
    session::{Credential, Renewal, Session},
    ui::{
        self,
        field::{Field, Problems, hidden},
    },
};
use axum::{
    body::Body,
    response::{AppendHeaders, IntoResponse as _, Response},
};
use daemon_api::{Api, browser::Browser};
use daemon_base::{clock, sign_in::SignInError, tasks::spawn_local};
use http::{StatusCode, header, request::Parts};
use maud::{Markup, html};
use serde::Deserialize;
use std::sync::Arc;

/// Where a browser leaves for the identity provider, and where it comes back.
pub(super) const DEPARTURE: &str = "/sign-in/account";
pub(super) const ARRIVAL: &str = "/sign-in/callback";
/// Longest page to go on to afterwards, bytes.
const NEXT_BYTES: usize = 300;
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
    api: &Api,
    listener: &Listener,
    head: &Parts,
) -> Result<Response, Failure> {
    let claim: Claim =
        serde_html_form::from_str(head.uri.query().unwrap_or_default()).unwrap_or_default();
    let by = match listener {
        Listener::Loopback(_) => console.loopback.redeem(&claim.code),
        Listener::Tcp(_) => None,
    };
    let Some(session) = by.and_then(|by| begin(api, listener, Credential::Name(by))) else {
        count_attempt(console, listener)?;
        return Err(Failure::forbidden(
            "This link was used already, or is older than a minute. `tollgate dashboard` prints a new one.",
        ));
    };
    let response = admit(console, listener, &session, "");
    Ok(match guard::is_from_elsewhere(&head.headers) {
        true => by_own_page(response),
        false => response,
    })
}

/// Turns a redirect into a page that moves on. A browser keeps the cookie back from a redirect that another site has begun.
fn by_own_page(redirect: Response) -> Response {
    let mut headers = redirect.into_parts().0.headers;
    let location = headers.remove(header::LOCATION);
    let location = location
        .as_ref()
        .and_then(|value| value.to_str().ok())
        .unwrap_or("/");
    let page = layout::alone(
        "Signed in",
        html! { a.button.primary href=(location) { "Open the dashboard" } },
    );
    (
        headers,
        [(header::REFRESH, format!("0; url={location}"))],
        layout::html(page),
    )
        .into_response()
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
            "To sign in here, run `tollgate dashboard` and open the link that it prints.",
        ));
    }
    let form = guard::read(body, guard::SIGN_IN_BYTES).await?;
    let claim: Claim = serde_html_form::from_bytes(&form).unwrap_or_default();
    // Counted first: beyond the bound a right guess must look like a wrong one.
    count_attempt(console, listener)?;
    let credential = Credential::Token(claim.token.trim().to_owned());
    if let Some(session) = begin(api, listener, credential) {
        console.attempts.take_back(&listener.source());
        return Ok(admit(console, listener, &session, &claim.next));
    }
    let mut problems = Problems::default();
    problems.add(
        "token",
        "This token is not known. Use your personal token for the dashboard or the admin token, and not an agent's token.",
    );
    Ok(page(
        StatusCode::FORBIDDEN,
        "Sign in",
        token_form(api, listener, &claim.next, &problems),
    ))
}

/// Both ends of a sign-in at the identity provider.
pub(super) async fn with_account(
    console: Arc<Console>,
    api: Api,
    listener: Listener,
    origin: String,
    head: Parts,
) -> Result<Response, Failure> {
    count_attempt(&console, &listener)?;
    // The client that asks the provider belongs to this thread.
    let answered = spawn_local(async move {
        let gateway = api.gateway().ok_or(SignInError::NotConfigured)?;
        let (redirect_uri, query) = (origin + ARRIVAL, head.uri.query().unwrap_or_default());
        let response = if head.uri.path() == DEPARTURE {
            let claim: Claim = serde_html_form::from_str(query).unwrap_or_default();
            let next = short_page(&claim.next);
            let departure = gateway.begin(&redirect_uri, next).await?;
            let headers = [
                (header::SET_COOKIE, departure.set_cookie),
                (header::LOCATION, departure.location),
            ];
            (StatusCode::SEE_OTHER, headers).into_response()
        } else {
            let cookies = head
                .headers
                .get(header::COOKIE)
                .map(|value| String::from_utf8_lossy(value.as_bytes()));
            let cookies = cookies.unwrap_or_default();
            let signed_in = gateway
                .finish(&redirect_uri, query, &cookies, listener.source())
                .await;
            let signed_in = signed_in.inspect_err(|_| api.note_sign_in(None, listener.source()))?;
            let mut account = signed_in.account;
            let remark = account.remark();
            let mut next = signed_in.carried;
            let mut kept = None;
            if let Ok(renewal) = serde_json::from_str::<Renewal>(&next) {
                next = renewal.next;
                let is_same = account.go_on_with(renewal.account);
                kept = is_same.then_some((renewal.id, renewal.form_token, renewal.until_ms));
            }
            let session = begin(&api, &listener, Credential::Account(account.clone()));
            let mut session = session.ok_or_else(|| {
                SignInError::Refused("the configuration has just changed: sign in again".into())
            })?;
            if let Some(kept) = kept {
                (session.id, session.form_token, session.until_ms) = kept;
            }
            gateway
                .note_session(&signed_in.identity, &account, session.until_ms)
                .await;
            if let Some(remark) = remark {
                console
                    .sessions
                    .leave_notice(&session, ui::Tone::Warn, remark.into());
            }
            let admitted = admit(&console, &listener, &session, &next);
            (
                AppendHeaders([(header::SET_COOKIE, signed_in.set_cookie)]),
                by_own_page(admitted),
            )
                .into_response()
        };
        console.attempts.take_back(&listener.source());
        Ok::<_, SignInError>(response)
    });
    match answered.await {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(error @ SignInError::Unavailable(_))) => {
            Err(Failure::new(StatusCode::BAD_GATEWAY, error.to_string()))
        }
        Ok(Err(error)) => Err(Failure::forbidden(error.to_string())),
        Err(_) => Err(Failure::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "The sign-in failed.",
        )),
    }
}

/// A page of the dashboard that can be carried through the provider, or else the first one.
pub(super) fn short_page(next: &str) -> &str {
    if next.len() <= NEXT_BYTES {
        own_page(next)
    } else {
        ""
    }
}

/// Sends a session whose claims are too old through the provider. `form` is what a browser has
/// posted: the reply keeps it, to be sent again after a sign-in in another tab.
pub(super) async fn renew(
    api: Api,
    origin: String,
    renewal: Renewal,
    base: &str,
    form: Option<(&str, &[u8])>,
) -> Result<Response, Failure> {
    if let Some((action, form)) = form {
        let body = html! {
            p.muted { "Nothing was done yet, because the dashboard checks your account every hour. What you have typed is kept here." }
            a.button.primary href=(base) target="_blank" { "1. Confirm your sign-in in a new tab" }
            form.stack method="post" action=(action) {
                @for (name, value) in url::form_urlencoded::parse(form) { (hidden(&name, &value)) }
                button.button { "2. Send the form again" }
            }
        };
        return Ok(page(StatusCode::FORBIDDEN, "Confirm your sign-in", body));
    }
    let carried = serde_json::json!(renewal).to_string();
    let departure = spawn_local(async move {
        let gateway = api.gateway().ok_or(SignInError::NotConfigured)?;
        gateway.begin(&(origin + ARRIVAL), &carried).await
    });
    let departure = departure.await.unwrap_or(Err(SignInError::Stale));
    let departure = departure.map_err(|error| {
        let why = format!("{error}. The admin token and `tollgate dashboard` work without it.");
        Failure::new(StatusCode::BAD_GATEWAY, why)
    })?;
    // A redirect would break the policy for forms, if a form has led here.
    let body =
        html! { a.button.primary href=(departure.location) { "Go on to your company's sign-in" } };
    let headers = [
        (header::SET_COOKIE, departure.set_cookie),
        (header::REFRESH, format!("0; url={}", departure.location)),
    ];
    Ok((
        headers,
        page(StatusCode::FORBIDDEN, "Confirm your sign-in", body),
    )
        .into_response())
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

/// A session for whoever this credential proves.
fn begin(api: &Api, listener: &Listener, credential: Credential) -> Option<Session> {
    let caller = credential.caller(api, listener.browser());
    api.note_sign_in(caller.as_ref(), listener.source());
    Some(Session::new(credential, &caller?))
}

fn admit(console: &Console, listener: &Listener, session: &Session, next: &str) -> Response {
    let is_tls = listener.is_tls();
    let sealed = console.sessions.seal(session, listener.name());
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
    let cookie = [(header::SET_COOKIE, visit.session.cookie("", visit.is_tls))];
    // The session of a link opens only on the listener that made it.
    let is_of_link = matches!(visit.session.credential, Credential::Name(_));
    let is_stored = async {
        let account = match &visit.session.credential {
            Credential::Account(account) => Some(account),
            Credential::Name(_) | Credential::Token(_) => None,
        };
        match visit.api.gateway() {
            Some(gateway) => {
                gateway
                    .sign_out(&visit.caller, &visit.session.id, account)
                    .await
            }
            None => false,
        }
    };
    if is_of_link || is_stored.await {
        return (StatusCode::SEE_OTHER, cookie, [(header::LOCATION, "/")]).into_response();
    }
    let failure = Failure::new(
        StatusCode::SERVICE_UNAVAILABLE,
        "This browser is signed out, but the cluster has not confirmed that. A copy of its cookie \
         may still work on other nodes, and here after a restart.",
    );
    (cookie, refusal(&failure)).into_response()
}

/// What somebody gets who is not signed in.
pub(super) fn welcome(api: &Api, listener: &Listener, head: &Parts, next: &str) -> Response {
    let body = html! {
        @match listener {
            Listener::Loopback(_) => {
                p.muted { "Run this" @if api.has_gateway() { " on the gateway's machine" } ", and open the link that it prints." }
                (ui::code("command", "Terminal", "tollgate dashboard"))
            }
            Listener::Tcp(_) => (token_form(api, listener, next, &Problems::default())),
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

fn token_form(api: &Api, listener: &Listener, next: &str, problems: &Problems) -> Markup {
    let hint = match listener.browser().is_some_and(Browser::has_certificate) {
        true => "Leave it empty to sign in with your certificate.",
        false => "Your personal token from an administrator of the gateway, or the admin token.",
    };
    html! {
        @if api.offers_accounts() {
            @let query = serde_html_form::to_string([("next", own_page(next))]).unwrap_or_default();
            a.button.primary href={ (DEPARTURE) "?" (query) } { "Sign in with your company's account" }
        }
        form.stack method="post" action="/sign-in" {
            (hidden("next", own_page(next)))
            (Field::new("token", "Token", "").password().hint(hint).problems(problems))
            button.button.primary[!api.offers_accounts()] { "Sign in" }
        }
    }
}

/// A request that the guard does not let through.
pub(super) fn refusal(failure: &Failure) -> Response {
    page(
        failure.status,
        failure.title(),
        html! { p.muted #refusal { (ui::message(&failure.message)) } a.button href="/" { "Go to the first page" } },
    )
}

fn page(status: StatusCode, title: &str, body: Markup) -> Response {
    (status, layout::html(layout::alone(title, body))).into_response()
}
