//! The lists with which clients allow and deny servers by their commands and URLs.

use super::{
    launch::{DeclaredServer, OffReason, Provider},
    reader::items,
};
use crate::{
    client_files::{
        app,
        document::{members, scalar},
    },
    environment,
};
use proto::policy::Glob;
use serde_json::Value;
use std::{collections::HashMap, mem::discriminant, rc::Rc};
use url::Url;

/// What a client knows a server by, beside its name.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum Endpoint {
    Command(Vec<String>),
    Url(String),
}

/// The variables that a client's settings add to its environment.
#[derive(Default)]
pub(super) struct Variables(HashMap<String, String>);

pub(super) enum ServerLists {
    None,
    /// `allowedMcpServers` and `deniedMcpServers` (code.claude.com/docs/en/managed-mcp).
    Rules {
        allowed: Option<Vec<ListRule>>,
        denied: Vec<ListRule>,
    },
    /// `mcp_servers` in the requirements of Codex, which has an identity for each allowed name.
    Identities(Value),
}

pub(super) enum ListRule {
    Name(String),
    Endpoint(Endpoint),
}

impl Endpoint {
    pub(super) fn of(entry: &Value, fill: impl Fn(&str) -> String) -> Self {
        if let Some(url) = app::url(entry) {
            return Self::Url(fill(url));
        }
        let (program, arguments) = app::command(entry);
        let words = [program].into_iter().chain(items(arguments));
        Self::Command(
            words
                .filter_map(|word| word.as_str().map(&fill).or_else(|| scalar(word)))
                .collect(),
        )
    }

    /// The same for all spellings of one URL.
    pub(super) fn identity(&self) -> Self {
        if let Self::Url(text) = self
            && let Ok(mut url) = Url::parse(text)
        {
            let path = url.path().trim_end_matches('/').to_owned();
            url.set_path(&path);
            return Self::Url(url.into());
        }
        self.clone()
    }
}

impl Variables {
    /// The first file that sets a variable wins.
    pub(super) fn of(settings: &[Rc<Value>]) -> Self {
        let all = settings.iter().rev().flat_map(|file| members(&file["env"]));
        Self(
            all.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned())))
                .collect(),
        )
    }

    /// Replaces `${NAME}` and `${NAME:-default}`. One that has no value stays.
    pub(super) fn fill(&self, text: &str) -> String {
        let mut pieces = text.split("${");
        let mut filled = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let known = piece.split_once('}').and_then(|(inside, rest)| {
                let mut parts = inside.splitn(2, ":-");
                let name = parts.next()?;
                let value = self.0.get(name).cloned().or_else(|| environment(name));
                Some(value.or(parts.next().map(str::to_owned))? + rest)
            });
            filled += &known.unwrap_or_else(|| format!("${{{piece}"));
        }
        filled
    }
}

impl ServerLists {
    /// Each list is the union of those in its files.
    pub(super) fn of(allowing: &[Rc<Value>], denying: &[Rc<Value>], variables: &Variables) -> Self {
        let rules = |files: &[Rc<Value>], key: &str| {
            let written = files.iter().flat_map(|file| items(&file[key]));
            let all = Vec::from_iter(written.filter_map(|rule| ListRule::of(rule, variables)));
            files.iter().any(|file| file[key].is_array()).then_some(all)
        };
        Self::Rules {
            allowed: rules(allowing, "allowedMcpServers"),
            denied: rules(denying, "deniedMcpServers").unwrap_or_default(),
        }
    }

    /// Why the lists keep this server off if it has this endpoint.
    pub(super) fn verdict(
        &self,
        server: &DeclaredServer,
        endpoint: &Endpoint,
    ) -> Option<OffReason> {
        let is_allowed = match self {
            Self::None => true,
            Self::Identities(all) => {
                server.plugin().is_some() || has_identity(&all[&server.name]["identity"], endpoint)
            }
            // Most lists do not hold for an administrator's servers, so these count as started.
            Self::Rules { .. } if server.provider == Provider::Administrator => true,
            Self::Rules { allowed, denied } => {
                let name = server.full_name();
                let matches = |rule: &ListRule| rule.matches(&name, endpoint);
                if denied.iter().any(matches) {
                    return Some(OffReason::Denied);
                }
                // A name counts only while the list has no rule for this kind of endpoint.
                let is_of_kind = |rule: &ListRule| matches!(rule, ListRule::Endpoint(own) if discriminant(own) == discriminant(endpoint));
                allowed.as_ref().is_none_or(|rules| {
                    let needs_endpoint = rules.iter().any(is_of_kind);
                    rules
                        .iter()
                        .any(|rule| is_of_kind(rule) == needs_endpoint && matches(rule))
                })
            }
        };
        (!is_allowed).then_some(OffReason::NotAllowed)
    }

    /// Whether a denial depends on a variable that the client may have, and this process lacks.
    pub(super) fn may_deny(&self, endpoint: &Endpoint) -> bool {
        let Self::Rules { denied, .. } = self else {
            return false;
        };
        let is_open = |text: &str| text.contains("${");
        denied.iter().any(|rule| match (rule, endpoint) {
            (ListRule::Endpoint(Endpoint::Url(pattern)), Endpoint::Url(url)) => {
                is_open(pattern) || is_open(url)
            }
            (ListRule::Endpoint(Endpoint::Command(listed)), Endpoint::Command(words)) => {
                listed.len() == words.len()
                    && listed
                        .iter()
                        .zip(words)
                        .all(|(one, other)| one == other || is_open(one) || is_open(other))
            }
            _ => false,
        })
    }
}

impl ListRule {
    fn of(rule: &Value, variables: &Variables) -> Option<Self> {
        let filled = |text: &Value| Some(variables.fill(text.as_str()?));
        let words = rule["serverCommand"].as_array();
        let command =
            words.map(|words| Endpoint::Command(words.iter().filter_map(filled).collect()));
        let endpoint = command.or_else(|| filled(&rule["serverUrl"]).map(Endpoint::Url));
        endpoint
            .map(Self::Endpoint)
            .or_else(|| Some(Self::Name(rule["serverName"].as_str()?.to_owned())))
    }

    fn matches(&self, name: &str, endpoint: &Endpoint) -> bool {
        match (self, endpoint) {
            (Self::Name(own), _) => own == name,
            (Self::Endpoint(Endpoint::Url(pattern)), Endpoint::Url(url)) => {
                matches_url(pattern, url)
            }
            (Self::Endpoint(own), _) => own == endpoint,
        }
    }
}

/// A pattern without a path or a query matches any. Without a port it matches the scheme's own,
/// or any if its host has a `*`.
fn matches_url(pattern: &str, url: &str) -> bool {
    let Some((scheme, rest)) = pattern.split_once("://") else {
        return pattern == "*" || pattern == url;
    };
    let Ok(url) = Url::parse(url) else {
        return pattern == url;
    };
    let fits = |pattern: &str, text: &str| Glob::new(pattern).matches(text);
    let (rest, query) = rest.split_once('?').unwrap_or((rest, "*"));
    let (authority, path) = rest.split_once('/').unwrap_or((rest, "*"));
    let with_port = authority
        .rsplit_once(':')
        .filter(|_| !authority.ends_with(']'));
    let host = with_port.map_or(authority, |(host, _)| host).to_lowercase();
    let has_port = match with_port {
        Some((_, port)) => fits(
            port,
            &url.port_or_known_default().unwrap_or_default().to_string(),
        ),
        None => url.port().is_none() || Glob::is_glob(&host),
    };
    let own_path = url.path().trim_start_matches('/');
    has_port
        && fits(&scheme.to_lowercase(), url.scheme())
        && fits(
            host.trim_end_matches('.'),
            url.host_str().unwrap_or_default().trim_end_matches('.'),
        )
        && (fits(path, own_path)
            || fits(path.trim_end_matches('/'), own_path.trim_end_matches('/')))
        && fits(query, url.query().unwrap_or_default())
}

/// openai/codex: codex-rs/config/src/mcp_requirements.rs. A regular expression is taken to match,
/// so its server is reported as started. A rewrite changes the program, which none can stand for.
fn has_identity(identity: &Value, endpoint: &Endpoint) -> bool {
    let fits = |matcher: &Value, text: &str| match matcher["match"].as_str() {
        None => matcher == text,
        Some("exact") => matcher["value"] == text,
        Some("prefix") => matcher["value"]
            .as_str()
            .is_some_and(|prefix| text.starts_with(prefix)),
        Some(_) => true,
    };
    let command = &identity["command"];
    match endpoint {
        Endpoint::Url(url) => fits(&identity["url"], url),
        Endpoint::Command(words) => words.split_first().is_some_and(|(program, arguments)| {
            command == program
                || command["executable"] == *program
                    && items(&command["args"]).count() == arguments.len()
                    && items(&command["args"])
                        .zip(arguments)
                        .all(|(matcher, word)| fits(matcher, word))
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_pattern_is_compared_with_each_part_of_a_url() {
        for (pattern, url, expected) in [
            ("https://A.example", "https://a.example./mcp?key=1", true),
            ("https://a.example/mcp", "https://a.example:443/mcp/", true),
            ("https://a.example/mcp", "https://a.example/MCP", false),
            ("https://a.example/*", "https://a.example:8443/mcp", false),
            ("https://*.example/*", "https://a.example:8443/mcp", true),
            ("https://*.example/*", "https://a.test/b.example/mcp", false),
            ("*://[::1]:*/*", "http://[::1]:3000/mcp", true),
            (
                "https://a.example/?team=1",
                "https://a.example/?team=2",
                false,
            ),
        ] {
            assert_eq!(matches_url(pattern, url), expected, "{pattern} {url}");
        }
    }

    #[test]
    fn an_identity_fixes_the_program_and_may_fix_its_arguments() {
        let endpoint = Endpoint::Command(vec!["npx".into(), "notes@2".into()]);
        let with = |args| json!({ "command": { "executable": "npx", "args": args } });
        for (identity, expected) in [
            (json!({ "command": "npx" }), true),
            (json!({ "url": "npx" }), false),
            (with(json!([{ "match": "prefix", "value": "notes" }])), true),
            (with(json!([{ "match": "exact", "value": "notes" }])), false),
            (with(json!([])), false),
            (Value::Null, false),
        ] {
            assert_eq!(has_identity(&identity, &endpoint), expected, "{identity}");
        }
    }
}
