//! Changes one value of a document in YAML or JSON, and leaves its other bytes as they are.
//!
//! Each change is made twice, in the text and in the tree that was read from it. It counts only if the new text reads
//! as the new tree.

mod collection;
mod span;
pub mod value;

use collection::Collection;
use proto::doc::{self, Node, Value};
use std::{fmt, ops::Range};
use value::{members, same};

/// One step on the way to a value.
#[derive(Clone, Copy, Debug)]
pub enum Step<'a> {
    /// A key of the format, in any case.
    Field(&'a str),
    /// A name that the user has chosen, such as a tool's.
    Name(&'a str),
    Item(usize),
}

/// Why the text was left as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// An alias repeats the value.
    Shared,
    Layout,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Shared => "a YAML alias repeats it",
            Self::Layout => "its layout cannot be edited safely",
        })
    }
}

impl std::error::Error for Obstacle {}

/// Edits the text of a file, which keeps its kind of line ends.
pub fn edit(
    text: &str,
    change: impl FnOnce(&mut Text) -> anyhow::Result<()>,
) -> anyhow::Result<String> {
    let root = doc::parse(text).map_err(|_| anyhow::anyhow!("the file has errors"))?;
    let mut document = Text {
        text: text.replace("\r\n", "\n"),
        root,
    };
    change(&mut document)?;
    if text.contains("\r\n") {
        return Ok(document.text.replace('\n', "\r\n"));
    }
    Ok(document.text)
}

/// A text, and the tree that it reads as.
#[derive(Clone, Debug)]
pub struct Text {
    pub text: String,
    pub root: Node,
}

type Splices = Vec<(Range<usize>, String)>;

impl Text {
    pub fn get(&self, path: &[Step<'_>]) -> Option<&Node> {
        (path.iter()).try_fold(&self.root, |node, step| member(node, index(node, *step)?))
    }

    /// Gives a key this value, and adds the key if it is missing.
    pub fn set(&mut self, path: &[Step<'_>], new: Node) -> Result<(), Obstacle> {
        let (last, parent) = path.split_last().ok_or(Obstacle::Layout)?;
        let Some(old) = self.get(path) else {
            return self.add(parent, key(*last), new);
        };
        if same(old, &new) {
            return Ok(());
        }
        let at = self.get(parent).and_then(|node| index(node, *last));
        let at = at.ok_or(Obstacle::Layout)?;
        let splices = Collection::at(self, parent)?.replace(at, &new);
        self.commit(splices, path, |node| *node = new)
    }

    /// Gives each of these keys its value, or none of them. The mappings that have the keys must
    /// exist. The text is read only once more, however many keys there are.
    pub fn set_all(&mut self, keys: Vec<(Vec<Step<'_>>, Node)>) -> Result<(), Obstacle> {
        let mut expected = self.root.clone();
        let mut splices = Vec::new();
        for (path, new) in keys {
            let (last, parent) = path.split_last().ok_or(Obstacle::Layout)?;
            let collection = Collection::at(self, parent)?;
            let mapping = node_mut(&mut expected, parent).ok_or(Obstacle::Layout)?;
            let at = index(mapping, *last);
            let own = match at {
                Some(at) if collection.open.is_none() && !members(&new).is_empty() => {
                    collection.replace_by_block(at, &new)
                }
                Some(at) => collection.replace(at, &new),
                None => collection.add(&value::around(key(*last), new.clone()), &[]),
            };
            splices.extend(own.ok_or(Obstacle::Layout)?);
            match (&mut mapping.value, at) {
                (Value::Map(entries), Some(at)) => entries[at].value = new,
                (Value::Map(entries), None) => {
                    entries.extend_from_slice(value::around(key(*last), new).entries());
                }
                _ => return Err(Obstacle::Layout),
            }
        }
        self.accept(Some(splices), &expected)
    }

    /// Like [`Self::set`], but if only one member of the value changes, comes or goes, the others keep their layout and comments.
    pub(crate) fn patch(&mut self, path: &[Step<'_>], new: &Node) -> Result<(), Obstacle> {
        let Some(old) = self
            .get(path)
            .filter(|old| old.kind() == new.kind())
            .cloned()
        else {
            return self.set(path, new.clone());
        };
        let [before, after] = [&old, new].map(members);
        let is_same =
            |a: usize, b: usize| before[a].0 == after[b].0 && same(before[a].1, after[b].1);
        let shorter = before.len().min(after.len());
        let head = (0..shorter).take_while(|at| is_same(*at, *at)).count();
        let tail = (1..=shorter - head)
            .take_while(|back| is_same(before.len() - back, after.len() - back))
            .count();
        let step = before
            .get(head)
            .and_then(|(key, _)| *key)
            .map_or(Step::Item(head), Step::Name);
        let inner = [path, &[step]].concat();
        let patched = match (
            &before[head..before.len() - tail],
            &after[head..after.len() - tail],
        ) {
            ([(old_key, _)], [(key, member)]) if old_key == key => self.patch(&inner, member),
            ([], [(key, member)]) if tail == 0 => self.add(path, *key, (*member).clone()),
            ([_], []) => self.remove(&inner),
            _ => Err(Obstacle::Layout),
        };
        patched.or_else(|_| self.set(path, new.clone()))
    }

    /// Adds a last member, and whatever is missing on the way to its collection.
    pub fn add(
        &mut self,
        path: &[Step<'_>],
        name: Option<&str>,
        new: Node,
    ) -> Result<(), Obstacle> {
        self.extend(path, value::around(name, new), &[])
    }

    /// The same for all members of a list or mapping, below these comments.
    pub fn extend(
        &mut self,
        path: &[Step<'_>],
        more: Node,
        comments: &[String],
    ) -> Result<(), Obstacle> {
        let Some((name, _)) = members(&more).first().copied() else {
            return Ok(());
        };
        if self.get(path).is_none() {
            if comments.is_empty() {
                return self.set(path, more);
            }
            self.set(path, name.map_or(value::list([]), |_| value::map([])))?;
        }
        let collection = Collection::at(self, path)?;
        if collection.is_written_null() {
            return self.set(path, more);
        }
        let splices = collection.add(&more, comments);
        self.commit(splices, path, |node| match (&mut node.value, more.value) {
            (Value::Map(entries), Value::Map(more)) => entries.extend(more),
            (Value::List(items), Value::List(more)) => items.extend(more),
            (empty @ Value::Null, more) => *empty = more,
            _ => {}
        })
    }

    /// Removes an item of a list, and leaves a comment in its place unless the list has brackets.
    pub(crate) fn comment_out(
        &mut self,
        list: &[Step<'_>],
        at: usize,
        comment: &str,
    ) -> Result<(), Obstacle> {
        let collection = Collection::at(self, list)?;
        if collection.open.is_some() {
            return self.remove(&[list, &[Step::Item(at)]].concat());
        }
        let splices = collection.replace_by_comment(at, comment);
        self.commit(splices, list, |node| match &mut node.value {
            Value::List(items) if items.len() > 1 => drop(items.remove(at)),
            last => *last = Value::Null,
        })
    }

    pub fn remove(&mut self, path: &[Step<'_>]) -> Result<(), Obstacle> {
        self.cut(path, false).map(drop)
    }

    /// Removes a member that moves elsewhere, and returns the comments that go with it.
    pub fn take(&mut self, path: &[Step<'_>]) -> Result<Vec<String>, Obstacle> {
        self.cut(path, true)
    }

    fn cut(&mut self, path: &[Step<'_>], moves: bool) -> Result<Vec<String>, Obstacle> {
        let (last, parent) = path.split_last().ok_or(Obstacle::Layout)?;
        let Some(at) = self.get(parent).and_then(|node| index(node, *last)) else {
            return Ok(Vec::new());
        };
        let collection = Collection::at(self, parent)?;
        let mut comments = Vec::new();
        let splices = match collection.open {
            Some(open) => collection.remove_from_flow(open, at),
            None => collection.remove_from_block(at, moves.then_some(&mut comments)),
        };
        self.commit(splices, parent, |node| match &mut node.value {
            Value::Map(entries) => drop(entries.remove(at)),
            Value::List(items) => drop(items.remove(at)),
            _ => {}
        })?;
        Ok(comments)
    }

    fn commit(
        &mut self,
        splices: Option<Splices>,
        path: &[Step<'_>],
        change: impl FnOnce(&mut Node),
    ) -> Result<(), Obstacle> {
        let mut expected = self.root.clone();
        change(node_mut(&mut expected, path).ok_or(Obstacle::Layout)?);
        self.accept(splices, &expected)
    }

    fn accept(&mut self, splices: Option<Splices>, expected: &Node) -> Result<(), Obstacle> {
        let text = splices.and_then(|splices| spliced(&self.text, splices));
        let text = text.ok_or(Obstacle::Layout)?;
        match doc::read(&text) {
            Ok(read) if same(&read.root, expected) => {
                (self.text, self.root) = (text, read.root);
                Ok(())
            }
            _ => Err(Obstacle::Layout),
        }
    }
}

fn node_mut<'n>(root: &'n mut Node, path: &[Step<'_>]) -> Option<&'n mut Node> {
    path.iter().try_fold(root, |node, step| {
        let at = index(node, *step)?;
        match &mut node.value {
            Value::Map(entries) => Some(&mut entries.get_mut(at)?.value),
            Value::List(items) => items.get_mut(at),
            _ => None,
        }
    })
}

fn key(step: Step<'_>) -> Option<&str> {
    match step {
        Step::Field(key) | Step::Name(key) => Some(key),
        Step::Item(_) => None,
    }
}

fn index(node: &Node, step: Step<'_>) -> Option<usize> {
    let mut keys = node.entries().iter().map(|entry| &entry.key);
    match step {
        Step::Field(field) => keys.position(|key| key.eq_ignore_ascii_case(field)),
        Step::Name(name) => keys.position(|key| key == name),
        Step::Item(at) => (at < value::items(Some(node)).len()).then_some(at),
    }
}

fn member(node: &Node, at: usize) -> Option<&Node> {
    let entry = node.entries().get(at).map(|entry| &entry.value);
    entry.or_else(|| value::items(Some(node)).get(at))
}

fn spliced(text: &str, mut splices: Splices) -> Option<String> {
    splices.sort_by_key(|(range, _)| range.start);
    let (mut out, mut done) = (String::new(), 0);
    for (range, new) in splices {
        out.extend([text.get(done..range.start)?, &new]);
        done = range.end;
    }
    Some(out + text.get(done..)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_section_gains_a_member_in_any_layout() {
        for (before, after) in [
            (
                "s:\n  a: 1\n# t\nt: 2\n",
                "s:\n  a: 1\n  new: 1\n# t\nt: 2\n",
            ),
            ("s: # none\r\nt: 2", "s: # none\r\n  new: 1\r\nt: 2"),
            ("s: ~\n", "s: { new: 1 }\n"),
            ("s: { a: 1 }", "s: { a: 1, new: 1 }"),
            (
                "s:\n  a:\n  - |- # b\n    c\n\n    # d\n  # e\n",
                "s:\n  a:\n  - |- # b\n    c\n\n    # d\n  new: 1\n  # e\n",
            ),
            (
                "s:\n  a: |+\n    b\n\nt: 2\n",
                "s:\n  a: |+\n    b\n\n  new: 1\nt: 2\n",
            ),
            (
                "s:\n  a:\n    b: 1\n    # c: 2\n  # d\n",
                "s:\n  a:\n    b: 1\n    # c: 2\n  new: 1\n  # d\n",
            ),
            ("t: >\n  #1\n", "t: >\n  #1\ns:\n  new: 1\n"),
        ] {
            let path = [Step::Field("s")];
            let edited = edit(before, |text| {
                Ok(text.add(&path, Some("new"), value::number(1))?)
            });
            assert_eq!(edited.unwrap(), after);
        }
    }

    #[test]
    fn an_anchor_goes_only_together_with_its_aliases() {
        let replaced = |names: &[&'static str]| {
            let keys = names.iter().map(|name| {
                (
                    vec![Step::Name(name)],
                    value::map([("z", value::number(2))]),
                )
            });
            edit("a:\n  x: &x 1\nb:\n  x: *x\n", |text| {
                Ok(text.set_all(keys.collect())?)
            })
        };
        assert!(replaced(&["a"]).is_err());
        assert_eq!(replaced(&["a", "b"]).unwrap(), "a:\n  z: 2\nb:\n  z: 2\n");
    }
}
