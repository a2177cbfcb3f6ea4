//! Arguments as real servers read them: a call that a policy admits must also be admitted, and cost the same, as each of
//! these servers understands it.

use crate::policy::{Fresh, SECRET, UNIX_MS, own_arguments};
use proto::policy::{Policy, ToolCall, Verdict, compile, compile::Site, dialect::load};
use proto_ledger::limit::CounterKey;
use serde_json::{Map, Value, json};
use std::sync::LazyLock;

/// Letters outside of ASCII fold to these two: the Kelvin sign (U+212A) and the long s (U+017F).
const KEYS: [&str; 3] = ["k", "s", "k_s"];
const PATHS: [&str; 6] = [
    "args.k",
    "args.k.s",
    "args.k.0",
    "args.k[*]",
    "args.k[*].s",
    "args.k_s",
];

/// One tool for each rule, so that no denial hides another one.
static RULES: LazyLock<Vec<Value>> = LazyLock::new(|| {
    let tests = [
        ("eq", json!("x")),
        ("neq", json!("x")),
        ("in", json!([1, "x"])),
        ("not_in", json!([true, "x"])),
        ("in", json!([5, "x", false])),
        ("lt", json!(5)),
        ("gte", json!(5)),
        ("regex", json!("^x")),
        ("contains", json!("x")),
        ("contains", json!(5)),
        ("within", json!("x")),
        ("exists", json!(true)),
        ("exists", json!(false)),
    ];
    let mut rules = Vec::new();
    for path in PATHS {
        for (op, value) in &tests {
            let entry = json!([{ "conditions": [{ "path": path, "op": op, "value": value }] }]);
            rules.extend([json!({ "require": entry }), json!({ "deny_if": entry })]);
        }
        if !path.contains('*') {
            let limit = json!({ "counter": "c", "window": "day", "max": 1_000_000_000 });
            for key in ["increment_from", "key"] {
                let mut limit = limit.clone();
                limit[key] = path.into();
                rules.push(json!({ "limits": [limit] }));
            }
        }
    }
    rules
});

static POLICY: LazyLock<Policy> = LazyLock::new(|| policy(RULES.iter().cloned()));

/// The rules as servers that convert arguments to one type understand them.
static CONVERTED: LazyLock<[Policy; 3]> = LazyLock::new(|| {
    Target::ALL.map(|target| {
        policy(
            RULES
                .iter()
                .map(|rule| converted_rule(target, rule.clone())),
        )
    })
});

fn policy(rules: impl Iterator<Item = Value>) -> Policy {
    let tools: Map<_, _> = rules
        .enumerate()
        .map(|(n, rule)| (n.to_string(), rule))
        .collect();
    let document = json!({ "version": "1", "default": "deny", "tools": tools }).to_string();
    let site = Site {
        server: "server",
        policy: "policy",
        secret: &SECRET,
        sessions_per_grant: 8,
    };
    let loaded = load(&document).expect("invariant: the policy has no errors");
    compile(&loaded.policy, site).expect("invariant: the policy compiles")
}

/// What a server converts arguments to, because its tool declares that type.
#[derive(Clone, Copy, Debug)]
enum Target {
    Number,
    String,
    Bool,
}

impl Target {
    const ALL: [Target; 3] = [Target::Number, Target::String, Target::Bool];

    /// As Pydantic does, among others; `None` if the value stays as it is.
    fn convert(self, value: &Value) -> Option<Value> {
        match (self, value) {
            (Target::Number, Value::String(text)) => {
                text.trim().parse::<i32>().ok().map(Value::from)
            }
            (Target::Number, Value::Bool(is)) => Some(i32::from(*is).into()),
            (Target::String, Value::Number(number)) => match number.as_i64() {
                Some(integer) => Some(integer.to_string().into()),
                None => Some(number.as_f64()?.to_string().into()),
            },
            (Target::String, Value::Bool(is)) => Some(is.to_string().into()),
            (Target::Bool, Value::String(text)) => {
                text.to_lowercase().parse::<bool>().ok().map(Value::from)
            }
            (Target::Bool, Value::Number(number)) => match number.as_i64() {
                Some(0) => Some(false.into()),
                Some(1) => Some(true.into()),
                _ => None,
            },
            _ => None,
        }
    }

    fn read(self, value: &Value) -> Value {
        match value {
            Value::Object(members) => {
                let read = members
                    .iter()
                    .map(|(key, value)| (key.clone(), self.read(value)));
                read.collect()
            }
            Value::Array(elements) => elements.iter().map(|e| self.read(e)).collect(),
            scalar => self.convert(scalar).unwrap_or_else(|| scalar.clone()),
        }
    }
}

/// The rule for a server that converts arguments to this type. A rule without an operand of this type is not meant for
/// such a server, and becomes one that allows every call. So do limits: the type of a value is a part of their keys.
fn converted_rule(target: Target, mut rule: Value) -> Value {
    let is_own = |operand: &Value| match target {
        Target::Number => operand.is_number(),
        Target::String => operand.is_string(),
        Target::Bool => operand.is_boolean(),
    };
    let kind = if rule["deny_if"].is_null() {
        "require"
    } else {
        "deny_if"
    };
    let Some(condition) = rule.pointer_mut(&format!("/{kind}/0/conditions/0")) else {
        return json!({});
    };
    let is_meant = condition["op"] == "exists"
        || match &mut condition["value"] {
            Value::Array(operands) => {
                let is_meant = operands.iter().any(is_own);
                *operands = operands
                    .iter()
                    .map(|operand| target.read(operand))
                    .collect();
                is_meant
            }
            operand => is_own(operand),
        };
    if is_meant { rule } else { json!({}) }
}

/// How a server reads arguments.
#[derive(Clone, Copy, Debug)]
struct Reader {
    keys: Spelling,
    /// Strings that contain an array, an object or null are replaced by it, as by the official Python SDK.
    parses_strings: bool,
    /// Of two equal keys the last counts, otherwise the first.
    takes_last: bool,
}

/// Which keys a server takes for one of its own.
#[derive(Clone, Copy, Debug)]
enum Spelling {
    Exact,
    /// Whatever their case, as in Go and .NET.
    AnyCase,
    /// `kS` and `k-s` as `k_s`, as protobuf and many frameworks do.
    Camel,
}

impl Spelling {
    fn read(self, key: String) -> String {
        let plain = |key: &str| match self {
            Spelling::Exact => key.to_owned(),
            Spelling::AnyCase => key.chars().map(fold).collect(),
            Spelling::Camel => {
                let mut plain = String::new();
                for letter in key.chars() {
                    match letter {
                        'A'..='Z' => plain.extend(['_', letter.to_ascii_lowercase()]),
                        '-' => plain.push('_'),
                        other => plain.push(other),
                    }
                }
                plain
            }
        };
        let own = KEYS.iter().find(|own| plain(own) == plain(&key));
        own.map_or(key, |own| (*own).to_owned())
    }
}

impl Reader {
    fn all() -> impl Iterator<Item = Reader> {
        let spellings = [Spelling::Exact, Spelling::AnyCase, Spelling::Camel];
        spellings.into_iter().flat_map(|keys| {
            (0..4).map(move |bits| Reader {
                keys,
                parses_strings: bits & 1 != 0,
                takes_last: bits & 2 != 0,
            })
        })
    }

    fn read(self, value: Value) -> Value {
        match value {
            Value::Object(members) => {
                let mut read = Map::new();
                for (key, value) in members {
                    let key = self.keys.read(key);
                    if self.takes_last || !read.contains_key(&key) {
                        read.insert(key, self.read(value));
                    }
                }
                Value::Object(read)
            }
            Value::Array(elements) => elements.into_iter().map(|e| self.read(e)).collect(),
            Value::String(text) if self.parses_strings => match serde_json::from_str(&text) {
                Ok(inner @ (Value::Array(_) | Value::Object(_) | Value::Null)) => self.read(inner),
                _ => Value::String(text),
            },
            other => other,
        }
    }
}

fn fold(letter: char) -> char {
    match letter {
        '\u{212a}' => 'k',
        '\u{17f}' => 's',
        other => other.to_ascii_lowercase(),
    }
}

/// The bytes are the arguments of a call.
pub fn readings(bytes: &[u8]) {
    own_arguments(bytes, |arguments| {
        // Numbers that this parser has no room for are the business of other targets.
        let Some(Ok(value)) = arguments.map(serde_json::from_slice::<Value>) else {
            return;
        };
        let readings: Vec<_> = Reader::all()
            .map(|reader| (reader, reader.read(value.clone()).to_string()))
            .collect();
        let conversions = Target::ALL.map(|target| target.read(&value).to_string());
        for (tool, rule) in RULES.iter().enumerate() {
            let tool = tool.to_string();
            let Some(charges) = admitted(&POLICY, &tool, arguments) else {
                continue;
            };
            for (reader, read) in &readings {
                assert_eq!(
                    admitted(&POLICY, &tool, Some(read.as_bytes())).as_ref(),
                    Some(&charges),
                    "{rule} admits {value}, which {reader:?} reads as {read}"
                );
            }
            for ((target, policy), read) in Target::ALL.iter().zip(&*CONVERTED).zip(&conversions) {
                assert!(
                    admitted(policy, &tool, Some(read.as_bytes())).is_some(),
                    "{rule} admits {value}, which becomes {read} as {target:?}"
                );
            }
        }
    });
}

/// What an admitted call is charged; `None`: it is denied.
fn admitted(
    policy: &Policy,
    tool: &str,
    arguments: Option<&[u8]>,
) -> Option<Vec<(CounterKey, u64)>> {
    let call = ToolCall {
        tool,
        arguments,
        types: None,
        grant: "grant",
        keys: None,
        session: None,
        unix_ms: UNIX_MS,
    };
    match policy.evaluate(&call, &Fresh) {
        Verdict::Admit { charges, .. } => Some(charges.iter().map(|c| (c.key, c.amount)).collect()),
        Verdict::Deny(_) | Verdict::Hold(_) => None,
    }
}
