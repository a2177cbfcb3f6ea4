//! Sums records on the thread where each is made, until they are taken into a day's part.

use super::{
    Day,
    part::{OTHERS, Sums},
};
use crate::lock;
use foldhash::HashMap;
use proto::{
    admin::figures::{FailedCalls, Streak},
    audit::Record,
};
use std::sync::Mutex;
use thread_local::ThreadLocal;

/// Beyond this number of rows in a lane, further tools are counted as [`OTHERS`].
const ROWS_MAX: usize = 100_000;
/// No text in UTF-8 has this byte.
const END: u8 = 0xff;

#[derive(Default)]
pub(super) struct Meter(ThreadLocal<Box<Mutex<Lane>>>);

#[derive(Default)]
struct Lane {
    /// By the day, and then the grant, the person, the server and the tool with [`END`] between them.
    rows: HashMap<Box<[u8]>, Row>,
    key: Vec<u8>,
}

#[derive(Default)]
pub(super) struct Row {
    pub sums: Sums,
    pub streak: Streak,
}

impl Row {
    /// A denied call neither lengthens nor ends a streak.
    #[inline]
    fn add(&mut self, record: &Record, arrived_ms: u64) {
        let call = Sums::of(record);
        self.sums.add(call);
        let unix_ms = arrived_ms.saturating_add(record.latency_us / 1_000);
        if call.failed > 0 {
            self.streak.fail(FailedCalls { unix_ms, calls: 1 });
        } else if call.denied == 0 {
            self.streak.succeed(unix_ms);
        }
    }
}

impl Meter {
    #[inline]
    pub fn count(&self, record: &Record, arrived_ms: u64) {
        // The records about the end of a task name a tool too, and are no further calls.
        let is_call = record.method.as_deref() == Some("tools/call");
        let Some(tool) = record.tool.as_deref().filter(|_| is_call) else {
            return;
        };
        let Lane { rows, key } = &mut *lock(self.0.get_or_default());
        key.clear();
        key.extend_from_slice(&Day::of(arrived_ms).0.to_le_bytes());
        for name in [
            &record.grant,
            record.person.as_deref().unwrap_or_default(),
            &record.server,
        ] {
            key.extend_from_slice(name.as_bytes());
            key.push(END);
        }
        let before_tool = key.len();
        key.extend_from_slice(tool.as_bytes());
        if let Some(row) = rows.get_mut(&key[..]) {
            return row.add(record, arrived_ms);
        }
        if rows.len() >= ROWS_MAX {
            key.splice(before_tool.., OTHERS.bytes());
        }
        rows.entry(key[..].into())
            .or_default()
            .add(record, arrived_ms);
    }

    /// Hands over every row with its day and its four names, and forgets it.
    pub fn drain(&self, mut take: impl FnMut(Day, [&str; 4], Row)) {
        for lane in &self.0 {
            let rows = std::mem::take(&mut lock(lane).rows);
            for (key, row) in rows {
                let Some((day, names)) = key.split_first_chunk() else {
                    continue;
                };
                let mut names = names.split(|byte| *byte == END).flat_map(str::from_utf8);
                let names = [(); 4].map(|()| names.next().unwrap_or_default());
                take(Day(u32::from_le_bytes(*day)), names, row);
            }
        }
    }
}
