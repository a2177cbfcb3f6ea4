//! The front for one call that comes from the admin API. It has a session of its own, and passes the same stages as any other.

use super::one_stream::{self, ReplyPart, ReplyReader, in_session};
use crate::{
    gateway::{
        call::Request,
        caller::identify,
        merge,
        reply::body::ResponseBody,
        request::{
            account,
            context::RequestContext,
            record::Recorder,
            state::{SharedState, Worker},
        },
    },
    servers::upstream::Upstreams,
};
use daemon_base::{clock, net::http_io::Response, tasks::spawn_local, view::Credential};
use futures_util::future::LocalBoxFuture;
use http::Method;
use proto::{grant::TokenHash, http1::FieldName, mcp};
use proto_ledger::id::RequestId;
use serde_json::{Value, json};
use std::{rc::Rc, sync::Arc, time::Duration};
use tokio::time::timeout_at;

/// The dashboard waits a minute for a page.
const RESPONSE_WAIT: Duration = Duration::from_secs(50);
const ID: &str = "1";

/// A JSON-RPC response, and the id that its request has in the audit trail.
type Answer = (Vec<u8>, RequestId);

/// Returns the response to a `tools/call` with these `params`, or why there is none.
///
/// The box keeps the caller's crate from compiling the stages a second time.
pub fn call_once(
    shared: Arc<SharedState>,
    token: TokenHash,
    server: String,
    params: String,
) -> LocalBoxFuture<'static, Result<Answer, String>> {
    Box::pin(call_in_own_session(shared, token, server, params))
}

async fn call_in_own_session(
    shared: Arc<SharedState>,
    token: TokenHash,
    server: String,
    params: String,
) -> Result<Answer, String> {
    let caller = identify::without_request(&shared, Credential::Token(token), &server)
        .ok_or("the grant may not use this server")?;
    let upstreams = Upstreams {
        http: Rc::default(),
        stdio: shared.stdio.clone(),
        credentials: shared.credentials.clone(),
    };
    let worker = Worker::new(shared, upstreams);
    let deadline = clock::tokio_instant() + RESPONSE_WAIT;
    let mut session = None;
    let exchange = async {
        let greeting = json!({ "protocolVersion": mcp::LEGACY[0], "capabilities": {}, "clientInfo": mcp::own_info() });
        let mut context = in_session(&caller, None);
        let (reply, _) = post(
            &worker,
            &mut context,
            mcp::request(ID, "initialize", &greeting),
        )
        .await;
        session = reply
            .headers
            .get(FieldName::McpSessionId)
            .map(str::to_owned);
        let unsent =
            |why: &str| format!("the call was not sent, because no session could be opened: {why}");
        let greeted = response(&worker, &context, reply).await;
        let greeted = greeted.map_err(|why| unsent(&why))?;
        if session.is_none() {
            let refusal: Value = serde_json::from_slice(&greeted).unwrap_or_default();
            return Err(unsent(
                refusal["error"]["message"]
                    .as_str()
                    .unwrap_or("it was refused"),
            ));
        }
        let initialized = mcp::notification("notifications/initialized", &json!({}));
        post(
            &worker,
            &mut in_session(&caller, session.as_deref()),
            initialized,
        )
        .await;
        let call =
            format!(r#"{{"jsonrpc":"2.0","id":{ID},"method":"tools/call","params":{params}}}"#);
        let mut context = in_session(&caller, session.as_deref());
        let (reply, request) = post(&worker, &mut context, call.into_bytes()).await;
        Ok((response(&worker, &context, reply).await?, request))
    };
    let answered = timeout_at(deadline, Box::pin(exchange)).await;
    if let Some(session) = session {
        spawn_local(async move {
            one_stream::without_body(
                &worker,
                &mut in_session(&caller, Some(&session)),
                Method::DELETE,
            )
            .await;
        });
    }
    answered.unwrap_or_else(|_| Err(format!("there was no response within {RESPONSE_WAIT:?}: the call may wait for an approval, or may have run")))
}

async fn post(
    worker: &Rc<Worker>,
    context: &mut RequestContext,
    message: Vec<u8>,
) -> (Response<ResponseBody>, RequestId) {
    account::bind(context);
    let recorder = Recorder::begin(worker, context, &Method::POST).await;
    let request = recorder.request();
    let _trial = worker.shared.approvals.begin_trial(request);
    let reply = merge::run(worker, context, Request::Message(message.into()), recorder).await;
    (reply, request)
}

async fn response(
    worker: &Rc<Worker>,
    context: &RequestContext,
    reply: Response<ResponseBody>,
) -> Result<Vec<u8>, String> {
    let (mut reader, _) = ReplyReader::open(worker, context, ID.as_bytes(), reply);
    let response = loop {
        match reader.next().await {
            ReplyPart::Message(_) => {}
            ReplyPart::Response(response) => break response,
            ReplyPart::Failure(why) => return Err(why),
            ReplyPart::Cancelled => return Err("the call was cancelled".into()),
        }
    };
    reader.finish().await;
    Ok(response)
}
