//! Builds a document's [`Node`]s from its parts, within bounds, and collects its problems; the same for YAML and JSON.

use super::{
    BYTES_MAX, DEPTH_MAX, Entry, NODES_MAX, Node, PROBLEMS_MAX, Pos, Problem, Value, pointer_token,
};
use std::collections::{HashMap, hash_map};

/// Most bytes of the keys that lead to each value, over all values: readers keep a pointer for each.
const PATHS_BYTES_MAX: usize = 32 << 20;

/// The list or mapping to which the next event belongs.
#[derive(Debug)]
struct Frame {
    at: Pos,
    anchor: usize,
    content: Content,
}

#[derive(Debug)]
enum Content {
    List(Vec<Node>),
    Map {
        entries: Vec<Entry>,
        places: HashMap<String, Pos>,
        key: Option<Key>,
        merges: Vec<Node>,
    },
}

#[derive(Debug)]
struct Key {
    text: String,
    at: Pos,
    /// A plain `<<`: the value is merged in.
    merge: bool,
    /// The key is a duplicate: its value is read and dropped.
    duplicate: bool,
}

/// A document that is being read.
///
/// An error ends the reading; problems after which it can continue are reported with [`Tree::report`].
#[derive(Default)]
pub(super) struct Tree {
    open: Vec<Frame>,
    anchors: HashMap<usize, Node>,
    root: Option<Node>,
    nodes: usize,
    bytes: usize,
    path_bytes: usize,
    problems: Vec<Problem>,
}

impl Tree {
    /// Begins a list.
    pub(super) fn open_list(&mut self, at: Pos, anchor: usize) -> Result<(), Problem> {
        self.push(at, anchor, Content::List(Vec::new()))
    }

    /// Begins a mapping.
    pub(super) fn open_map(&mut self, at: Pos, anchor: usize) -> Result<(), Problem> {
        let content = Content::Map {
            entries: Vec::new(),
            places: HashMap::new(),
            key: None,
            merges: Vec::new(),
        };
        self.push(at, anchor, content)
    }

    fn push(&mut self, at: Pos, anchor: usize, content: Content) -> Result<(), Problem> {
        if self.awaits_key() {
            return Err(self.error(at, "a key must be text, not a list or mapping"));
        }
        if self.open.len() >= DEPTH_MAX {
            return Err(self.error(at, too_deep()));
        }
        self.open.push(Frame {
            at,
            anchor,
            content,
        });
        Ok(())
    }

    /// Ends the innermost list or mapping.
    pub(super) fn close(&mut self) -> Result<(), Problem> {
        let Some(frame) = self.open.pop() else {
            return Ok(());
        };
        let value = match frame.content {
            Content::List(items) => Value::List(items),
            Content::Map {
                mut entries,
                mut places,
                merges,
                ..
            } => {
                for source in merges {
                    self.merge(&mut entries, &mut places, source)?;
                }
                Value::Map(entries)
            }
        };
        let node = Node {
            at: frame.at,
            value,
        };
        self.add(frame.anchor, node)
    }

    /// Whether the next part is a mapping's key.
    pub(super) fn awaits_key(&self) -> bool {
        matches!(
            self.open.last(),
            Some(Frame {
                content: Content::Map { key: None, .. },
                ..
            })
        )
    }

    /// Whether the next part is an item of a list.
    pub(super) fn awaits_item(&self) -> bool {
        let content = self.open.last().map(|frame| &frame.content);
        matches!(content, Some(Content::List(_)))
    }

    /// Adds a key; `merge`: the value that follows is merged in.
    pub(super) fn key(&mut self, text: String, at: Pos, merge: bool) -> Result<(), Problem> {
        self.count(0, text.len(), at)?;
        let Some(Frame {
            content: Content::Map { places, key, .. },
            ..
        }) = self.open.last_mut()
        else {
            return Ok(());
        };
        let first = places.get(&text).copied();
        places.entry(text.clone()).or_insert(at);
        *key = Some(Key {
            text: text.clone(),
            at,
            merge,
            duplicate: first.is_some(),
        });
        match first {
            Some(first) => self.report(at, format!("the key `{text}` is already at {first}")),
            None => Ok(()),
        }
    }

    /// Keys of the mapping itself take precedence, then those of earlier sources.
    fn merge(
        &mut self,
        entries: &mut Vec<Entry>,
        places: &mut HashMap<String, Pos>,
        source: Node,
    ) -> Result<(), Problem> {
        match source.value {
            Value::Map(from) => {
                for entry in from {
                    if let hash_map::Entry::Vacant(vacant) = places.entry(entry.key.clone()) {
                        vacant.insert(entry.key_at);
                        entries.push(entry);
                    }
                }
            }
            Value::List(sources) if !sources.iter().any(|s| matches!(s.value, Value::List(_))) => {
                for source in sources {
                    self.merge(entries, places, source)?;
                }
            }
            _ => {
                let message = "`<<` takes an alias of a mapping, or a list of them";
                return self.report(source.at, message);
            }
        }
        Ok(())
    }

    /// Adds a value; an anchor other than 0 names it for aliases.
    pub(super) fn add(&mut self, anchor: usize, node: Node) -> Result<(), Problem> {
        self.count(1, 0, node.at)?;
        if anchor > 0 {
            self.remember(anchor, &node)?;
        }
        match self.open.last_mut().map(|frame| &mut frame.content) {
            None => self.root = Some(node),
            Some(Content::List(items)) => items.push(node),
            Some(Content::Map {
                entries,
                key,
                merges,
                ..
            }) => {
                if let Some(key) = key.take() {
                    if key.duplicate {
                    } else if key.merge {
                        merges.push(node);
                    } else {
                        entries.push(Entry {
                            key: key.text,
                            key_at: key.at,
                            value: node,
                        });
                    }
                }
            }
        }
        Ok(())
    }

    /// Stores an anchored value. The copy counts like an alias, so that nested anchors are bounded too.
    pub(super) fn remember(&mut self, anchor: usize, node: &Node) -> Result<(), Problem> {
        let size = size(node);
        self.count(size.nodes, size.bytes, node.at)?;
        self.anchors.insert(anchor, node.clone());
        Ok(())
    }

    pub(super) fn count(&mut self, nodes: usize, bytes: usize, at: Pos) -> Result<(), Problem> {
        self.nodes = self.nodes.saturating_add(nodes);
        self.bytes = self.bytes.saturating_add(bytes);
        let keys = self.open.iter().map(|frame| match &frame.content {
            Content::Map { key: Some(key), .. } => key.text.len(),
            Content::Map { .. } | Content::List(_) => 0,
        });
        let paths = nodes.saturating_mul(keys.sum());
        self.path_bytes = self.path_bytes.saturating_add(paths);
        if self.path_bytes > PATHS_BYTES_MAX {
            let message = "the keys are too long for so many values below them: shorten them";
            return Err(Problem::error(at, "", message));
        }
        if self.nodes > NODES_MAX || self.bytes > 4 * BYTES_MAX {
            let message = format!("more than {NODES_MAX} values, aliases expanded, or too long");
            return Err(self.error(at, message));
        }
        Ok(())
    }

    /// A copy of an anchored value.
    pub(super) fn alias(&mut self, anchor: usize, at: Pos) -> Result<Node, Problem> {
        let Some(node) = self.anchors.get(&anchor).cloned() else {
            return Err(self.error(at, "an alias inside the value that it refers to"));
        };
        let size = size(&node);
        self.count(size.nodes, size.bytes, at)?;
        match self.open.len() + size.depth > DEPTH_MAX {
            true => Err(self.error(at, too_deep())),
            false => Ok(node),
        }
    }

    /// Reports a problem after which reading continues, unless there are too many.
    pub(super) fn report(&mut self, at: Pos, message: impl Into<String>) -> Result<(), Problem> {
        let problem = self.error(at, message);
        if self.problems.len() + 1 >= PROBLEMS_MAX {
            return Err(problem);
        }
        self.problems.push(problem);
        Ok(())
    }

    pub(super) fn error(&self, at: Pos, message: impl Into<String>) -> Problem {
        Problem::error(at, self.pointer(), message)
    }

    fn pointer(&self) -> String {
        let mut pointer = String::new();
        for frame in &self.open {
            match &frame.content {
                Content::List(items) => pointer_token(&mut pointer, &items.len().to_string()),
                Content::Map { key: Some(key), .. } => pointer_token(&mut pointer, &key.text),
                Content::Map { .. } => {}
            }
        }
        pointer
    }

    /// The document, or its problems; `read` is how reading it ended.
    pub(super) fn finish(mut self, read: Result<(), Problem>) -> Result<Node, Vec<Problem>> {
        self.problems.extend(read.err());
        if self.problems.is_empty() {
            return Ok(self.root.unwrap_or(Node {
                at: Pos { line: 1, column: 1 },
                value: Value::Null,
            }));
        }
        self.problems.sort_by_key(|problem| problem.at);
        Err(self.problems)
    }
}

fn too_deep() -> String {
    format!("nested more than {DEPTH_MAX} deep")
}

/// The size of a node and its content.
struct Size {
    nodes: usize,
    bytes: usize,
    depth: usize,
}

fn size(node: &Node) -> Size {
    let mut size = Size {
        nodes: 1,
        bytes: 0,
        depth: 0,
    };
    let mut inner = |keys: usize, child: Size| {
        size.nodes += child.nodes;
        size.bytes += child.bytes + keys;
        size.depth = size.depth.max(child.depth + 1);
    };
    match &node.value {
        Value::Null | Value::Bool(_) => {}
        Value::Number(text) | Value::String(text) => size.bytes = text.len(),
        Value::List(items) => items.iter().for_each(|item| inner(0, self::size(item))),
        Value::Map(entries) => entries
            .iter()
            .for_each(|entry| inner(entry.key.len(), self::size(&entry.value))),
    }
    size
}
