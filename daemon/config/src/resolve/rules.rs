//! A server's pins, overrides and limits.

use super::Resolver;
use crate::raw;
use daemon_base::view::ServerRules;
use proto::{
    doc::{Entries, Spanned, suggest},
    mcp::overrides::{ToolOverride, ToolOverrides},
    policy::{ServerLimit, dialect::read_server_limits},
};
use proto_ledger::limit::HashKey;
use std::{collections::BTreeMap, sync::Arc};

const OVERRIDES_MAX: usize = 1_000;
const TEXT_BYTES_MAX: usize = 64 << 10;
const HINTS: [&str; 4] = [
    "readOnlyHint",
    "destructiveHint",
    "idempotentHint",
    "openWorldHint",
];
const WEBHOOK_ORIGINS_MAX: usize = 64;

impl Resolver<'_> {
    /// Adds the other rules to those that have the server's secrets.
    pub(super) fn server_rules(&mut self, raw: &raw::Server, secrets: ServerRules) -> ServerRules {
        ServerRules {
            pin: raw.pin.as_ref().map(|pin| pin.value).unwrap_or_default(),
            list_ttl: self.duration("list_ttl", &raw.list_ttl, std::time::Duration::ZERO),
            overrides: raw
                .tools
                .as_ref()
                .filter(|tools| !tools.is_empty())
                .map(|tools| self.overrides(tools).into()),
            prices: raw
                .prices
                .as_ref()
                .filter(|own| !own.is_empty())
                .map(|own| self.prices(own).into()),
            webhook_origins: self.webhook_origins(raw),
            ..secrets
        }
    }

    pub(super) fn server_limits(
        &mut self,
        server: &str,
        raw: &raw::Server,
        secret: &HashKey,
    ) -> Arc<[ServerLimit]> {
        let (limits, problems) = read_server_limits(raw.limits.as_deref().unwrap_or_default());
        for problem in problems {
            self.add(problem.severity, problem.at, problem.message);
        }
        let limits = limits.into_iter();
        limits
            .map(|read| ServerLimit::new(server, read, secret))
            .collect()
    }

    fn webhook_origins(&mut self, raw: &raw::Server) -> Vec<String> {
        self.at_most(&raw.webhook_origins, WEBHOOK_ORIGINS_MAX, "webhook origins");
        let read = |written: &Spanned<String>| {
            let origin = proto::mcp::events::listed_origin(written);
            origin.map_err(|why| self.error(written.at, why)).ok()
        };
        raw.webhook_origins.iter().filter_map(read).collect()
    }

    fn overrides(&mut self, tools: &Entries<raw::ToolOverride>) -> ToolOverrides {
        if let Some((beyond, _)) = tools.0.get(OVERRIDES_MAX) {
            self.error(
                beyond.at,
                format!("a server has at most {OVERRIDES_MAX} overrides"),
            );
        }
        let mut shown_names = BTreeMap::new();
        let mut overrides = BTreeMap::new();
        for (own, raw) in tools.iter() {
            if own.is_empty() || own.trim() != own.value || own.contains(['*', ',']) {
                self.error(
                    own.at,
                    "an override is for one tool: write its own name, without `*`",
                );
            }
            let shown = raw.name.as_ref().unwrap_or(own);
            if let Some(other) = shown_names.insert(&shown.value, &own.value) {
                self.error(
                    shown.at,
                    format!(
                        "`{other}` is shown as `{}` too: each tool needs a name of its own",
                        shown.value
                    ),
                );
            }
            let tool = self.tool_override(raw);
            if tool == ToolOverride::default() {
                self.error(own.at, "this changes nothing: give it `name`, `title`, `description` or `annotations`; rules for a tool belong into a policy");
            }
            overrides.insert(own.value.clone(), tool);
        }
        ToolOverrides(overrides)
    }

    fn tool_override(&mut self, raw: &raw::ToolOverride) -> ToolOverride {
        let is_name = |name: &str| {
            (1..=128).contains(&name.len())
                && name
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte))
        };
        if let Some(name) = raw.name.as_ref().filter(|name| !is_name(name)) {
            self.error(name.at, "a tool's name has 1 to 128 of A-Z a-z 0-9 _ - .");
        }
        for text in raw
            .title
            .iter()
            .chain(&raw.description)
            .filter(|text| text.len() > TEXT_BYTES_MAX)
        {
            self.error(text.at, "this text has more than 64 KiB");
        }
        for (hint, _) in raw
            .annotations
            .iter()
            .filter(|(hint, _)| !HINTS.contains(&hint.as_str()))
        {
            let meant = suggest(hint, HINTS).map_or_else(
                || format!("the hints are {}", HINTS.join(", ")),
                |meant| format!("did you mean `{meant}`?"),
            );
            self.error(
                hint.at,
                format!("MCP has no hint `{}`; {meant}", hint.value),
            );
        }
        let text = |text: &Option<Spanned<String>>| text.as_ref().map(|text| text.value.clone());
        ToolOverride {
            name: text(&raw.name),
            title: text(&raw.title),
            description: text(&raw.description),
            hides_schema_descriptions: raw.schema_descriptions == Some(false),
            annotations: raw
                .annotations
                .iter()
                .map(|(hint, is)| (hint.value.clone(), is.to_string()))
                .collect(),
        }
    }
}
