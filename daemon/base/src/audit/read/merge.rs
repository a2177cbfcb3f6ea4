//! Merges the parts of all nodes into one page.

use super::{Cursor, Entry, Question};
use proto::admin::trail::{AuditPage, AuditPart, Reach, SEARCH_GOES_ON};

/// Most damaged lines that a remark names.
const NAMED_MAX: usize = 5;

/// A page whose lines are still text.
pub struct Merged {
    /// The index of each line's part, and the line; by arrival, oldest first.
    pub lines: Vec<(usize, String)>,
    pub page: AuditPage,
}

/// Lines that are no records.
#[derive(Default)]
pub(super) struct Damage {
    pub count: u64,
    places: Vec<String>,
}

/// `parts` have the names of their nodes, which may be empty.
pub fn merge(question: &Question, mut parts: Vec<(String, AuditPart)>, now_ms: u64) -> Merged {
    let mut taken = vec![0; parts.len()];
    let (mut lines, mut damage) = (Vec::new(), Damage::default());
    let mut cursor = question.cursor.clone().unwrap_or(Cursor {
        unix_ms: now_ms,
        ..Cursor::default()
    });
    while let Some(at) = next_part(question, &parts, &taken) {
        let (node, part) = &mut parts[at];
        let Some(step) = part.steps.get_mut(taken[at]) else {
            break;
        };
        if step.is_damaged {
            damage.add(|| of_node(node, &step.text));
        } else if lines.len() < question.limit {
            lines.push((at, std::mem::take(&mut step.text)));
            if !question.is_forward {
                cursor.unix_ms = step.written_ms;
            }
        } else {
            break;
        }
        taken[at] += 1;
    }
    let mut page = AuditPage::default();
    let mut ends = Cursor {
        unix_ms: now_ms,
        ..Cursor::default()
    };
    let mut has_more = false;
    for ((node, part), taken) in parts.into_iter().zip(taken) {
        let is_used_up = taken == part.steps.len();
        has_more |= !is_used_up || !part.is_complete;
        let next = match taken.checked_sub(1) {
            _ if is_used_up => Some(&part.next),
            Some(last) => Some(&part.steps[last].next),
            None => part.start.as_ref(),
        };
        if let Ok(id) = u64::from_str_radix(&part.id, 16) {
            let next = next.and_then(|next| next.parse().ok());
            cursor.positions.extend(next.map(|next| (id, next)));
            ends.positions
                .extend(part.end.parse().ok().map(|end| (id, end)));
        }
        let is_following = question.is_forward && part.start.is_some();
        if part.is_short && !is_following {
            page.remarks
                .push(of_node(&node, &in_memory(part.oldest.as_deref())));
        }
        page.is_partial |= !part.unreadable.is_empty();
        page.remarks
            .extend(part.unreadable.iter().map(|why| of_node(&node, why)));
        page.reach.push(Reach {
            node,
            oldest: part.oldest,
        });
    }
    page.damaged = damage.count;
    page.is_partial |= damage.count > 0;
    page.remarks.extend(damage.remark());
    if question.is_forward {
        (page.newer, page.more) = (Some(cursor.to_string()), has_more);
    } else {
        (page.newer, page.older) = (Some(ends.to_string()), has_more.then(|| cursor.to_string()));
        if has_more && lines.len() < question.limit {
            page.remarks.push(SEARCH_GOES_ON.into());
        }
        lines.reverse();
    }
    lines.sort_by_cached_key(|(_, line)| Entry::arrival_ms(line.as_bytes()));
    Merged { lines, page }
}

/// The part whose next line comes first. That may be one which has not read so far, and the others must wait for it.
fn next_part(question: &Question, parts: &[(String, AuditPart)], taken: &[usize]) -> Option<usize> {
    let heads = parts.iter().zip(taken).enumerate();
    let heads = heads.filter_map(|(at, ((_, part), taken))| {
        let step = part.steps.get(*taken);
        let unix_ms = match step {
            Some(step) => step.written_ms,
            None => part.reached_ms.filter(|_| !part.is_complete)?,
        };
        let rank = if question.is_forward {
            unix_ms
        } else {
            !unix_ms
        };
        Some((rank, step.is_none(), at))
    });
    heads.min().map(|(_, _, at)| at)
}

pub(super) fn of_node(node: &str, text: &str) -> String {
    match node {
        "" => text.to_owned(),
        node => format!("{node}: {text}"),
    }
}

pub(super) fn in_memory(oldest: Option<&str>) -> String {
    let reach = oldest.map_or("none since its start".into(), |time| {
        format!("back to {time}")
    });
    format!("only the newest records are kept, in memory ({reach}); `audit.sink.file` keeps more")
}

impl Damage {
    pub(super) fn add(&mut self, place: impl FnOnce() -> String) {
        self.count += 1;
        if self.places.len() < NAMED_MAX {
            self.places.push(place());
        }
    }

    pub(super) fn remark(&self) -> Option<String> {
        let places = self.places.join(", ");
        match self.count {
            0 => None,
            1 => Some(format!("1 damaged line is left out: {places}")),
            count if count > NAMED_MAX as u64 => Some(format!(
                "{count} damaged lines are left out, among them {places}"
            )),
            count => Some(format!("{count} damaged lines are left out: {places}")),
        }
    }
}
