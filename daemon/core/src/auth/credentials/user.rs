//! A user signs in for the commands on their own machine: the browser comes back to a port on loopback (RFC 8252 §7.3).

use super::{
    Credentials, Problem, SHARED,
    authorize::{self, Callback, LINK_LIFE, parameter},
    record::Pending,
};
use crate::auth::{
    html,
    oauth::{is_same, random_text},
};
use daemon_base::{
    lock,
    logs::tell_user,
    state_file::{make_private, private},
    sys::programs,
    view::{HttpTarget, OAuth, OAuthMode, Server, ServerAuth},
};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use http::header::AUTHORIZATION;
use std::{
    fs::File,
    net::Ipv4Addr,
    process::{Command, Stdio},
    sync::Arc,
    time::Duration,
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    time::{interval, sleep, timeout},
};
use url::Url;

const PATH: &str = "/callback";
/// Longest head of a browser's request, and how long it may take.
const HEAD_BYTES_MAX: u64 = 64 << 10;
const HEAD_WAIT: Duration = Duration::from_secs(10);
/// Most connections that have not sent their request yet.
const CONNECTIONS_MAX: usize = 32;
/// How often a process looks whether another one has signed in.
const OTHERS_POLL: Duration = Duration::from_millis(500);

/// The server, called as the user once it asks for a sign-in. One with a token in its headers stays as it is.
pub fn as_user(server: &Arc<Server>, oauth: OAuth) -> Arc<Server> {
    let has_token =
        |target: &&HttpTarget| target.headers.iter().any(|(name, _)| name == AUTHORIZATION);
    let Some(target) = server.http().filter(|target| !has_token(target)) else {
        return server.clone();
    };
    let auth = ServerAuth {
        oauth: Some(oauth),
        ..ServerAuth::default()
    };
    let target = HttpTarget {
        auth: Some(auth.into()),
        ..target.clone()
    };
    server.with_target(target)
}

/// How the browser is involved.
#[derive(Clone, Copy, Debug, Default)]
pub struct Browser {
    /// The port of the redirect URI; `None`: the last one, or any.
    pub port: Option<u16>,
    /// The link is only printed.
    pub stays_closed: bool,
}

/// A sign-in that waits for its browser.
pub struct UserSignIn {
    pub link: String,
    credentials: Arc<Credentials>,
    target: HttpTarget,
    listener: TcpListener,
    pending: Pending,
    /// When the user last signed in.
    since_ms: u64,
    /// Locked by the one process that has opened a browser for this server.
    _browser: Option<File>,
}

impl UserSignIn {
    /// Finds the authorization server, listens for the browser, and opens that.
    pub async fn begin(
        credentials: &Arc<Credentials>,
        target: &HttpTarget,
        browser: Browser,
    ) -> Result<Self, Problem> {
        let place = credentials.place(target, SHARED);
        let oauth = target.oauth().filter(|oauth| oauth.mode == OAuthMode::User);
        let oauth = oauth.ok_or_else(|| "it has a token in its headers already".to_owned())?;
        let since_ms = place.read().await?.0.since_ms;
        let registered = place.of_client().read().await?.0.registration;
        let last = registered.and_then(|known| Url::parse(&known.redirect_uri).ok()?.port());
        let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
        let listener = match (browser.port, bind(browser.port.or(last).unwrap_or(0)).await) {
            (None, Err(_)) => bind(0).await,
            (_, bound) => bound,
        };
        let cannot = |error| format!("cannot listen for the browser (--callback-port): {error}");
        let listener = listener.map_err(cannot)?;
        let callback = Callback {
            redirect_uri: format!(
                "http://{}:{}{PATH}",
                oauth.callback_host.as_deref().unwrap_or("127.0.0.1"),
                listener.local_addr().map_err(cannot)?.port()
            ),
            has_default_host: oauth.callback_host.is_none(),
            browser: None,
            state: random_text(),
            document: None,
        };
        let challenge = lock(&credentials.entry(target).state).challenge.clone();
        let (link, pending) =
            Box::pin(authorize::begin(&place, "", oauth, challenge, callback)).await?;
        let turn = (place.path().filter(|_| !browser.stays_closed)).and_then(|path| {
            make_private(path.parent()?).ok()?;
            let file = private().open(path.with_extension("lock")).ok()?;
            file.try_lock().is_ok().then_some(file)
        });
        if turn.is_some() {
            open(&link);
        }
        Ok(Self {
            link,
            credentials: credentials.clone(),
            target: target.clone(),
            listener,
            pending,
            since_ms,
            _browser: turn,
        })
    }

    /// Waits until the user has signed in, here or in another process.
    pub async fn finish(self) -> Result<(), Problem> {
        let (credentials, target) = (&self.credentials, &self.target);
        let (place, mut requests) = (credentials.place(target, SHARED), FuturesUnordered::new());
        let (mut others, mut late) = (interval(OTHERS_POLL), Box::pin(sleep(LINK_LIFE)));
        let ended = loop {
            let (query, mut stream) = tokio::select! {
                Ok((stream, _)) = self.listener.accept(), if requests.len() < CONNECTIONS_MAX => {
                    requests.push(timeout(HEAD_WAIT, request(stream)));
                    continue;
                }
                Some(read) = requests.next() => match read {
                    Ok(Some(request)) => request,
                    Ok(None) | Err(_) => continue,
                },
                _ = others.tick() => match place.read().await {
                    Ok((record, _)) if record.since_ms > self.since_ms => break Ok(()),
                    Ok(_) | Err(_) => continue,
                },
                () = &mut late => break Err(Problem::from("nobody opened the link in time".to_owned())),
            };
            let state = parameter(&query, "state").unwrap_or_default();
            if !is_same(&self.pending.state.0, &state) {
                let page = html::notice(
                    "Not connected",
                    "This is not the sign-in that Tollgate waits for.",
                );
                respond(&mut stream, "400 Bad Request", &page).await;
                continue;
            }
            let oauth = target.oauth().cloned().unwrap_or_default();
            let _ = authorize::take_pending(&place, &state).await;
            let finished = Box::pin(authorize::finish(
                &place,
                &oauth,
                self.pending.clone(),
                &query,
            ))
            .await;
            let (status, page) = match &finished {
                Ok(warning) => ("200 OK", html::connected(&target.host, warning.as_deref())),
                Err(why) => (
                    "400 Bad Request",
                    html::notice("Not connected", &why.to_string()),
                ),
            };
            respond(&mut stream, status, &page).await;
            break finished.map(|warning| warning.into_iter().for_each(tell_user));
        };
        credentials.changed(target, SHARED);
        ended
    }
}

/// The query of a request, which is empty for any other path, and its connection.
async fn request(mut stream: TcpStream) -> Option<(String, TcpStream)> {
    let mut lines = BufReader::new((&mut stream).take(HEAD_BYTES_MAX)).lines();
    let first = lines.next_line().await.ok()??;
    while !lines.next_line().await.ok()??.is_empty() {}
    let (path, query) = first.split(' ').nth(1)?.split_once('?').unwrap_or_default();
    let query = if path == PATH { query } else { "" };
    Some((query.to_owned(), stream))
}

async fn respond(stream: &mut TcpStream, status: &str, page: &str) {
    let headers = html::headers().map(|(name, value)| format!("{name}: {value}\r\n"));
    let response = format!(
        "HTTP/1.1 {status}\r\n{}content-length: {}\r\nconnection: close\r\n\r\n{page}",
        headers.concat(),
        page.len()
    );
    let _ = timeout(HEAD_WAIT, stream.write_all(response.as_bytes())).await;
}

/// Starts the program in BROWSER, or the system's. It gets none of the pipes of the MCP client.
fn open(link: &str) {
    let named = std::env::var("BROWSER")
        .ok()
        .and_then(|line| programs::split_words(&line));
    let system = || programs::URL_COMMAND.map(String::from).to_vec();
    let words = named
        .filter(|words| !words.is_empty())
        .unwrap_or_else(system);
    let mut command = Command::new(programs::resolve(words[0].as_ref(), None));
    command.args(&words[1..]).arg(link);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    if let Ok(mut child) = command.spawn() {
        std::thread::spawn(move || child.wait());
    }
}

impl Credentials {
    /// Whether the user has a sign-in for this server. No request is sent.
    pub async fn has_sign_in(self: &Arc<Self>, target: &HttpTarget) -> bool {
        let stored = self.place(target, SHARED).read().await;
        stored.is_ok_and(|(record, _)| record.connection.is_some())
    }
}
