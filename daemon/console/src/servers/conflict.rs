//! Joins a change of a server with one that somebody else has saved since the form was opened.

use super::form::Form;
use crate::{
    Visit, aside,
    policies::diff,
    resources,
    ui::{self, Tone},
};
use daemon_config::yaml;
use http::StatusCode;
use maud::{Markup, html};
use proto_ledger::control::Kind;
use serde_json::Value;

/// Most keys that are named as changed by both.
const NAMED_MAX: usize = 10;

/// If the server has another version now, moves the form onto it and says what has changed.
pub(super) async fn catch_up(visit: &Visit, form: &mut Form, ours: &Value) -> Option<Markup> {
    let version: u64 = form.version.parse().ok()?;
    let (server, document) = match resources::one(visit, Kind::Server, &form.name).await {
        Err(failure) if failure.status == StatusCode::NOT_FOUND && version > 0 => {
            (form.version, form.document) = ("0".to_owned(), yaml(ours));
            let sentence = "Somebody has deleted this server meanwhile. Saving creates it again.";
            return Some(ui::notice(Tone::Warn, html! { (sentence) }));
        }
        found => found.ok()?,
    };
    let present = server.version.filter(|present| *present != version)?;
    let theirs: Value = serde_json::from_str(&document?).ok()?;
    let opened: Value = serde_json::from_str(&form.opened).unwrap_or_default();
    let mut contested = Vec::new();
    form.document = yaml(&joined([&opened, &theirs, ours], "", &mut contested));
    form.version = present.to_string();
    form.opened = theirs.to_string();
    let is_visible = opened != theirs;
    let difference = aside(move || diff::show(&yaml(&opened), &yaml(&theirs))).await;
    Some(html! {
        div tabindex="-1" data-focus { (ui::notice(Tone::Warn, html! {
            b { "Not saved yet: this server was " (resources::provenance(&server)) ". " }
            "The document above now has that change and yours. Check it, and save again."
            @if !is_visible { " That change was to a hidden part, such as the query of a URL." }
            @for key in contested.iter().take(NAMED_MAX) {
                p { "You have both changed " code { (ui::text(key)) } ". The document has your value." }
            }
        })) }
        @if is_visible { (ui::card("What the other person has changed", html! {}, difference.unwrap_or_default())) }
    })
}

/// The value with both changes. Where they differ, ours stays and its path is added to `contested`.
fn joined([opened, theirs, ours]: [&Value; 3], path: &str, contested: &mut Vec<String>) -> Value {
    match (theirs, ours) {
        _ if ours == opened => theirs.clone(),
        _ if theirs == opened || theirs == ours => ours.clone(),
        (Value::Object(their_keys), Value::Object(our_keys)) => {
            let added = our_keys.keys().filter(|key| !their_keys.contains_key(*key));
            let members = their_keys.keys().chain(added).map(|key| {
                let values = [opened, theirs, ours].map(|side| &side[key]);
                let member = joined(values, &format!("{path}.{key}"), contested);
                (key.clone(), member)
            });
            members.filter(|(_, member)| !member.is_null()).collect()
        }
        _ => {
            contested.push(path.trim_start_matches('.').to_owned());
            ours.clone()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn each_key_has_the_value_of_whoever_has_changed_it() {
        let opened = json!({ "url": "a", "pin": "watch", "prices": { "x": 1 } });
        let theirs = json!({ "url": "b", "prices": { "x": 2, "y": 1 } });
        let ours = json!({ "url": "a", "pin": "watch", "timeout": "9s", "prices": { "x": 3 } });
        let mut contested = Vec::new();
        assert_eq!(
            joined([&opened, &theirs, &ours], "", &mut contested),
            json!({ "url": "b", "timeout": "9s", "prices": { "x": 3, "y": 1 } })
        );
        assert_eq!(contested, ["prices.x"]);
    }
}
