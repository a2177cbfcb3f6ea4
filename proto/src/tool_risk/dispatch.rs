//! Recognises a tool that takes another tool's name and arguments, and so can do all that one does.

use super::{
    Signs, ToolDefinition,
    arguments::{Argument, Nesting},
    prose,
    words::{Words, is_in},
};
use crate::{
    policy::Dispatch,
    scan::{Value, value::Type},
};

const IDENTIFIERS: &str = "name id slug";
/// Other words for what is called, and the verbs with which a name says that it calls.
const CALLEES: &str = "function method operation action";
/// Further words for what is called, which ordinary tools use too.
const COMMANDS: &str = "command endpoint op skill";
const CALLS: &str = "call dispatch invoke";
const INPUTS: &str = "argument arg kwarg parameter param input payload";
/// The last words of the keys that may choose what is called.
const SELECTORS: [&str; 4] = ["tool key path", IDENTIFIERS, CALLEES, COMMANDS];
const RUNS: &str = "run exec execute";
/// How the keys end that may name a tool.
const NAME_ENDINGS: [&str; 15] = [
    "tool", "tools", "name", "names", "id", "ids", "slug", "slugs", "ion", "method", "command",
    "endpoint", "skill", "op", "path",
];

/// How deep in the arguments of a call, and among how many, the name of a tool is looked for.
const DEPTH_MAX: usize = 6;
const KEYS_MAX: usize = 256;

/// Whether a tool's name says that it calls others.
#[inline]
fn is_named_like_dispatcher(tool: &str) -> bool {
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
        (ends_with(b"call") || ends_with(b"dispatch") || ends_with(b"invoke"))
            && (Words::of(tool).0.last()).is_some_and(|last| is_in(last, CALLS))
    }
}

/// Whether a call has an argument that could name a tool. Only such a call needs its tool's
/// definition, to tell whether it does.
pub fn may_name_tool(tool: &str, arguments: Option<&[u8]>) -> bool {
    is_named_like_dispatcher(tool)
        || arguments.is_some_and(|json| !is_plain_data(json) && has_naming_key(Value::new(json), 0))
}

/// Whether the arguments are flat, without escapes, and no key ends like a name. That is so for
/// most calls, and shows without a walk over their values. A colon in a text is taken for a key's,
/// which at worst causes that walk.
#[inline]
fn is_plain_data(json: &[u8]) -> bool {
    let Some(members) = json.strip_prefix(b"{") else {
        return false;
    };
    let follows_name = |colon: usize| {
        let key = members[..colon].trim_ascii_end().strip_suffix(b"\"");
        key.is_some_and(ends_like_name)
    };
    memchr::memchr3(b'{', b'[', b'\\', members).is_none()
        && !memchr::memchr_iter(b':', members).any(follows_name)
}

/// Splitting a key into words allocates, which most keys are spared by this.
#[inline(always)]
fn ends_with_any<const N: usize>(key: &[u8], endings: [&str; N]) -> bool {
    let last = key.last().map(u8::to_ascii_lowercase);
    endings.iter().map(|end| end.as_bytes()).any(|end| {
        end.last().copied() == last
            && key[key.len().saturating_sub(end.len())..].eq_ignore_ascii_case(end)
    })
}

/// Most keys differ from all [`NAME_ENDINGS`] in their last two letters, which one look shows.
#[inline]
fn ends_like_name(key: &[u8]) -> bool {
    /// For each last letter, a bit for each letter that may come before it.
    const PAIRS: [u32; 32] = {
        let mut pairs = [0; 32];
        let mut at = 0;
        while at < NAME_ENDINGS.len() {
            if let [.., before, last] = NAME_ENDINGS[at].as_bytes() {
                pairs[*last as usize % 32] |= 1 << (*before % 32);
            }
            at += 1;
        }
        pairs
    };
    let [.., before, last] = key else {
        return false;
    };
    PAIRS[usize::from(last % 32)] >> (before % 32) & 1 == 1 && ends_with_any(key, NAME_ENDINGS)
}

#[inline]
fn has_naming_key(value: Value<'_>, depth: usize) -> bool {
    match value.raw() {
        _ if depth > DEPTH_MAX => false,
        [b'{', ..] => has_naming_member(value, depth),
        [b'[', ..] => has_naming_element(value, depth),
        [b'"', b'[' | b'{' | b' ' | b'\\', ..] => has_json_inside(value),
        _ => false,
    }
}

fn has_naming_member(object: Value<'_>, depth: usize) -> bool {
    const INPUT_ENDINGS: [&str; 6] = [
        "args",
        "arguments",
        "params",
        "parameters",
        "input",
        "payload",
    ];
    object.entries().any(|(key, inner)| {
        let is_naming = match inner.kind() {
            Type::Object => ends_with_any(&key, INPUT_ENDINGS),
            Type::String | Type::Array => ends_like_name(&key) && may_choose(&key),
            _ => false,
        };
        is_naming || has_naming_key(inner, depth + 1)
    })
}

#[inline(never)]
fn has_naming_element(list: Value<'_>, depth: usize) -> bool {
    (list.elements()).any(|inner| has_naming_key(inner, depth + 1))
}

/// The call of a tool without arguments has nothing but the key that chooses it.
#[inline(never)]
fn may_choose(key: &[u8]) -> bool {
    let argument = of_text(&String::from_utf8_lossy(key), Nesting::Top);
    argument.names_tool(true) || argument.may_select() && argument.says_callee()
}

/// Servers parse a text that has JSON where they expect a list or an object.
#[inline(never)]
fn has_json_inside(text: Value<'_>) -> bool {
    text.as_str().is_some_and(|text| {
        text.trim_ascii_start().starts_with(['[', '{']) && text.contains('{') && text.contains('"')
    })
}

/// How a tool without a usable definition calls others, as far as one call of it shows.
pub fn dispatch_of_call(tool: &str, arguments: Option<&[u8]>) -> Dispatch {
    if !may_name_tool(tool, arguments) {
        return Dispatch::None;
    }
    let mut found = Vec::new();
    add_arguments(
        Value::new(arguments.unwrap_or(b"{}")),
        Nesting::Top,
        0,
        &mut found,
    );
    // A call of a tool that takes no arguments need not have any.
    if is_named_like_dispatcher(tool) && !found.iter().any(|argument| argument.name.has(INPUTS)) {
        found.push(Argument {
            is_object: true,
            takes_any_text: false,
            ..of_text("arguments", Nesting::Top)
        });
    }
    let is_whole = found.len() < KEYS_MAX;
    match or_by_shape(tool, &Words::default(), &found) {
        // Data may have any keys, so a word such as `batch` in the tool's name is not enough here.
        Dispatch::Untraceable { keys, is_sure } if is_whole => Dispatch::Untraceable {
            keys,
            is_sure: is_sure && is_named_like_dispatcher(tool),
        },
        dispatch if is_whole => dispatch,
        _ => Dispatch::Untraceable {
            keys: Vec::new(),
            is_sure: is_named_like_dispatcher(tool),
        },
    }
}

fn add_arguments(value: Value<'_>, nesting: Nesting, depth: usize, found: &mut Vec<Argument>) {
    if depth > DEPTH_MAX {
        return;
    }
    for element in value.elements() {
        add_arguments(element, Nesting::InList, depth + 1, found);
    }
    for (key, inner) in value.members() {
        let kind = inner.kind();
        let nesting = if kind == Type::Array {
            Nesting::InList
        } else {
            nesting
        };
        let is_known = |known: &Argument| known.key == key && known.nesting == nesting;
        if found.len() < KEYS_MAX && !found.iter().any(is_known) {
            let argument = Argument {
                takes_any_text: matches!(kind, Type::String | Type::Array),
                is_flag: kind == Type::Bool,
                is_object: kind == Type::Object,
                ..of_text(&key, nesting)
            };
            // The other keys of data would only use up the bound.
            if depth == 0
                || argument.name.has(INPUTS)
                || argument.names_tool(true)
                || argument.may_select()
            {
                found.push(argument);
            }
        }
        add_arguments(inner, nesting.max(Nesting::InObject), depth + 1, found);
    }
}

fn of_text(key: &str, nesting: Nesting) -> Argument {
    Argument {
        key: key.to_owned(),
        name: Words::of(key),
        nesting,
        takes_any_text: true,
        ..Argument::default()
    }
}

impl ToolDefinition {
    /// `None`: the definition cannot tell. It may be unreadable, or made up from a call.
    pub fn dispatch(&self) -> Option<Dispatch> {
        Signs::of(self)
            .filter(|signs| !signs.is_name_only)
            .and_then(|signs| signs.calls(&self.name))
    }
}

impl Signs<'_> {
    pub(super) fn dispatch(&self, tool: &str) -> Dispatch {
        recognise(tool, &self.first_sentence, &self.arguments)
    }

    /// How the rules of other tools follow its calls. `None`: the schema leaves room for a call
    /// without showing one, so each call's own shape must tell.
    pub(super) fn calls(&self, tool: &str) -> Option<Dispatch> {
        let has_room =
            self.arguments.is_empty() || self.arguments.iter().any(|argument| argument.is_open);
        Some(or_by_shape(tool, &self.first_sentence, &self.arguments))
            .filter(|dispatch| *dispatch != Dispatch::None || !has_room)
    }
}

/// No list of words has every server's names, but a call always needs something that chooses a
/// tool, and mostly its input. That shape alone raises no risk, and matters only for a call whose
/// choice is the name of a tool.
fn or_by_shape(tool: &str, first_sentence: &Words, arguments: &[Argument]) -> Dispatch {
    let says_so = mentions_another_tool(first_sentence)
        && (first_sentence.0.first()).is_some_and(|verb| is_in(verb, CALLS) || is_in(verb, RUNS));
    let mut recognised = recognise(tool, first_sentence, arguments);
    if let Dispatch::By { is_sure, .. } = &mut recognised {
        *is_sure |= says_so;
    }
    if recognised != Dispatch::None {
        return recognised;
    }
    let is_top = |argument: &Argument| argument.nesting == Nesting::Top;
    let selectors = || arguments.iter().filter(|argument| argument.may_select());
    let has_callee = selectors().any(|selector| is_top(selector) && selector.says_callee());
    let is_input = |argument: &&Argument| {
        !argument.may_select() && (argument.name.has(INPUTS) || argument.is_object && has_callee)
    };
    let (inputs, inner_inputs): (Vec<_>, Vec<_>) = arguments
        .iter()
        .filter(is_input)
        .partition(|input| is_top(input));
    let name = Words::of(tool);
    let is_flat = says_so || is_named_like_dispatcher(tool) && name.has("tool");
    let chooses = |selector: &&Argument| match selector.nesting {
        Nesting::Top => !inputs.is_empty() || is_flat || selector.name.has("call"),
        Nesting::InList if selector.name.has("tool") => true,
        _ => inputs.is_empty() && (is_flat || inner_inputs.iter().any(|input| input.is_object)),
    };
    let names: Vec<_> = selectors().filter(chooses).collect();
    match names[..] {
        [] => Dispatch::None,
        [only] if is_top(only) && !only.name.has("call") => Dispatch::By {
            name_key: only.key.clone(),
            arguments_key: (inputs.len() == 1).then(|| inputs[0].key.clone()),
            is_sure: false,
        },
        _ => Dispatch::Untraceable {
            keys: names.iter().map(|name| name.key.clone()).collect(),
            is_sure: false,
        },
    }
}

fn recognise(tool: &str, first_sentence: &Words, arguments: &[Argument]) -> Dispatch {
    let named = |list| {
        let all = arguments.iter();
        all.filter(move |argument| {
            (argument.is_object || !argument.is_flag) && argument.name.has(list)
        })
    };
    if named(INPUTS).next().is_none() {
        return Dispatch::None;
    }
    let name = Words::of(tool);
    let mentions_tools = mentions_another_tool(&name) || mentions_another_tool(first_sentence);
    let is_about_tools = mentions_tools || name.0.first().is_some_and(|verb| is_in(verb, CALLS));
    let inputs: Vec<_> = named(INPUTS)
        .filter(|input| input.nesting == Nesting::Top)
        .collect();
    let passes_object = inputs.iter().any(|input| input.is_object);
    let mut names: Vec<_> = (arguments.iter())
        .filter(|argument| {
            argument.names_tool(is_about_tools) || passes_object && argument.names_any_operation()
        })
        .collect();
    // A member of the inner arguments, such as their own `name`, is the inner tool's business.
    if passes_object && names.iter().any(|name| name.nesting == Nesting::Top) {
        names.retain(|name| name.nesting == Nesting::Top || name.name.has("tool"));
    }
    match names[..] {
        [] => Dispatch::None,
        [only]
            if only.nesting == Nesting::Top
                && named("server").all(|server| server.nesting != Nesting::Top) =>
        {
            Dispatch::By {
                name_key: only.key.clone(),
                arguments_key: (inputs.len() == 1).then(|| inputs[0].key.clone()),
                is_sure: is_named_like_dispatcher(tool)
                    && (is_about_tools || only.names_tool(false)),
            }
        }
        _ => Dispatch::Untraceable {
            keys: names.iter().map(|name| name.key.clone()).collect(),
            // A call may also be one on the telephone, and a batch one of records.
            is_sure: (mentions_tools || names.iter().any(|name| name.names_tool(false)))
                && (is_named_like_dispatcher(tool)
                    || [CALLS, RUNS, "batch bulk multi"]
                        .iter()
                        .any(|verbs| name.has(verbs))),
        },
    }
}

impl Argument {
    /// Whether its text may be one tool's name, or a list of calls. A list of names, as in
    /// `enable_tools`, calls nothing.
    fn may_select(&self) -> bool {
        let is_selector = |last: &String| {
            if self.key.ends_with(['s', 'S']) {
                is_in(last, "call")
            } else {
                SELECTORS.iter().any(|list| is_in(last, list))
            }
        };
        (self.takes_any_text || !self.values.is_empty())
            && self.name.0.last().is_some_and(is_selector)
    }

    /// Whether its key has a word for what is called.
    fn says_callee(&self) -> bool {
        ["tool", CALLEES, COMMANDS]
            .iter()
            .any(|list| self.name.has(list))
    }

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_ending_of_a_name_is_found_in_any_case() {
        for ending in NAME_ENDINGS {
            for key in [ending.to_owned(), format!("a_{}", ending.to_uppercase())] {
                assert!(ends_like_name(key.as_bytes()), "{key}");
            }
        }
        for key in ["", "d", "width", "time"] {
            assert!(!ends_like_name(key.as_bytes()), "{key}");
        }
    }

    #[test]
    fn no_call_that_may_name_a_tool_counts_as_plain_data() {
        let keys = ["tool", "toolName", r"too\u006c", "method", "args", "width"];
        let values = [
            r#""a: b""#,
            "1",
            r#"["a"]"#,
            r#"{"tool":"a"}"#,
            r#""\u007b\"tool\":1}""#,
        ];
        let mut naming = 0;
        for key in keys {
            for value in values {
                for colon in [":", " :\n"] {
                    let json = format!(r#"{{"url":"a://b","{key}"{colon}{value}}}"#);
                    let is_naming = has_naming_key(Value::new(json.as_bytes()), 0);
                    assert_eq!(
                        may_name_tool("t", Some(json.as_bytes())),
                        is_naming,
                        "{json}"
                    );
                    naming += usize::from(is_naming);
                }
            }
        }
        assert!(naming > 20, "{naming}");
        assert!(is_plain_data(br#"{"url":"a://b","width":1}"#));
    }
}
