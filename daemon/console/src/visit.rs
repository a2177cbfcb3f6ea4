//! What a screen gets: one request of a person who is signed in, and the way to the admin API as that person.

use super::{
    Console, Page, Section,
    entrance::own_page,
    guard::FORM_TOKEN,
    session::Session,
    ui::{self, Icon, Tone, field::hidden},
    zone::ReaderZone,
};
use axum::{
    extract::FromRequestParts,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use daemon_api::{Api, caller::Caller, error::AdminError, local::LocalRules};
use http::{StatusCode, header, request::Parts, uri::Authority};
use maud::{Markup, html};
use proto::admin::{AdminCall, control::Put};
use serde::de::DeserializeOwned;
use std::{borrow::Cow, ops::Deref, sync::Arc};
use url::form_urlencoded;

/// What a handler returns: `Ok(page.into())`, [`Visit::done`], or a failure through `?`.
pub type Reply = Result<Response, Failure>;

/// The one argument of a handler.
#[derive(Clone)]
pub struct Visit(Arc<VisitData>);

pub struct VisitData {
    pub(super) console: Arc<Console>,
    pub(super) api: Api,
    pub(super) session: Session,
    pub(super) caller: Caller,
    pub(super) host: Authority,
    pub(super) is_tls: bool,
    /// Ends with a slash.
    pub(super) base: String,
    /// The path and query below the base.
    pub(super) here: String,
    /// Whether the script asks for a page that it shows already.
    pub(super) is_refresh: bool,
    pub(super) is_form: bool,
    pub(super) zone: ReaderZone,
    /// The body of a POST, whose token was checked.
    pub(super) form: Bytes,
}

impl Deref for Visit {
    type Target = VisitData;

    fn deref(&self) -> &VisitData {
        &self.0
    }
}

impl<S: Sync> FromRequestParts<S> for Visit {
    type Rejection = StatusCode;

    async fn from_request_parts(head: &mut Parts, _: &S) -> Result<Self, StatusCode> {
        head.extensions.remove().ok_or(StatusCode::FORBIDDEN)
    }
}

impl Visit {
    pub(super) fn new(data: VisitData) -> Self {
        Self(Arc::new(data))
    }

    /// Makes an admin call as this person.
    pub async fn call<C: AdminCall<Reply: Send + 'static> + Send + 'static>(
        &self,
        request: C,
    ) -> Result<C::Reply, Failure> {
        self.call_with(request, Bytes::new()).await
    }

    /// The same with a document.
    pub async fn call_with<C: AdminCall<Reply: Send + 'static> + Send + 'static>(
        &self,
        request: C,
        document: impl Into<Bytes>,
    ) -> Result<C::Reply, Failure> {
        let reply = self
            .api
            .call_with(&self.caller, request, document.into())
            .await;
        reply.map_err(|(status, message)| Failure { status, message })
    }

    /// Asks for something that only a machine without a gateway has.
    pub(super) async fn local<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn LocalRules) -> Result<T, AdminError> + Send + 'static,
    ) -> Result<T, Failure> {
        let reply = self.api.with_rules(work).await;
        reply.map_err(|(status, message)| Failure { status, message })
    }

    /// A person's name for this reader. Whoever has come by a link is only known by a user id.
    pub(super) fn name_of<'n>(&self, name: &'n str) -> Cow<'n, str> {
        let is_user_id = name == "local" || name.starts_with("uid:");
        ui::text(if !is_user_id {
            name
        } else if name == &*self.caller.name {
            "You"
        } else {
            "a local admin"
        })
    }

    /// Whether the person's role allows this call. What it does not allow is not offered.
    pub fn may<C: AdminCall>(&self) -> bool {
        self.caller.role >= C::ROLE && self.api.offers(C::PATH)
    }

    /// Whether servers, policies and grants can be added. Without a gateway, `tollgate protect` does that.
    pub fn may_add(&self) -> bool {
        self.may::<Put>() && self.api.has_gateway()
    }

    /// For the page of a form that would be refused in the end.
    pub fn require<C: AdminCall>(&self) -> Result<(), Failure> {
        match self.may::<C>() {
            true => Ok(()),
            false => Err(Failure::forbidden(format!(
                "This needs the role {}.",
                C::ROLE.as_str()
            ))),
        }
    }

    /// The address of a page such as `servers/new`.
    pub fn url(&self, path: &str) -> String {
        format!("{}{path}", self.base)
    }

    /// The same with a query. Empty values are left out.
    pub fn url_with(&self, path: &str, query: &[(&str, &str)]) -> String {
        let given = query.iter().filter(|(_, value)| !value.is_empty());
        match form_urlencoded::Serializer::new(String::new())
            .extend_pairs(given)
            .finish()
        {
            query if query.is_empty() => self.url(path),
            query => format!("{}{path}?{query}", self.base),
        }
    }

    /// The address of this page with another value of one parameter.
    pub fn here_with(&self, name: &str, value: &str) -> String {
        self.query_at(self.parts().0, &[(name, value)])
    }

    /// The address of a page with this page's query, in which some values are replaced. Links and
    /// exports that are made so lose no part of a filter.
    pub fn query_at(&self, path: &str, changes: &[(&str, &str)]) -> String {
        let others: Vec<_> = form_urlencoded::parse(self.parts().1.as_bytes())
            .filter(|(key, _)| changes.iter().all(|(name, _)| key != name))
            .collect();
        let others = others.iter().map(|(key, value)| (&**key, &**value));
        let query: Vec<_> = others.chain(changes.iter().copied()).collect();
        self.url_with(path, &query)
    }

    pub(super) fn parts(&self) -> (&str, &str) {
        self.here.split_once('?').unwrap_or((&self.here, ""))
    }

    pub fn query<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        serde_html_form::from_str(self.parts().1).map_err(|error| {
            Failure::new(
                StatusCode::BAD_REQUEST,
                format!("The address cannot be read: {error}."),
            )
        })
    }

    /// The form that was sent. Its fields are best read as texts, so that a wrong one can be shown again.
    pub fn form<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        serde_html_form::from_bytes(&self.form).map_err(|error| {
            Failure::new(
                StatusCode::BAD_REQUEST,
                format!("The form cannot be read: {error}."),
            )
        })
    }

    /// The hidden field without which no POST is accepted.
    pub fn token(&self) -> Markup {
        hidden(FORM_TOKEN, &self.session.form_token)
    }

    /// The hidden field that [`Visit::go_back`] follows.
    pub fn return_here(&self) -> Markup {
        let page = if self.is_form { "" } else { self.here.as_str() };
        hidden("return", page)
    }

    /// A form that is one button, for a handler that ends with [`Visit::go_back`].
    pub fn button(&self, path: &str, label: Markup) -> Markup {
        html! {
            form method="post" action=(self.url(path)) data-in-place {
                (self.token()) (self.return_here()) button.button { (label) }
            }
        }
    }

    /// The address of the page that the form was on.
    pub(super) fn return_url(&self) -> String {
        let page = form_urlencoded::parse(&self.form).find(|(name, _)| name == "return");
        self.url(own_page(&page.unwrap_or_default().1))
    }

    /// Returns to the page that the form was on, which says what was done, or why not.
    pub fn go_back(&self, done: Result<String, Failure>) -> Reply {
        let url = self.return_url();
        match done {
            Ok(sentence) => self.done(&url, sentence),
            Err(failure) if failure.status == StatusCode::FORBIDDEN => Err(failure),
            Err(failure) => self.redirect(&url, Tone::Bad, failure.message),
        }
    }

    /// Sends the browser to a page, which then says that this was done.
    pub fn done(&self, url: &str, sentence: impl Into<String>) -> Reply {
        self.redirect(url, Tone::Good, sentence)
    }

    /// The same in any tone. Only [`Tone::Good`] disappears by itself.
    pub fn redirect(&self, url: &str, tone: Tone, sentence: impl Into<String>) -> Reply {
        self.console
            .sessions
            .leave_notice(&self.session, tone, sentence.into());
        Ok((StatusCode::SEE_OTHER, [(header::LOCATION, url)]).into_response())
    }
}

/// Why a page cannot be shown, or a form was refused.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    pub status: StatusCode,
    pub message: String,
}

impl Failure {
    pub fn new(status: StatusCode, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { status, message }
    }

    pub fn missing(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    pub fn forbidden(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, message)
    }

    pub(super) fn title(&self) -> &'static str {
        match self.status {
            StatusCode::NOT_FOUND => "Not found",
            StatusCode::FORBIDDEN => "Not allowed",
            StatusCode::TOO_MANY_REQUESTS => "Too many attempts",
            status if status.is_client_error() => "That did not work",
            _ => "The gateway cannot answer",
        }
    }

    /// Stands in the place of one part of a page, whose other parts are shown.
    pub fn part(&self) -> Markup {
        html! { div.pad { (ui::notice(Tone::Warn, ui::message(&self.message))) } }
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let advice = ui::empty(Icon::Alert, "Nothing to show here", &self.message, html! {});
        let page = Page::new(Section::None, self.title(), html! { div.card { (advice) } });
        let page = page.status(self.status);
        // A page that is fetched again comes back by itself when the gateway does.
        match self.status.is_server_error() {
            true => page.live(3_000).into(),
            false => page.into(),
        }
    }
}
