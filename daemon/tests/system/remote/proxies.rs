//! Outbound proxies, with tinyproxy on loopback.

use super::certificates::Pair;
use daemon_tests_support::{
    legacy_server::{Server, ordinary},
    setups::{
        protect::{Laptop, SHOP},
        remote::{PASSWORD, Setup, Way},
    },
    *,
};
use serde_json::json;
use std::{
    net::TcpStream,
    process::{Child, Stdio},
};
use tempfile::TempDir;

struct Tinyproxy {
    address: String,
    child: Child,
    dir: TempDir,
}

impl Tinyproxy {
    /// With these further lines of configuration.
    fn start(lines: &str) -> Self {
        let (dir, port) = (tempfile::tempdir().unwrap(), free_port());
        let (config, log) = (dir.path().join("config"), dir.path().join("log"));
        let text = format!(
            "Port {port}\nListen 127.0.0.1\nLogFile \"{}\"\nLogLevel Connect\n{lines}\n",
            log.display()
        );
        std::fs::write(&config, text).unwrap();
        let mut command = program("tinyproxy");
        let child = command
            .args(["-d", "-c"])
            .arg(config)
            .stdout(Stdio::null())
            .spawn()
            .expect("tinyproxy is installed");
        let proxy = Self {
            address: format!("127.0.0.1:{port}"),
            child,
            dir,
        };
        eventually("tinyproxy listens", || {
            TcpStream::connect(&proxy.address).is_ok()
        });
        proxy
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap()
    }
}

impl Drop for Tinyproxy {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A URL of this machine that does not count as loopback.
fn elsewhere(port: u16) -> String {
    format!("http://0.0.0.0:{port}/mcp")
}

#[test]
fn http_is_forwarded_and_https_is_tunnelled_with_credentials_that_nobody_else_sees() {
    let proxy = Tinyproxy::start(&format!("BasicAuth alice {PASSWORD}"));
    let (plain, pair) = (Server::start(ordinary), Pair::self_signed("localhost", &[]));
    for mut server in [json!({ "url": plain.url() }), pair.serve(None)] {
        server["proxy"] = format!("http://%61lice:${{PASSWORD}}@{}", proxy.address).into();
        let setup = Setup::with_env(server, &[("PASSWORD", PASSWORD)]);
        setup.works_on_every_way();
        assert!(!setup.gate.log().contains(PASSWORD));
    }
    assert!(
        plain
            .requests(|r| r.header("via").is_none() || r.header("proxy-authorization").is_some())
            .is_empty()
    );
    assert!(
        proxy.log().contains("CONNECT localhost:"),
        "{}",
        proxy.log()
    );
}

#[test]
fn each_failure_of_a_proxy_says_what_to_do() {
    let (closed, narrow) = (
        Tinyproxy::start(&format!("BasicAuth alice {PASSWORD}")),
        Tinyproxy::start("ConnectPort 443"),
    );
    let pair = Pair::self_signed("localhost", &[]);
    let (plain, secure) = (
        json!({ "url": Server::start(ordinary).url() }),
        pair.serve(None),
    );
    let wrong = format!("http://alice:${{WRONG}}@{}", closed.address);
    for (server, proxy, sentence) in [
        (
            &secure,
            &closed.address,
            "it wants credentials, as in http://user:",
        ),
        (
            &plain,
            &closed.address,
            "it wants credentials, as in http://user:",
        ),
        (&secure, &wrong, "it refused the user and password"),
        (
            &secure,
            &narrow.address,
            "ask its operator to allow this host and port",
        ),
    ] {
        let mut server = server.clone();
        server["proxy"] = json!(proxy);
        let setup = Setup::with_env(server, &[("WRONG", "mistaken")]);
        setup.fails_with(sentence);
        assert!(!setup.gate.log().contains("mistaken"));
    }
    let absent =
        json!({ "url": plain["url"], "proxy": format!("http://127.0.0.1:{}", free_port()) });
    for (succeeded, text) in Setup::new(absent).listings() {
        assert!(
            !succeeded && text.contains("the proxy cannot be reached"),
            "{text}"
        );
    }
}

#[test]
fn the_variables_are_followed_only_on_request() {
    let proxy = Tinyproxy::start("");
    for (key, is_proxied) in [(Some("env"), true), (Some("none"), false), (None, false)] {
        let server = Server::start(ordinary);
        let mut keys = json!({ "url": elsewhere(server.address.port()) });
        if let Some(key) = key {
            keys["proxy"] = key.into();
        }
        Setup::with_env(keys, &[("HTTP_PROXY", &proxy.address)]).works_on_every_way();
        assert!(
            server
                .requests(|r| r.header("via").is_some() != is_proxied)
                .is_empty(),
            "{key:?}"
        );
    }
    let setup = Setup::with_env(
        json!({ "url": elsewhere(free_port()) }),
        &[("http_proxy", &proxy.address)],
    );
    let hint = "http_proxy is set, and is followed only with `proxy: env`";
    assert!(setup.agent(Way::OwnPath).hello()["error"].is_object());
    eventually(hint, || setup.gate.log().contains(hint));
    assert!(setup.listings().iter().all(|(_, text)| text.contains(hint)));
}

#[test]
fn spans_take_the_proxy_that_is_named() {
    let proxy = Tinyproxy::start("");
    let (collector, server, token) = (
        daemon_tests_support::setups::spans::Collector::start(),
        upstream(),
        new_token(),
    );
    let files = daemon_tests_support::calls::config(
        &json!({ "s": { "url": server.url() } }),
        &json!({}),
        &[&token],
    );
    let telemetry = json!({ "otlp": collector.url, "proxy": format!("http://{}", proxy.address) });
    let gate = Gate::start(&format!("{files}telemetry: {telemetry}\n"));
    gate.client("s", &token).call("echo", json!({}));
    eventually("the spans arrive", || !collector.so_far().is_empty());
    assert!(proxy.log().contains("/v1/traces"), "{}", proxy.log());
}

#[test]
fn a_protected_url_follows_the_proxy_that_its_client_names_at_its_start() {
    let proxy = Tinyproxy::start("");
    let server = Server::start(ordinary);
    let entry = json!({ "type": "http", "url": elsewhere(server.address.port()) });
    let laptop = Laptop::of(SHOP, &json!({ "demo": entry }));
    laptop.protect("--yes --include demo").unwrap();
    let mut entry = laptop.json(SHOP)["mcpServers"]["demo"].take();
    for except in ["", "0.0.0.0"] {
        entry["env"] = json!({ "HTTP_PROXY": proxy.address, "NO_PROXY": except });
        laptop.start_entry("home/shop", &entry).initialized();
    }
    let hellos = server.requests(|request| request.message["method"] == "initialize");
    let proxied = hellos.iter().map(|request| request.header("via").is_some());
    assert_eq!(Vec::from_iter(proxied), [true, false]);
}
