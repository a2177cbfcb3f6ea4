//! The reference pages of the configuration and of policies, made from the types that read them.
//! After a key has changed, write them anew:
//!
//! ```sh
//! UPDATE=1 cargo test --workspace --test tidy reference
//! ```

use super::{read, root};
use serde_json::{Map, Value};
use std::fmt::Write as _;

const CONFIGURATION_OPENING: &str = "\
# Keys of the configuration

This page lists every key of `tollgate.yaml`, with its type and default. [Configuration](configuration.md) explains the
sections. A duration has numbers with `ms`, `s`, `m`, `h`, `d` or `w`, as in `1h30m`; a size is a whole number and `B`, `KiB`, `MiB` or
`GiB`, or a bare number of bytes. A name with `[]` behind its type may come several times.
";

const POLICY_OPENING: &str = "\
# Keys of policies

This page lists every key of a native policy, with its type and default. [Policies](policies.md) explains how they work
together. A name with `[]` behind its type may come several times.
";

/// Types that are explained once at the top instead of in a section of their own.
const PLAIN: &[(&str, &str)] = &[("Duration", "duration"), ("ByteSize", "size")];

struct Page<'s> {
    definitions: &'s Map<String, Value>,
    text: String,
    /// Sections in the order in which they are first named.
    sections: Vec<String>,
}

impl Page<'_> {
    /// The name of a type, with a link where it has a section.
    fn type_name(&mut self, schema: &Value) -> String {
        if let Some(reference) = schema["$ref"].as_str() {
            let name = reference.rsplit('/').next().unwrap_or_default();
            if let Some((_, plain)) = PLAIN.iter().find(|(known, _)| *known == name) {
                return (*plain).to_owned();
            }
            if !self.sections.iter().any(|section| section == name) {
                self.sections.push(name.to_owned());
            }
            return format!("[{}](#{})", words(name), words(name).replace(' ', "-"));
        }
        for key in ["anyOf", "oneOf"] {
            if let Some(choices) = schema[key].as_array() {
                let names: Vec<String> = choices
                    .iter()
                    .filter(|choice| choice["type"] != "null")
                    .map(|choice| self.type_name(choice))
                    .collect();
                return names.join(" or ");
            }
        }
        let kind = match &schema["type"] {
            Value::Array(kinds) => kinds
                .iter()
                .filter_map(Value::as_str)
                .find(|kind| *kind != "null"),
            kind => kind.as_str(),
        };
        match kind {
            Some("array") => format!("{}[]", self.type_name(&schema["items"])),
            Some("object") if schema["additionalProperties"].is_object() => {
                let null = schema["additionalProperties"]["type"].as_array().is_some();
                let value = self.type_name(&schema["additionalProperties"]);
                format!("name: {value}{}", if null { " or null" } else { "" })
            }
            Some("object") => "document".to_owned(),
            Some("integer" | "number") => "number".to_owned(),
            Some("boolean") => "true, false".to_owned(),
            Some("string") => "text".to_owned(),
            None if schema["type"].is_null() => "any value".to_owned(),
            other => panic!("a type that the reference page cannot name: {other:?} in {schema}"),
        }
    }

    fn section(&mut self, schema: &Value) {
        if schema["description"].is_string() {
            let _ = writeln!(self.text, "\n{}", line(&schema["description"]));
        }
        if let Some(properties) = schema["properties"].as_object() {
            self.text
                .push_str("\n| Key | Type | Default | Meaning |\n|---|---|---|---|\n");
            for (key, property) in properties {
                let kind = self.type_name(property);
                let (meaning, default) = meaning_and_default(property);
                let _ = writeln!(self.text, "| `{key}` | {kind} | {default} | {meaning} |");
            }
        } else if let Some(choices) = schema["oneOf"].as_array() {
            self.text.push_str("\n| Value | Meaning |\n|---|---|\n");
            for choice in choices {
                let value = match (choice["const"].as_str(), choice["properties"].as_object()) {
                    (Some(word), _) => format!("`{word}`"),
                    (None, Some(keys)) => {
                        let keys: Vec<String> = keys
                            .iter()
                            .map(|(key, kind)| format!("`{key}:` {}", self.type_name(kind)))
                            .collect();
                        keys.join(", ")
                    }
                    (None, None) => {
                        panic!("a choice that the reference page cannot name: {choice}")
                    }
                };
                let _ = writeln!(self.text, "| {value} | {} |", line(&choice["description"]));
            }
        } else if let Some(values) = schema["enum"].as_array() {
            let values = values.iter().map(|value| format!("`{}`", line(value)));
            let _ = writeln!(
                self.text,
                "\nIt is one of {}.",
                Vec::from_iter(values).join(", ")
            );
        } else {
            let kind = self.type_name(schema);
            let _ = writeln!(self.text, "\nIt is {kind}.");
        }
    }
}

/// `ListenerTls` → `listener tls`. The suffix `In` only tells a type as it is read from a compiled one.
fn words(name: &str) -> String {
    let mut words = String::new();
    let name = name.strip_suffix("In").unwrap_or(name);
    for c in name.replace("OAuth", "Oauth").chars() {
        if c.is_uppercase() && !words.is_empty() {
            words.push(' ');
        }
        words.extend(c.to_lowercase());
    }
    words
}

fn line(description: &Value) -> String {
    let text = description.as_str().unwrap_or_default();
    text.split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
        .replace('|', "\\|")
}

/// What a key means, and what it is when it is not written.
fn meaning_and_default(property: &Value) -> (String, String) {
    let text = line(&property["description"]);
    if let Some(meaning) = text.strip_suffix(" Required.") {
        return (meaning.to_owned(), "required".to_owned());
    }
    match text.split_once(" Default: ") {
        Some((meaning, default)) => (meaning.to_owned(), default.trim_end_matches('.').to_owned()),
        None if property["$ref"].is_string() => (text, "see there".to_owned()),
        None if text.contains(" Required") => (text, "required".to_owned()),
        None => (text, "none".to_owned()),
    }
}

fn rendered(opening: &str, schema: &Value) -> String {
    let none = Map::new();
    let mut page = Page {
        definitions: schema["$defs"].as_object().unwrap_or(&none),
        text: opening.to_owned(),
        sections: Vec::new(),
    };
    page.text.push_str("\n## the file\n");
    page.section(schema);
    let mut at = 0;
    while let Some(name) = page.sections.get(at).cloned() {
        let _ = writeln!(page.text, "\n## {}", words(&name));
        let definition = page.definitions[&name].clone();
        page.section(&definition);
        at += 1;
    }
    page.text
}

fn assert_current(page: &str, rendered: &str) {
    if std::env::var_os("UPDATE").is_some() && read(page) != rendered {
        std::fs::write(root().join(page), rendered).unwrap();
    }
    assert!(
        read(page) == rendered,
        "{page} is not what the types say: run UPDATE=1 cargo test --workspace --test tidy reference"
    );
}

#[test]
fn the_reference_page_has_every_key() {
    let schema = serde_json::to_value(schemars::schema_for!(daemon_config::raw::Config)).unwrap();
    let page = rendered(CONFIGURATION_OPENING, &schema);
    assert_current("docs/src/configuration-reference.md", &page);
}

#[test]
fn the_reference_of_policies_has_every_key() {
    let schema = serde_json::from_str(&read("config/schema/native.json")).unwrap();
    let page = rendered(POLICY_OPENING, &schema);
    assert_current("docs/src/policy-reference.md", &page);
}

#[test]
fn the_order_of_evaluation_is_the_list_of_steps() {
    let page = "docs/src/policy-language.md";
    let marker = "<!-- The steps of proto::decide -->\n";
    let text = read(page);
    let (before, rest) = text.split_once(marker).unwrap();
    let (_, after) = rest.split_once("\n\n").unwrap();
    let steps = proto::decide::Step::ALL.iter().zip(1..);
    let steps = steps.map(|((_, lines), number)| format!("{number}.{}\n", lines.join("\n  ")));
    let steps: String = steps.collect();
    assert_current(page, &format!("{before}{marker}{steps}\n{after}"));
}
