//! Recognises a tool that takes another tool's name and arguments, and so can do all that one does.

use super::{
    Signs, ToolDefinition,
    arguments::{Argument, Nesting},
    prose,
    words::{Words, is_in},
};

const IDENTIFIERS: &str = "name id slug";
/// Other words for what is called, and the verbs with which a name says that it calls.
const CALLEES: &str = "function method operation action";
const CALLS: &str = "call dispatch invoke";
const INPUTS: &str = "argument arg kwarg parameter param input payload";

/// How a call says which tool it is for.
pub(super) enum Dispatch {
    /// By this top-level argument.
    By(String),
    /// In another way, such as by several names. A tool that only seems to call others counts here
    /// too, so that a policy's `risk` can correct the guess.
    Untraceable,
}

/// Whether a tool's name says that it calls others. Only such a tool is followed, so the calls of
/// all others need no definition for that.
#[inline]
pub fn is_named_like_dispatcher(tool: &str) -> bool {
    let name = tool.as_bytes();
    let ends_with =
        |verb: &[u8]| name[name.len().saturating_sub(verb.len())..].eq_ignore_ascii_case(verb);
    // Splitting a name into words allocates, which most calls are spared.
    if name
        .windows(4)
        .any(|part| part.eq_ignore_ascii_case(b"tool"))
    {
        let words = Words::of(tool);
        // The verb must come first: in `list_tool_calls` the same word is a noun.
        let mut before = words
            .0
            .iter()
            .take_while(|word| !is_in(word, "tool get list"));
        before.any(|word| is_in(word, CALLS) || is_in(word, "use run exec execute calltool"))
            || words.0 == ["tool", "call"]
    } else {
        ends_with(b"call") || ends_with(b"dispatch") || ends_with(b"invoke")
    }
}

impl ToolDefinition {
    /// Whether it is guessed to call other tools, even in a way that cannot be followed.
    pub fn calls_others(&self) -> bool {
        Signs::of(self).is_some_and(|signs| signs.dispatch(&self.name).is_some())
    }
}

impl Signs<'_> {
    pub(super) fn dispatch(&self, tool: &str) -> Option<Dispatch> {
        let takes = |list| {
            self.arguments.iter().any(|argument| {
                (argument.is_object || !argument.is_flag) && argument.name.has(list)
            })
        };
        if !takes(INPUTS) {
            return None;
        }
        let is_about_tools = mentions_another_tool(&self.name)
            || mentions_another_tool(&self.first_sentence)
            || self.name.0.first().is_some_and(|verb| is_in(verb, CALLS));
        let passes_object = (self.arguments.iter())
            .any(|own| own.is_object && own.nesting == Nesting::Top && own.name.has(INPUTS));
        let names = self.arguments.iter().filter(|argument| {
            argument.names_tool(is_about_tools) || passes_object && argument.names_any_operation()
        });
        match Vec::from_iter(names)[..] {
            [] => None,
            [only]
                if only.nesting == Nesting::Top
                    && is_named_like_dispatcher(tool)
                    && !takes("server")
                    && (is_about_tools || only.names_tool(false)) =>
            {
                Some(Dispatch::By(only.key.clone()))
            }
            _ => Some(Dispatch::Untraceable),
        }
    }
}

impl Argument {
    /// Whether it chooses what is done, from operations that its schema does not list.
    fn names_any_operation(&self) -> bool {
        let is_callee = match &self.name.0[..] {
            [only] => is_in(only, CALLEES),
            [kind, last] => is_in(kind, CALLEES) && is_in(last, IDENTIFIERS),
            _ => false,
        };
        is_callee && self.takes_any_text && self.nesting == Nesting::Top
    }

    fn names_tool(&self, is_about_tools: bool) -> bool {
        let is_text = self.takes_any_text || !self.values.is_empty();
        is_text
            && match &self.name.0[..] {
                [.., last] if last == "tool" => true,
                [.., kind, last] => kind == "tool" && is_in(last, IDENTIFIERS),
                [only] => {
                    is_in(only, IDENTIFIERS)
                        && (is_about_tools || prose(&self.description, "").has("tool"))
                }
                [] => false,
            }
    }
}

/// A tool that says "this tool" or "a tool for", or begins with "tool to", means itself.
fn mentions_another_tool(words: &Words) -> bool {
    let means_itself = words
        .0
        .windows(2)
        .any(|pair| pair == ["this", "tool"] || pair == ["tool", "for"])
        || words.0.get(..2).is_some_and(|pair| pair == ["tool", "to"]);
    let mentions = words.0.iter().filter(|word| is_in(word, "tool")).count();
    mentions > usize::from(means_itself)
}
