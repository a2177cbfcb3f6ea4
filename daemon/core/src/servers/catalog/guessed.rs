//! Reads the entries of a list of tools, and guesses their risks.

use super::has_blanket_hint;
use crate::state::pins::{PinDocument, digest_in_any_era};
use proto::{
    admin::servers::Tool,
    tool_risk::{Guess, ToolDefinition},
};
use std::cell::LazyCell;

/// Deepest nesting of a definition. Reading and dropping one are recursive.
const DEPTH_MAX: usize = 64;

pub fn read_definition(json: &[u8]) -> Result<ToolDefinition, simd_json::Error> {
    let mut buffers = simd_json::Buffers::with_max_depth(json.len(), DEPTH_MAX);
    simd_json::serde::from_slice_with_buffers(&mut json.to_vec(), &mut buffers)
}

/// The guess about an entry, with the digest by which its doubt can be settled.
pub fn guess_of(json: &[u8]) -> Guess {
    let tool = read_definition(json).ok();
    let tool = tool.or_else(|| serde_json::from_slice(json).ok());
    let mut guess = tool.as_ref().map_or_else(Guess::unreadable, Guess::of);
    guess.digest = guess.doubt.map(|_| digest_in_any_era(json).into());
    guess
}

/// The tools of a protected server, which is known only by its pins. The newest form stands for the
/// listed one.
pub fn pinned_tools(pins: &PinDocument) -> Vec<Tool> {
    let is_hint_blanket = LazyCell::new(|| has_blanket_hint(pins));
    let tools = pins.tools().filter_map(|forms| {
        let forms = Vec::from_iter(forms.map(str::as_bytes));
        let tool = forms
            .iter()
            .rev()
            .find_map(|json| read_definition(json).ok())?;
        let guesses = Vec::from_iter(forms.into_iter().map(guess_of));
        let (listed, others) = guesses.split_last()?;
        let is_settled = |digest: &str| pins.is_settled(&tool.name, digest);
        let guess = listed.enforced_with_hints(others, is_settled, || *is_hint_blanket);
        Some(guess.shown(tool))
    });
    tools.collect()
}
