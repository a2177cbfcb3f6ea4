//! `scan`, as the native dialect writes it.

use super::{
    Diagnostics, below,
    guards::{NamesIn, SidesIn, check_count, names, sides},
};
use crate::{doc::Spanned, policy::ir::Scan};
use proto_ledger::marks::{MARKS_MAX, is_mark_name};
use schemars::JsonSchema;
use serde::Deserialize;
use std::sync::Arc;

/// Most scans of one entry. A call waits for one scanner after the other.
const SCANS_MAX: usize = 4;

/// An outside scanner that reads the text of each call.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ScanIn {
    /// The scanner's name under `scanners` in the configuration. Required.
    with: Spanned<String>,
    /// What the scanner reads: `result`, `args`, or a list of both. Default: `result`.
    #[serde(rename = "in")]
    sides: Option<SidesIn>,
    /// The marks that a finding gives the caller, while the text passes. Default: none, so a
    /// finding denies the call or withholds the result.
    marks: Option<NamesIn>,
}

pub(super) fn scans(
    written: Spanned<Vec<Spanned<ScanIn>>>,
    pointer: &str,
    diagnostics: &mut Diagnostics,
) -> Vec<Arc<Scan>> {
    check_count(written.len(), SCANS_MAX, written.at, pointer, diagnostics);
    let mut scans = Vec::new();
    for (index, item) in written.value.into_iter().take(SCANS_MAX).enumerate() {
        let rule = below(pointer, index);
        let read = item.value;
        if !is_mark_name(&read.with) {
            let message = "write one name from `scanners`, of up to 32 of a-z 0-9 _ -, in lower \
                           case; a further scanner needs an item of its own";
            diagnostics.error(read.with.at, below(&rule, "with"), message);
        }
        let marks = names(read.marks, MARKS_MAX, &below(&rule, "marks"), diagnostics);
        for side in sides(read.sides, &rule, diagnostics) {
            scans.push(Arc::new(Scan {
                rule: rule.clone(),
                scanner: read.with.value.clone(),
                side,
                marks: marks.clone(),
                only_records: false,
            }));
        }
    }
    scans
}
