//! What in a node's files decides calls, in the form in which nodes compare it.
//!
//! It is all that a [`Configuration`] describes, except for the keys that are marked as
//! [`KeyProperty::OfNode`]. So a key that is added to the configuration is compared without a
//! change here. The test in `cli/check/every_key` names a key that is not, and that is not listed
//! as left out.

use super::configuration::{Configuration, Part};
use daemon_base::view::{DefinedIn, Server, Transport};
use daemon_config::keys::{ConfigKey, KeyProperty};
use serde_json::{Value, json};
use std::collections::BTreeSet;

impl Configuration {
    /// A name and a text for each part of the files but the settings, made one at a time.
    pub fn deciding_resources(&self) -> impl Iterator<Item = (String, String)> {
        let view = &self.view;
        let of_files = view
            .grants
            .values()
            .filter(|grant| grant.origin == DefinedIn::File);
        let grants: BTreeSet<&str> = of_files.map(|grant| &*grant.id).collect();
        let of_people = view
            .grants_of_people()
            .filter(|grant| grant.origin == DefinedIn::File);
        let order: Vec<_> = of_people.map(|grant| &*grant.id).collect();
        let order =
            (order.len() > 1).then(|| ("the order of people's grants".to_owned(), json!(order)));
        let resources = self.parts().filter_map(move |(part, name)| {
            let document = match part {
                Part::Grant if grants.contains(name) => {
                    in_order(self.document(part, name)?, "patterns")
                }
                Part::Access => in_order(self.document(part, name)?, "servers"),
                Part::Server => {
                    let server = (view.servers.get(name))
                        .filter(|server| server.origin == DefinedIn::File)?;
                    let mut written = self.document(part, name)?;
                    make_portable(&mut written, part.keys());
                    for key in ["url", "command", "args"] {
                        written.as_object_mut()?.remove(key);
                    }
                    json!([in_order(written, "prices"), destination(server)])
                }
                Part::Grant | Part::Person | Part::Settings => return None,
            };
            Some((part.subject(name), document))
        });
        // Line ends differ between checkouts.
        let policies = view.policy_texts.iter().map(|(name, text)| {
            let lines = text.trim().lines().map(str::trim_end);
            (format!("policy {name}"), lines.collect())
        });
        let baseline = (!view.baseline.is_empty()).then(|| {
            (
                "the baseline".to_owned(),
                json!(format!("{:?}", view.baseline)),
            )
        });
        let all = resources.chain(order).chain(policies).chain(baseline);
        all.map(|(name, document)| (name, canonical(document)))
    }

    /// The same for each setting.
    pub fn deciding_settings(&self) -> impl Iterator<Item = (String, String)> {
        let mut written = self.document(Part::Settings, "").unwrap_or_default();
        make_portable(&mut written, ConfigKey::root());
        let mut settings = match written {
            Value::Object(settings) => settings,
            _ => Default::default(),
        };
        // It is the one key that is left of its section, and is compared under its own name.
        let when_silent = settings
            .remove("cluster")
            .map(|mut cluster| cluster["when_silent"].take());
        settings.extend(when_silent.map(|value| ("cluster.when_silent".to_owned(), value)));
        settings
            .into_iter()
            .filter(|(_, value)| !value.is_null() && *value != json!({}))
            .map(|(key, value)| (format!("the setting {key}"), canonical(value)))
    }
}

/// A text that does not depend on the order of keys. Some come from hash maps, whose order differs
/// between processes.
fn canonical(mut document: Value) -> String {
    document.sort_all_objects();
    document.to_string()
}

/// Turns the patterns under this key into a list, since their order can decide between them.
fn in_order(mut document: Value, key: &str) -> Value {
    if let Some(patterns) = document.get_mut(key)
        && let Value::Object(entries) = patterns
    {
        *patterns = entries.iter().map(|entry| json!(entry)).collect();
    }
    document
}

/// Its URL or command with variables filled in, since nodes with equal files may differ in those.
fn destination(server: &Server) -> Value {
    match &server.transport {
        Transport::Http(target) => json!(target.url.to_string()),
        Transport::Stdio(target) => json!(target.command),
    }
}

/// Takes out of a key's value what may differ between machines, and the keys that are unset.
fn make_portable(value: &mut Value, key: &ConfigKey) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| make_portable(item, key)),
        Value::Object(entries) if key.has(KeyProperty::SecretEntries) => {
            entries.values_mut().for_each(keep_claim);
        }
        Value::Object(members) => members.retain(|name, inner| {
            make_portable(inner, key.child(name));
            // Under a name that a user has chosen, `null` is a value.
            key.field(name)
                .is_none_or(|field| !inner.is_null() && !field.has(KeyProperty::OfNode))
        }),
        _ => {}
    }
}

/// Of a header or a variable, only what it takes from the caller is compared.
fn keep_claim(field: &mut Value) {
    *field = json!([field.get("claim"), field.get("personal")]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_and_secrets_may_differ_and_nothing_else() {
        let server = |ca: &str, key: Value, price: u8| {
            let mut server =
                json!({ "ca_file": ca, "headers": { "X-Key": key }, "prices": { "user": price } });
            make_portable(&mut server, ConfigKey::server());
            server
        };
        let usual = server("a.pem", json!("secret"), 1);
        assert_eq!(usual, server("b.pem", json!({ "file": "key" }), 1));
        assert_ne!(usual, server("a.pem", json!({ "claim": "email" }), 1));
        assert_ne!(usual, server("a.pem", json!("secret"), 2));
    }
}
