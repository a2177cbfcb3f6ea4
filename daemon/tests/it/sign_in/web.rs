//! Plain requests, a browser that follows redirects, and a load balancer. All of them stay on loopback.

use crate::harness::{Reply, send};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    io::{self, BufRead, BufReader, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
};
use url::{Position, Url, form_urlencoded};

/// `headers` are whole lines.
pub fn request(verb: &str, url: &str, headers: &str, body: &str) -> Reply {
    let url = Url::parse(url).unwrap();
    let address: SocketAddr = url.authority().parse().unwrap();
    assert!(address.ip().is_loopback(), "{url}");
    let (target, length) = (&url[Position::BeforePath..], body.len());
    let head = format!(
        "{verb} {target} HTTP/1.1\r\nHost: {address}\r\nContent-Length: {length}\r\n{headers}\r\n"
    );
    send(address, head + body)
}

pub fn get(url: &str) -> Reply {
    request("GET", url, "", "")
}

pub fn form(fields: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new())
        .extend_pairs(fields)
        .finish()
}

pub fn post_form(url: &str, fields: &[(&str, &str)]) -> Reply {
    request(
        "POST",
        url,
        "Content-Type: application/x-www-form-urlencoded\r\n",
        &form(fields),
    )
}

#[track_caller]
pub fn json_of(reply: &Reply) -> Value {
    serde_json::from_slice(&reply.body).unwrap_or_else(|_| panic!("{reply:?}"))
}

/// A field of a URL's query.
pub fn field(url: &str, name: &str) -> Option<String> {
    let url = Url::parse(url).unwrap();
    let found = url.query_pairs().find(|(own, _)| own == name);
    found.map(|(_, value)| value.into_owned())
}

/// Follows redirects as this person of `tests/peers/provider.mjs`. Returns the first URL that begins with `until`, which is not
/// visited, or else the page where it ends.
pub fn browse(start: &str, person: &str, until: &str) -> Result<String, Reply> {
    let (mut url, mut jar) = (
        start.to_owned(),
        BTreeMap::from([("person".to_owned(), person.to_owned())]),
    );
    for _ in 0..10 {
        if url.starts_with(until) {
            return Ok(url);
        }
        let cookies: Vec<_> = jar
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        let reply = request(
            "GET",
            &url,
            &format!("Cookie: {}\r\n", cookies.join("; ")),
            "",
        );
        for (_, set) in reply
            .headers
            .iter()
            .filter(|(name, _)| name.eq_ignore_ascii_case("set-cookie"))
        {
            let (name, value) = set.split(';').next().unwrap().split_once('=').unwrap();
            jar.insert(name.into(), value.into());
        }
        let Some(location) = reply.header("location") else {
            return Err(reply);
        };
        url = Url::parse(&url).unwrap().join(location).unwrap().into();
    }
    panic!("the redirects do not end: {url}");
}

/// Hands each request to the next of these nodes, with its `Host`.
pub fn balance(listener: TcpListener, nodes: Vec<SocketAddr>) {
    std::thread::spawn(move || {
        for (client, node) in listener
            .incoming()
            .map_while(Result::ok)
            .zip(nodes.into_iter().cycle())
        {
            std::thread::spawn(move || relay(client, node));
        }
    });
}

fn relay(mut client: TcpStream, node: SocketAddr) -> io::Result<()> {
    let (mut request, mut line) = (BufReader::new(client.try_clone()?), String::new());
    request.read_line(&mut line)?;
    let mut node = TcpStream::connect(node)?;
    node.write_all(format!("{line}Connection: close\r\n").as_bytes())?;
    let mut up = node.try_clone()?;
    std::thread::spawn(move || io::copy(&mut request, &mut up).and(up.shutdown(Shutdown::Both)));
    io::copy(&mut node, &mut client)?;
    client.shutdown(Shutdown::Write)
}
