//! The manual's recipes, as they are printed, against mocks of their providers and through two
//! refreshes. Only addresses and secrets are replaced.

use super::{
    products::{Product, Provider, SERVERS, SIGN_IN_TOKEN_S},
    site::Site,
};
use daemon_tests_support::{
    Simulation,
    dashboard::request,
    issuer::changed,
    pause,
    setups::{
        own_tokens::{REDIRECT, Tokens, form, location},
        sign_in::{config, echo, field, staff, start},
    },
    upstream,
};
use serde_json::{Value, json};
use std::time::Duration;

const PROVIDERS: &str = include_str!("../../../../docs/src/providers.md");
const SINGLE_SIGN_ON: &str = include_str!("../../../../docs/src/single-sign-on.md");

/// The hosted providers with their mocks. A mock lacks its provider's host, so `provider` must
/// select the habits that the gateway knows by that host.
const HOSTED: [(&str, Product, Option<&str>); 8] = [
    ("Entra", Product::Entra, Some("entra")),
    ("Okta", Product::Standard, Some("okta")),
    ("Auth0", Product::Standard, None),
    ("Keycloak", Product::Keycloak, None),
    ("authentik", Product::Standard, None),
    ("Dex", Product::Standard, None),
    ("Google", Product::FailsAtOffline, Some("google")),
    ("Cognito", Product::RefusesOffline, Some("cognito")),
];

fn yaml(text: &str) -> Value {
    proto::doc::from_node(&proto::doc::parse(text).unwrap()).unwrap()
}

/// The first configuration below a heading.
fn printed(page: &str, heading: &str) -> Value {
    let (_, section) = page.split_once(&format!("\n## {heading}\n")).unwrap();
    let mut blocks = section
        .split("```")
        .filter_map(|block| block.split_once('\n'));
    let (_, block) = blocks.find(|(_, text)| text.starts_with("auth:")).unwrap();
    let filled = [
        ("<client id>", "gate"),
        ("<API's client id>", "of-api"),
        ("<the agent's client id>", "gate"),
        ("<the server's client id>", "tickets"),
        ("<second application's client id>", "gate"),
        ("<application's client id>", "gate"),
        ("{ env: TOLLGATE_CLIENT_SECRET }", "known-there"),
        ("{ env: WIKI_CLIENT_SECRET }", "known-there"),
    ];
    let fill = |text: String, (name, value): (&str, &str)| text.replace(name, value);
    yaml(&filled.into_iter().fold(block.to_owned(), fill))
}

/// The keys of a printed `auth` that [`Site`] does not set to its own addresses.
fn keys_of(auth: &Value, provider: Option<&str>) -> Value {
    let keys = changed(json!({ "provider": provider }), auth);
    changed(keys, &json!({ "issuer": null, "vault_key": null }))
}

fn work_through_two_refreshes(site: &Site, servers: &Value, recipe: &str) {
    let mut agent = site.agent();
    for _ in 0..3 {
        for server in SERVERS.into_iter().filter(|name| servers[name].is_object()) {
            agent.assert_reaches(server, recipe);
        }
        // The token of the provider has expired by then, and so has the client's.
        pause(Duration::from_secs(SIGN_IN_TOKEN_S + 1));
    }
    assert_eq!(agent.sign_ins, 1, "{recipe}");
    assert_eq!(
        site.provider.issuer.forms("refresh_token").len(),
        2,
        "{recipe}"
    );
    assert_eq!(site.problem(), None, "{recipe}");
}

#[test]
fn the_recipes_for_one_sign_in_reach_their_servers() {
    let example = printed(SINGLE_SIGN_ON, "Which way to choose");
    let okta = printed(SINGLE_SIGN_ON, "Okta");
    let entra = printed(SINGLE_SIGN_ON, "Entra");
    let of_vendor = json!({ "wiki": example["servers"]["wiki"] });
    for (product, keys, servers) in [
        (
            Product::Keycloak,
            keys_of(&example["auth"], None),
            &example["servers"],
        ),
        (
            Product::Standard,
            keys_of(&okta["auth"][0], Some("okta")),
            &of_vendor,
        ),
        (
            Product::Entra,
            keys_of(&entra["auth"], Some("entra")),
            &entra["servers"],
        ),
    ] {
        let _simulation = Simulation::start();
        let site = Site::start(product, &keys, servers);
        work_through_two_refreshes(&site, servers, &format!("{product:?}"));
        let taken = site.servers[0].taken();
        assert!(taken.iter().all(|token| token.audiences == "tickets"));
    }
}

#[test]
fn the_recipe_for_own_tokens_works_with_each_row_of_its_table() {
    let recipe = printed(PROVIDERS, "The recipe");
    let servers = json!({ "tickets": { "oauth": "exchange", "audience": "tickets" } });
    for (name, product, provider) in HOSTED {
        let _simulation = Simulation::start();
        let mut rows = PROVIDERS.lines();
        let row = rows.find(|line| line.starts_with(&format!("| {name} |")));
        let addition = row.unwrap().split('|').nth(4).unwrap().split('`').nth(1);
        let added = addition.filter(|text| text.contains(": ")).map(yaml);
        let auth = changed(recipe["auth"].clone(), &added.unwrap_or_default());
        let mut servers = servers.clone();
        if product == Product::Entra {
            servers["tickets"]["scopes"] = "api://tickets/.default".into();
        }
        let site = Site::start(product, &keys_of(&auth, provider), &servers);
        work_through_two_refreshes(&site, &servers, name);
    }
}

#[test]
fn the_recipes_that_lend_a_client_pass_its_refreshes_on() {
    let _simulation = Simulation::start();
    let server = upstream();
    for (name, product, known) in HOSTED {
        if !PROVIDERS.contains(&format!("\n## {name}\n")) {
            continue;
        }
        let recipe = printed(PROVIDERS, name);
        let Some(client) = recipe["auth"]["lend"].as_str() else {
            continue;
        };
        let provider = Provider::start(product);
        // The mock's tokens are for the client that has asked.
        let at_mock =
            json!({ "issuer": provider.issuer.url, "audience": client, "provider": known });
        let auth = changed(recipe["auth"].clone(), &at_mock);
        let gate = start(&config(&server, &auth, &staff("open")));
        let query = form(&json!({
            "client_id": client, "response_type": "code", "redirect_uri": REDIRECT, "state": "mine",
            "code_challenge": "c", "code_challenge_method": "S256",
        }));
        let departure = request(gate.address, &format!("GET /authorize?{query}"), &[], "");
        let code = field(&provider.visit(location(&departure)), "code");
        let mut grant =
            json!({ "grant_type": "authorization_code", "code": code, "code_verifier": "v" });
        for _ in 0..3 {
            grant["client_id"] = client.into();
            let tokens = Tokens::of(&request(gate.address, "POST /token", &[], &form(&grant)));
            assert_eq!(echo(&gate, &tokens.access).status, 200, "{name}");
            grant = json!({ "grant_type": "refresh_token", "refresh_token": tokens.refresh });
        }
    }
}
