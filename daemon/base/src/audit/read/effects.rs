//! What masks, `result_max`, `set`, `marks` and `authorize` did to a request, in words for a table or a page.

use memchr::memmem::Finder;
use serde_json::{Map, Value};
use std::sync::LazyLock;

/// The fields of a record that name a resource, a prompt, a client or a person, or say what these rules did.
pub const RULE_FIELDS: [&str; 24] = [
    "resource",
    "prompt",
    "event_name",
    "webhook",
    "found_in_args",
    "found_in_result",
    "masked_by",
    "withheld",
    "cut_by",
    "cut_bytes",
    "set",
    "marks",
    "authorized_by",
    "scans",
    "arguments",
    "client",
    "project",
    "person_name",
    "person_email",
    "restriction",
    "cost",
    "waited_us",
    "remedy",
    "inner_tool",
];

/// The fields of a record, if it has one of [`RULE_FIELDS`]. Most records have none, and a search for the names saves parsing them.
pub fn rule_fields(line: &str) -> Map<String, Value> {
    static NAMES: LazyLock<[Finder<'static>; RULE_FIELDS.len()]> =
        LazyLock::new(|| RULE_FIELDS.map(|name| Finder::new(&format!("\"{name}\"")).into_owned()));
    static OTHERS: LazyLock<[Finder<'static>; 2]> =
        LazyLock::new(|| ["\"reason\"", "\"consent\""].map(Finder::new));
    let mut names = NAMES.iter().chain(&*OTHERS);
    if names.any(|name| name.find(line.as_bytes()).is_some()) {
        serde_json::from_str(line).unwrap_or_default()
    } else {
        Map::new()
    }
}

pub struct RuleEffect<'r> {
    /// It has text from the trail, which must be escaped.
    pub phrase: String,
    /// The JSON Pointer of the rule, if the record has it.
    pub rule: Option<&'r str>,
}

/// The effects in the fields of a record with this decision.
pub fn rule_effects<'r>(
    fields: &'r Map<String, Value>,
    decision: Option<&str>,
) -> Vec<RuleEffect<'r>> {
    let rule = |name: &str| fields.get(name).and_then(Value::as_str);
    let listed = |name: &str| {
        let items: Vec<String> = match fields.get(name)? {
            Value::Object(counts) => counts
                .iter()
                .map(|(kind, count)| counted(kind, count))
                .collect(),
            names => names
                .as_array()?
                .iter()
                .filter_map(Value::as_str)
                .map(String::from)
                .collect(),
        };
        Some(items.join(", "))
    };
    // In shadow mode a record has `set`, although the arguments stayed as they were.
    let would_be = if decision == Some("shadow") {
        "would be "
    } else {
        ""
    };
    let masked = match fields.contains_key("withheld") {
        true => Some("withheld"),
        false => rule("masked_by").map(|_| "masked"),
    };
    let effects = [
        (rule("inner_tool").map(|tool| format!("calls {tool}")), None),
        (
            rule("restriction").map(|id| format!("by the restriction {id}")),
            None,
        ),
        (
            fields
                .get("waited_us")
                .and_then(Value::as_u64)
                .map(|us| format!("waited {:.1} s for a limit", us as f64 / 1e6)),
            None,
        ),
        (
            fields
                .get("cost")
                .and_then(Value::as_f64)
                .map(|cost| format!("cost {cost}")),
            None,
        ),
        (
            posture_clause(fields, decision).map(|clause| {
                let how = if decision == Some("allow") {
                    "asked because"
                } else {
                    "because"
                };
                format!("{how} {clause}")
            }),
            None,
        ),
        (masked.map(|how| format!("result {how}")), rule("masked_by")),
        (
            listed("found_in_result").map(|finds| format!("found {finds} in the result")),
            None,
        ),
        (
            listed("found_in_args").map(|finds| format!("found {finds} in the arguments")),
            None,
        ),
        (
            fields
                .get("cut_bytes")
                .map(|bytes| format!("result cut by {bytes} bytes")),
            rule("cut_by"),
        ),
        (
            listed("set").map(|paths| format!("{paths} {would_be}set")),
            None,
        ),
        (
            listed("marks").map(|marks| format!("caller marked {marks}")),
            None,
        ),
        (
            listed("authorized_by").map(|deciders| format!("authorized by {deciders}")),
            None,
        ),
        (scans(fields), None),
        (rule("remedy").map(str::to_owned), None),
    ];
    effects
        .into_iter()
        .filter_map(|(phrase, rule)| {
            Some(RuleEffect {
                phrase: phrase?,
                rule,
            })
        })
        .collect()
}

/// What outside scanners have said, such as `guard on the result: block`.
fn scans(fields: &Map<String, Value>) -> Option<String> {
    let phrase = |scan: &Value| {
        let scanner = scan["scanner"].as_str()?;
        let text = if scan["in"] == "args" {
            "arguments"
        } else {
            "result"
        };
        Some(format!(
            "{scanner} on the {text}: {}",
            scan["verdict"].as_str()?
        ))
    };
    let phrases: Vec<_> = fields
        .get("scans")?
        .as_array()?
        .iter()
        .filter_map(phrase)
        .collect();
    Some(phrases.join(", "))
}

/// Why a posture has denied or held the call of a record, such as `it runs any code`.
pub fn posture_clause<'r>(
    fields: &'r Map<String, Value>,
    decision: Option<&str>,
) -> Option<&'r str> {
    // The other events have a `reason` too, and no decision.
    let reason = decision.and(fields.get("reason"))?.as_str()?;
    Some(reason.split_once(": ")?.1)
}

/// `1 card`, `2 cards`
fn counted(kind: &str, count: &Value) -> String {
    let plural = if *count == 1 || kind.ends_with('s') {
        ""
    } else {
        "s"
    };
    format!("{count} {kind}{plural}")
}

/// The effects on one line; none if there are none.
pub fn rule_summary(fields: &Map<String, Value>, decision: Option<&str>) -> Option<String> {
    let phrases = rule_effects(fields, decision)
        .into_iter()
        .map(|effect| effect.phrase);
    phrases.reduce(|all, phrase| format!("{all}; {phrase}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_record_with_a_field_of_the_rules_is_parsed() {
        for name in RULE_FIELDS {
            assert_eq!(
                rule_fields(&format!(r#"{{"tool": "t", "{name}": 1}}"#))[name],
                1
            );
        }
        assert!(rule_fields(r#"{"limits": [{"settled": "charged"}]}"#).is_empty());
    }
}
