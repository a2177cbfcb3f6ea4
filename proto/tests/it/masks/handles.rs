//! Values that pass under the name of a secret: a server's handles, and fields that a mask excepts.

use super::{MASKS, policy};
use proto::{
    mask::{DeclaredHandles, Mask, note_handles},
    scan::Value,
};
use serde_json::json;
use std::{collections::BTreeSet, sync::Arc};

const GENERATED: &str = "q8Zr3LkT0vXw7NbY2mHc";
const GIVEN: &str = "Zk4Wq9TbX2mLr7VnH3cY";
const FORMS: [&str; 4] = [
    r#"{"data":{"NAME":"VALUE"}}"#,
    r#"Success: {"NAME": "VALUE"}"#,
    "title: Plan\nNAME: VALUE\n",
    "https://host/a?NAME=VALUE",
];

#[derive(Debug)]
struct Tool(BTreeSet<String>);

impl DeclaredHandles for Tool {
    fn declares(&self, handle: &str) -> bool {
        self.0.contains(handle)
    }
}

/// Whether a text stays as it is when its server has a tool with this argument.
fn passes(masks: &[Arc<Mask>], argument: &str, text: &str) -> bool {
    let schema = json!({ "properties": { "path": { "properties": { argument: {} } } } });
    let mut tool = Tool(BTreeSet::new());
    note_handles(Value::new(schema.to_string().as_bytes()), &mut tool.0);
    let message = json!({ "result": { "content": [{ "type": "text", "text": text }] } });
    let policy = policy(MASKS);
    let credentials = [GIVEN.into()];
    let masker = policy.masker(masks, &credentials);
    let masked = masker.message_of(message.to_string().as_bytes(), Some(&tool));
    masked.is_ok_and(|masked| masked.bytes.is_none())
}

fn shaped() -> String {
    format!("ghp_{}", "q7Zx".repeat(9))
}

#[test]
fn a_declared_token_passes_unless_its_name_or_its_value_is_that_of_a_credential() {
    let masks = policy(MASKS).uses.result_masks.clone();
    for form in FORMS {
        let text = |name: &str, value: &str| form.replace("NAME", name).replace("VALUE", value);
        for name in ["app_token", "appToken"] {
            assert!(
                passes(&masks, "app_token", &text(name, GENERATED)),
                "{form}"
            );
            assert!(
                !passes(&masks, "preview_token", &text(name, GENERATED)),
                "{form}"
            );
        }
        for name in "token access_token refreshToken gitHubToken auth_token APP_TOKEN api_key password secret_token".split(' ') {
            assert!(!passes(&masks, name, &text(name, GENERATED)), "{name} {form}");
        }
        for value in [GIVEN, &shaped()] {
            assert!(
                !passes(&masks, "app_token", &text("app_token", value)),
                "{form}"
            );
        }
    }
    for form in [
        "postgres://app_token:VALUE@db",
        "app_token: Bearer VALUE",
        "app_token=VALUE;password=x7Kq2Lm9Zp4V",
    ] {
        assert!(
            !passes(&masks, "app_token", &form.replace("VALUE", GENERATED)),
            "{form}"
        );
    }
}

#[test]
fn an_excepted_field_passes_only_the_mask_that_excepts_it() {
    let whole = policy(MASKS).uses.result_masks[0].clone();
    let masks = [Arc::new(whole.without_field("api_key")), whole];
    for form in FORMS {
        for value in [GENERATED, &shaped()] {
            let text = |name: &str| form.replace("NAME", name).replace("VALUE", value);
            assert!(passes(&masks[..1], "a", &text("API_KEY")), "{form}");
            assert!(!passes(&masks[..1], "a", &text("secret")), "{form}");
            assert!(!passes(&masks, "a", &text("API_KEY")), "{form}");
        }
    }
}
