//! Plain requests, a browser that follows redirects, and a load balancer. All of them stay on loopback.

use daemon_tests_support::{Reply, setups::sign_in::request};
use std::{
    collections::BTreeMap,
    io::{self, BufRead, BufReader, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
};
use url::{Url, form_urlencoded};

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
