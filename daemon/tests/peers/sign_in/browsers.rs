//! `SignIn`, with which the dashboard and the pages for connections learn who a browser's user is.

use super::web::browse;
use crate::installed::OidcProvider;
use daemon_base::sign_in::SignInError;
use daemon_tests_support::setups::sign_in::{CALLBACK, Nodes, get, json_of};
use serde_json::json;

#[test]
fn a_sign_in_ends_on_any_node_once_and_only_in_the_browser_that_began_it() {
    let client = json!({ "client_id": "gate", "client_secret": "a secret/with+signs", "redirect_uris": [CALLBACK] });
    let provider = OidcProvider::start(&json!({ "clients": [client] }));
    let nodes = Nodes::new(&provider.issuer);
    let (began, elsewhere) = (nodes.begin(), nodes.begin());
    let back = browse(&began.location, "alice", CALLBACK).unwrap();
    assert!(matches!(
        nodes.finish(&back, &elsewhere),
        Err(SignInError::Stale)
    ));
    assert!(matches!(
        nodes.finish(&back.replace("state=", "state=x"), &began),
        Err(SignInError::Stale)
    ));
    for forged in [
        back.replace("iss=", "iss=x"),
        back.replace("iss=", "other="),
    ] {
        assert!(matches!(
            nodes.finish(&forged, &began),
            Err(SignInError::Refused(_))
        ));
    }
    let counts = || json_of(&get(&format!("{}/counts", provider.issuer)));
    assert_eq!(counts(), json!({}), "the code has not left");

    let arrival = nodes.finish(&back, &began).unwrap();
    assert_eq!(
        (&*arrival.identity.subject, &*arrival.carried),
        ("alice", "/grants")
    );
    assert_eq!(
        arrival.identity.claims().get("groups"),
        Some(&json!(["support"]))
    );
    assert!(arrival.set_cookie.contains("Max-Age=0"));
    assert!(matches!(
        nodes.finish(&back, &began),
        Err(SignInError::Stale)
    ));
    assert_eq!(counts(), json!({ "authorization_code": 1 }));

    let back = browse(&elsewhere.location, "bob", CALLBACK).unwrap();
    assert!(
        nodes
            .finish(&back, &elsewhere)
            .unwrap_err()
            .to_string()
            .contains("revoked")
    );
}
