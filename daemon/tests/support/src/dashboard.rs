//! A browser tab at the dashboard, without scripts.

use crate::{Gate, Reply, Token, eventually, program, send, tollgate_binary};
use std::net::SocketAddr;
use url::form_urlencoded;

/// One browser: where it is signed in, and with what.
#[derive(Clone)]
pub struct Tab {
    pub address: SocketAddr,
    /// Ends with a slash.
    pub base: String,
    pub cookie: String,
    pub form_token: String,
}

/// What `tollgate dashboard` prints.
pub fn link(gate: &Gate) -> String {
    let socket = gate.path("admin/admin.sock");
    eventually("the admin socket", || socket.exists());
    let mut command = program(tollgate_binary());
    let output = command
        .args(["dashboard", "--socket"])
        .arg(socket)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// The address and the target of a link.
pub fn parts(link: &str) -> (SocketAddr, &str) {
    let rest = link.strip_prefix("http://").unwrap();
    let (address, target) = rest.split_at(rest.find('/').unwrap());
    (address.parse().unwrap(), target)
}

/// Sends a request. `Host` is the address unless the headers have one.
pub fn request(address: SocketAddr, line: &str, headers: &[(&str, &str)], body: &str) -> Reply {
    let mut head = format!("{line} HTTP/1.1\r\nContent-Length: {}\r\n", body.len());
    if !headers.iter().any(|(name, _)| *name == "Host") {
        head += &format!("Host: {address}\r\n");
    }
    for (name, value) in headers {
        head += &format!("{name}: {value}\r\n");
    }
    send(address, format!("{head}\r\n{body}"))
}

pub fn encoded(fields: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new())
        .extend_pairs(fields)
        .finish()
}

/// The text between two marks.
pub fn between<'t>(text: &'t str, before: &str, after: &str) -> &'t str {
    let (_, rest) = text
        .split_once(before)
        .unwrap_or_else(|| panic!("no {before} in {text}"));
    rest.split_once(after).unwrap().0
}

impl Tab {
    /// Follows a new link.
    pub fn open(gate: &Gate) -> Self {
        Self::follow(&link(gate))
    }

    pub fn follow(link: &str) -> Self {
        let (address, target) = parts(link);
        Self::admitted(
            address,
            &request(address, &format!("GET {target}"), &[], ""),
        )
    }

    /// Signs in at `admin.tcp`.
    pub fn sign_in(address: SocketAddr, token: &Token) -> Self {
        Self::admitted(address, &try_token(address, &token.text, ""))
    }

    fn admitted(address: SocketAddr, reply: &Reply) -> Self {
        assert_eq!(reply.status, 303, "{}", reply.text());
        let cookie = reply.header("set-cookie").unwrap();
        let mut tab = Self {
            address,
            base: reply.header("location").unwrap().to_owned(),
            cookie: cookie.split(';').next().unwrap().to_owned(),
            form_token: String::new(),
        };
        tab.form_token = between(&tab.page(""), r#"name="form_token" value=""#, "\"").to_owned();
        tab
    }

    pub fn get(&self, path: &str, headers: &[(&str, &str)]) -> Reply {
        let headers = [&[("Cookie", self.cookie.as_str())], headers].concat();
        request(
            self.address,
            &format!("GET {}{path}", self.base),
            &headers,
            "",
        )
    }

    /// A page that must be there.
    pub fn page(&self, path: &str) -> String {
        let reply = self.get(path, &[]);
        assert_eq!(reply.status, 200, "{path}: {}", reply.text());
        reply.text()
    }

    /// Submits a form of one of its pages.
    pub fn post(&self, path: &str, fields: &[(&str, &str)]) -> Reply {
        let origin = format!("http://{}", self.address);
        let fields = [&[("form_token", self.form_token.as_str())], fields].concat();
        let headers = [("Cookie", self.cookie.as_str()), ("Origin", &origin)];
        request(
            self.address,
            &format!("POST {}{path}", self.base),
            &headers,
            &encoded(&fields),
        )
    }

    /// Submits a form that must be accepted, and returns the page that follows.
    pub fn submit(&self, path: &str, fields: &[(&str, &str)]) -> String {
        let reply = self.post(path, fields);
        match reply.status {
            200 => reply.text(),
            303 => self.page(
                reply
                    .header("location")
                    .unwrap()
                    .strip_prefix(&self.base)
                    .unwrap(),
            ),
            status => panic!("{path}: {status}: {}", reply.text()),
        }
    }
}

pub fn try_token(address: SocketAddr, token: &str, next: &str) -> Reply {
    let origin = format!("http://{address}");
    request(
        address,
        "POST /sign-in",
        &[("Origin", &origin)],
        &encoded(&[("token", token), ("next", next)]),
    )
}
