//! A server or a gateway at a URL. It may restart: messages wait for it, and a lost session is opened again. Nothing that
//! may have run is repeated.

use super::{Filter, MESSAGE_BYTES_MAX, REQUESTS_MAX, client::Client, log};
use crate::{
    bounds::Bounds,
    http_client::HttpClient,
    upstream::{Reply, http, messages, params::ParamHeaders},
    view::{HttpTarget, Server, Transport},
};
use ::http::StatusCode;
use proto::{
    limit::Outcome,
    replies::{is_same_id, outcome_of_status},
    scan::{self, Body, Envelope, Kind, Sender, loose},
};
use std::{
    cell::{Cell, RefCell},
    process::ExitCode,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    runtime::{Builder, LocalOptions},
    signal::unix::{SignalKind, signal},
    sync::{Mutex, mpsc},
    task::{JoinHandle, spawn_local},
    time::{sleep, timeout},
};

/// How long a message waits for a server that cannot be reached. Most clients give up after a minute.
const RESTART_WAIT: Duration = Duration::from_secs(45);
const RECONNECT_PAUSE: Duration = Duration::from_millis(500);
/// Before the session's stream is opened again.
const STREAM_PAUSE: Duration = Duration::from_secs(3);
/// After the client has closed standard input: for the last replies, and for ending the session.
const LAST_REPLIES_WAIT: Duration = Duration::from_secs(10);
const CLOSE_WAIT: Duration = Duration::from_secs(1);

const INITIALIZED: &[u8] = br#"{"jsonrpc":"2.0","method":"notifications/initialized"}"#;
const PING: &[u8] = br#"{"jsonrpc":"2.0","id":"tollgate-ping","method":"ping"}"#;
const RESTARTED: &str = "[SESSION RESTARTED] The server lost this session: open files, pages and variables are gone. \
    Nothing was executed. Call again to go on.";

struct Remote {
    client: Arc<Client>,
    http: HttpClient,
    target: Arc<HttpTarget>,
    bounds: Bounds,
    /// Locked while it is being opened, so that messages wait for it.
    session: Mutex<Rc<Session>>,
    /// The session was renewed, and the next tool call is to hear of it.
    is_loss_untold: Cell<bool>,
    /// Reads the session's own stream.
    listener: Cell<Option<JoinHandle<()>>>,
    params: RefCell<ParamHeaders>,
}

/// Empty before `initialize`, and in 2026-07-28.
#[derive(Default)]
struct Session {
    id: http::SessionId,
    version: Option<String>,
    /// The request that opened it.
    initialize: Vec<u8>,
}

/// Why a message got no reply.
struct Failure {
    outcome: Outcome,
    why: String,
}

/// A response, and what its HTTP status says about the call.
type Response = (Vec<u8>, Option<Outcome>);

pub fn run(server: &Server, filter: Option<Filter>) -> anyhow::Result<ExitCode> {
    let Transport::Http(target) = &server.transport else {
        anyhow::bail!("the server has no URL");
    };
    let client = Arc::new(Client::new(filter));
    let remote = Rc::new(Remote {
        client: client.clone(),
        http: HttpClient::default(),
        target: target.clone(),
        bounds: Bounds::default(),
        session: Mutex::default(),
        is_loss_untold: Cell::default(),
        listener: Cell::default(),
        params: RefCell::default(),
    });
    let (sender, lines) = mpsc::channel(1);
    std::thread::spawn(move || client.read(|message| drop(sender.blocking_send(message))));
    let runtime = Builder::new_current_thread()
        .enable_all()
        .build_local(LocalOptions::default())?;
    runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            () = remote.serve(lines) => {}
            _ = terminate.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
        }
        let _ = timeout(CLOSE_WAIT, remote.close()).await;
        Ok(ExitCode::SUCCESS)
    })
}

impl Remote {
    /// Gives each message a task. They take the session's lock in their order, so none overtakes the handshake.
    async fn serve(self: &Rc<Self>, mut lines: mpsc::Receiver<Vec<u8>>) {
        let mut tasks: Vec<(Option<Vec<u8>>, JoinHandle<()>)> = Vec::new();
        while let Some(line) = lines.recv().await {
            let Ok(message) = self.scan(&line, Sender::Client) else {
                continue;
            };
            let id = request_id(&message).map(<[u8]>::to_vec);
            let cancelled = message.cancelled_request_id();
            tasks.retain(|(id, task)| {
                let is_cancelled = id
                    .as_deref()
                    .zip(cancelled)
                    .is_some_and(|(a, b)| is_same_id(a, b));
                if is_cancelled {
                    task.abort();
                }
                !is_cancelled && !task.is_finished()
            });
            if tasks.len() >= REQUESTS_MAX {
                self.fail(
                    id.as_deref(),
                    &Failure::unsent("Too many requests wait for the server"),
                );
                continue;
            }
            let (remote, task_id) = (self.clone(), id.clone());
            let task = spawn_local(async move {
                match remote.forward(&line).await {
                    Ok(Some((response, outcome))) => remote.client.deliver(&response, outcome),
                    Ok(None) => {}
                    Err(failure) => remote.fail(id.as_deref(), &failure),
                }
            });
            tasks.push((task_id, task));
        }
        let last_replies = futures_util::future::join_all(tasks.into_iter().map(|(_, task)| task));
        let _ = timeout(LAST_REPLIES_WAIT, last_replies).await;
    }

    async fn forward(self: &Rc<Self>, line: &[u8]) -> Result<Option<Response>, Failure> {
        let message = self.scan(line, Sender::Client)?;
        let mut current = self.session.lock().await;
        match message.method {
            "initialize" => {
                let (session, response) = self.open(line).await?;
                *current = session;
                return Ok(Some(response));
            }
            "notifications/initialized" => return self.begin(&current).await.map(|()| None),
            // Without a session, closing the call's stream has cancelled it.
            "notifications/cancelled" if current.version.is_none() => return Ok(None),
            _ => {}
        }
        let session = current.clone();
        drop(current);
        match request_id(&message) {
            Some(id) => self.request(&message, id, session).await.map(Some),
            None => self.post(&message, &session).await.map(|_| None),
        }
    }

    async fn request(
        self: &Rc<Self>,
        message: &Envelope<'_>,
        id: &[u8],
        session: Rc<Session>,
    ) -> Result<Response, Failure> {
        let is_call = message.method == "tools/call";
        if is_call && self.is_loss_untold.take() {
            return Ok((restarted(id), Some(Outcome::Unsent)));
        }
        let mut reply = self.post(message, &session).await?;
        if self.is_lost(&session, reply.status).await {
            let outcome = outcome_of_status(reply.status.as_u16()).unwrap_or(Outcome::Acted);
            let renewed = self.renew(&session).await;
            let session = renewed.map_err(|failure| Failure { outcome, ..failure })?;
            if is_call {
                self.is_loss_untold.set(false);
                return Ok((restarted(id), Some(outcome)));
            }
            reply = self.post(message, &session).await?;
        }
        let response = self.response(reply, id).await?;
        if message.method == "tools/list"
            && message.meta_version.is_some()
            && let Ok(list) = self.scan(&response.0, Sender::Server)
        {
            self.params.borrow_mut().note(&list);
        }
        Ok(response)
    }

    /// Sends a message, and tries again for as long as it certainly was not sent.
    async fn post(&self, message: &Envelope<'_>, session: &Session) -> Result<Reply, Failure> {
        let (began, mut is_first) = (Instant::now(), true);
        loop {
            let mut call =
                messages::call(message, session.version.as_deref(), self.bounds.call_life);
            if message.method == "tools/call" {
                self.params.borrow().add(message, &mut call.headers);
            }
            let error = match http::call(
                &self.http,
                &self.target,
                &session.id,
                call,
                &self.bounds,
                &mut false,
            )
            .await
            {
                Ok(reply) => return Ok(reply),
                Err(error) if error.unsent => error,
                Err(error) => return Err(Failure::broken(&error.detail)),
            };
            let why = format!("The server cannot be reached: {}", error.detail);
            if began.elapsed() >= RESTART_WAIT {
                return Err(Failure::unsent(&why));
            }
            if std::mem::take(&mut is_first) {
                log(format_args!(
                    "{why}; trying again for {} s",
                    RESTART_WAIT.as_secs()
                ));
            }
            sleep(RECONNECT_PAUSE).await;
        }
    }

    /// Reads a reply up to the response. What the server sends before it goes to the client at once.
    async fn response(&self, reply: Reply, id: &[u8]) -> Result<Response, Failure> {
        let (status, mut response) = (reply.status, None);
        let read = messages::read(reply, MESSAGE_BYTES_MAX, |message| {
            match loose::read(message) {
                // Errors of the transport, such as a wrong token, name no request.
                Some(found) if is_same_id(found.id, id) || !status.is_success() => {
                    response = loose::with_id(message, id).ok()
                }
                Some(_) => {}
                None => self.relay(message),
            }
            response.is_some()
        });
        read.await.map_err(|why| Failure::broken(&why))?;
        let outcome = outcome_of_status(status.as_u16());
        let response = response.ok_or_else(|| Failure {
            outcome: outcome.unwrap_or(Outcome::Acted),
            why: format!("The server answered {status} without a response"),
        })?;
        Ok((response, outcome))
    }

    /// Passes on a request or notification of the server, and nothing else, such as a proxy's error page.
    fn relay(&self, message: &[u8]) {
        if self
            .scan(message, Sender::Server)
            .is_ok_and(|message| !message.method.is_empty())
        {
            self.client.deliver(message, None);
        }
    }

    async fn open(&self, initialize: &[u8]) -> Result<(Rc<Session>, Response), Failure> {
        let message = self.scan(initialize, Sender::Client)?;
        let mut session = Session {
            initialize: initialize.to_vec(),
            ..Session::default()
        };
        let reply = self.post(&message, &session).await?;
        let response = self.response(reply, message.id.unwrap_or(b"null")).await?;
        session.version = self
            .scan(&response.0, Sender::Server)?
            .result_version()
            .map(Into::into);
        Ok((Rc::new(session), response))
    }

    /// Completes the handshake, and listens to the session's stream.
    async fn begin(self: &Rc<Self>, session: &Rc<Session>) -> Result<(), Failure> {
        self.post(&self.scan(INITIALIZED, Sender::Client)?, session)
            .await?;
        let listener = spawn_local(self.clone().listen(session.clone()));
        if let Some(former) = self.listener.replace(Some(listener)) {
            former.abort();
        }
        Ok(())
    }

    /// The specification demands 404 for a lost session. The official example servers answer 400, to a ping too.
    async fn is_lost(&self, session: &Session, status: StatusCode) -> bool {
        match (session.id.get(), status, self.scan(PING, Sender::Client)) {
            (Some(_), StatusCode::NOT_FOUND, _) => true,
            (Some(_), StatusCode::BAD_REQUEST, Ok(ping)) => self
                .post(&ping, session)
                .await
                .is_ok_and(|reply| reply.status == status),
            _ => false,
        }
    }

    /// The session in the place of a lost one. Of all requests that notice the loss, the first opens it.
    async fn renew(self: &Rc<Self>, lost: &Rc<Session>) -> Result<Rc<Session>, Failure> {
        let mut current = self.session.lock().await;
        if Rc::ptr_eq(&current, lost) {
            let (session, _) = self.open(&lost.initialize).await?;
            if session.version != lost.version {
                return Err(Failure::broken(
                    "it lost the session, and opens no new one of the same version",
                ));
            }
            self.begin(&session).await?;
            log("the server lost the session; a new one is open");
            self.is_loss_untold.set(true);
            *current = session;
        }
        Ok(current.clone())
    }

    /// Ends when the server has no such stream, or has lost the session.
    async fn listen(self: Rc<Self>, session: Rc<Session>) {
        let is_final = |status: StatusCode| {
            status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS
        };
        loop {
            let headers = messages::headers(session.version.as_deref());
            match http::stream(&self.http, &self.target, &session.id, headers, &self.bounds).await {
                Ok(reply) if is_final(reply.status) => return,
                Ok(reply) => {
                    let each = |message: &[u8]| {
                        self.relay(message);
                        false
                    };
                    let _ = messages::read(reply, MESSAGE_BYTES_MAX, each).await;
                }
                Err(_) => {}
            }
            sleep(STREAM_PAUSE).await;
        }
    }

    async fn close(&self) {
        let session = self.session.lock().await;
        if session.id.get().is_some() {
            let headers = messages::headers(session.version.as_deref());
            let _ = http::close(&self.http, &self.target, &session.id, headers, &self.bounds).await;
        }
    }

    fn scan<'m>(&self, bytes: &'m [u8], sender: Sender) -> Result<Envelope<'m>, Failure> {
        match scan::read(bytes, &self.bounds.scan(), sender) {
            Ok(Body::One(message)) => Ok(message),
            Ok(Body::Batch(_)) | Err(_) => Err(Failure::broken("its message cannot be read")),
        }
    }

    fn fail(&self, id: Option<&[u8]>, failure: &Failure) {
        log(&failure.why);
        if let Some(id) = id {
            self.client.fail(id, failure.outcome, &failure.why);
        }
    }
}

impl Failure {
    fn unsent(why: &str) -> Self {
        Self {
            outcome: Outcome::Unsent,
            why: why.to_owned(),
        }
    }

    fn broken(detail: &str) -> Self {
        Self {
            outcome: Outcome::Acted,
            why: format!("The server failed: {detail}"),
        }
    }
}

fn request_id<'m>(message: &Envelope<'m>) -> Option<&'m [u8]> {
    message.id.filter(|_| message.kind == Kind::Request)
}

/// The result of a tool call that was not executed, because its session is gone.
fn restarted(id: &[u8]) -> Vec<u8> {
    let result =
        serde_json::json!({ "content": [{ "type": "text", "text": RESTARTED }], "isError": true });
    format!(
        r#"{{"jsonrpc":"2.0","id":{},"result":{result}}}"#,
        String::from_utf8_lossy(id)
    )
    .into_bytes()
}
