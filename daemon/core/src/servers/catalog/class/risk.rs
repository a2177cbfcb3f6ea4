//! How much harm a tool could do: its class gives a level, and some words raise it. Like the class it is a guess.

use super::{Signs, ToolClass, ToolClass::*, ToolDefinition, words::is_in};
use proto::admin::servers::Risk;

/// What holds many things, or means many.
const WHOLES: &str = "all bulk batch many everything database db table schema bucket cluster namespace repository repo \
                      project account organization workspace directory folder volume collection index";
const SECRETS: &str = "secret password credential apikey env environment cookie";
const ACCESS: &str =
    "permission role acl grant collaborator policy firewall secret password credential token";
const SENDS: &str = "send publish post reply forward share invite tweet push merge";

/// What is guessed about a tool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Assessment {
    /// `None`: its definition cannot be read.
    pub class: Option<ToolClass>,
    pub risk: Risk,
    pub reason: &'static str,
}

impl Assessment {
    /// The word for a tool without a class.
    pub const UNKNOWN: &str = "unknown";

    pub fn of(tool: &ToolDefinition) -> Self {
        if tool.fault.is_some() {
            return Self {
                class: None,
                risk: Risk::High,
                reason: "its definition cannot be read",
            };
        }
        let signs = Signs::of(tool);
        let class = signs.class(tool);
        let (risk, reason) = signs.risk(class);
        Self {
            class: Some(class),
            risk,
            reason,
        }
    }

    pub fn class_word(&self) -> &'static str {
        self.class.map_or(Self::UNKNOWN, ToolClass::as_str)
    }
}

impl Signs<'_> {
    fn risk(&self, class: ToolClass) -> (Risk, &'static str) {
        let takes = |list| {
            let mut last_words = self.arguments.iter().filter_map(|(name, _)| name.0.last());
            last_words.any(|word| is_in(word, list))
        };
        // `delete_project_label` deletes a label.
        let deletes_whole = self.name.0.last().is_some_and(|word| is_in(word, WHOLES))
            || self.name.has("all bulk batch")
            || takes("recursive");
        let by_arguments = || self.by_arguments(self.by_name());
        match class {
            Financial => (Risk::Critical, "it can move money"),
            Destructive if takes("sql query statement") && by_arguments() == Some(Destructive) => {
                (Risk::Critical, "it runs any statement")
            }
            Destructive if deletes_whole => (Risk::Critical, "it deletes much at once"),
            Destructive
                if self
                    .about
                    .has("permanently irreversible irreversibly undone") =>
            {
                (Risk::Critical, "it deletes for good")
            }
            Destructive => (Risk::High, "it deletes or ends something"),
            Execute if !self.about.has("sql") && by_arguments() == Some(Execute) => {
                (Risk::Critical, "it runs any code")
            }
            Execute => (Risk::High, "it runs something"),
            Write if self.name.has(ACCESS) => (Risk::High, "it changes who has access"),
            Write
                if self
                    .name
                    .0
                    .iter()
                    .any(|word| SENDS.split(' ').any(|verb| verb == word)) =>
            {
                (Risk::High, "what it sends reaches others")
            }
            Write if self.by_name().is_none() && self.by_description(None).is_none() => {
                (Risk::Medium, "it does not say that it only reads")
            }
            Write => (Risk::Medium, "it changes data"),
            Read if self.name.has(SECRETS) => (Risk::High, "it can read secrets"),
            Read if takes("url") => (Risk::Medium, "a URL can carry data out"),
            Read => (Risk::Low, "it only reads"),
        }
    }
}
