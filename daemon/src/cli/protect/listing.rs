//! Lists the tools of the entries that `protect` leaves to the hook.

use super::agrees;
use anyhow::Context as _;
use daemon_base::remark;
use daemon_laptop::protect::hook::ListableEntry;
use serde::Serialize;

#[derive(Default, Serialize)]
pub(super) struct Listing {
    /// A sentence for each entry whose definitions the hook has now.
    pub listed: Vec<String>,
    /// Why the tools of an entry are judged by their names.
    pub failed: Vec<String>,
}

impl Listing {
    /// An entry may be a stranger's, so none is started before its user has seen it and agreed.
    pub(super) fn offer(entries: Vec<anyhow::Result<ListableEntry>>) -> anyhow::Result<Self> {
        let mut entries: Vec<_> = entries.into_iter().flatten().collect();
        entries.retain(ListableEntry::is_worth_offering);
        if entries.is_empty() {
            return Ok(Self::default());
        }
        remark!("");
        remark!(
            "By names alone, the hook takes every edit for dangerous. \
             It judges better by the definitions of these servers:"
        );
        for entry in &entries {
            remark!("  {} ({}): {}", entry.name, entry.client, entry.shown());
        }
        if !agrees(
            "Start them once to list their tools (recommended if you trust these commands)?",
        )? {
            entries.clear();
        }
        Ok(Self::of(entries.into_iter().map(Ok)))
    }

    pub(super) fn of(entries: impl IntoIterator<Item = anyhow::Result<ListableEntry>>) -> Self {
        let list = |entry: ListableEntry| {
            let title = format!("{} ({})", entry.name, entry.client);
            let count = entry.list().with_context(|| title.clone())?;
            anyhow::Ok(format!("The hook knows {count} tools of {title}."))
        };
        let mut listing = Self::default();
        for entry in entries {
            match entry.and_then(list) {
                Ok(sentence) => listing.listed.push(sentence),
                Err(why) => listing
                    .failed
                    .push(format!("Not listed, and so judged by names: {why:#}")),
            }
        }
        listing
    }
}
