//! Recognises a server whose `destructiveHint` tells nothing, because nearly all its writing tools
//! have it. Under `protect`, a doubt that rests on such a hint alone counts as settled.

use super::guessed::read_definition;
use crate::state::pins::PinDocument;
use proto::tool_risk::ToolClass;

/// Among fewer writing tools, all may well be destructive.
const WRITING_TOOLS_MIN: usize = 10;
const HINTED_PERCENT_MIN: usize = 90;

/// Both the accepted and the newest definitions must show it. So a change can bring a doubt back
/// at once, and takes none away until it is accepted.
pub fn has_blanket_hint(pins: &PinDocument) -> bool {
    is_blanket(pins.accepted_tools()) && is_blanket(pins.tools().filter_map(Iterator::last))
}

fn is_blanket<'a>(definitions: impl Iterator<Item = &'a str>) -> bool {
    let hints: Vec<bool> = definitions
        .filter_map(|json| read_definition(json.as_bytes()).ok())
        // What a server declares to read is no writing tool, although it may save a screenshot.
        .filter(|tool| tool.annotations["readOnlyHint"] != true)
        .filter(|tool| ToolClass::of(tool) != ToolClass::Read)
        .map(|tool| tool.annotations["destructiveHint"] == true)
        .collect();
    let hinted = hints.iter().filter(|is_hinted| **is_hinted).count();
    hints.len() >= WRITING_TOOLS_MIN && 100 * hinted >= HINTED_PERCENT_MIN * hints.len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::servers::catalog::guess_of;
    use proto::tool_risk::Guess;
    use serde_json::json;

    fn definition(name: &str, is_hinted: bool) -> String {
        json!({ "name": name, "annotations": { "destructiveHint": is_hinted } }).to_string()
    }

    #[test]
    fn a_hint_is_blanket_on_nine_of_ten_writing_tools_however_many_others_read() {
        for (hinted, plain, expected) in
            [(10, 0, true), (9, 1, true), (9, 0, false), (16, 2, false)]
        {
            let mut tools = vec![definition("list_notes", false); 20];
            tools.extend(vec![definition("update_note", true); hinted]);
            tools.extend(vec![definition("add_note", false); plain]);
            let found = is_blanket(tools.iter().map(String::as_str));
            assert_eq!(found, expected, "{hinted} of {}", hinted + plain);
        }
    }

    #[test]
    fn a_blanket_hint_settles_no_other_doubt_of_any_form() {
        let guess = |name| guess_of(definition(name, true).as_bytes());
        let is_doubted = |listed: &Guess, others: &[Guess]| {
            let enforced = listed.enforced_with_hints(others, |_| false, || true);
            enforced.doubt.is_some()
        };
        assert!(guess("update_note").doubt.is_some());
        assert!(!is_doubted(&guess("update_note"), &[]));
        assert!(is_doubted(&guess("frobnicate"), &[]));
        assert!(is_doubted(&guess("update_note"), &[guess("frobnicate")]));
    }
}
