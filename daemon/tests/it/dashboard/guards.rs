//! Who gets in, and who does not.

use super::Office;
use daemon_tests_support::{
    dashboard::{Tab, encoded, link, parts, request, try_token},
    *,
};
use proto::admin::dashboard::NewLink;
use serde_json::json;
use std::{net::TcpStream, time::Duration};

const STOP: [(&str, &str); 2] = [("what", "all"), ("reason", "a drill")];

#[test]
fn a_link_signs_one_browser_in_under_a_path_of_its_own() {
    let gate = Gate::start("");
    let link = link(&gate);
    let (address, target) = parts(&link);
    assert!(address.ip().is_loopback());
    let first = request(address, &format!("GET {target}"), &[], "");
    let base = first.header("location").unwrap();
    assert_eq!(base.len(), 24, "{base}");
    let attributes = first
        .header("set-cookie")
        .unwrap()
        .split_once("; ")
        .unwrap()
        .1;
    assert_eq!(
        attributes,
        format!("Path={base}; Max-Age=43200; HttpOnly; SameSite=Strict")
    );
    let again = request(address, &format!("GET {target}"), &[], "");
    assert_eq!((again.status, again.header("set-cookie")), (403, None));
    assert!(again.text().contains("used already"));

    let tab = Tab::open(&gate);
    assert!(tab.page("").contains("Add a server"));
    let elsewhere = Tab {
        base: base.to_owned(),
        ..tab.clone()
    };
    assert_eq!(elsewhere.get("grants", &[]).status, 403);
    let changed = Tab {
        cookie: tab.cookie.replacen("=A", "=B", 1),
        ..tab.clone()
    };
    assert_eq!(changed.get("grants", &[]).status, 403);
    assert_eq!(tab.get("../v1/status", &[]).status, 404);
    assert_eq!(request(address, "GET /v1/status", &[], "").status, 403);
    gate.audit(2, |line| line["action"] == "dashboard.link");
    assert!(!gate.log().contains(target));
}

#[test]
fn a_late_link_opens_nothing_and_an_unused_listener_closes() {
    let _simulation = Simulation::start();
    let gate = Gate::start("");
    let socket = gate.path("admin/admin.sock");
    eventually("the admin socket", || socket.exists());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let brief = |valid_s| {
        runtime.block_on(daemon_api::client::call(
            &socket,
            &NewLink {
                port: None,
                valid_s: Some(valid_s),
            },
        ))
    };
    assert!(brief(61).is_err());
    let (unused, _) = parts(&brief(1).unwrap().url);
    eventually("the listener closes", || {
        TcpStream::connect(unused).is_err()
    });

    let tab = Tab::open(&gate);
    let late = brief(1).unwrap().url;
    pause(Duration::from_millis(1_200));
    assert_eq!(
        request(tab.address, &format!("GET {}", parts(&late).1), &[], "").status,
        403
    );
    tab.page("grants");
}

#[test]
fn a_foreign_page_a_frame_and_a_foreign_host_are_refused() {
    let office = Office::start("admin", "hosts: [gate.example.com]");
    for tab in [
        Tab::open(&office.gate),
        Tab::sign_in(office.address, &office.token),
    ] {
        let own = tab.get("", &[]);
        assert_eq!(
            own.header("content-security-policy").unwrap(),
            "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
             base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
        );
        assert_eq!(own.header("referrer-policy"), Some("same-origin"));
        assert_eq!(own.header("cache-control"), Some("no-store"));
        for headers in [
            &[("Host", "rebound.example")][..],
            &[("Host", "127.0.0.1.rebound.example")],
            &[("Origin", "https://foreign.example")],
            &[
                ("Sec-Fetch-Site", "same-origin"),
                ("Sec-Fetch-Dest", "iframe"),
            ],
            &[
                ("Sec-Fetch-Site", "cross-site"),
                ("Sec-Fetch-Dest", "script"),
            ],
            &[("Sec-Fetch-Site", "same-site"), ("Sec-Fetch-Dest", "empty")],
        ] {
            let reply = tab.get("grants", headers);
            assert_eq!(reply.status, 403, "{headers:?}");
            assert!(!reply.text().contains(&tab.form_token));
        }
        let named = request(tab.address, "GET /", &[("Host", "gate.example.com")], "").status;
        assert_eq!(
            named,
            if tab.address == office.address {
                200
            } else {
                403
            }
        );

        let (line, own) = (
            format!("POST {}stop", tab.base),
            format!("http://{}", tab.address),
        );
        let with = |token: &str| encoded(&[("form_token", token), STOP[0], STOP[1]]);
        for (origin, body) in [
            (Some("https://foreign.example"), with(&tab.form_token)),
            (Some("http://127.0.0.1:1"), with(&tab.form_token)),
            (Some("null"), with(&tab.form_token)),
            (None, with(&tab.form_token)),
            (Some(own.as_str()), with("another")),
            (Some(own.as_str()), encoded(&STOP)),
        ] {
            let mut headers = vec![("Cookie", tab.cookie.as_str())];
            headers.extend(origin.map(|origin| ("Origin", origin)));
            assert_eq!(
                request(tab.address, &line, &headers, &body).status,
                403,
                "{origin:?} {body}"
            );
        }
        assert!(!tab.page("").contains("is stopped"));
    }
}

#[test]
fn the_api_takes_no_cookie_and_no_browser() {
    let office = Office::start("admin", "");
    let tab = Tab::sign_in(office.address, &office.token);
    let bearer = format!("Bearer {}", office.token.text);
    let status =
        |headers: &[(&str, &str)]| request(office.address, "GET /v1/status", headers, "").status;
    assert_eq!(status(&[("Authorization", &bearer)]), 200);
    assert_eq!(
        status(&[
            ("Authorization", &bearer),
            ("Sec-Fetch-Site", "same-origin")
        ]),
        403
    );
    assert_eq!(status(&[("Cookie", &tab.cookie)]), 401);
    let link = request(
        office.address,
        "POST /v1/dashboard/link",
        &[("Authorization", &bearer)],
        "",
    );
    assert_eq!(link.status, 403);
}

#[test]
fn a_session_ends_with_signing_out_and_with_its_token() {
    let office = Office::start("admin", "");
    let (leaves, stays) = (
        Tab::sign_in(office.address, &office.token),
        Tab::sign_in(office.address, &office.token),
    );
    assert!(
        leaves
            .post("sign-out", &[])
            .header("set-cookie")
            .unwrap()
            .contains("Max-Age=0")
    );
    assert_eq!(leaves.get("grants", &[]).status, 403);
    assert!(stays.page("grants").contains("Create grant"));

    office
        .gate
        .rewrite(&office.config.replace("role: admin", "role: viewer"));
    eventually("the lower role", || {
        !stays.page("grants").contains("Create grant")
    });
    office.gate.rewrite(
        &office
            .config
            .replace(&office.token.sha256, &new_token().sha256),
    );
    eventually("the end of the session", || {
        stays.get("grants", &[]).status == 403
    });
    office.gate.rewrite(&office.config);
    daemon_tests_support::operator::reload(&office.gate);
    Tab::sign_in(office.address, &office.token).page("grants");
    assert_eq!(stays.get("grants", &[]).status, 403);

    let renamed = Tab::sign_in(office.address, &office.token);
    for config in [
        office.config.replace("name: ana", "name: bea"),
        office.config.clone(),
    ] {
        office.gate.rewrite(&config);
        daemon_tests_support::operator::reload(&office.gate);
        assert_eq!(renamed.get("grants", &[]).status, 403);
    }
}

#[test]
fn signing_in_leads_only_to_our_own_pages_and_wrong_tokens_are_bounded() {
    let office = Office::start("viewer", "");
    let leads_to = |next| {
        try_token(office.address, &office.token.text, next)
            .header("location")
            .unwrap()[24..]
            .to_owned()
    };
    assert_eq!(leads_to("approvals/apr_7k2m4q"), "approvals/apr_7k2m4q");
    for foreign in [
        "/foreign.example",
        "\\foreign.example",
        "a\r\nSet-Cookie: b",
    ] {
        assert_eq!(leads_to(foreign), "");
    }
    assert_eq!(
        try_token(office.address, &"x".repeat(5_000), "").status,
        413
    );
    assert!(
        try_token(office.address, "tg_wrong", "")
            .text()
            .contains("This token is not known")
    );
    // A new minute may begin once.
    assert!((0..22).any(|_| try_token(office.address, "tg_wrong", "").status == 429));
}

#[test]
fn a_viewer_is_offered_no_change_and_cannot_make_one() {
    let (server, token) = (upstream(), new_token());
    let policy = inline("p", &json!({ "version": "1", "default": "allow" }));
    let office = Office::start(
        "viewer",
        &format!(
            "servers: {{ s: {{ url: '{}' }} }}\n{}",
            server.url(),
            sections(&policy, &[("g", &token, "p")])
        ),
    );
    let viewer = Tab::sign_in(office.address, &office.token);
    Tab::open(&office.gate).submit("stop", &[("what", "grant"), ("target", "g"), STOP[1]]);
    for path in [
        "",
        "servers",
        "servers/show?name=s",
        "grants",
        "grants/show?name=g",
        "activity",
        "approvals",
        "cluster",
        "stops",
    ] {
        let page = viewer.page(path);
        assert!(page.contains("is stopped"), "{path}");
        assert_eq!(
            page.matches(r#"method="post""#).count(),
            1,
            "{path} has a form beside the one that signs out"
        );
        for offer in ["/new", "/change", "/rotate", "/stop?"] {
            assert!(!page.contains(offer), "{path}: {offer}");
        }
    }
    let fields = [
        STOP[0],
        STOP[1],
        ("name", "g"),
        ("url", "http://127.0.0.1:1/"),
        ("scope", "grant"),
        ("target", "g"),
        ("id", "apr_7k2m4q"),
        ("yes", "true"),
        ("counter", "00"),
        ("node", "n"),
        ("role", "voter"),
    ];
    for path in [
        "stop",
        "stops/resume",
        "servers/save",
        "servers/test",
        "servers/delete",
        "servers/end-session",
        "grants/save",
        "grants/exception",
        "grants/rotate",
        "grants/revoke",
        "grants/delete",
        "approvals/answer",
        "limits/reset",
        "limits/credit",
        "limits/open",
        "cluster/reload",
        "cluster/backup",
        "cluster/token",
        "cluster/remove",
        "cluster/cancel-removal",
        "cluster/accept-clock",
    ] {
        assert_eq!(viewer.post(path, &fields).status, 403, "{path}");
    }
}

#[test]
fn behind_a_proxy_that_ends_tls_forms_work_and_the_cookie_is_secure() {
    let office = Office::start("admin", "hosts: [gate.example.com]");
    let (host, origin) = (
        ("Host", "gate.example.com"),
        ("Origin", "https://gate.example.com"),
    );
    let sign_in = |origin| {
        request(
            office.address,
            "POST /sign-in",
            &[host, origin],
            &encoded(&[("token", &office.token.text)]),
        )
    };
    assert!(
        sign_in(("Origin", "http://gate.example.com"))
            .text()
            .contains("with https")
    );
    let admitted = sign_in(origin);
    assert_eq!(admitted.header("location"), Some("/"));
    let (cookie, attributes) = admitted
        .header("set-cookie")
        .unwrap()
        .split_once("; ")
        .unwrap();
    assert!(cookie.starts_with("__Host-tollgate="));
    assert_eq!(
        attributes,
        "Path=/; Max-Age=43200; HttpOnly; SameSite=Strict; Secure"
    );
    let headers = [host, origin, ("Cookie", cookie)];
    let page = request(office.address, "GET /stop", &headers, "").text();
    let token =
        daemon_tests_support::dashboard::between(&page, r#"name="form_token" value=""#, "\"");
    let form = encoded(&[("form_token", token), STOP[0], STOP[1]]);
    assert_eq!(
        request(office.address, "POST /stop", &headers, &form).status,
        303
    );
}
