//! One page of a server's tools or prompts, read once. All that follows from a definition is
//! derived here, when it is first needed, and shared by every reader of an equal page.

use super::{
    guessed::guess_of,
    store::{List, digest},
};
use crate::state::pins::digest_of;
use foldhash::fast::RandomState;
use proto::{
    mask::note_handles,
    mcp::{
        DefinitionKind, apps,
        params::{self, ParamHeader},
    },
    policy::{ArgumentTypes, may_be_same_page},
    replies::MildestRatings,
    scan::{KnownList, Value},
    tool_risk::Guess,
};
use std::{
    borrow::Cow,
    collections::{BTreeSet, HashMap, hash_map::Entry},
    hash::{Hash, Hasher},
    sync::{Arc, OnceLock},
};

/// Most schemas of one list, those within others included: 100,000 tools with four arguments each.
pub(super) const SCHEMAS_MAX: usize = 500_000;
/// What a schema takes beside its text, roughly.
const SCHEMA_BYTES: usize = 64;
/// Most tools of a page that are rated all at once. The thread serves no other call meanwhile.
const RATED_MAX: usize = 1_000;

#[derive(Debug, Default)]
pub(super) struct Page {
    pub by_name: HashMap<String, Definition, RandomState>,
    /// How many schemas its definitions contain.
    pub schemas: usize,
    /// Definitions beyond [`SCHEMAS_MAX`] were left out.
    pub is_cut: bool,
    handles: OnceLock<BTreeSet<String>>,
    digest: u64,
    bytes: usize,
}

/// A tool or a prompt as a page has it.
#[derive(Debug)]
pub struct Definition {
    /// As the server wrote it.
    pub(super) json: Box<[u8]>,
    /// Other definitions that the page has under the same name.
    rivals: Vec<Box<[u8]>>,
    types: Option<ArgumentTypes>,
    param_headers: Vec<ParamHeader>,
    guess: OnceLock<Box<Guess>>,
    digests: OnceLock<Vec<String>>,
}

impl Page {
    /// Reads the result of a list, which has passed the scanner.
    pub fn of(kind: DefinitionKind, result: Value<'_>) -> Arc<Self> {
        let array = result.get(kind.key()).unwrap_or(Value::new(b"[]"));
        KnownList::derived_by(array.raw(), (), || Self::read(array))
    }

    fn read(array: Value<'_>) -> Self {
        let mut page = Self {
            digest: digest(&array.raw()),
            ..Self::default()
        };
        let mut schemas_left = SCHEMAS_MAX;
        for entry in array.elements() {
            let Some(name) = entry.get("name").and_then(|name| name.as_str()) else {
                continue;
            };
            let Some(definition) = Definition::read(entry, &mut schemas_left) else {
                page.is_cut = true;
                break;
            };
            page.bytes += name.len() + definition.bytes();
            match page.by_name.entry(name.into_owned()) {
                Entry::Vacant(place) => {
                    place.insert(definition);
                }
                Entry::Occupied(mut known) if known.get().json != definition.json => {
                    let mut earlier = known.insert(definition);
                    earlier.rivals.push(earlier.json);
                    known.get_mut().rivals = earlier.rivals;
                }
                Entry::Occupied(_) => {}
            }
        }
        page.schemas = SCHEMAS_MAX - schemas_left;
        page
    }

    /// The handles that its tools take as arguments.
    pub fn handles(&self) -> &BTreeSet<String> {
        self.handles.get_or_init(|| {
            let mut handles = BTreeSet::new();
            for definition in self.by_name.values() {
                note_handles(Value::new(definition.schema()), &mut handles);
            }
            handles
        })
    }

    /// Whether this page has a definition for each name of the other.
    pub fn covers(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
            || other
                .by_name
                .keys()
                .all(|name| self.by_name.contains_key(name))
    }
}

/// Rates the most harmless call of each tool in the result of a list.
pub fn mildest_ratings(result: Value<'_>) -> MildestRatings {
    let page = Page::of(DefinitionKind::Tool, result);
    Box::new(move |tool| {
        let definition = (page.by_name.get(tool)).filter(|_| page.by_name.len() <= RATED_MAX)?;
        Some(definition.guess().settled.mildest())
    })
}

impl Definition {
    fn read(entry: Value<'_>, schemas_left: &mut usize) -> Option<Self> {
        let declared = entry.get("inputSchema");
        let schema = declared.unwrap_or(Value::new(b"{}"));
        let types = ArgumentTypes::read(schema, schemas_left)?;
        Some(Self {
            json: entry.raw().into(),
            rivals: Vec::new(),
            types: declared.map(|_| types),
            param_headers: params::declared(schema),
            guess: OnceLock::new(),
            digests: OnceLock::new(),
        })
    }

    /// The types of its arguments, if it has a schema.
    #[inline]
    pub fn types(&self) -> Option<&ArgumentTypes> {
        self.types.as_ref()
    }

    pub fn schema(&self) -> &[u8] {
        let schema = Value::new(&self.json).get("inputSchema");
        schema.map_or(b"{}", |schema| schema.raw())
    }

    /// Whether this URI may be the page that shows its results as an MCP App.
    pub fn names_page(&self, uri: &str) -> bool {
        self.pages().any(|page| may_be_same_page(&page, uri))
    }

    /// The URIs that it names as its page.
    pub fn pages(&self) -> impl Iterator<Item = Cow<'_, str>> {
        apps::pages_of(Value::new(&self.json))
    }

    /// The `Mcp-Param-*` headers that it declares.
    pub fn param_headers(&self) -> &[ParamHeader] {
        &self.param_headers
    }

    /// A name with several definitions counts as unreadable.
    #[inline]
    pub fn guess(&self) -> &Guess {
        self.guess.get_or_init(|| {
            let json = if self.rivals.is_empty() {
                &self.json[..]
            } else {
                &[]
            };
            guess_of(json).into()
        })
    }

    /// The digests by which pins know it and its rivals.
    pub fn digests(&self) -> &[String] {
        let forms = [&self.json].into_iter().chain(&self.rivals);
        self.digests
            .get_or_init(|| forms.map(|json| digest_of(json)).collect())
    }

    /// The types keep the names of properties, which cannot be longer than the schema.
    fn bytes(&self) -> usize {
        let headers: usize = self.param_headers.iter().map(ParamHeader::bytes).sum();
        size_of::<Self>() + self.json.len() + self.schema().len() + headers
    }
}

/// All else follows from the text.
impl PartialEq for Definition {
    fn eq(&self, other: &Self) -> bool {
        self.json == other.json && self.rivals == other.rivals
    }
}

impl PartialEq for Page {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other) || self.is_cut == other.is_cut && self.by_name == other.by_name
    }
}

impl Hash for Page {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.digest.hash(state);
    }
}

impl List for Page {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.bytes + self.schemas * SCHEMA_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_two_definitions_is_unreadable_and_needs_both_pins() {
        let array = br#"[{"name":"list_a"},{"name":"list_a"},{"name":"list_b"},{"name":"list_b","title":"b"}]"#;
        let page = Page::read(Value::new(array));
        let read = ["list_a", "list_b"].map(|name| &page.by_name[name]);
        assert_eq!(read.map(|tool| tool.guess().class.is_some()), [true, false]);
        assert_eq!(read.map(|tool| tool.digests().len()), [1, 2]);
    }
}
