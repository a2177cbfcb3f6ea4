//! A server or a gateway at a URL. It may restart: messages wait for it, and a lost session is opened again. Nothing that
//! may have run is repeated.

mod sign_in;
mod stand_in;

use super::{Filter, INTERNAL_ERROR, MESSAGE_BYTES_MAX, REQUESTS_MAX, client::Client, log};
use crate::{
    bounds::Bounds,
    credentials::user::Browser,
    http_client::SWEEP,
    spawner::Spawner,
    upstream::{
        self, Connection, Context, Error, ErrorKind, Reply,
        client::may_be_mismatch,
        messages::{self, Messages},
        params::ParamHeaders,
    },
    view::{Server, Transport},
};
use http::StatusCode;
use proto::{
    limit::Outcome,
    mcp::{self, Era},
    replies::{self, is_same_id, outcome_of_status},
    scan::{self, Body, Envelope, Sender, loose, repair},
};
use sign_in::SignIns;
use std::{
    cell::{Cell, RefCell},
    process::ExitCode,
    rc::Rc,
    sync::{Arc, OnceLock},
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

const METHOD_NOT_FOUND: i64 = -32601;
const INITIALIZED: &[u8] = br#"{"jsonrpc":"2.0","method":"notifications/initialized"}"#;

struct Remote {
    client: Arc<Client>,
    server: Arc<Server>,
    /// It speaks HTTP+SSE, as was configured or found out.
    is_sse: Cell<bool>,
    /// A connection that has no session yet.
    blank: upstream::client::Client,
    context: Context,
    /// Locked while it is being opened, so that messages wait for it.
    session: Mutex<Rc<Session>>,
    /// The session was renewed, and the next tool call is to hear of it.
    is_loss_untold: Cell<bool>,
    /// Reads the session's own stream.
    listener: Cell<Option<JoinHandle<()>>>,
    params: RefCell<ParamHeaders>,
    sign_ins: SignIns,
    /// The client has the list with the one tool that leads to the sign-in.
    lists_connect: Cell<bool>,
}

struct Session {
    server: upstream::client::Client,
    /// The request that opened it; `None` before that, and in 2026-07-28.
    initialize: Option<Vec<u8>>,
    /// It began while the user was signing in, and the server has not heard of it.
    is_stand_in: bool,
}

impl Session {
    fn version(&self) -> Option<&'static str> {
        self.initialize.as_ref().map(|_| self.server.version)
    }
}

/// A response, and what its HTTP status says about the call.
type Response = (Vec<u8>, Option<Outcome>);

pub fn run(
    server: Arc<Server>,
    browser: Browser,
    filter: Option<Filter>,
) -> anyhow::Result<ExitCode> {
    let Transport::Http(target) = &server.transport else {
        anyhow::bail!("the server has no URL");
    };
    let connection = Connection::Http(target.clone(), OnceLock::new());
    let blank = upstream::client::Client::new(connection, mcp::LEGACY[0], &server);
    let is_sse = Cell::new(target.is_sse());
    let bounds = Bounds {
        reply_bytes: MESSAGE_BYTES_MAX,
        ..Bounds::default()
    };
    let client = Arc::new(Client::new(filter));
    let remote = Rc::new(Remote {
        client: client.clone(),
        session: Mutex::new(Rc::new(Session {
            server: blank.clone(),
            initialize: None,
            is_stand_in: false,
        })),
        blank,
        server,
        is_sse,
        context: Context::alone(Spawner::default(), bounds),
        is_loss_untold: Cell::default(),
        listener: Cell::default(),
        params: RefCell::default(),
        sign_ins: SignIns::new(browser),
        lists_connect: Cell::default(),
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
            () = remote.sweep() => {}
            _ = terminate.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
        }
        let close = async {
            remote
                .session
                .lock()
                .await
                .server
                .close(&remote.context)
                .await
        };
        let _ = timeout(CLOSE_WAIT, close).await;
        Ok(ExitCode::SUCCESS)
    })
}

/// Tries again for as long as the server cannot be reached, and so certainly has received nothing.
async fn patiently<T, F>(attempt: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let (began, mut is_first) = (Instant::now(), true);
    let may_pass = |error: &Error| {
        error.unsent
            && matches!(
                error.kind,
                ErrorKind::Connect | ErrorKind::Timeout | ErrorKind::Descriptors
            )
    };
    loop {
        let why = match attempt().await {
            Err(error) if may_pass(&error) && began.elapsed() < RESTART_WAIT => error.detail,
            ended => return ended,
        };
        if std::mem::take(&mut is_first) {
            log(format_args!(
                "The server cannot be reached: {why}; trying again for {} s",
                RESTART_WAIT.as_secs()
            ));
        }
        sleep(RECONNECT_PAUSE).await;
    }
}

impl Remote {
    /// Gives each message a task. They take the session's lock in their order, so none overtakes the handshake.
    async fn serve(self: &Rc<Self>, mut lines: mpsc::Receiver<Vec<u8>>) {
        let mut tasks: Vec<(Option<Vec<u8>>, JoinHandle<()>)> = Vec::new();
        while let Some(line) = lines.recv().await {
            let Ok(message) = self.scan(&line, Sender::Client) else {
                continue;
            };
            let id = message.request_id().map(<[u8]>::to_vec);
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
                let full = Error::unsent(ErrorKind::Overloaded, "too many requests wait for it");
                self.fail(id.as_deref(), &full);
                continue;
            }
            let (remote, task_id) = (self.clone(), id.clone());
            let task = spawn_local(async move {
                match Box::pin(remote.forward_as_user(&line)).await {
                    Ok(Some((response, outcome))) => remote.client.deliver(&response, outcome),
                    Ok(None) => {}
                    Err(error) => remote.fail(id.as_deref(), &error),
                }
            });
            tasks.push((task_id, task));
        }
        let last_replies = futures_util::future::join_all(tasks.into_iter().map(|(_, task)| task));
        let _ = timeout(LAST_REPLIES_WAIT, last_replies).await;
    }

    /// Drops idle connections before their server does.
    async fn sweep(&self) {
        loop {
            sleep(SWEEP).await;
            self.context.upstreams.http.sweep();
        }
    }

    async fn forward(self: &Rc<Self>, line: &[u8]) -> Result<Option<Response>, Error> {
        let message = self.scan(line, Sender::Client)?;
        let mut current = self.session.lock().await;
        match message.method {
            "initialize" => {
                let (session, response) = self.open(line).await?;
                *current = session;
                return Ok(Some(response));
            }
            _ if current.is_stand_in && message.request_id().is_none() => return Ok(None),
            _ if current.is_stand_in => {
                let (session, _) = self
                    .open(current.initialize.as_deref().unwrap_or_default())
                    .await?;
                if session.initialize.is_none() {
                    return Err(Error::unsent(
                        ErrorKind::Protocol,
                        "it begins no session: restart the client",
                    ));
                }
                self.begin(&session).await?;
                *current = session;
            }
            "notifications/initialized" => return self.begin(&current).await.map(|()| None),
            // Without a session, closing the call's stream has cancelled it.
            "notifications/cancelled" if current.initialize.is_none() => return Ok(None),
            _ => {}
        }
        let session = current.clone();
        drop(current);
        match message.request_id() {
            Some(id) => self.request(&message, id, session).await.map(Some),
            None => self.post(&message, &session).await.map(|_| None),
        }
    }

    async fn request(
        self: &Rc<Self>,
        message: &Envelope<'_>,
        id: &[u8],
        session: Rc<Session>,
    ) -> Result<Response, Error> {
        let is_call = message.method == "tools/call";
        let restarted = |outcome| Ok((mcp::result(id, replies::restarted(Era::Legacy)), outcome));
        if is_call && self.is_loss_untold.take() {
            return restarted(Some(Outcome::Unsent));
        }
        if self.is_sse.get() && session.initialize.is_none() {
            // A client of both eras sends `initialize` after this error.
            let why = "This server speaks HTTP+SSE, which begins with initialize";
            return Ok((
                mcp::error(Some(id), METHOD_NOT_FOUND, why, None),
                Some(Outcome::Unsent),
            ));
        }
        let reply = match self.post_unless_lost(message, &session).await? {
            Some(reply) => reply,
            None => {
                // The request was rejected unread, whatever becomes of the new session.
                let unsent = |error: Error| Error::unsent(error.kind, error.detail);
                let session = self.renew(&session).await.map_err(unsent)?;
                if is_call {
                    self.is_loss_untold.set(false);
                    return restarted(Some(Outcome::Rejected));
                }
                self.post(message, &session).await?
            }
        };
        let response = self.response(reply, id).await?;
        if message.method == "tools/list"
            && message.meta_version.is_some()
            && let Ok(list) = self.scan(&response.0, Sender::Server)
        {
            self.params.borrow_mut().note(&list);
        }
        Ok(response)
    }

    /// `None`: the server has lost the session, and has not read the request.
    async fn post_unless_lost(
        &self,
        message: &Envelope<'_>,
        session: &Session,
    ) -> Result<Option<Reply>, Error> {
        let reply = match self.post(message, session).await {
            Err(error) if error.unsent && error.kind == ErrorKind::SessionGone => return Ok(None),
            Err(error) if error.kind == ErrorKind::Timeout && !error.unsent => {
                session
                    .server
                    .cancel(message.id.unwrap_or_default(), &self.context);
                return Err(error);
            }
            posted => posted?,
        };
        let is_lost = may_be_mismatch(reply.status)
            && session.server.connection.session_id().is_some()
            && session.server.is_lost(reply.status, &self.context).await;
        Ok((!is_lost).then_some(reply))
    }

    async fn post(&self, message: &Envelope<'_>, session: &Session) -> Result<Reply, Error> {
        patiently(|| {
            let mut call =
                messages::call(message, session.version(), self.context.bounds.call_life);
            if message.method == "tools/call" {
                self.params.borrow().add(message, &mut call.headers);
            }
            session.server.send(call, &self.context)
        })
        .await
    }

    /// Reads a reply up to the response. What the server sends before it goes to the client at once.
    async fn response(&self, reply: Reply, id: &[u8]) -> Result<Response, Error> {
        let (status, mut messages) = (reply.status, Messages::of(reply, MESSAGE_BYTES_MAX, None));
        let outcome = outcome_of_status(status.as_u16());
        let failed = |why: String| {
            log(&why);
            let error = mcp::error(Some(id), INTERNAL_ERROR, &why, None);
            Ok((error, outcome.or(Some(Outcome::Acted))))
        };
        let rejection = self.blank.connection.rejection(status);
        let wants_oauth = rejection
            .as_ref()
            .is_some_and(|error| error.kind == ErrorKind::OAuth);
        while !wants_oauth && let Some(message) = messages.next().await? {
            match loose::read(&message) {
                // Errors of the transport, such as a wrong token, name no request.
                Some(found) if is_same_id(found.id, id) || !status.is_success() => {
                    if let Ok(response) = loose::with_id(&message, id) {
                        return Ok((response, outcome));
                    }
                }
                Some(_) => {}
                None if repair::id_of_broken(&message)
                    .is_some_and(|found| is_same_id(found, id)) =>
                {
                    return failed("The server's response is no JSON".into());
                }
                None => self.relay(&message),
            }
        }
        failed(match rejection {
            Some(rejection) => format!("The server cannot be used: {}", rejection.detail),
            None => format!("The server answered {status} without a response"),
        })
    }

    /// Passes on a request or notification of the server, and nothing else, such as a proxy's error page.
    fn relay(&self, message: &[u8]) {
        let repaired = repair::text(message);
        let message = repaired.as_deref().unwrap_or(message);
        if self
            .scan(message, Sender::Server)
            .is_ok_and(|message| !message.method.is_empty())
        {
            self.client.deliver(message, None);
        }
    }

    async fn open(&self, initialize: &[u8]) -> Result<(Rc<Session>, Response), Error> {
        let message = self.scan(initialize, Sender::Client)?;
        let (mut session, response) = self.greet(&message).await?;
        let repaired = repair::text(&response.0);
        let read = self.scan(repaired.as_deref().unwrap_or(&response.0), Sender::Server)?;
        if let Some(version) = read.result_version() {
            session.server.version = mcp::session_version(Some(&version));
            session.initialize = Some(initialize.to_vec());
        }
        Ok((Rc::new(session), response))
    }

    /// Sends `initialize` over streamable HTTP, and over HTTP+SSE if that is what the server speaks.
    async fn greet(&self, initialize: &Envelope<'_>) -> Result<(Session, Response), Error> {
        let id = initialize.id.unwrap_or(b"null");
        let mut session = Session {
            server: self.blank.clone(),
            initialize: None,
            is_stand_in: false,
        };
        let open_sse = || Connection::open_sse(&self.server, &self.context);
        session.server.connection = if self.is_sse.get() {
            patiently(open_sse).await?
        } else {
            let reply = self.post(initialize, &session).await?;
            let status = reply.status;
            let response = self.response(reply, id).await;
            let status = match &response {
                Err(error) if error.kind == ErrorKind::OtherTransport => {
                    StatusCode::METHOD_NOT_ALLOWED
                }
                _ => status,
            };
            if !session.server.connection.may_be_sse(status) {
                return Ok((session, response?));
            }
            match open_sse().await {
                Ok(connection) => connection,
                Err(error) if matches!(error.kind, ErrorKind::OAuth | ErrorKind::NotConnected) => {
                    return Err(error);
                }
                Err(_) => return Ok((session, response?)),
            }
        };
        self.is_sse.set(true);
        let reply = self.post(initialize, &session).await?;
        Ok((session, self.response(reply, id).await?))
    }

    /// Completes the handshake, and listens to the session's stream.
    async fn begin(self: &Rc<Self>, session: &Rc<Session>) -> Result<(), Error> {
        self.post(&self.scan(INITIALIZED, Sender::Client)?, session)
            .await?;
        let listener = spawn_local(self.clone().listen(session.clone()));
        if let Some(former) = self.listener.replace(Some(listener)) {
            former.abort();
        }
        Ok(())
    }

    /// The session in the place of a lost one. Of all requests that notice the loss, the first opens it.
    async fn renew(self: &Rc<Self>, lost: &Rc<Session>) -> Result<Rc<Session>, Error> {
        let mut current = self.session.lock().await;
        if Rc::ptr_eq(&current, lost) {
            let (session, _) = self
                .open(lost.initialize.as_deref().unwrap_or_default())
                .await?;
            if session.version() != lost.version() {
                return Err(Error::broken(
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
            let (headers, context) = (messages::headers(session.version()), &self.context);
            let connection = &session.server.connection;
            match connection
                .stream(&context.upstreams, headers, &context.bounds)
                .await
            {
                Ok(reply) if is_final(reply.status) => return,
                Ok(reply) => {
                    let mut messages = Messages::of(reply, MESSAGE_BYTES_MAX, None);
                    while let Ok(Some(message)) = messages.next().await {
                        self.relay(&message);
                    }
                }
                Err(error) if error.kind == ErrorKind::SessionGone => return,
                Err(_) => {}
            }
            sleep(STREAM_PAUSE).await;
        }
    }

    fn scan<'m>(&self, bytes: &'m [u8], sender: Sender) -> Result<Envelope<'m>, Error> {
        match scan::read(bytes, &self.context.bounds.scan(), sender) {
            Ok(Body::One(message)) => Ok(message),
            Ok(Body::Batch(_)) | Err(_) => Err(Error::broken("its message cannot be read")),
        }
    }

    /// Answers a request with an error, because its server will not answer.
    fn fail(&self, id: Option<&[u8]>, error: &Error) {
        let what = match error.unsent {
            _ if error.kind.is_of_credentials() => "cannot be used",
            true => "cannot be reached",
            false => "failed",
        };
        let why = format!("The server {what}: {}", error.detail);
        log(&why);
        if let Some(id) = id {
            let response = mcp::error(Some(id), INTERNAL_ERROR, &why, None);
            self.client.deliver(&response, Some(error.outcome()));
        }
    }
}
