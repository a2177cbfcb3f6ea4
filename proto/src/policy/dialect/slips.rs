//! Rules that can be read, and that guard less than they say. Each is an error with the line to
//! write. [`super::stored`] keeps a policy in force that was stored with one.

use super::Diagnostics;
use crate::{
    doc::{self, Node, Problem, ProblemKind},
    policy::{
        ir::{
            Check, Condition, Dialect, Policy, SourceLocation, Subject, TargetKind, Test, Tool,
            Unlisted,
        },
        like::has_usual_ending,
        path::{Path, Segment},
        uri,
    },
};
use serde_json::Value;

/// Longest text of an entry's rules that a message repeats, bytes.
const RULES_BYTES_MAX: usize = 400;
/// Parts of the names of arguments that have a URL.
const URL_WORDS: [&str; 5] = ["url", "link", "href", "endpoint", "webhook"];
/// Parts of the names of arguments that have the name of a host or a file, for which a pattern for
/// text is right. If a call gives a URL there after all, the pattern judges its host.
const NAME_WORDS: [&str; 10] = [
    "host", "domain", "server", "fqdn", "zone", "sni", "name", "path", "file", "repo",
];

/// `document` is what `policy` was read from.
pub(super) fn add(policy: &Policy, document: &Node, diagnostics: &mut Diagnostics) {
    for entry in policy
        .tools
        .iter()
        .filter(|entry| lifts_default(policy, entry))
    {
        let remedy = match policy.dialect {
            _ if !has_rules(entry) => {
                "write `unchecked_calls` in the entry of each tool that needs it".to_owned()
            }
            Dialect::Native => format!(
                "write `all_tools: {}` at the top level instead",
                rules_of(entry, document)
            ),
            Dialect::Intercept | Dialect::Catalogue => "name it `\"*\"`".to_owned(),
        };
        let message =
            format!("this entry would allow every tool in spite of `default: deny`: {remedy}");
        let error = Problem::error(entry.place.at, &*entry.place.pointer, message);
        diagnostics
            .problems
            .push(error.with_kind(ProblemKind::LiftedDefault));
    }
    for part in policy.parts() {
        for (name, place, meant) in misread_names(part) {
            let message = match meant {
                MeantName::Pattern(pattern) => format!(
                    "the one wildcard is `*`, so `{}` matches only itself: write {}",
                    doc::shortened(name),
                    Value::from(pattern)
                ),
                MeantName::Resource(uri) => {
                    let entry = part.tools.iter().find(|entry| entry.place == *place);
                    let rules = entry.map(|entry| rules_of(entry, document));
                    misplaced_uri(policy, &uri, rules.as_deref())
                }
            };
            diagnostics.slip(place.at, &*place.pointer, message);
        }
        for (_, step) in part.steps() {
            let is_required = matches!(step.what, Check::Require(_));
            for condition in step.what.conditions() {
                if let Some(message) = host_as_text(condition, is_required) {
                    diagnostics.slip(condition.place.at, &*condition.place.pointer, message);
                }
            }
        }
    }
}

/// Whether an entry for every tool has rules under `default: deny`. Whoever adds a rule does not
/// mean to allow more.
pub(super) fn lifts_default(policy: &Policy, entry: &Tool) -> bool {
    policy.unlisted == Unlisted::Deny
        && !entry.name.is_empty()
        && entry.name.chars().all(|c| c == '*')
        && (has_rules(entry) || policy.unchecked.contains(&entry.name))
}

fn has_rules(entry: &Tool) -> bool {
    !entry.steps.is_empty() || !entry.guards.is_empty()
}

/// The rules of an entry under `tools` on one line, without the keys that only such an entry has.
fn rules_of(entry: &Tool, document: &Node) -> String {
    let written = document
        .field("tools")
        .and_then(|tools| tools.child(&entry.name));
    let rules = written.and_then(|rules| doc::from_node::<Value>(rules).ok());
    let line = rules.and_then(|mut rules| {
        let is_of_entry = |key: &str| ["risk", "unchecked_calls", "instead_of"].contains(&key);
        rules.as_object_mut()?.retain(|key, _| !is_of_entry(key));
        Some(rules.to_string())
    });
    match line {
        Some(line) if line.len() <= RULES_BYTES_MAX => line,
        Some(_) | None => "{ … }".to_owned(),
    }
}

/// What a name stands for that matches nothing as it is written.
pub(super) enum MeantName {
    /// The same name with `*` for the wildcards of other programs.
    Pattern(String),
    /// A pattern of URIs.
    Resource(String),
}

impl MeantName {
    pub(super) fn of(name: &str) -> Option<Self> {
        if name.contains(":/") || name.starts_with("urn:") {
            return Some(Self::Resource(uri::template_as_glob(name)));
        }
        let mut pattern = name.replace('?', "*");
        while let Some((before, rest)) = pattern.split_once('[')
            && let Some((_, after)) = rest.split_once(']')
        {
            pattern = format!("{before}*{after}");
        }
        (pattern != name).then_some(Self::Pattern(pattern))
    }
}

/// The hidden names, and those of entries with rules, that do not match what they stand for.
pub(super) fn misread_names(
    part: &Policy,
) -> impl Iterator<Item = (&str, &SourceLocation, MeantName)> {
    let hidden = part
        .hide
        .iter()
        .map(|hidden| (&*hidden.name, &hidden.place));
    let ruled = part.tools.iter().filter(|entry| has_rules(entry));
    let names = hidden.chain(ruled.map(|entry| (&*entry.name, &entry.place)));
    names.filter_map(|(name, place)| match (part.kind, MeantName::of(name)?) {
        (TargetKind::Tool, meant)
        | (TargetKind::Prompt | TargetKind::Event, meant @ MeantName::Pattern(_)) => {
            Some((name, place, meant))
        }
        (TargetKind::Resource, _) | (_, MeantName::Resource(_)) => None,
    })
}

/// `rules` are those of an entry. A hidden name has none.
fn misplaced_uri(policy: &Policy, uri: &str, rules: Option<&str>) -> String {
    let rules = match (rules, policy.dialect) {
        (None, _) => "{ deny_if: [{ conditions: [] }] }",
        (Some(rules), Dialect::Native) => rules,
        (Some(_), Dialect::Intercept | Dialect::Catalogue) => "{ … }",
    };
    let entry = format!("{}: {rules}", Value::from(uri));
    let line = match &policy.resources {
        Some(section) if !section.is_inherited => format!("`{entry}` under `uris` of `resources`"),
        Some(_) => format!("`resources: {{ default: deny, uris: {{ {entry} }} }}`"),
        None => format!("`resources: {{ default: allow, uris: {{ {entry} }} }}`"),
    };
    let note = policy.dialect.note_on_sections();
    format!("this names tools, and guards no resource: write {line} instead{note}")
}

/// The message about a path with a key that is meant as a wildcard, or as the end of another path.
/// A key in brackets is meant as it is.
pub(super) fn of_path(path: &Path) -> Option<String> {
    let text = path.as_str();
    let mut keys = path.segments().iter().filter_map(|segment| match segment {
        Segment::Key(key) if text.contains(&format!(".{key}")) => Some(key),
        Segment::Key(_) | Segment::Each => None,
    });
    let is_separator = |c: char| c.is_whitespace() || ",;|&?+/".contains(c);
    keys.find_map(|key| {
        let literal = format!("write `[{}]` in the path if that key is meant", Value::from(&**key));
        if key.contains('*') {
            let example = match text.replace(".*", "[*]") {
                each if Path::parse(&each).is_ok() && each != text => format!(", or `{each}` for a list"),
                _ => String::new(),
            };
            return Some(format!(
                "`*` is no wildcard here, so this reads no argument: write a rule for each argument, as in `args.to`{example}; {literal}"
            ));
        }
        let ends_path = key.rsplit_once(is_separator).is_some_and(|(_, next)| next == "args");
        (ends_path || key.contains([',', ';', '|', '&', '?']) || key.trim() != key).then(|| {
            let first = text.split(is_separator).next().unwrap_or_default();
            format!(
                "this is read as one path, which leads to no argument: write `{first}`, and give any other path a rule of its own; {literal}"
            )
        })
    })
}

/// The message about a `like` or `not_like` that compares a URL with the pattern of a host.
fn host_as_text(condition: &Condition, is_required: bool) -> Option<String> {
    let (Subject::Args(path), Test::Like(patterns) | Test::NotLike(patterns)) =
        (&condition.subject, &condition.test)
    else {
        return None;
    };
    let key = path
        .segments()
        .iter()
        .rev()
        .find_map(|segment| match segment {
            Segment::Key(key) => Some(key.to_ascii_lowercase()),
            Segment::Each => None,
        })?;
    let says = |words: &[&str]| words.iter().any(|word| key.contains(word));
    let has_url_word = says(&URL_WORDS) || key.starts_with("uri") || key.ends_with("uri");
    let is_url = has_url_word && !NAME_WORDS.iter().any(|word| key.ends_with(word));
    if !is_url && says(&NAME_WORDS) {
        return None;
    }
    let lets_pass = matches!(condition.test, Test::Like(_)) == is_required;
    patterns.iter().find_map(|pattern| {
        let site = pattern.site()?;
        let written = pattern.as_str();
        let is_site = is_url || site.has_subdomains() && has_usual_ending(site.domain());
        // Where it stops calls, two open ends make it stop too many, and none too few.
        let guards_less = lets_pass || !site.has_subdomains() || !written.ends_with('*');
        (is_site && guards_less).then(|| {
            format!(
                "`{written}` is matched as text, and not with the host of a URL: write `{}` for URLs, \
                 `*@{}` for addresses, or an `op: regex` for names of hosts",
                site.for_urls(lets_pass),
                site.domain()
            )
        })
    })
}

#[cfg(test)]
mod tests {
    use crate::policy::load;

    fn errors(list: &str, path: &str, pattern: &str) -> String {
        let condition = format!("{{path: '{path}', op: like, value: {pattern}}}");
        let rule = format!("{list}: [{{conditions: [{condition}]}}]");
        let loaded = load(&format!(
            "version: '1'\ndefault: allow\nall_tools: {{{rule}}}"
        ));
        let problems = loaded.err().unwrap_or_default();
        problems.iter().map(|problem| &*problem.message).collect()
    }

    #[test]
    fn the_pattern_of_a_host_is_an_error_where_the_argument_may_be_a_url() {
        for (list, path, pattern, line) in [
            ("require", "args.endpoint", "'*.a.de'", "https://*.a.de/*"),
            (
                "require",
                "args.url",
                "'http*.a.com/*'",
                "https://*.a.com/*",
            ),
            ("require", "args.url", "'a.com*'", "https://a.com/*"),
            (
                "require",
                "args.to",
                "'*.A.COM:81/B*'",
                "https://*.a.com:81/B*",
            ),
            (
                "deny_if",
                "args.url",
                "'a.ru*/b'",
                r#"["*://a.ru/b", "*://a.ru:*/b"]"#,
            ),
            (
                "deny_if",
                "args.url",
                "'*a.com'",
                r#"["*://a.com/*", "*://a.com:*", "*://*.a.com/*", "*://*.a.com:*"]"#,
            ),
        ] {
            let said = errors(list, path, pattern);
            assert!(said.contains(&format!("write `{line}`")), "{said}");
            assert_eq!(errors(list, path, line), "");
        }
        for (path, pattern) in [
            ("args.server", "'*.a.com'"),
            ("args.uplink_host", "'*.a.com'"),
            ("args.webhook_event", "'invoice.payment*'"),
            ("args.path", "'*.env.dev'"),
            ("args.symlink", "'*.d.ts'"),
            ("args.url", "'*.tar.gz'"),
        ] {
            assert_eq!(errors("require", path, pattern), "");
        }
    }

    #[test]
    fn paths_that_are_joined_by_any_sign_are_an_error() {
        for path in ["args.to|cc", "args.a&&args.b", "args.a;b", "args.a+args.b"] {
            assert!(errors("deny_if", path, "a").contains("one path"), "{path}");
        }
        assert_eq!(errors("deny_if", "args.extra_args.b", "a"), "");
    }
}
