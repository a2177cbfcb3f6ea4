//! Each person's own connection or key, with a real provider for the company.

use super::{Site, caller, config, tool_names, whoami};
use crate::installed;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use daemon_tests_support::{
    setups::credentials::{Browser, VAULT_KEY, client_with, csrf, link_in, operate, text},
    *,
};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::io::{BufReader, Write as _};

struct Company {
    provider: Site,
    accounts: Site,
    gate: Gate,
    base: String,
}

impl Company {
    /// `server` is the entry of `s`, with only the path of its URL.
    fn start(mut server: Value) -> Self {
        let address = format!("127.0.0.1:{}", free_port());
        let base = format!("http://{address}");
        let clients = json!([
            { "client_id": "gate", "client_secret": "secret", "redirect_uris": [format!("{base}/oauth/sign-in")] },
            { "client_id": "agent", "token_endpoint_auth_method": "none", "redirect_uris": [format!("{base}/agent")] },
        ]);
        let (provider, accounts) = (
            Site::start("provider.mjs", &json!({ "clients": clients })),
            Site::accounts(),
        );
        server["url"] = json!(format!(
            "{}{}",
            accounts.origin,
            server["url"].as_str().unwrap()
        ));
        let auth = json!({ "issuer": provider.origin, "client_id": "gate", "client_secret": "secret", "vault_key": VAULT_KEY });
        let gate = Gate::start(&format!(
            "{}listeners: [{{ address: '{address}' }}]\n",
            config(&server, &[], &auth)
        ));
        Self {
            provider,
            accounts,
            gate,
            base,
        }
    }

    fn with_oauth() -> Self {
        Self::start(json!({ "url": "/mcp", "oauth": "person" }))
    }

    /// A client that has signed in at the company's provider.
    fn agent(&self, person: &str, path: &str) -> Client {
        let (base, issuer, verifier) = (&self.base, &self.provider.origin, "v".repeat(43));
        let challenge = URL_SAFE_NO_PAD.encode(daemon_base::hash::sha256(verifier.as_bytes()));
        let common = format!("client_id=agent&redirect_uri={base}/agent&resource={base}");
        let asked = format!(
            "{issuer}/auth?{common}&response_type=code&scope=mcp&code_challenge={challenge}&code_challenge_method=S256"
        );
        let mut browser = Browser::of(person);
        let (back, _) = browser.go_until(&asked, "/agent");
        let form = format!(
            "{common}&grant_type=authorization_code&code_verifier={verifier}&{}",
            back.split(['?', '&']).nth(1).unwrap()
        );
        let reply = browser
            .request(&format!("{issuer}/token"), Some(&form), "")
            .message();
        client_with(
            &self.gate,
            path,
            reply["access_token"]
                .as_str()
                .unwrap_or_else(|| panic!("{reply}")),
        )
    }

    /// Opens the link and presses the button.
    fn submit(&self, browser: &mut Browser, link: &str, fields: &str) -> Reply {
        let form = format!("csrf={}{fields}", csrf(&browser.go(link)));
        browser.request(&format!("{}/connect/s", self.base), Some(&form), "")
    }

    fn connect(&self, person: &str, link: &str) {
        let mut browser = Browser::of(person);
        let sent = self.submit(&mut browser, link, "");
        browser.connect(
            sent.header("location")
                .unwrap_or_else(|| panic!("{}", sent.text())),
        );
    }

    fn connected(&self) -> Vec<String> {
        let listed: Value =
            serde_json::from_str(&operate(&self.gate, "server connections s --json", "").unwrap())
                .unwrap();
        let all = listed["connections"].as_array().unwrap().iter();
        let all = all.filter(|one| one["state"] == "connected");
        let mut names: Vec<_> = all
            .map(|one| one["name"].as_str().unwrap().to_owned())
            .collect();
        names.sort();
        names
    }
}

fn link_of(client: &Client, tool: &str) -> String {
    link_in(text(&client.call(tool, json!({})).message()))
}

#[test]
fn two_people_reach_their_own_accounts_through_a_renewal_and_a_restart_and_no_token_crosses() {
    let mut company = Company::with_oauth();
    let people = ["alice", "bob"].map(|name| (name, company.agent(name, "/mcp/s")));
    for (name, client) in &people {
        company.connect(name, &link_of(client, "whoami"));
    }
    assert_eq!(company.connected(), ["alice", "bob"]);
    let mut heard = String::new();
    for round in 0..3 {
        if round == 2 {
            company.gate = company.gate.restart(Signal::KILL);
            eventually("the node has confirmed its grants", || {
                people[0].1.call("whoami", json!({})).denial().is_none()
            });
        }
        if round > 0 {
            company.accounts.get("/expire");
        }
        let sessions = people.each_ref().map(|(name, client)| {
            let reply = client.call("whoami", json!({}));
            heard += &format!("{:?}{}", reply.headers, reply.text());
            let mut said = caller(&reply.message());
            assert_eq!(said["account"], *name);
            said["session"].take()
        });
        assert_ne!(sessions[0], sessions[1]);
    }
    assert_eq!(company.accounts.count("refresh_token"), 4);
    for (name, client) in &people {
        let steps = json!([{ "call": "whoami", "arguments": {} }]);
        let answers = installed::Client::TypeScript.run(
            &format!("{}/mcp/s", company.base),
            &client.token,
            &steps,
        );
        assert_eq!(caller(&answers[0])["account"], *name);
        assert!(
            !company
                .accounts
                .get("/seen")
                .to_string()
                .contains(&client.token)
        );
    }
    assert!(
        !heard.to_lowercase().contains("www-authenticate"),
        "{heard}"
    );
    let audit = std::fs::read_to_string(company.gate.path("audit.jsonl")).unwrap();
    company
        .accounts
        .assert_no_token_in(&(heard + &company.gate.log() + &audit));
}

#[test]
fn bob_gets_nothing_from_alices_link_and_alice_nothing_from_bobs_consent() {
    let company = Company::with_oauth();
    let link = link_of(&company.agent("alice", "/mcp/s"), "whoami");
    let (mut alice, mut bob) = (Browser::of("alice"), Browser::of("bob"));
    let refused = bob.go(&link);
    assert!(
        refused.status == 403 && refused.text().contains("made for somebody else"),
        "{}",
        refused.text()
    );
    // Nor once he is signed in for a page of his own.
    let page = format!("{}/connect/s", company.base);
    assert_eq!((bob.go(&page).status, bob.go(&link).status), (200, 403));

    // Alice goes on herself, and sends Bob the link to the server's authorization server.
    let sent = company.submit(&mut alice, &link, "");
    let refused = bob.go(sent.header("location").unwrap());
    assert!(
        refused.text().contains("begun in another browser"),
        "{}",
        refused.text()
    );

    let form = alice.go(&link);
    assert_eq!(form.header("x-frame-options"), Some("DENY"));
    assert!(form.text().contains("<dd>read</dd>"), "{}", form.text());
    let good = format!("csrf={}", csrf(&form));
    assert_eq!(bob.request(&page, Some(&good), "").status, 403);
    assert_eq!(alice.request(&page, Some("csrf=x"), "").status, 403);
    for foreign in [
        "Origin: https://other.example\r\n",
        "Sec-Fetch-Site: same-site\r\n",
    ] {
        assert_eq!(alice.request(&page, Some(&good), foreign).status, 403);
    }
    assert_eq!(
        (
            company.accounts.count("authorization_code"),
            company.connected().len()
        ),
        (0, 0)
    );
}

#[test]
fn a_client_is_asked_in_the_way_that_it_understands() {
    let company = Company::with_oauth();
    let mut client = company.agent("alice", "/mcp/s");
    let link = link_of(&client, "connect");
    let opens_urls = json!({ "elicitation": { "url": {} } });
    let modern = |client: &Client, tool: &str, mut params: Value| {
        params["name"] = json!(tool);
        let mut body = Client::modern_body("tools/call", params);
        body["params"]["_meta"]["io.modelcontextprotocol/clientCapabilities"] = opens_urls.clone();
        let headers = [
            ("MCP-Protocol-Version", "2026-07-28"),
            ("Mcp-Method", "tools/call"),
            ("Mcp-Name", tool),
        ];
        client
            .request("POST", &headers, body.to_string().as_bytes())
            .message()
    };
    let asked = modern(&client, "whoami", json!({}))["result"].take();
    assert_eq!(asked["resultType"], "input_required");
    assert_eq!(asked["inputRequests"]["connect"]["params"]["url"], link);
    let answer = |action| json!({ "requestState": asked["requestState"], "inputResponses": { "connect": { "action": action } } });
    assert_eq!(
        link_in(text(&modern(&client, "whoami", answer("decline")))),
        link
    );

    let hello = json!({ "protocolVersion": "2025-11-25", "capabilities": opens_urls, "clientInfo": { "name": "t", "version": "1" } });
    let mut legacy = client.clone();
    legacy.session = legacy
        .legacy("initialize", hello)
        .header("mcp-session-id")
        .map(str::to_owned);
    let error = legacy.legacy_call("whoami", json!({})).message()["error"].take();
    assert_eq!(
        (&error["code"], &error["data"]["elicitations"][0]["url"]),
        (&json!(-32042), &json!(link))
    );
    assert!(company.accounts.seen("headers").is_empty());

    // The repeated call waits for the browser, and the server gets it without the answer.
    std::thread::scope(|scope| {
        let repeated = scope.spawn(|| modern(&client, "whoami", answer("accept")));
        company.connect("alice", &link);
        assert_eq!(caller(&repeated.join().unwrap())["account"], "alice");
    });
    assert!(
        !json!(company.accounts.seen("bodies"))
            .to_string()
            .contains("dev.tollgate/connect")
    );
    assert!(text(&client.call("connect", json!({})).message()).starts_with("Connected"));

    // Further scopes, and a connection that has ended, lead to the same link.
    assert_eq!(link_of(&client, "write"), link);
    company.connect("alice", &link);
    assert_eq!(
        caller(&client.call("write", json!({})).message())["account"],
        "alice"
    );
    company.accounts.get("/end");
    assert_eq!(client.initialize("2025-11-25").status, 200);
    assert_eq!(
        link_in(text(&client.legacy_call("whoami", json!({})).message())),
        link
    );
}

#[test]
fn a_session_has_the_one_tool_until_its_person_connects_and_then_hears_of_the_others() {
    let company = Company::with_oauth();
    for (person, path, prefix) in [("alice", "/mcp/s", ""), ("bob", "/mcp", "s_")] {
        let (mut client, named) = (company.agent(person, path), |tool| {
            format!("{prefix}{tool}")
        });
        let begun = client.initialize("2025-11-25").message();
        assert_eq!(
            begun["result"]["capabilities"]["tools"]["listChanged"],
            true
        );
        let list = || client.legacy("tools/list", json!({})).message();
        assert_eq!(tool_names(&list()), [named("connect")]);
        let mut stream = open(client.address);
        stream.write_all(&client.bytes("GET", &[], b"")).unwrap();
        let mut stream = BufReader::new(stream);
        assert_eq!(read_head(&mut stream).unwrap().status, 200);
        company.connect(
            person,
            &link_in(text(
                &client.legacy_call(&named("connect"), json!({})).message(),
            )),
        );
        let mut chunks = std::iter::from_fn(|| read_chunk(&mut stream)).take(4);
        assert!(
            chunks.any(|chunk| String::from_utf8_lossy(&chunk).contains("tools/list_changed")),
            "{path}"
        );
        assert_eq!(tool_names(&list()), [named("whoami"), named("write")]);
        assert_eq!(
            caller(&client.legacy_call(&named("whoami"), json!({})).message())["account"],
            person
        );
    }
}

#[test]
fn a_person_enters_a_key_at_the_page_and_takes_it_back() {
    let headers = json!({ "X-Api-Key": { "personal": "Your <API> key", "prefix": "Key " } });
    let company = Company::start(json!({ "url": "/open", "headers": headers }));
    let ([alice, bob], mut browser) = (
        ["alice", "bob"].map(|name| company.agent(name, "/mcp/s")),
        Browser::of("alice"),
    );
    let page = format!("{}/connect/s", company.base);
    assert!(browser.go(&page).text().contains("Your &lt;API&gt; key"));
    let refused = company.submit(&mut browser, &page, "&key-x-api-key=a%0D%0Ab");
    assert!(refused.status == 400 && refused.text().contains("several lines"));
    assert_eq!(
        company
            .submit(&mut browser, &page, "&key-x-api-key=+alices-key+")
            .status,
        200
    );
    let repeated = whoami(&alice)["headers"]["x-api-key"].to_string();
    assert!(repeated.starts_with("\"Key [masked secret "), "{repeated}");
    assert!(!browser.go(&page).text().contains("alices-key"));
    assert!(link_of(&bob, "whoami").starts_with(&page));
    assert_eq!(
        company
            .submit(&mut browser, &page, "&disconnect=yes")
            .status,
        200
    );
    assert!(link_of(&alice, "whoami").starts_with(&page));
    let form = format!("csrf={}&key-x-api-key=late", csrf(&browser.go(&page)));
    operate(&company.gate, "grant revoke --who sub=alice", "").unwrap();
    eventually("the page refuses her", || browser.go(&page).status == 403);
    assert_eq!(browser.request(&page, Some(&form), "").status, 403);
    let mut browser = Browser::of("bob");
    assert_eq!(
        browser
            .go(&format!("{}/connect/other", company.base))
            .status,
        403
    );
}
