//! An exception for one call of a tool, such as `npm test` in a shell.
//!
//! Any further argument could change what such a call does, as `cwd` or `env` would. So a call
//! must have exactly the arguments of the exception, apart from those that it declares free.

use crate::{
    mask::{is_written_back, names_secret, secrets_in},
    scan::{Value, value::Type},
    schema::Schema,
};
use serde::Serialize;
use serde_json::{Map, Value as Json};
use std::fmt;

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ExceptedCall {
    /// An exact name.
    pub tool: String,
    pub arguments: Map<String, Json>,
    /// The arguments that may have any value, or be left out.
    pub any: Vec<String>,
}

/// Why an exception could match no valid call of its tool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UnmatchableCall {
    /// The tool requires these arguments too.
    Missing(Vec<String>),
    /// This argument must have one of these types.
    WrongType(String, String),
    /// This argument has none of the values that the schema lists.
    UnlistedValue(String),
}

impl ExceptedCall {
    /// The longest arguments of a new exception, as JSON.
    pub const BYTES_MAX: usize = 4 << 10;

    /// The exception for a call with these arguments, unless they are unfit to be kept in a file.
    pub fn of(tool: &str, arguments: &str) -> Option<Self> {
        let call = Self {
            tool: tool.to_owned(),
            arguments: serde_json::from_str(arguments).ok()?,
            any: Vec::new(),
        };
        let is_fit = arguments.len() <= Self::BYTES_MAX
            && !is_written_back(arguments.as_bytes())
            && secrets_in(arguments).is_empty()
            && !call.arguments.keys().any(|name| names_secret(name));
        is_fit.then_some(call)
    }

    /// Says why no call that the tool's schema allows could have these arguments.
    pub fn check_against(&self, input_schema: &Json) -> Result<(), UnmatchableCall> {
        let json = input_schema.to_string();
        let schema = Schema::read(json.as_bytes());
        let mut missing = Vec::new();
        for (member, shape) in schema.members(Schema::ROOT) {
            let name = member.name.to_string();
            let Some(value) = self.arguments.get(&name) else {
                if member.is_required && !self.any.contains(&name) {
                    missing.push(name);
                }
                continue;
            };
            let kind = Value::new(value.to_string().as_bytes()).kind();
            if shape.is_certain && !shape.types.contains(kind) {
                let types: Vec<_> = shape.types.names().collect();
                return Err(UnmatchableCall::WrongType(name, types.join(" or ")));
            }
            let lists_texts = shape.values().any(|own| own.kind() == Type::String);
            if shape.is_certain
                && kind == Type::String
                && lists_texts
                && !shape.takes_any_text
                && !shape.values().any(|own| equals(own, value))
            {
                return Err(UnmatchableCall::UnlistedValue(name));
            }
        }
        if missing.is_empty() {
            Ok(())
        } else {
            Err(UnmatchableCall::Missing(missing))
        }
    }

    /// `arguments` have passed the scanner, which rejects duplicate keys.
    #[inline(never)]
    pub(super) fn covers(&self, tool: &str, arguments: &[u8]) -> bool {
        self.tool == tool && has_members(Value::new(arguments), &self.arguments, &self.any)
    }
}

fn has_members(sent: Value<'_>, members: &Map<String, Json>, free: &[String]) -> bool {
    let is_named = |key: &[u8]| members.keys().chain(free).any(|own| own.as_bytes() == key);
    let is_sent =
        |(key, value): (&String, &Json)| sent.get(key).is_some_and(|own| equals(own, value));
    sent.kind() == Type::Object
        && sent.entries().all(|(key, _)| is_named(&key))
        && members.iter().all(is_sent)
}

fn equals(sent: Value<'_>, value: &Json) -> bool {
    match value {
        Json::Null => sent.kind() == Type::Null,
        Json::Bool(is) => sent.as_bool() == Some(*is),
        // Different long numbers would be equal as floating-point values.
        Json::Number(number) => sent.as_number() == Some(number.to_string().as_str()),
        Json::String(text) => sent.as_str().as_deref() == Some(text.as_str()),
        Json::Array(items) => {
            sent.kind() == Type::Array
                && sent.elements().count() == items.len()
                && sent
                    .elements()
                    .zip(items)
                    .all(|(own, item)| equals(own, item))
        }
        Json::Object(members) => has_members(sent, members, &[]),
    }
}

impl fmt::Display for ExceptedCall {
    /// `run_command with command="npm test", any timeout`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fixed = self
            .arguments
            .iter()
            .map(|(name, value)| format!("{name}={value}"));
        let parts = Vec::from_iter(fixed.chain(self.any.iter().map(|name| format!("any {name}"))));
        if parts.is_empty() {
            write!(f, "{} without arguments", self.tool)
        } else {
            write!(f, "{} with {}", self.tool, parts.join(", "))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_is_covered_only_with_exactly_the_excepted_arguments() {
        let mut call = ExceptedCall::of("run", r#"{"cmd":"npm","args":["test"]}"#).unwrap();
        call.any.push("timeout".into());
        for (arguments, expected) in [
            (r#"{"args":[ "test" ],"cmd":"np\u006d"}"#, true),
            (r#"{"cmd":"npm","args":["test"],"timeout":5}"#, true),
            (r#"{"cmd":"npm","args":["test"],"cwd":"/"}"#, false),
            (r#"{"cmd":"npm","args":["test"],"Cmd":"rm"}"#, false),
            (r#"{"cmd":"npm","args":["test","-u"]}"#, false),
            (r#"{"cmd":"npm; ls","args":["test"]}"#, false),
            (r#"{"cmd":"npm","args":"test"}"#, false),
            (r#"{"cmd":"npm"}"#, false),
        ] {
            assert_eq!(
                call.covers("run", arguments.as_bytes()),
                expected,
                "{arguments}"
            );
            assert!(!call.covers("other", arguments.as_bytes()));
        }
    }

    #[test]
    fn an_exception_must_fit_the_schema_of_its_tool() {
        use UnmatchableCall::*;
        let schema = serde_json::json!({ "required": ["cmd", "ms"], "properties": {
            "cmd": { "type": "string" },
            "ms": { "type": "number" },
            "shell": { "enum": ["sh", "zsh"] },
            "user": { "anyOf": [{ "const": "root" }, { "type": "string" }] },
        } });
        for (arguments, any, expected) in [
            (
                r#"{"cmd":"ls","ms":5,"shell":"sh","user":"ana"}"#,
                None,
                None,
            ),
            (r#"{"cmd":"ls"}"#, Some("ms"), None),
            (r#"{"cmd":"ls"}"#, None, Some(Missing(vec!["ms".into()]))),
            (
                r#"{"cmd":"ls","ms":"5s"}"#,
                None,
                Some(WrongType("ms".into(), "number".into())),
            ),
            (
                r#"{"cmd":"ls","ms":5,"shell":"fish"}"#,
                None,
                Some(UnlistedValue("shell".into())),
            ),
        ] {
            let mut call = ExceptedCall::of("run", arguments).unwrap();
            call.any.extend(any.map(String::from));
            assert_eq!(call.check_against(&schema).err(), expected, "{arguments}");
        }
    }

    #[test]
    fn arguments_with_a_secret_make_no_exception() {
        for arguments in [
            r#"{"password":"a"}"#,
            r#"{"db":"postgres://ana:x7Gq2pLm@db/shop"}"#,
        ] {
            assert_eq!(ExceptedCall::of("run", arguments), None, "{arguments}");
        }
    }
}
