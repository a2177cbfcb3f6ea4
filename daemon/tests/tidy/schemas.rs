//! The JSON Schemas and the OpenAPI document in `config/`, which the program embeds. After a type has changed, write them anew:
//!
//! ```sh
//! UPDATE=1 cargo test --workspace --test tidy schemas
//! ```

use super::{openapi::openapi, read, root};
use daemon_config::{keys, raw};
use proto::policy::{Dialect, dialect};
use schemars::{
    Schema,
    transform::{RecursiveTransform, Transform as _},
};
use serde_json::Value;

fn config() -> Value {
    let mut config = schemars::schema_for!(raw::Config);
    // Defaults are in the descriptions: here they would only be `null`. Strict validators reject
    // a keyword that they do not know.
    let mut drop_default = RecursiveTransform(|schema: &mut Schema| {
        schema.remove("default");
        schema.remove(keys::KEYWORD);
    });
    drop_default.transform(&mut config);
    config.to_value()
}

#[test]
fn shipped_schemas_are_those_of_the_types() {
    let schema = |name: &str, value: Value| {
        let schema = Schema::try_from(value).unwrap();
        let text = serde_json::to_string_pretty(&schema).unwrap();
        (format!("config/schema/{name}.json"), text + "\n")
    };
    let dialects = Dialect::ALL.map(|one| schema(one.name(), dialect::schema(one).to_value()));
    let api = (
        "config/openapi.json".to_owned(),
        format!("{:#}\n", openapi()),
    );
    for (path, text) in [schema("config", config()), api]
        .into_iter()
        .chain(dialects)
    {
        if std::env::var_os("UPDATE").is_some() && read(&path) != text {
            std::fs::write(root().join(&path), &text).unwrap();
        }
        assert!(
            read(&path) == text,
            "{path} is not what the types say: run UPDATE=1 cargo test --workspace --test tidy schemas"
        );
    }
}

#[test]
fn the_command_writes_every_shipped_schema() {
    let out = tempfile::tempdir().unwrap();
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_tollgate"));
    let written = command.args(["schema", "--out"]).arg(out.path()).status();
    assert!(written.unwrap().success());
    for name in Dialect::ALL
        .map(Dialect::name)
        .into_iter()
        .chain(["config"])
    {
        assert!(out.path().join(format!("{name}.json")).is_file(), "{name}");
    }
}

/// Visits the properties of every object in a schema.
fn properties(value: &Value, visit: &mut dyn FnMut(&str, &Value)) {
    match value {
        Value::Object(map) => {
            if let Some(Value::Object(properties)) = map.get("properties") {
                properties
                    .iter()
                    .for_each(|(name, schema)| visit(name, schema));
            }
            map.values().for_each(|inner| properties_of(inner, visit));
        }
        Value::Array(items) => items.iter().for_each(|inner| properties_of(inner, visit)),
        _ => {}
    }
}
use properties as properties_of;

#[test]
fn every_key_says_its_default_or_that_it_is_required() {
    let schema = schemars::schema_for!(raw::Config);
    let mut keys = 0;
    properties(schema.as_value(), &mut |name, schema| {
        keys += 1;
        let text = schema["description"]
            .as_str()
            .unwrap_or_default()
            .replace('\n', " ");
        let section = [
            "bounds",
            "audit",
            "admin",
            "cluster",
            "log",
            "approvals",
            "telemetry",
        ]
        .contains(&name);
        // What an enum's variant holds is documented at the variant.
        let variant = schema.get("$ref").is_some() && text.is_empty();
        assert!(
            variant || section || text.contains("Default: ") || text.contains("Required."),
            "`{name}`: {text}"
        );
    });
    assert!(keys > 100, "{keys}");
}
