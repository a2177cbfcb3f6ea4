//! How two views differ in what callers and operators may do, as sentences.

use super::changes::{Configuration, compare, sentences};
use daemon_base::view::View;

/// A sentence for each change, with all that may allow more first. It covers neither the rules
/// inside policies nor the keys that are compared as they were written, which a view does not keep.
pub fn view_changes(old: &View, new: &View) -> Vec<String> {
    let [old, new] = [old, new].map(|view| Configuration::of_view(view.clone().into()));
    sentences(&compare(&old, &new), usize::MAX)
}
