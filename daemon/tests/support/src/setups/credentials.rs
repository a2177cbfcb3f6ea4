//! A gateway and a user who sign in at servers, and their browser.

use crate::{Client, Gate, Reply, piped::Piped, program, send, tollgate_binary};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    fs,
    io::Write as _,
    net::SocketAddr,
    path::PathBuf,
    process::{Command, Stdio},
};
use tempfile::TempDir;
use url::{Position, Url};

pub const VAULT_KEY: &str = "a key for tests, which is long enough";

/// Keeps cookies, which all ports of a host share, and connects only to loopback.
pub struct Browser {
    cookies: BTreeMap<String, String>,
}

impl Browser {
    /// The authorization servers of the tests sign in whom this cookie names.
    pub fn of(person: &str) -> Self {
        let cookies = [("person".to_owned(), person.to_owned())].into();
        Self { cookies }
    }

    /// `more` are lines of the head.
    pub fn request(&mut self, url: &str, form: Option<&str>, more: &str) -> Reply {
        let url = Url::parse(url).unwrap();
        let host = &url[Position::BeforeHost..Position::AfterPort];
        let address: SocketAddr = host.replace("localhost", "127.0.0.1").parse().unwrap();
        assert!(address.ip().is_loopback(), "{url}");
        let cookies = self
            .cookies
            .iter()
            .map(|(name, value)| format!("{name}={value}"));
        let (verb, body) = form.map_or(("GET", ""), |form| ("POST", form));
        let request = format!(
            "{verb} {} HTTP/1.1\r\nHost: {host}\r\nCookie: {}\r\nContent-Type: application/x-www-form-urlencoded\r\n\
             Content-Length: {}\r\n{more}\r\n{body}",
            &url[Position::BeforePath..Position::AfterQuery],
            cookies.collect::<Vec<_>>().join("; "),
            body.len()
        );
        let reply = send(address, request);
        for (_, line) in reply
            .headers
            .iter()
            .filter(|(name, _)| name.eq_ignore_ascii_case("set-cookie"))
        {
            let (name, value) = line.split(';').next().unwrap().split_once('=').unwrap();
            self.cookies.insert(name.to_owned(), value.to_owned());
        }
        reply
    }

    /// Follows redirects up to a page, or up to a URL that has `stop` in its path. Returns that URL.
    pub fn go_until(&mut self, url: &str, stop: &str) -> (String, Option<Reply>) {
        let mut url = Url::parse(url).unwrap();
        for _ in 0..16 {
            if url.path().contains(stop) {
                return (url.into(), None);
            }
            let reply = self.request(url.as_str(), None, "");
            match reply.header("location") {
                Some(next) => url = url.join(next).unwrap(),
                None => return (url.into(), Some(reply)),
            }
        }
        panic!("too many redirects, up to {url}");
    }

    pub fn go(&mut self, url: &str) -> Reply {
        self.go_until(url, "?").1.unwrap()
    }

    #[track_caller]
    pub fn connect(&mut self, link: &str) {
        let page = self.go(link);
        assert!(
            page.status == 200 && page.text().contains("is connected"),
            "{}",
            page.text()
        );
    }
}

/// Runs a command with the gateway's configuration. Returns its standard output, or all that it has said if it fails.
pub fn operate(gate: &Gate, line: &str, input: &str) -> Result<String, String> {
    let mut command = program(tollgate_binary());
    command
        .args(line.split(' '))
        .args((!line.starts_with("check")).then_some("-c"))
        .arg(gate.path("tollgate.yaml"));
    command.env("XDG_STATE_HOME", gate.path("home"));
    let mut child = (command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped()))
    .spawn()
    .unwrap();
    let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
    let output = child.wait_with_output().unwrap();
    let [out, errors] =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    match output.status.success() {
        true => Ok(out.trim().to_owned()),
        false => Err(out + &errors),
    }
}

pub fn text(response: &Value) -> &str {
    response["result"]["content"][0]["text"]
        .as_str()
        .unwrap_or_default()
}

/// The link at the end of a text for an agent.
#[track_caller]
pub fn link_in(text: &str) -> String {
    let link = text
        .rsplit(' ')
        .next()
        .filter(|link| link.starts_with("http://"));
    link.unwrap_or_else(|| panic!("no link in `{text}`"))
        .to_owned()
}

pub fn client_with(gate: &Gate, path: &str, token: &str) -> Client {
    Client {
        address: gate.address,
        path: path.to_owned(),
        token: token.to_owned(),
        session: None,
    }
}

#[track_caller]
pub fn csrf(page: &Reply) -> String {
    let text = page.text();
    let (_, rest) = text
        .split_once(r#"name="csrf" value=""#)
        .unwrap_or_else(|| panic!("{text}"));
    rest.split('"').next().unwrap().to_owned()
}

pub struct User(pub TempDir);

impl User {
    pub fn new() -> Self {
        let home = tempfile::tempdir().unwrap();
        let policy = "version: '1'\ndefault: allow\nhide: [write]\n";
        fs::write(home.path().join("policy.yaml"), policy).unwrap();
        Self(home)
    }

    /// Its browser writes the link into a file.
    pub fn command(&self, line: &str) -> Command {
        let mut command = program(tollgate_binary());
        command.args(line.split(' ')).current_dir(self.0.path());
        command
            .env("XDG_STATE_HOME", self.0.path())
            .env_remove("TOLLGATE_TOKEN");
        command.env("BROWSER", r#"sh -c 'echo "$0" >> opened'"#);
        command
    }

    pub fn run(&self, line: &str) -> (bool, String) {
        let output = self.command(line).output().unwrap();
        (
            output.status.success(),
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
        )
    }

    /// Spares a test the life of a claim.
    pub fn let_claims_run_out(&self) {
        for file in fs::read_dir(self.0.path().join("tollgate/credentials")).unwrap() {
            let path = file.unwrap().path();
            let mut record: Value =
                serde_json::from_slice(&fs::read(&path).unwrap()).unwrap_or_default();
            if record["connection"]["claimed_ms"].as_u64() > Some(0) {
                record["connection"]["claimed_ms"] = 1.into();
                fs::write(path, record.to_string()).unwrap();
            }
        }
    }

    pub fn opened(&self) -> String {
        fs::read_to_string(self.0.path().join("opened")).unwrap_or_default()
    }

    /// Runs `login` with a URL and flags, and returns its standard error.
    #[track_caller]
    pub fn sign_in(&self, arguments: &str) -> String {
        let login = Piped::start(&mut self.command(&format!("login {arguments} --no-browser")));
        Browser::of("alice").connect(&login.line());
        let (code, said) = login.finish();
        assert_eq!(code, Some(0));
        said
    }

    pub fn file(&self, url: &str) -> PathBuf {
        let name = daemon_base::hash::fingerprint(url);
        self.0
            .path()
            .join(format!("tollgate/credentials/{name}.json"))
    }
}
