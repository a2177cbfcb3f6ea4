//! Where a question goes on: a position in the trail of each node.

use super::Position;
use std::{collections::BTreeMap, fmt, str::FromStr};

#[derive(Clone, Debug, Default)]
pub struct Cursor {
    /// Where a node without a position goes on: it has not answered so far, or has joined since.
    pub(super) unix_ms: u64,
    pub(super) positions: BTreeMap<u64, Position>,
}

impl Cursor {
    /// The text of the cursor before all lines.
    pub const START: &str = "start";

    /// `None` for a text that is absent or empty.
    pub fn of(text: Option<&str>) -> Result<Option<Self>, String> {
        let text = text.filter(|text| !text.is_empty());
        let wrong =
            |()| "the cursor is none that a reply has given: leave it out to begin anew".into();
        text.map(str::parse).transpose().map_err(wrong)
    }

    /// Takes the positions of another one.
    pub fn advance(&mut self, other: Self) {
        self.positions.extend(other.positions);
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.unix_ms)?;
        let mut positions = self.positions.iter();
        positions.try_for_each(|(node, position)| write!(f, "_{node:x}.{position}"))
    }
}

impl FromStr for Cursor {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        if text == Self::START {
            return Ok(Self::default());
        }
        let number = |text: &str| u64::from_str_radix(text, 16).map_err(drop);
        let position = |text: &str| {
            let (node, position) = text.split_once('.').ok_or(())?;
            Ok((number(node)?, position.parse()?))
        };
        let mut parts = text.split('_');
        Ok(Self {
            unix_ms: number(parts.next().unwrap_or_default())?,
            positions: parts.map(position).collect::<Result<_, ()>>()?,
        })
    }
}
