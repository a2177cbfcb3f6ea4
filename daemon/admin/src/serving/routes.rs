//! From a request to its reply: every call of the admin API and what handles it.

use super::openapi::openapi;
use crate::{
    AdminState,
    callers::people::{self, Peer},
    calls::{limits, stop},
    documents::{
        apply, control, lists,
        reload::reload_files,
        stored::{found, readable},
    },
    nodes::{cluster, show},
    operate::{ChangeError, ChangeResult, audited},
};
use bytes::Bytes;
use daemon_api::{
    caller::Caller,
    error::{AdminError, bad},
    in_process::AnyMessage,
};
use daemon_base::{clock, view::View};
use http::{HeaderValue, Request, Response, StatusCode, header, request::Parts};
use http_body_util::{BodyExt as _, Full, Limited};
use proto::admin::{
    self, AdminCall, EndSession, Failure, Form, GetGrant, GetGrants, GetLimits, GetSessions,
    GetStatus, GetView, Grants, Limits, Reload, Reloaded, Sessions,
    control::{Amend, Apply, Delete, FOLDER_BYTES_MAX, List, Put, Revoke, Rotate, Show},
    members::{
        AcceptClock, Credit, Done, GetCluster, NewToken, OpenWindows, Remove, Reset, Snapshot,
    },
};
use proto_ledger::control::{BODY_BYTES_MAX, Kind};
use serde::Serialize;
use std::{fmt, sync::Arc, time::Duration};
use tokio::time::timeout;

/// Largest body of a request without a document, bytes.
const BODY_BYTES: usize = 4 << 10;
/// How long a body may take.
const BODY_WAIT: Duration = Duration::from_secs(5);

pub(crate) type AdminReply = Response<Full<Bytes>>;

pub(crate) async fn reply<B>(request: Request<B>, state: &AdminState, peer: &Peer) -> AdminReply
where
    B: http_body::Body<Data = Bytes>,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let (head, body) = request.into_parts();
    let caller = &match people::admit(state, peer, &head.headers) {
        Ok(caller) => caller,
        Err(error) => return failure(error),
    };
    let path = head.uri.path();
    let form = admin::form(path);
    let most = match form {
        _ if path == Apply::PATH => FOLDER_BYTES_MAX,
        Some(Form::Document) => BODY_BYTES_MAX,
        Some(Form::Get | Form::Post) | None => BODY_BYTES,
    };
    let body = std::pin::pin!(Limited::new(body, most).collect());
    let body = match timeout(BODY_WAIT, body).await {
        Ok(Ok(body)) => body.to_bytes(),
        _ => {
            let why = format!("a body has at most {most} bytes here and is sent at once");
            return failure((StatusCode::PAYLOAD_TOO_LARGE, why));
        }
    };
    tracing::debug!(by = %caller.name, method = %head.method, path, "admin: request");
    let Some(method) = form.map(Form::method) else {
        return failure((StatusCode::NOT_FOUND, admin::sentences::no_route(path)));
    };
    if head.method != method {
        let mut reply = failure((StatusCode::METHOD_NOT_ALLOWED, format!("use {method}")));
        if let Ok(value) = HeaderValue::from_str(method.as_str()) {
            reply.headers_mut().insert(header::ALLOW, value);
        }
        return reply;
    }
    let replied = route(state, caller, &head, body).await;
    replied.unwrap_or_else(failure)
}

/// A call that the gateway carries out.
trait Handler: AdminCall + Send + 'static {
    /// Checks the caller's role first.
    fn handle(
        self,
        state: &AdminState,
        caller: &Caller,
        document: Bytes,
    ) -> impl Future<Output = Result<Self::Reply, AdminError>>;
}

/// Makes each request a [`Handler`], and `route`, which reads a request as its own type and writes the reply that belongs to it.
macro_rules! handlers {
    ($state:ident, $caller:ident, $body:ident; $($request:ty as $name:pat => $reply:expr;)+) => {
        $(impl Handler for $request {
            #[allow(unused_variables, reason = "not every call needs all three")]
            async fn handle(self, $state: &AdminState, $caller: &Caller, $body: Bytes) -> Result<Self::Reply, AdminError> {
                match Self::FORM {
                    // Pages try to read what they could show.
                    Form::Get => $caller.require(Self::ROLE)?,
                    Form::Post | Form::Document => people::require($state, $caller, Self::ROLE, Self::PATH)?,
                }
                let $name = self;
                let reply: Self::Reply = $reply;
                Ok(reply)
            }
        })+

        /// The same for a request and a reply that stay in this process.
        pub(super) async fn route_typed(state: &AdminState, caller: &Caller, path: &str, request: AnyMessage, body: Bytes) -> Result<AnyMessage, AdminError> {
            match path {
                $(<$request as AdminCall>::PATH if request.is::<$request>() => {
                    let request = request.downcast::<$request>().expect("invariant: it has this type");
                    Ok(Box::new(Box::pin(request.handle(state, caller, body)).await?))
                })+
                path => Err((StatusCode::NOT_FOUND, admin::sentences::no_route(path))),
            }
        }

        async fn route(state: &AdminState, caller: &Caller, head: &Parts, body: Bytes) -> Result<AdminReply, AdminError> {
            match head.uri.path() {
                $(<$request as AdminCall>::PATH => {
                    people::require(state, caller, <$request as AdminCall>::ROLE, head.uri.path())?;
                    let request: $request = read(head, &body)?;
                    Ok(json(&Box::pin(request.handle(state, caller, body)).await?))
                })+
                admin::OPENAPI => Ok(json(&openapi())),
                admin::METRICS => {
                    let kind = "text/plain; version=0.0.4; charset=utf-8";
                    Ok(with_body(kind, state.metrics.render().into_bytes()))
                }
                path => Err((StatusCode::NOT_FOUND, admin::sentences::no_route(path))),
            }
        }
    };
}

async fn end_session(state: &AdminState, caller: &Caller, name: &str) -> Result<Done, AdminError> {
    let change = async {
        let why = "this node holds no session of this name: see `tollgate sessions`";
        match state.sessions.release(name) {
            true => Ok(ChangeResult::plain(Done {})),
            false => Err(ChangeError::refused((StatusCode::NOT_FOUND, why.into()))),
        }
    };
    audited(state, caller, "sessions.end", Some(name), change).await
}

handlers! { state, caller, body;
    GetStatus as _ => show::status(state, stop::list(state)).await;
    GetView as _ => show::view_for(&*active(state)?, caller, clock::now().unix_ms);
    GetGrants as _ => Grants { grants: show::grants(&*active(readable(state)?)?, clock::now().unix_ms) };
    GetGrant as request => found(state, grant(state, &request.id))?;
    admin::people::GetMe as _ => admin::people::Me { name: caller.name.to_string(), role: caller.role };
    admin::people::GetRoles as _ => people::roles(&*active(state)?);
    admin::dashboard::NewLink as request => super::link::link(state, caller, request).await?;
    admin::people::GetPeople as request => crate::people::auth::people(state, active(state)?, request).await?;
    admin::people::GetPerson as request => crate::people::directory::person(state, &*active(state)?, &request.person).await?;
    admin::sign_ins::GetSignIns as request => crate::people::sign_ins::list(state, &*active(state)?, request).await?;
    admin::sign_ins::SignOut as request => crate::people::sign_ins::sign_out(state, caller, &*active(state)?, request).await?;
    admin::sign_ins::Offboard as request => Box::pin(crate::people::offboarding::offboard(state, caller, &*active(state)?, request)).await?;
    admin::people::ExplainToken as request => crate::people::auth::explain(readable(state)?, active(state)?, request, &body).await;
    admin::access::GetAccess as request => crate::people::access::list(readable(state)?, active(state)?, request).await?;
    admin::access::GetGrantPeople as request => crate::people::roster::people_of(state, active(state)?, request).await?;
    admin::access::GetGrantCounters as request => grant_counters(state, caller, &request.grant).await?;
    Reload as _ => reload(state, caller).await?;
    GetSessions as _ => Sessions { sessions: state.sessions.rows() };
    EndSession as request => end_session(state, caller, &request.session).await?;

    GetLimits as query => limits(state, caller, &query).await;
    Credit as request => limits::change::credit(state, caller, request).await?;
    Reset as request => limits::change::reset(state, caller, request).await?;
    OpenWindows as request => limits::change::open_windows(state, caller, request).await?;

    List as request => lists::list(readable(state)?, caller, request.kind);
    admin::control::Search as request => lists::search(readable(state)?, caller, &request);
    Show as request => found(state, resource(state, caller, &request))?;
    Put as request => control::put(state, caller, request, &body).await?;
    Delete as request => control::delete(state, caller, request).await?;
    Apply as request => apply::apply(state, caller, request, &body).await?;
    Rotate as request => control::rotate(state, caller, request).await?;
    Amend as request => control::amend(state, caller, request).await?;
    Revoke as request => control::revoke(state, caller, request).await?;
    admin::control::AwaitControl as request => crate::documents::confirmation::wait(state, &request).await?;

    admin::editor::GetPolicies as _ => crate::documents::policies::list(readable(state)?, &*active(state)?);
    admin::editor::GetPolicy as request => found(state, crate::documents::policies::show(state, &*active(state)?, &request.name))?;
    admin::editor::DraftPolicy as request => crate::documents::policies::draft(state, caller, request).await?;
    admin::editor::TryCall as request => crate::documents::policies::try_call(state, request, body).await?;
    admin::editor::CallAsGrant as request => crate::servers::call_as::call(state, caller, &*active(state)?, request, &body).await?;
    admin::editor::SealSecret as _ => crate::documents::sealed::seal(state, &*active(state)?, &body)?;
    admin::policies::ComparePolicy as request => crate::documents::history::compare(state, caller, request, &body).await?;
    admin::policies::GetHistory as request => crate::documents::history::history(state, request).await?;
    admin::policies::Rollback as request => crate::documents::history::rollback(state, caller, request).await?;

    admin::servers::GetHealth as request => crate::servers::health::health(state, caller, request).await?;
    admin::servers::TestServer as request => crate::servers::health::test(state, caller, request, &body).await?;
    admin::servers::GetTools as request => crate::servers::health::tools(state, caller, request).await?;
    admin::pins::GetChanges as request => crate::servers::pins::changes(state, request).await?;
    admin::pins::AcceptChanges as request => crate::servers::pins::accept(state, caller, request, &body).await?;
    admin::pins::GetSettled as request => crate::servers::pins::settled(state, request).await?;
    admin::pins::SettleTool as request => crate::servers::pins::settle(state, caller, request).await?;
    admin::pins::UnsettleTool as request => crate::servers::pins::unsettle(state, caller, request).await?;

    admin::marks::GetMarks as request => crate::calls::marks::list(state, request).await?;
    admin::marks::ClearMarks as request => crate::calls::marks::clear(state, caller, request).await?;

    admin::connections::GetConnections as request => crate::people::connections::list(state, request).await?;
    admin::connections::ConnectServer as request => crate::people::connections::connect(state, caller, request).await?;
    admin::connections::DisconnectServer as request => crate::people::connections::disconnect(state, caller, request).await?;
    admin::connections::PutSecret as request => crate::people::connections::secret(state, caller, request).await?;
    admin::connections::GetVault as request => crate::documents::sealed::survey(state, &*active(state)?, None, crate::people::connections::vault(state, request).await?).await?;
    admin::connections::ResealVault as request => crate::documents::sealed::survey(state, &*active(state)?, Some(caller), crate::people::connections::reseal(state, caller, request).await?).await?;

    admin::approvals::GetApprovals as request => crate::calls::approvals::list(state, caller, request).await?;
    admin::approvals::GetApproval as request => crate::calls::approvals::show(state, caller, request).await?;
    admin::approvals::GetArguments as request => crate::calls::approvals::arguments(state, caller, &request)?;
    admin::approvals::AnswerApproval as request => crate::calls::approvals::answer(state, caller, &*active(state)?, request).await?;

    admin::stop::GetStops as _ => admin::stop::Stops { stops: stop::list(state) };
    admin::stop::AwaitStops as request => stop::wait(state, request.version).await?;
    admin::stop::GetUncancelled as _ => crate::calls::uncancelled::here(state).await;
    admin::stop::PutStop as request => stop::stop(state, caller, request).await?;
    admin::stop::Resume as request => stop::resume(state, caller, request).await?;

    admin::trail::GetAudit as request => crate::reports::trail::find(state, caller, request).await?;
    admin::trail::GetAuditPart as request => crate::reports::trail::part(state, caller, &request).await?;
    admin::trail::GetUsage as request => crate::reports::trail::usage(state, caller, request).await?;
    admin::usage::GetTotals as request => crate::reports::usage::totals(state, request).await?;

    admin::figures::GetFigures as request => crate::reports::figures::figures(state, caller, request).await?;
    admin::figures::GetStreaks as request => crate::reports::streaks::of_node(state, &request)?;

    GetCluster as _ => cluster::status(state).await;
    NewToken as request => cluster::token(state, caller, request).await?;
    Remove as request => crate::nodes::removals::remove(state, caller, request).await?;
    admin::members::CancelRemoval as request => crate::nodes::removals::cancel(state, caller, request).await?;
    admin::members::Forget as request => crate::nodes::departures::forget(state, caller, request).await?;
    admin::nodes::GetNode as request => crate::nodes::comparison::report(state, request).await;
    admin::members::GetClock as _ => crate::nodes::troubles::clock(state);
    Snapshot as request => cluster::snapshot(state, caller, request).await?;
    AcceptClock as _ => cluster::accept_clock(state, caller).await?;
}

fn read<C: AdminCall>(head: &Parts, body: &[u8]) -> Result<C, AdminError> {
    let unreadable = |error: &dyn fmt::Display| bad(format!("the request cannot be read: {error}"));
    let query = head.uri.query().unwrap_or_default();
    match C::FORM {
        Form::Get | Form::Document => {
            serde_html_form::from_str(query).map_err(|error| unreadable(&error))
        }
        Form::Post if body.is_empty() => {
            serde_json::from_str("{}").map_err(|error| unreadable(&error))
        }
        Form::Post => serde_json::from_slice(body).map_err(|error| unreadable(&error)),
    }
}

async fn limits(state: &AdminState, caller: &Caller, query: &GetLimits) -> Limits {
    let (view, now) = (state.views.load(), clock::now());
    let from = limits::Sources {
        limiter: &state.limiter,
        handle: &state.cluster,
        view: view.as_deref(),
        fleet: Some(state),
    };
    let mut limits = limits::shown(&from, query, now).await;
    if let Some((view, text)) = view.as_ref().zip(query.filter.as_ref())
        && limits.counters.is_empty()
        && view.auth.is_configured()
        && let Ok((person, _)) = crate::people::directory::find(state, view, text).await
    {
        let filter = Some(daemon_core::auth::credentials::person_holder(&person.key()));
        limits = limits::shown(
            &from,
            &GetLimits {
                filter,
                top: query.top,
            },
            now,
        )
        .await;
    }
    if let Some(view) = view.as_ref().filter(|_| limits.ledger) {
        crate::people::directory::name_counters(state, view, &mut limits.counters).await;
        limits::people::name_all(state, view, &mut limits.counters).await;
    }
    if !caller.sees_arguments() {
        show::hide_keys(&mut limits, query.filter.as_deref());
    }
    limits
}

async fn grant_counters(
    state: &AdminState,
    caller: &Caller,
    id: &str,
) -> Result<Limits, AdminError> {
    let mut limits = limits::people::of_grant(state, active(state)?, id).await?;
    if !caller.sees_arguments() {
        show::hide_keys(&mut limits, None);
    }
    Ok(limits)
}

fn resource(
    state: &AdminState,
    caller: &Caller,
    request: &Show,
) -> Result<admin::control::Shown, AdminError> {
    let mut shown = lists::show(state, caller, request)?;
    let view = state.views.load().filter(|_| request.kind == Kind::Server);
    shown.grants = view.map(|view| crate::people::access::grants_with(&view, &request.name));
    Ok(shown)
}

fn grant(state: &AdminState, id: &str) -> Result<admin::Grant, AdminError> {
    let found = show::grant(&*active(state)?, id, clock::now().unix_ms);
    found.ok_or_else(|| lists::not_found(Kind::Grant, id))
}

fn active(state: &AdminState) -> Result<Arc<View>, AdminError> {
    let missing = || {
        (
            StatusCode::SERVICE_UNAVAILABLE,
            "the configuration is not active yet".into(),
        )
    };
    state.views.load().ok_or_else(missing)
}

async fn reload(state: &AdminState, caller: &Caller) -> Result<Reloaded, AdminError> {
    let change = async {
        match reload_files(state).await {
            Ok(reloaded) => Ok(ChangeResult::plain(reloaded)),
            Err(error) if error.0 == StatusCode::GATEWAY_TIMEOUT => Err(ChangeError {
                outcome: "unknown",
                error,
            }),
            Err(error) => Err(ChangeError::refused(error)),
        }
    };
    audited(state, caller, "reload", None, change).await
}

fn failure((status, error): AdminError) -> AdminReply {
    let mut reply = json(&Failure { error });
    *reply.status_mut() = status;
    if status == StatusCode::UNAUTHORIZED {
        let challenge = HeaderValue::from_static("Bearer");
        reply
            .headers_mut()
            .insert(header::WWW_AUTHENTICATE, challenge);
    }
    reply
}

fn json(value: &impl Serialize) -> AdminReply {
    let body = serde_json::to_vec(value)
        .expect("invariant: plain structs of texts and integers are written to memory");
    with_body("application/json", body)
}

fn with_body(kind: &'static str, body: Vec<u8>) -> AdminReply {
    let mut reply = Response::new(Full::new(body.into()));
    let headers = reply.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    reply
}
