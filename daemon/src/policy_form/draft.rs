//! A first policy for a server, from the classes of its tools.

use crate::catalog::{ToolClass, ToolDefinition};
use serde_json::json;

/// Longest comment, characters.
const COMMENT_CHARS_MAX: usize = 116;
/// Longest name of a tool that MCP allows, bytes.
const NAME_BYTES_MAX: usize = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Dialect {
    Native,
    Intercept,
    Catalogue,
}

/// `arguments` describes those of a tool for a comment.
pub fn draft(
    tools: &[ToolDefinition],
    dialect: Dialect,
    arguments: impl Fn(&ToolDefinition) -> String,
) -> String {
    let mut text = String::from(
        "# A draft: the class of each tool is a guess from what its server says. Read every rule before you rely on it.\n",
    );
    let (mut hidden, mut listed) = (String::new(), String::new());
    for tool in tools {
        if let Some(fault) = &tool.fault {
            text += comment(&format!("Denied by default: {}: {fault}", tool.name)).trim_start();
            continue;
        }
        // The server chooses the names. `*` would be a rule for other tools too, and a policy takes the others for
        // pasted quotes, lists and comments.
        let is_plain = |c: char| c.is_ascii_graphic() && !"*\"'`,;|".contains(c);
        let fits = (1..=NAME_BYTES_MAX).contains(&tool.name.len()) && !tool.name.starts_with("//");
        if !fits || !tool.name.chars().all(is_plain) {
            text += comment(&format!(
                "Denied by default, for its unusual name: {}",
                tool.name
            ))
            .trim_start();
            continue;
        }
        let (class, name) = (ToolClass::of(tool), json!(tool.name));
        let description = tool.description.as_deref().unwrap_or("no description");
        let about =
            comment(&format!("{}: {description}", class.as_str())) + &comment(&arguments(tool));
        let rule = match class {
            ToolClass::Read => dialect.allow().to_owned(),
            ToolClass::Write => dialect.limit(30),
            ToolClass::Execute => dialect.limit(10),
            ToolClass::Destructive if dialect != Dialect::Catalogue => {
                hidden += &format!("{about}  - {name}\n");
                continue;
            }
            ToolClass::Destructive | ToolClass::Financial => dialect.deny().to_owned(),
        };
        listed += &format!("{about}  {name}: {rule}\n");
    }
    if dialect != Dialect::Catalogue {
        text += "version: \"1\"\n";
    }
    text += "default: deny\n";
    if !hidden.is_empty() {
        text += &format!("hide:\n{hidden}");
    }
    match listed.is_empty() {
        true => text + "tools: {}\n",
        false => text + "tools:\n" + &listed,
    }
}

impl Dialect {
    fn allow(self) -> &'static str {
        match self {
            Self::Native => "{}",
            Self::Intercept => "{ rules: [] }",
            Self::Catalogue => "{ rules: [{ action: allow }] }",
        }
    }

    fn limit(self, max: u32) -> String {
        match self {
            Self::Native => {
                format!("{{ limits: [{{ counter: calls, window: minute, max: {max} }}] }}")
            }
            Self::Intercept => {
                format!("{{ rules: [{{ name: calls, rate_limit: {max}/minute }}] }}")
            }
            Self::Catalogue => format!(
                "{{ rules: [{{ action: allow, rate_limit: {{ max: {max}, window: 60 }} }}] }}"
            ),
        }
    }

    fn deny(self) -> &'static str {
        match self {
            Self::Native => "{ deny_if: [{ conditions: [] }] }",
            Self::Intercept => "{ rules: [{ name: never, action: deny }] }",
            Self::Catalogue => "{ rules: [{ action: deny }] }",
        }
    }
}

/// One line, whatever the server wrote; none for an empty text.
fn comment(text: &str) -> String {
    let words = text.split(|c: char| !c.is_ascii_graphic() && !c.is_alphanumeric());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let line = words.join(" ");
    match line.char_indices().nth(COMMENT_CHARS_MAX) {
        _ if line.is_empty() => line,
        Some((end, _)) => format!("  # {}…\n", &line[..end]),
        None => format!("  # {line}\n"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_cannot_write_rules_of_its_own_into_a_draft() {
        let injected = "x\n  wipe: {}\r  wipe: {}\u{2028}  wipe: {}\u{1b}[2J";
        let tools =
            ["get*", "*", injected, r#"get":{},"wipe"#, "get:{}#more"].map(|name| ToolDefinition {
                name: name.into(),
                description: Some(injected.into()),
                input_schema: json!({ "properties": { injected: { "type": injected } } }),
                ..ToolDefinition::default()
            });
        let text = draft(&tools, Dialect::Native, |_| injected.to_owned());
        let policy = proto::policy::load(&text).unwrap().policy;
        let names: Vec<_> = policy.tools.iter().map(|tool| &tool.name).collect();
        assert_eq!(names, [&tools[4].name]);
        assert!(text.chars().all(|c| c == '\n' || !c.is_control()));
    }
}
