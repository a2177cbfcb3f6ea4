//! Endpoints for several servers, and what servers need in order to be shared.

use super::Resolver;
use crate::raw;
use daemon_base::view::{ALL_SERVERS, Endpoint, Server, State};
use proto::doc::Spanned;
use proto_ledger::id::ServerName;
use std::{collections::BTreeMap, sync::Arc};

/// Longest prefix. A name that is shortened keeps all of it.
const PREFIX_MAX: usize = 32;

impl Resolver<'_> {
    pub(super) fn state(&mut self, raw: &raw::Server) -> State {
        let is_shared = raw
            .processes
            .as_ref()
            .map(|processes| processes.value == raw::Processes::Shared);
        let Some(state) = &raw.state else {
            return if is_shared == Some(true) {
                State::None
            } else {
                State::Grant
            };
        };
        if is_shared.is_some_and(|is_shared| is_shared != (state.value == State::None)) {
            self.error(
                state.at,
                "`state` and `processes` disagree: remove `processes`",
            );
        }
        state.value
    }

    pub(super) fn prefix(&mut self, name: &str, raw: &raw::Server) -> String {
        let Some(prefix) = &raw.prefix else {
            return name.replace('.', "-").chars().take(PREFIX_MAX).collect();
        };
        let is_plain = prefix
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
        if !is_plain || prefix.len() > PREFIX_MAX {
            self.error(
                prefix.at,
                format!(r#"a prefix is 1 to {PREFIX_MAX} of `A-Z a-z 0-9 _ -`, or `""` for none"#),
            );
        }
        prefix.value.clone()
    }

    pub(super) fn endpoints(
        &mut self,
        config: &raw::Config,
        servers: &BTreeMap<ServerName, Arc<Server>>,
    ) -> BTreeMap<ServerName, Endpoint> {
        self.check_prefixes(config, servers);
        let mut endpoints = BTreeMap::from([(ServerName::new(ALL_SERVERS), Endpoint::default())]);
        for (name, raw) in config.endpoints.iter() {
            self.name(name, "endpoint");
            if servers.contains_key(name.as_str()) {
                self.error(
                    name.at,
                    format!("`{}` is the name of a server: choose another", name.value),
                );
            }
            let member = |name: &Spanned<String>| {
                if !servers.contains_key(name.as_str()) {
                    self.warning(
                        name.at,
                        format!(
                            "there is no server `{}`, unless it is stored in the gateway",
                            name.value
                        ),
                    );
                }
                ServerName::new(name)
            };
            let servers = raw
                .servers
                .as_ref()
                .map(|names| names.iter().map(member).collect());
            endpoints.insert(
                ServerName::new(name),
                Endpoint {
                    servers,
                    search: raw.search,
                },
            );
        }
        endpoints
    }

    /// With the prefixes `a` and `a_b`, `a_b_c` has two readings. Where both are only names of servers that is a warning:
    /// nobody may be using `/mcp`.
    fn check_prefixes(
        &mut self,
        config: &raw::Config,
        servers: &BTreeMap<ServerName, Arc<Server>>,
    ) {
        let prefixes = config.servers.iter().filter_map(|(name, raw)| {
            let prefix = &servers.get(name.as_str())?.prefix;
            (!prefix.is_empty()).then(|| (format!("{prefix}_"), name, raw.prefix.as_ref()))
        });
        let mut prefixes: Vec<_> = prefixes.collect();
        prefixes.sort_by(|a, b| a.0.cmp(&b.0));
        for (prefix, name, typed) in &prefixes {
            if prefix.starts_with(|first: char| first.is_ascii_digit()) {
                let message = format!(
                    "at /mcp, the tools of `{}` are called `{prefix}…`, and a client may reject a name that begins with a digit: \
                     give the server a `prefix` that begins with a letter",
                    name.value
                );
                self.warning(typed.unwrap_or(name).at, message);
            }
        }
        for pair in prefixes.windows(2) {
            let ((short, first, first_typed), (long, second, second_typed)) = (&pair[0], &pair[1]);
            if long.starts_with(short) {
                let message = format!(
                    "at /mcp, `{long}…` could be a tool of `{}` or of `{}`: give one of them another `prefix`",
                    first.value, second.value
                );
                match second_typed.or(*first_typed) {
                    Some(typed) => self.error(typed.at, message),
                    None => self.warning(second.at, message),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn what_has_two_readings_is_reported() {
        for (more, endpoints, is_error, problem) in [
            ("prefix: x", "{a: {}}", true, "is the name of a server"),
            ("prefix: a", "{}", true, "could be a tool of"),
            (
                "state: grant",
                "{}",
                false,
                "could be a tool of `a` or of `a_b`",
            ),
            ("prefix: 21st", "{}", false, "begins with a digit"),
            ("prefix: x.y", "{}", true, "a prefix is 1 to 32"),
            ("state: grant, processes: shared", "{}", true, "disagree"),
            (
                "prefix: x",
                "{e: {servers: [c]}}",
                false,
                "there is no server `c`",
            ),
        ] {
            let text = format!(
                "servers: {{a: {{command: cat, same_user: true}}, a_b: {{command: cat, same_user: true, {more}}}}}\nendpoints: {endpoints}\n"
            );
            let loaded = crate::load_text(&text, "/".as_ref(), 1).map(|loaded| loaded.remarks);
            assert_eq!(loaded.is_err(), is_error, "{text}");
            let (Ok(found) | Err(found)) = loaded;
            assert!(
                found
                    .iter()
                    .any(|found| found.to_string().contains(problem)),
                "{found:?}"
            );
        }
    }
}
