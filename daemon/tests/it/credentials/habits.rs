//! The habits of hosted services, each through `login`, `server connect` and a person's link, and what stays refused.

use super::office::Office;
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use daemon_tests_support::{
    hosted::{
        Habit::{self, *},
        Hosted,
    },
    setups::credentials::{Browser, User},
};
use serde_json::{Value, json};

const ENTRA: &[Habit] = &[HasTenants, ListsNoPkce, RefusesResource, RefusesConsent];

/// A mock, and the keys with which it is configured.
struct Case {
    hosted: Hosted,
    keys: Value,
}

fn case(habits: &[Habit], keys: Value) -> Case {
    Case {
        hosted: Hosted::start(habits),
        keys,
    }
}

impl Case {
    /// The URL with the same keys as flags.
    fn arguments(&self) -> String {
        let mut line = self.hosted.url();
        for (key, value) in self.keys.as_object().unwrap() {
            match value.as_object() {
                Some(params) => line.extend(params.iter().map(|(name, value)| {
                    format!(
                        " --oauth-param {name}={}",
                        value.as_str().unwrap_or_default()
                    )
                })),
                None => {
                    line += &format!(" --{} {}", key.replace('_', "-"), value.as_str().unwrap())
                }
            }
        }
        line.replace("ORIGIN", &self.hosted.origin)
    }
}

/// Each case is the servers `sharedN` and `personN`.
fn office<'a>(cases: impl Iterator<Item = &'a Case>) -> Office {
    let entries = |(at, case): (usize, &Case)| {
        ["shared", "person"]
            .map(|mode| (format!("{mode}{at}"), case.hosted.entry(mode, &case.keys)))
    };
    Office::start(&cases.enumerate().flat_map(entries).collect())
}

/// A mock has no provider's host, so `provider` names the row of the table that the real host selects.
#[test]
fn every_habit_signs_in_and_renews_in_all_three_ways() {
    let cases = [
        case(&[BindsScopes], json!({})),
        case(&[RefusesScopeInRegistration], json!({})),
        case(&[WantsIdBesideBasic], json!({})),
        case(&[RefusesIdBesideBasic], json!({})),
        case(&[MovesMetadata], json!({})),
        case(&[NeedsScopeInRefresh], json!({})),
        case(&[RefusesScopeInRefresh], json!({})),
        case(&[DecodesNoBasic], json!({})),
        case(&[NamesNoAuthorizationServer], json!({})),
        case(&[FailsAtResourceMetadata], json!({ "issuer": "ORIGIN" })),
        case(&[HasNoMetadata], json!({ "issuer": "ORIGIN" })),
        case(ENTRA, json!({ "provider": "entra", "client_id": "fixed" })),
        case(&[ListsNoPkce], json!({ "provider": "cognito" })),
        case(&[NeedsAccessType], json!({ "provider": "google" })),
        case(&[HasAlias], json!({ "provider": "atlassian" })),
        case(
            &[HasAlias, WantsLocalhost],
            json!({ "provider": "slack", "client_id": "fixed" }),
        ),
        case(
            ENTRA,
            json!({ "issuer": "ORIGIN/organizations/v2.0", "oauth_params": { "resource": null, "prompt": null } }),
        ),
        case(
            &[NeedsAccessType],
            json!({ "oauth_params": { "access_type": "offline" } }),
        ),
        case(&[HasAlias], json!({ "issuer": "ORIGIN" })),
        case(&[HasAlias], json!({ "issuer": "ORIGIN/named" })),
        case(
            &[HasNoMetadata],
            json!({ "authorization_endpoint": "ORIGIN/authorize", "token_endpoint": "ORIGIN/token", "registration_endpoint": "ORIGIN/register" }),
        ),
    ];
    let office = office(cases.iter());
    let user = User::new();
    for (at, case) in cases.iter().enumerate() {
        println!("case {at}: {}", case.keys);
        user.sign_in(&case.arguments());
        office.connect_shared(&format!("shared{at}"));
        office.connect_person(&format!("person{at}"));
        case.hosted.expire();
        let (_, tools) = user.run(&format!("tools {}", case.hosted.url()));
        assert!(tools.contains("read_note"), "{tools}");
        office.assert_works(&format!("shared{at}"));
        office.assert_works(&format!("person{at}"));
    }
}

#[test]
fn what_could_lose_a_code_is_refused_in_all_three_ways_with_its_step_and_the_way_out() {
    let elsewhere = Hosted::start(&[]);
    let cases = [
        (
            case(
                &[ListsPlainPkce],
                json!({ "issuer": "ORIGIN", "provider": "entra" }),
            ),
            ["PKCE:", "turn S256 on"],
        ),
        (
            case(&[ListsNoPkce], json!({})),
            ["PKCE:", "set it as `issuer`"],
        ),
        (
            case(&[HasAlias], json!({})),
            ["issuer metadata:", "set it as `issuer`"],
        ),
        (
            case(
                &[MovesMetadataTo(elsewhere.port)],
                json!({ "issuer": "ORIGIN" }),
            ),
            ["issuer metadata:", "another origin"],
        ),
        (
            case(&[HasNoMetadata], json!({})),
            ["resource metadata:", "`token_endpoint`"],
        ),
    ];
    let office = office(cases.iter().map(|(case, _)| case));
    for (at, (case, words)) in cases.iter().enumerate() {
        for said in [
            User::new().run(&format!("login {}", case.arguments())).1,
            office
                .run(&format!("server connect shared{at}"))
                .unwrap_err(),
            office.run(&format!("server test shared{at}")).unwrap_err(),
            office
                .persons_link(&mut Browser::of(""), &format!("person{at}"))
                .unwrap_err(),
        ] {
            assert!(words.iter().all(|word| said.contains(word)), "{at}: {said}");
        }
        assert_eq!(case.hosted.count("path", "/register"), 0);
    }
    assert!(elsewhere.state().requests.is_empty());
}

#[test]
fn a_refused_parameter_is_named_with_the_key_that_removes_it() {
    let cases = [
        case(&[RefusesResource], json!({})),
        case(&[RefusesConsent], json!({})),
    ];
    let office = office(cases.iter());
    for (server, key) in [("shared0", "resource: null"), ("shared1", "prompt: null")] {
        let page = Browser::of("").go(&office.link(server)).text();
        assert!(page.contains(key), "{page}");
    }
}

#[test]
fn a_client_assertion_has_the_form_that_its_provider_wants() {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let certificate = rcgen::CertificateParams::default()
        .self_signed(&key)
        .unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, certificate.pem() + &key.serialize_pem()).unwrap();
    let cases = [
        (case(&[], json!({})), ""),
        (
            case(&[], json!({ "client_assertion_audience": "endpoint" })),
            "/token",
        ),
        (case(&[], json!({ "provider": "okta" })), "/token"),
        (case(ENTRA, json!({ "provider": "entra" })), "/token"),
        (
            case(
                &[HasNoMetadata],
                json!({ "token_endpoint": "ORIGIN/token" }),
            ),
            "/token",
        ),
    ];
    let client =
        json!({ "client_id": "fixed", "client_key_file": file.path(), "client_key_id": "k7" });
    let servers = cases.iter().enumerate().map(|(at, (case, _))| {
        (
            format!("s{at}"),
            daemon_tests_support::issuer::changed(case.hosted.entry("client", &case.keys), &client),
        )
    });
    let office = Office::start(&servers.collect());
    for (at, (Case { hosted, .. }, path)) in cases.iter().enumerate() {
        office.assert_works(&format!("s{at}"));
        let assertion = hosted
            .state()
            .requests
            .iter()
            .find_map(|form| form.get("client_assertion").cloned())
            .unwrap();
        let [header, claims]: [Value; 2] = [0, 1].map(|part| {
            serde_json::from_slice(
                &URL_SAFE_NO_PAD
                    .decode(assertion.split('.').nth(part).unwrap())
                    .unwrap(),
            )
            .unwrap()
        });
        assert_eq!(header["kid"], "k7");
        assert_eq!(
            header["x5t"],
            URL_SAFE_NO_PAD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, certificate.der()))
        );
        assert_eq!(claims["aud"], format!("{}{path}", hosted.origin));
    }
}

#[test]
fn two_accounts_at_one_url_stay_apart_and_the_callback_host_can_be_named() {
    let hosted = Hosted::start(&[WantsLocalhost]);
    let user = User::new();
    let url = hosted.url();
    let tokens = ["work", "home"].map(|account| {
        user.sign_in(&format!(
            "{url} --account {account} --callback-host localhost"
        ));
        assert!(user.run(&format!("tools {url} --account {account}")).0);
        hosted.state().requests.last().unwrap()["bearer"].clone()
    });
    assert_ne!(tokens[0], tokens[1]);
    assert!(user.run(&format!("logout {url} --account home")).0);
    assert!(!user.run(&format!("tools {url}")).0);
    assert!(
        user.run(&format!("tools {url} --account home"))
            .1
            .contains("--account home")
    );
    assert!(user.run(&format!("tools {url} --account work")).0);
    assert_eq!(hosted.state().requests.last().unwrap()["bearer"], tokens[0]);
}
