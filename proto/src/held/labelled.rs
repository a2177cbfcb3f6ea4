//! Hides the values in a call's arguments that a label beside them calls a secret. A password that
//! a person has chosen looks like any other word, so only its label reveals it.

use crate::mask::names_secret;
use serde_json::Value;

const HIDDEN: &str = "(hidden)";
/// A longer text is no label.
const LABEL_BYTES_MAX: usize = 80;
/// The members that say what a form's field or a setting is, and those that have its content.
const LABELS: [&str; 8] = [
    "name",
    "label",
    "element",
    "key",
    "field",
    "selector",
    "type",
    "placeholder",
];
const CONTENTS: [&str; 2] = ["value", "text"];
const CODES: [&str; 5] = ["pin", "otp", "totp", "cvv", "cvc"];

pub(super) fn without_labelled_secrets(json: String) -> String {
    let Ok(mut value) = serde_json::from_str::<Value>(&json) else {
        return json;
    };
    // Only the text as it came has every digit of a large number.
    if hide_within(&mut value) {
        value.to_string()
    } else {
        json
    }
}

fn is_secret_label(label: &str) -> bool {
    let lower = label.to_ascii_lowercase();
    let mut words = lower.split(|c: char| !c.is_ascii_alphabetic());
    label.len() <= LABEL_BYTES_MAX
        && (names_secret(label)
            || lower.contains("password")
            || words.any(|word| CODES.contains(&word)))
}

fn hide(value: &mut Value) -> bool {
    let is_plain = value.is_string() || value.is_number();
    if is_plain {
        *value = HIDDEN.into();
    }
    is_plain
}

/// Returns whether it has hidden something.
fn hide_within(value: &mut Value) -> bool {
    let mut has_hidden = false;
    if let Some(members) = value.as_object_mut() {
        let mut labels = LABELS.iter().filter_map(|key| members.get(*key)?.as_str());
        let is_labelled = labels.any(is_secret_label);
        for (key, member) in members {
            let is_secret = is_secret_label(key) || is_labelled && CONTENTS.contains(&&**key);
            has_hidden |= is_secret && hide(member) || hide_within(member);
        }
    } else if let Some(elements) = value.as_array_mut() {
        let is_pair = elements.len() == 2;
        let mut before = String::new();
        for element in elements {
            let own = element.as_str().unwrap_or_default().to_owned();
            let is_login = ["-u", "--user"].contains(&&*before) && own.contains(':');
            let is_option = before.starts_with('-') && !before.contains('=');
            let is_secret = is_login || (is_option || is_pair) && is_secret_label(&before);
            has_hidden |= is_secret && hide(element) || hide_within(element);
            before = own;
        }
    }
    has_hidden
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_labelled_value_is_hidden_and_all_else_stays_as_it_was_written() {
        for json in [
            r#"{"fields":[{"name":"Password","type":"textbox","ref":"e5","value":"sesame"}]}"#,
            r#"{"element":"Password field","text":"sesame"}"#,
            r#"{"args":["--api-key","sesame"]}"#,
            r#"{"args":["curl","-u","bob:sesame"]}"#,
            r#"{"headers":[["X-Api-Key","sesame"]]}"#,
            r#"{"password_confirmation":"sesame"}"#,
            r#"{"credentials":{"user":"bob","pass":"sesame"}}"#,
            r#"{"otp":"sesame"}"#,
        ] {
            assert_eq!(
                without_labelled_secrets(json.into()),
                json.replace("bob:sesame", HIDDEN).replace("sesame", HIDDEN)
            );
        }
        for json in [
            r#"{"element":"Search field","text":"password","max_tokens":100000000000000000000001}"#,
            r#"{"args":["sort","-u","names.txt"],"page_token":"abc"}"#,
        ] {
            assert_eq!(without_labelled_secrets(json.into()), json);
        }
    }
}
