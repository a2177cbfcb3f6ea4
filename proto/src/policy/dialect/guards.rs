//! `mask`, `result_max`, `marks`, `set`, `authorize` and `audit_args`, as the native dialect writes them.

use super::{
    Diagnostics, below, condition, idle_rules,
    scans::{ScanIn, scans},
};
use crate::{
    doc::{Any, Entries, OneOrMany, Problem, ProblemKind, Spanned},
    mask::{DataKind, Mask, MaskAction, MaskSide, NamedPattern},
    names::Glob,
    policy::{
        ir::{AuditedArguments, FixedArgument, FixedValue, Guards, ResultMax, SourceLocation},
        path::Segment,
    },
};
use proto_ledger::marks::{MARKS_MAX, is_mark_name};
use schemars::JsonSchema;
use serde::Deserialize;
use std::sync::Arc;

/// Most masks and fixed arguments of one entry, and most fields, patterns and exceptions of one mask.
const ITEMS_MAX: usize = 64;
/// Most deciders of one entry.
const DECIDERS_MAX: usize = 4;
/// Longest name under `fields` or value under `except`, bytes.
const GLOB_BYTES_MAX: usize = 256;
/// The range of `result_max`, bytes. The least leaves room for the sentence that ends a result that was cut.
const RESULT_BYTES: std::ops::RangeInclusive<u64> = 1 << 10..=1 << 30;

const FINDS_NOTHING: &str =
    "this mask finds nothing: give it `find`, `fields` or `patterns`, such as `find: [secrets]`";

/// One name or a list of them.
pub(super) type NamesIn = Spanned<OneOrMany<Spanned<String>>>;
/// The value of `in`.
pub(super) type SidesIn = Spanned<OneOrMany<SideIn>>;

/// What is replaced by a placeholder, denied or recorded.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct MaskIn {
    /// Where it searches: `result`, `args`, or a list of both. Default: `result`.
    #[serde(rename = "in")]
    sides: Option<SidesIn>,
    /// The kinds of data that it finds. Default: none.
    find: Option<OneOrMany<DataKind>>,
    /// Names of members whose value it finds whatever that looks like, with `*`; in any case, with or without `_` and `-`.
    /// Default: none.
    fields: Option<NamesIn>,
    /// Regular expressions that it finds, each under the name that its placeholders have. Default: none.
    patterns: Option<Spanned<Entries<Spanned<String>>>>,
    /// Values that stay, with `*`, in any case. Default: none.
    except: Option<NamesIn>,
    /// What becomes of a find. Default: `mask` in results, `deny` in arguments.
    action: Option<MaskAction>,
}

/// Where a mask searches, or what a scanner reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum SideIn {
    /// In what the server sends.
    Result,
    /// In the arguments that the agent sends.
    Args,
    /// In both.
    Both,
}

/// The keys of one entry.
pub(super) struct GuardsIn {
    pub mask: Option<Spanned<Vec<Spanned<MaskIn>>>>,
    pub result_max: Option<Spanned<Any>>,
    pub marks: Option<NamesIn>,
    pub set: Option<Spanned<Entries<Spanned<Any>>>>,
    pub authorize: Option<NamesIn>,
    pub scan: Option<Spanned<Vec<Spanned<ScanIn>>>>,
    pub audit_args: Option<Spanned<Any>>,
}

/// The schema of `audit_args`.
#[derive(JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
#[expect(dead_code, reason = "only its schema is used")]
pub enum AuditArgsSchema {
    All(bool),
    Paths(Vec<String>),
}

pub(super) fn guards(read: GuardsIn, pointer: &str, diagnostics: &mut Diagnostics) -> Guards {
    let mut masks = Vec::new();
    if let Some(written) = read.mask {
        let pointer = below(pointer, "mask");
        check_count(written.len(), ITEMS_MAX, written.at, &pointer, diagnostics);
        for (i, read) in written.value.into_iter().take(ITEMS_MAX).enumerate() {
            masks.extend(mask(read, &below(&pointer, i), diagnostics));
        }
    }
    let mut guards = Guards {
        masks,
        result_max: read
            .result_max
            .and_then(|max| result_max(&max, below(pointer, "result_max"), diagnostics)),
        marks: names(read.marks, MARKS_MAX, &below(pointer, "marks"), diagnostics),
        deciders: names(
            read.authorize,
            DECIDERS_MAX,
            &below(pointer, "authorize"),
            diagnostics,
        ),
        scans: read.scan.map_or_else(Vec::new, |written| {
            scans(written, &below(pointer, "scan"), diagnostics)
        }),
        audit_args: read
            .audit_args
            .and_then(|written| audit_args(written, &below(pointer, "audit_args"), diagnostics)),
        set: Vec::new(),
    };
    if let Some(set) = read.set {
        let pointer = below(pointer, "set");
        check_count(set.0.len(), ITEMS_MAX, set.at, &pointer, diagnostics);
        guards.set = set
            .iter()
            .take(ITEMS_MAX)
            .filter_map(|(path, value)| fixed(path, value, &pointer, diagnostics))
            .collect();
    }
    guards
}

fn audit_args(
    written: Spanned<Any>,
    pointer: &str,
    diagnostics: &mut Diagnostics,
) -> Option<AuditedArguments> {
    const FORM: &str = "`audit_args` is true, or a list of paths such as [args.path, args.repo]";
    let items = match written.value {
        Any::Bool(is_on) => return is_on.then_some(AuditedArguments::All),
        Any::List(items) => items,
        Any::Null | Any::Number(_) | Any::String(_) | Any::Map(_) => {
            diagnostics.error(written.at, pointer, FORM);
            return None;
        }
    };
    check_count(items.len(), ITEMS_MAX, written.at, pointer, diagnostics);
    let path = |(index, Spanned { value, at }): (usize, Spanned<Any>)| {
        let Any::String(value) = value else {
            diagnostics.error(at, below(pointer, index), FORM);
            return None;
        };
        condition::argument(&Spanned { value, at }, below(pointer, index), diagnostics)
    };
    let paths = items
        .into_iter()
        .take(ITEMS_MAX)
        .enumerate()
        .filter_map(path);
    Some(AuditedArguments::Only(paths.collect()))
}

pub(super) fn check_count(
    count: usize,
    most: usize,
    at: crate::doc::Pos,
    pointer: &str,
    diagnostics: &mut Diagnostics,
) {
    if count == 0 {
        diagnostics.error(
            at,
            pointer,
            "this has no usable item and guards nothing: give it one, or remove the key",
        );
    } else if count > most {
        diagnostics.error(at, pointer, format!("this has at most {most} items"));
    }
}

/// Names of marks or deciders: sorted, and each once.
pub(super) fn names(
    read: Option<NamesIn>,
    most: usize,
    pointer: &str,
    diagnostics: &mut Diagnostics,
) -> Vec<String> {
    let Some(Spanned {
        value: OneOrMany(names),
        at,
    }) = read
    else {
        return Vec::new();
    };
    check_count(names.len(), most, at, pointer, diagnostics);
    for (i, name) in names
        .iter()
        .enumerate()
        .filter(|(_, name)| !is_mark_name(name))
    {
        let message = "write one name in each item, of up to 32 of a-z 0-9 _ -, in lower case: [one, another]";
        diagnostics.error(name.at, below(pointer, i), message);
    }
    let mut names: Vec<String> = names.into_iter().map(|name| name.value).collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// One mask for each side.
fn mask(
    Spanned { value: read, at }: Spanned<MaskIn>,
    pointer: &str,
    diagnostics: &mut Diagnostics,
) -> Vec<Arc<Mask>> {
    if read.fields.is_none()
        && read.patterns.is_none()
        && read.find.as_ref().is_none_or(|kinds| kinds.0.is_empty())
    {
        let problem = Problem::error(at, pointer, FINDS_NOTHING).with_kind(ProblemKind::EmptyMask);
        diagnostics.problems.push(problem);
    }
    let mut find = read.find.map(|kinds| kinds.0).unwrap_or_default();
    find.sort_unstable();
    find.dedup();
    remark(
        &read.fields,
        &below(pointer, "fields"),
        diagnostics,
        |name| name.contains(['.', '/']),
        "this finds only a member with the dot or the slash in its name: for a member inside another, write the last key alone",
    );
    remark(
        &read.except,
        &below(pointer, "except"),
        diagnostics,
        |value| value.starts_with('@'),
        "an exception is compared with the whole value: write *@example.com",
    );
    let fields = globs(
        read.fields,
        &below(pointer, "fields"),
        diagnostics,
        |name| match name {
            _ if ["args.", "result.", "$."]
                .iter()
                .any(|start| name.starts_with(start)) =>
            {
                Err(
                    "`fields` has names of members at any depth, not paths: write the last key alone",
                )
            }
            _ if name.chars().all(|c| matches!(c, '_' | '-')) => {
                Err("`_` and `-` are ignored in names, so this names nothing")
            }
            _ => Ok(Mask::field(name)),
        },
    );
    let except = globs(
        read.except,
        &below(pointer, "except"),
        diagnostics,
        |value| match value.trim_matches(['*', '@', '.']) {
            "" => Err("this makes an exception of every value, so the mask guards nothing"),
            _ => Ok(Glob::new(&value.to_lowercase())),
        },
    );
    let patterns = read.patterns.map_or_else(Vec::new, |read| {
        patterns(&read, &below(pointer, "patterns"), diagnostics)
    });
    let chosen = sides(read.sides, pointer, diagnostics);
    let of_side = |side| Mask {
        rule: pointer.to_owned(),
        side,
        action: read.action.unwrap_or(match side {
            MaskSide::Result => MaskAction::Mask,
            MaskSide::Args => MaskAction::Deny,
        }),
        find: find.clone(),
        fields: fields.clone(),
        patterns: patterns.clone(),
        except: except.clone(),
        except_fields: Vec::new(),
    };
    chosen.into_iter().map(of_side).map(Arc::new).collect()
}

/// The sides that the `in` of a rule names, each once.
pub(super) fn sides(
    written: Option<SidesIn>,
    rule: &str,
    diagnostics: &mut Diagnostics,
) -> Vec<MaskSide> {
    let Some(Spanned {
        value: OneOrMany(named),
        at,
    }) = written
    else {
        return vec![MaskSide::Result];
    };
    check_count(named.len(), 2, at, &below(rule, "in"), diagnostics);
    let all = [
        (SideIn::Result, MaskSide::Result),
        (SideIn::Args, MaskSide::Args),
    ];
    all.into_iter()
        .filter(|(side, _)| named.contains(side) || named.contains(&SideIn::Both))
        .map(|(_, side)| side)
        .collect()
}

/// Warns of each item that probably does not mean what it says.
fn remark(
    read: &Option<NamesIn>,
    pointer: &str,
    diagnostics: &mut Diagnostics,
    is_doubtful: fn(&str) -> bool,
    message: &'static str,
) {
    let items = read.iter().flat_map(|items| items.0.iter().enumerate());
    for (i, item) in items.filter(|(_, item)| is_doubtful(item)) {
        diagnostics.warning(item.at, below(pointer, i), message);
    }
}

fn globs(
    read: Option<NamesIn>,
    pointer: &str,
    diagnostics: &mut Diagnostics,
    glob: impl Fn(&str) -> Result<Glob, &'static str>,
) -> Vec<Glob> {
    let Some(Spanned {
        value: OneOrMany(texts),
        at,
    }) = read
    else {
        return Vec::new();
    };
    check_count(texts.len(), ITEMS_MAX, at, pointer, diagnostics);
    let one = |(i, text): (usize, &Spanned<String>)| {
        let made = match text.as_str() {
            text if text.is_empty() || text.trim() != text || text.len() > GLOB_BYTES_MAX => {
                Err("this is empty, has spaces around it, or has over 256 bytes")
            }
            text if text.contains([',', ';', '|']) => {
                Err("these are several in one: write a list, [one, another]")
            }
            text => glob(text),
        };
        if text.contains(' ') && made.is_ok() {
            diagnostics.warning(text.at, below(pointer, i), "this is one item with a space in it; if these are several, put commas between them");
        }
        made.map_err(|why| diagnostics.error(text.at, below(pointer, i), why))
            .ok()
    };
    texts.iter().enumerate().filter_map(one).collect()
}

fn patterns(
    read: &Spanned<Entries<Spanned<String>>>,
    pointer: &str,
    diagnostics: &mut Diagnostics,
) -> Vec<NamedPattern> {
    check_count(read.0.len(), ITEMS_MAX, read.at, pointer, diagnostics);
    let one = |(name, written): (&Spanned<String>, &Spanned<String>)| {
        let pointer = below(pointer, &name.value);
        if written.len() > 2
            && written.starts_with('/')
            && written
                .trim_end_matches(['g', 'i', 'm', 's', 'u'])
                .ends_with('/')
        {
            diagnostics.warning(
                written.at,
                pointer.as_str(),
                "the slashes around this pattern are a part of it",
            );
        } else if written.starts_with('^') || written.ends_with('$') && !written.ends_with("\\$") {
            diagnostics.warning(written.at, pointer.as_str(), "with `^` or `$` this finds nothing inside a longer text: write \\b for the edge of a word");
        } else if idle_rules::has_doubled_backslash(written) {
            diagnostics.warning(written.at, pointer.as_str(), idle_rules::DOUBLED_BACKSLASH);
        }
        let pattern = diagnostics.patterns.compile_named(name, written);
        pattern
            .map_err(|why| diagnostics.error(written.at, pointer, why))
            .ok()
    };
    read.iter().take(ITEMS_MAX).filter_map(one).collect()
}

fn result_max(
    written: &Spanned<Any>,
    pointer: String,
    diagnostics: &mut Diagnostics,
) -> Option<ResultMax> {
    let bytes = match &written.value {
        Any::String(text) | Any::Number(text) => bytes(text),
        Any::Null | Any::Bool(_) | Any::List(_) | Any::Map(_) => None,
    };
    let Some(bytes) = bytes.filter(|bytes| RESULT_BYTES.contains(bytes)) else {
        diagnostics.error(
            written.at,
            pointer,
            "`result_max` is a size from 1KiB to 1GiB, such as 200KiB or 2MiB",
        );
        return None;
    };
    Some(ResultMax {
        rule: pointer,
        bytes: bytes as usize,
    })
}

fn bytes(text: &str) -> Option<u64> {
    let (count, unit) = text.split_at(
        text.find(|c: char| !c.is_ascii_digit())
            .unwrap_or(text.len()),
    );
    let factor: u64 = match &*unit.trim().to_ascii_lowercase() {
        "" | "b" => 1,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "kib" => 1 << 10,
        "mib" => 1 << 20,
        "gib" => 1 << 30,
        _ => return None,
    };
    count.parse::<u64>().ok()?.checked_mul(factor)
}

fn fixed(
    path: &Spanned<String>,
    value: &Spanned<Any>,
    pointer: &str,
    diagnostics: &mut Diagnostics,
) -> Option<FixedArgument> {
    let place = SourceLocation::new(path.at, below(pointer, &path.value));
    let path = condition::one_argument(path, place.pointer.clone(), diagnostics);
    let is_index =
        |segment: &Segment| matches!(segment, Segment::Key(key) if key.parse::<usize>().is_ok());
    if path
        .as_ref()
        .is_some_and(|path| path.segments().iter().any(is_index))
    {
        diagnostics.warning(place.at, place.pointer.as_str(), "`set` cannot fix an element of a list, and a call with a list there is denied: set the whole list");
    }
    let fixed = match &value.value {
        Any::Map(_) => FixedValue::Claim(condition::claim(value, &place.pointer, diagnostics)?),
        other @ (Any::Null | Any::Bool(_) | Any::Number(_) | Any::String(_) | Any::List(_)) => {
            let Some(json) = json(other) else {
                let message = "`set` takes text, a number, true or false, a list of those, or { claim: NAME }";
                diagnostics.error(value.at, place.pointer, message);
                return None;
            };
            FixedValue::Json(json)
        }
    };
    Some(FixedArgument {
        place,
        path: path?,
        value: fixed,
    })
}

fn json(value: &Any) -> Option<String> {
    match value {
        Any::String(text) => Some(serde_json::Value::from(&**text).to_string()),
        Any::Number(text) => serde_json::from_str::<serde_json::Number>(text)
            .ok()
            .map(|_| text.clone()),
        Any::Bool(is) => Some(is.to_string()),
        Any::List(items) => {
            let items: Option<Vec<_>> = items.iter().map(|item| json(item)).collect();
            Some(format!("[{}]", items?.join(",")))
        }
        Any::Null | Any::Map(_) => None,
    }
}
