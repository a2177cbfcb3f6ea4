//! A first policy for a server, from the classes of its tools.

mod entry;

use self::entry::{DraftEntry, how_to_allow};
use super::{ALL_TOOLS, Field, PolicyForm, PolicySection, Refusal, text::Step, value, write::HIDE};
use proto::{
    mask::{DataKind, MaskSide},
    policy::Posture,
    tool_risk::{Guess, ToolClass, ToolDefinition},
};
use serde_json::json;

/// Longest comment, characters.
const COMMENT_CHARS_MAX: usize = 116;
/// Longest name of a tool that MCP allows, bytes.
const NAME_BYTES_MAX: usize = 128;

/// What every draft in the native format has for all tools, resources and prompts.
pub(super) const MASK_SECRETS: &str = "all_tools:\n  mask: [{ find: [secrets] }]\n";
const CLOSED_SECTIONS: &str = "\
# Resources and prompts pass only if they are listed under `uris` and `names`, or with `default: allow`.
prompts:
  default: deny
resources:
  default: deny
";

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
    draft_of_guesses(&guessed(tools), dialect, None, arguments)
}

/// What a posture decides about these tools, as rules in the native format.
pub fn draft_of_posture(
    tools: &[ToolDefinition],
    posture: Posture,
    arguments: impl Fn(&ToolDefinition) -> String,
) -> String {
    draft_of_guesses(&guessed(tools), Dialect::Native, Some(posture), arguments)
}

fn guessed(tools: &[ToolDefinition]) -> Vec<(ToolDefinition, Guess)> {
    tools
        .iter()
        .map(|tool| (tool.clone(), Guess::of(tool)))
        .collect()
}

/// A draft by these guesses, which may include a gateway's pins and settled doubts. A `posture`
/// needs the native dialect.
pub fn draft_of_guesses(
    tools: &[(ToolDefinition, Guess)],
    dialect: Dialect,
    posture: Option<Posture>,
    arguments: impl Fn(&ToolDefinition) -> String,
) -> String {
    let mut text = String::from(
        "# A draft: the class of each tool is a guess from what its server says. Read every rule before you rely on it.\n",
    );
    let (mut hidden, mut listed) = (String::new(), String::new());
    for (tool, guess) in tools {
        if let Some(fault) = &tool.fault {
            text += comment(&format!("Denied by default: {}: {fault}", tool.name)).trim_start();
            continue;
        }
        if tool.name.len() > NAME_BYTES_MAX
            || !is_plain_name(&tool.name)
            || proto::policy::dialect::is_void_name(&tool.name)
        {
            text += comment(&format!(
                "Denied by default, for its unusual name: {}",
                tool.name
            ))
            .trim_start();
            continue;
        }
        let (class, name) = (ToolClass::of(tool), json!(tool.name));
        let description = tool.description.as_deref().unwrap_or("no description");
        let about = comment(&format!("{}: {description}", class.as_str()))
            + &comment(&arguments(tool))
            + &how_to_allow(guess, dialect);
        match DraftEntry::of(tool, guess, dialect, posture) {
            DraftEntry::Hidden => hidden += &format!("{about}  - {name}\n"),
            DraftEntry::Listed(rules) => listed += &format!("{about}  {name}: {rules}\n"),
        }
    }
    if dialect != Dialect::Catalogue {
        text += "version: \"1\"\n";
    }
    text += "default: deny\n";
    match dialect {
        Dialect::Native => text.extend([MASK_SECRETS, CLOSED_SECTIONS]),
        Dialect::Intercept | Dialect::Catalogue => {
            text += "# Only the native format can mask secrets, and deny resources and prompts.\n"
        }
    }
    if !hidden.is_empty() {
        text += &format!("hide:\n{hidden}");
    }
    match listed.is_empty() {
        true => text + "tools: {}\n",
        false => text + "tools:\n" + &listed,
    }
}

/// Whether a name that a stranger chose can be written into a policy. `*` would be a rule for other names too, and a policy
/// takes the other signs for pasted quotes, lists and comments.
pub(super) fn is_plain_name(name: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_graphic() && !"*\"'`,;|".contains(c);
    !name.is_empty() && !name.starts_with("//") && name.chars().all(is_plain)
}

impl PolicyForm {
    /// The document with what a draft has and it lacks: rules for the tools that only its default covers so far, the sections
    /// for resources and prompts, and the masks of `all_tools`.
    pub fn with_draft(&self, draft: &Self) -> Result<Self, Refusal> {
        let mut text = self.with_masks_of(draft)?.editable()?;
        for key in PolicySection::OPTIONAL.map(PolicySection::key) {
            if let (None, Some(section)) = (
                self.document.root.field(key),
                draft.document.root.field(key),
            ) {
                text.set(&[Step::Field(key)], section.clone())?;
            }
        }
        let is_open = |tool: &str| {
            self.listed.find(tool).is_none()
                && self.hidden.find(tool).is_none()
                && self.position(tool).is_none()
        };
        let hidden = draft.hide().iter().map(|hidden| &*hidden.name);
        let hidden = hidden.filter(|tool| is_open(tool)).map(value::text);
        let listed = draft.entries().iter().filter(|entry| is_open(&entry.key));
        let listed = listed.map(|entry| (&*entry.key, entry.value.clone()));
        text.extend(&[HIDE], value::list(hidden), &[])?;
        text.extend(PolicySection::Tools.entries_path(), value::map(listed), &[])?;
        self.reread(&text, Field::Row)
    }

    /// Whether the document has nothing but its version and its default, so that a draft can take its place.
    pub fn is_blank(&self) -> bool {
        self.is_native()
            && self.document.root.entries().len() == 2
            && !self.text().contains(['#', '/'])
    }

    /// A kind that this document already looks for in results keeps its own exceptions and action.
    fn with_masks_of(&self, draft: &Self) -> Result<Self, Refusal> {
        let masks = &self.loaded.policy.guards.masks;
        let is_new = |kind: &DataKind| {
            !masks
                .iter()
                .any(|mask| mask.side == MaskSide::Result && mask.find.contains(kind))
        };
        let form = self.in_section(PolicySection::AllTools);
        let mut row = form.row(ALL_TOOLS);
        let drafted = draft
            .in_section(PolicySection::AllTools)
            .row(ALL_TOOLS)
            .masked_kinds();
        for kind in drafted.into_iter().filter(is_new) {
            row.set_masked(kind, true);
        }
        form.with_row(ALL_TOOLS, &row, &[])
    }
}

/// One line, whatever the server wrote; none for an empty text.
pub(super) fn comment(text: &str) -> String {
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
