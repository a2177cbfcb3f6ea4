//! How the proxy variables are read, and how a wrong proxy is reported.

use daemon_tests_support::setups::remote::{PASSWORD, tollgate_with};
use serde_json::json;

/// The host of the proxy that a server gets, or the problems. Nothing is sent.
fn proxy_of(url: &str, proxy: &str, env: &[(&str, &str)]) -> Result<Option<String>, String> {
    let env = |name: &str| {
        env.iter()
            .find(|(known, _)| *known == name)
            .map(|(_, value)| value.to_string())
    };
    let text = json!({ "servers": { "s": { "url": url, "proxy": proxy } } }).to_string();
    let sources = daemon_config::Sources {
        env: &env,
        builtin: &[],
    };
    let loaded = daemon_config::load_with(&text, "/".as_ref(), &sources, 1);
    let loaded =
        loaded.map_err(|problems| problems.iter().map(ToString::to_string).collect::<String>())?;
    assert!(!daemon_config::print_config(&loaded).contains(PASSWORD));
    let daemon_base::view::Transport::Http(target) = &loaded.view.servers["s"].transport else {
        unreachable!()
    };
    Ok(target.pool.proxy.as_ref().map(|proxy| proxy.host.clone()))
}

#[test]
fn the_variables_mean_what_they_mean_to_other_clients() {
    let except = "corp.test, .dot.test,*.star.test,port.test:8443 192.0.2.0/24,198.51.100.7,2001:db8::1,[2001:db8::2]:443,";
    let env = [
        ("HTTPS_PROXY", "http://upper:1"),
        ("https_proxy", "secure:1"),
        ("HTTP_PROXY", "plain:1"),
        ("http_proxy", ""),
        ("NO_PROXY", except),
    ];
    for (host, is_direct) in [
        ("a.test", false),
        ("localhost", true),
        ("127.0.0.9", true),
        ("[::1]", true),
        ("corp.test", true),
        ("A.Corp.test", true),
        ("notcorp.test", false),
        ("dot.test", true),
        ("a.star.test", true),
        ("port.test:8443", true),
        ("port.test", false),
        ("192.0.2.9", true),
        ("198.51.100.7", true),
        ("198.51.100.70", false),
        ("[2001:db8::1]", true),
        ("[2001:db8::2]", true),
        ("[2001:db8::3]", false),
    ] {
        let proxy = proxy_of(&format!("https://{host}/mcp"), "env", &env);
        assert_eq!(proxy, Ok((!is_direct).then(|| "secure".into())), "{host}");
    }
    assert_eq!(
        proxy_of("http://a.test", "env", &env),
        Ok(Some("plain".into()))
    );
    assert_eq!(
        proxy_of("http://a.test", "env", &[env[2], ("no_proxy", "*")]),
        Ok(None)
    );
    assert_eq!(proxy_of("https://a.test", "env", &[]), Ok(None));
}

#[test]
fn a_wrong_proxy_is_an_error_and_no_password_is_shown() {
    let in_clear = format!("http://alice:{PASSWORD}@proxy.test:1");
    assert_eq!(
        proxy_of("https://a.test", &in_clear, &[]),
        Ok(Some("proxy.test".into()))
    );
    for (proxy, sentence) in [
        ("environment", "is `env`, `none` or a URL"),
        ("socks5://proxy.test:1", "not SOCKS"),
        ("http://alice:1/${PASSWORD}@proxy.test", "written as %2F"),
        ("http://alice:${UNSET}@proxy.test", "`UNSET` is not set"),
    ] {
        let problems = proxy_of("https://a.test", proxy, &[("PASSWORD", PASSWORD)]).unwrap_err();
        assert!(
            problems.contains(sentence) && !problems.contains(PASSWORD),
            "{problems}"
        );
    }
    let output = tollgate_with(&[])
        .args(["connect", "s", "--proxy", &in_clear])
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("other users can read a command line")
    );
}
