//! What a tool probably does, guessed from its name. For people and drafts: no call is decided by it.

use super::ToolDefinition;

/// From the most harmless to the most dangerous.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ToolClass {
    Read,
    Write,
    Execute,
    Destructive,
    Financial,
}

#[rustfmt::skip]
const WORDS: [(ToolClass, &str); 5] = [
    (ToolClass::Read, "get list read search find fetch retrieve show describe view lookup check count status screenshot extract"),
    (ToolClass::Write, "add create edit insert mark move post put send set update upload write"),
    (ToolClass::Execute, "run execute exec eval invoke trigger deploy shell script start stop restart"),
    (ToolClass::Destructive, "delete remove destroy drop purge prune truncate wipe erase clear reset revoke terminate uninstall cancel"),
    (ToolClass::Financial, "pay payment charge refund transfer purchase buy checkout payout subscribe invoice"),
];

impl ToolClass {
    pub fn of(tool: &ToolDefinition) -> Self {
        let reads = |words: &[String]| {
            words.first().and_then(|word| Self::of_word(word)) == Some(Self::Read)
        };
        let name = words(&tool.name);
        // `list_payments` reads, `find_and_delete` does not.
        let actions = name.split(|word| word == "and" || word == "or");
        let classes = actions
            .enumerate()
            .filter_map(|(index, action)| match reads(action) {
                true => Some(Self::Read),
                false => {
                    let strictest = action.iter().filter_map(|word| Self::of_word(word)).max();
                    // As the last word it may be a noun: `github_list_issues` reads, `empty_list` does not.
                    let has_verb =
                        (1..action.len().saturating_sub(1)).any(|at| reads(&action[at..]));
                    let strictest = strictest.filter(|class| *class != Self::Read || has_verb);
                    strictest.or((index > 0).then_some(Self::Write))
                }
            });
        let class = match classes.max() {
            Some(class) => class,
            None if reads(&words(tool.description.as_deref().unwrap_or_default())) => Self::Read,
            None => Self::Write,
        };
        // No higher than that: servers set the hint for whatever overwrites a file.
        match tool.annotations["destructiveHint"] == true {
            true => class.max(Self::Write),
            false => class,
        }
    }

    fn of_word(word: &str) -> Option<Self> {
        let is_it = |known: &str| word == known || word.strip_suffix('s') == Some(known);
        let row = WORDS.iter().find(|(_, words)| words.split(' ').any(is_it));
        row.map(|(class, _)| *class)
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Execute => "execute",
            Self::Destructive => "destructive",
            Self::Financial => "financial",
        }
    }
}

/// In lower case; a capital letter after a small one begins a word too.
fn words(text: &str) -> Vec<String> {
    let mut spaced = String::new();
    for c in text.chars() {
        if c.is_uppercase() && spaced.ends_with(char::is_lowercase) {
            spaced.push(' ');
        }
        spaced.push(if c.is_alphabetic() { c } else { ' ' });
    }
    spaced.split_whitespace().map(str::to_lowercase).collect()
}

#[cfg(test)]
mod tests {
    use super::{ToolClass::*, *};

    #[test]
    fn a_reading_first_word_decides_and_otherwise_the_strictest() {
        for (name, description, is_destructive, class) in [
            ("list_payments", "", false, Read),
            ("git.status", "Shows the tree", false, Read),
            ("github_list_issues", "", false, Read),
            ("empty_list", "", false, Write),
            ("update_status", "", false, Write),
            ("find_and_delete", "", false, Destructive),
            ("search_and_replace", "", false, Write),
            ("batchDeleteRows", "Lists nothing", false, Destructive),
            ("cancel-invoices", "", false, Financial),
            ("RUN_QUERY", "", false, Execute),
            ("directory_tree", "Gets a tree", false, Read),
            ("directory_tree", "Gets a tree", true, Write),
            ("write_file", "", true, Write),
            ("", "", false, Write),
        ] {
            let tool = ToolDefinition {
                name: name.into(),
                description: Some(description.into()),
                annotations: serde_json::json!({ "destructiveHint": is_destructive }),
                ..ToolDefinition::default()
            };
            assert_eq!(ToolClass::of(&tool), class, "{name}");
        }
    }
}
