//! Writes a draft from counts. Agents chose the names in the trail, so each is checked before it becomes a rule.

use super::{CallCounts, DraftFromUse, RecordedUse, WINDOWS};
use crate::policy_form::{
    EMPTY, PolicySection,
    draft::{MASK_SECRETS, comment},
    value::quoted,
};
use proto::{policy, printable};
use proto_ledger::time::rfc3339;
use std::collections::HashSet;

/// The lowest limit for each of [`WINDOWS`]: a few calls say little about a rate.
const LIMITS_MIN: [u64; WINDOWS.len()] = [5, 20];

impl RecordedUse {
    /// The draft from the pages so far, or why there is none.
    pub fn draft(&self) -> Result<DraftFromUse, String> {
        let mut gaps = Vec::from_iter(self.gaps.iter().cloned());
        if !self.is_finished {
            gaps.insert(0, "only the newest records were read in time: `tollgate policy draft --from-audit` reads all".to_owned());
        }
        let source = format!("server {} since {}", self.server, rfc3339(self.since_ms));
        if self
            .names
            .values()
            .flat_map(|names| names.values())
            .all(|counts| counts.succeeded == 0)
        {
            gaps.insert(0, format!("the audit trail has no successful call of the {source}: check the name, or choose a longer span"));
            return Err(gaps.join("; "));
        }
        let mut unwritten = Vec::new();
        let sections = [
            PolicySection::Resources,
            PolicySection::Prompts,
            PolicySection::Events,
            PolicySection::Tools,
        ]
        .map(|section| self.section(section, &mut unwritten));
        let is_incomplete = self.is_incomplete || !self.is_finished || !unwritten.is_empty();
        let heading = if is_incomplete { "Incomplete" } else { "Note" };
        gaps.append(&mut unwritten);
        let mut document = String::new();
        document += comment(&format!("A draft from the calls of the {source}.")).trim_start();
        document += "# It allows what agents did, wanted or not, with any arguments. Read every rule before you rely on it.\n";
        for gap in &gaps {
            document += comment(&format!("{heading}: {gap}")).trim_start();
        }
        document.extend([EMPTY, MASK_SECRETS, &sections.concat()]);
        match policy::load(&document) {
            Ok(_) => Ok(DraftFromUse {
                document,
                gaps,
                is_incomplete,
            }),
            Err(problems) => Err(format!(
                "the recorded names make no valid policy: {}",
                policy::report::problems_text(&problems, "draft")
            )),
        }
    }

    fn section(&self, section: PolicySection, gaps: &mut Vec<String>) -> String {
        let (head, indent) = match section {
            PolicySection::Resources => ("resources:\n  default: deny\n  uris:", "  "),
            PolicySection::Prompts => ("prompts:\n  default: deny\n  names:", "  "),
            // Few servers have events, and the draft's `default` denies them too.
            PolicySection::Events if !self.names.contains_key(&section) => return String::new(),
            PolicySection::Events => ("events:\n  default: deny\n  names:", "  "),
            PolicySection::Tools | PolicySection::AllTools => ("tools:", ""),
        };
        // A policy decodes a URI, so `%2A` would become a pattern, and two spellings one name.
        let as_loaded = |name: &str| {
            let alone =
                policy::load(&format!("{EMPTY}{head} {{ {}: {{}} }}\n", quoted(name))).ok()?;
            Some(section.of(&alone.policy)?.tools.first()?.name.clone())
                .filter(|name| !name.contains('*'))
        };
        let mut written = HashSet::new();
        let mut left_out = String::new();
        let mut entries = String::new();
        for (name, counts) in self.names.get(&section).into_iter().flatten() {
            if counts.succeeded == 0 {
                left_out += comment(&format!(
                    "Left out, because no call of {} succeeded: {name}",
                    counts.calls
                ))
                .trim_start();
            } else if !name.contains(printable::is_active)
                && as_loaded(name).is_some_and(|name| written.insert(name))
            {
                entries.extend(
                    entry(name, counts)
                        .lines()
                        .flat_map(|line| ["\n", indent, line]),
                );
            } else {
                left_out +=
                    comment(&format!("Left out, for its unusual name: {name}")).trim_start();
                gaps.push(format!("{} with unusual names are left out: write `*` for a character that a policy does not take", section.key()));
                gaps.dedup();
            }
        }
        if section == PolicySection::Resources && !entries.is_empty() {
            left_out += "# The trail has URIs without their user, query and fragment. End one with `*` if agents add a query to it.\n";
        }
        format!(
            "{left_out}{head}{}\n",
            if entries.is_empty() { " {}" } else { &entries }
        )
    }
}

fn entry(name: &str, counts: &CallCounts) -> String {
    let plural = if counts.calls == 1 { "" } else { "s" };
    let mut text = format!("  # {} call{plural}\n  {}:\n", counts.calls, quoted(name));
    if counts.approved > 0 {
        text += &format!(
            "    approve: [{{}}] # {} had an approval\n",
            counts.approved
        );
    }
    text += "    limits:\n";
    for (at, (window, _)) in WINDOWS.into_iter().enumerate() {
        let peak = counts.peaks[at] + counts.unplaced[at];
        // A burst that was split between two windows may fall into one the next time.
        let max = (2 * peak).max(LIMITS_MIN[at]);
        text += &format!(
            "      - {{ counter: per_{window}, window: {window}, max: {max} }} # peak {peak}\n"
        );
    }
    text
}
