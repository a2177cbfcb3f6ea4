//! The entries of the journal: what is kept of a call or a change before it is made, so that it gets a line even if the process
//! does not live to write one.
//!
//! The journal is a row of [`Slot`]s, whose first byte says what each has. A later format takes new values for that byte.
//! Numbers are little-endian. A text has its length in one byte before it, and an empty one stands for none.
//!
//! ```text
//! 0  free
//! 1  a call:   time (8) │ request (16) │ flags (1) │ source (16) │ approval (4) │ grant │ person │ server │ method │ tool
//! 2  a change: time (8) │ by │ action │ target
//! ```
//!
//! A call with a price ends in its cost (8). A reader that does not know the flag for that skips
//! it.

use super::{ArgumentKeys, Operation, Record, RuleNotes};
use proto_ledger::{
    approval::ApprovalId,
    id::{GrantId, RequestId, ServerName},
};
use std::{
    net::{IpAddr, Ipv6Addr},
    sync::atomic::{Ordering, compiler_fence},
};

pub const SLOT_BYTES: usize = 1_024;
pub type Slot = [u8; SLOT_BYTES];

const FREE: u8 = 0;
const CALL: u8 = 1;
const CHANGE: u8 = 2;
/// The flags of a call.
const HAS_SOURCE: u8 = 1;
const HAS_APPROVAL: u8 = 2;
const IS_SHADOW: u8 = 4;
const HAS_COST: u8 = 8;
const IS_COUNTED: u8 = 16;
/// The place of those flags in a slot.
const FLAGS_AT: usize = 25;
/// Longest text of an entry. Five of them fit into a slot beside the numbers.
const TEXT_BYTES: usize = 192;

/// The line that a slot stands for.
#[derive(Debug)]
pub enum Unfinished {
    Call(Box<Record>),
    Change(Operation),
}

/// The part of a slot that is not written yet.
struct Writer<'a>(&'a mut [u8]);

impl Writer<'_> {
    #[inline(always)]
    fn bytes(&mut self, bytes: &[u8]) {
        if let Some(room) = self.0.split_off_mut(..bytes.len()) {
            room.copy_from_slice(bytes);
        }
    }

    #[inline(always)]
    fn text(&mut self, text: Option<&str>) {
        let text = text.unwrap_or_default();
        let text = text
            .get(..text.floor_char_boundary(TEXT_BYTES))
            .unwrap_or_default();
        self.bytes(&[text.len() as u8]);
        self.bytes(text.as_bytes());
    }
}

#[inline(always)]
fn write(slot: &mut Slot, kind: u8, fields: impl FnOnce(&mut Writer<'_>)) {
    let [first, rest @ ..] = slot;
    fields(&mut Writer(rest));
    // The process may be killed between any two instructions, and a slot in use must be whole.
    compiler_fence(Ordering::SeqCst);
    *first = kind;
}

/// Notes a request that is about to be forwarded.
pub fn note_call(slot: &mut Slot, record: &Record) {
    let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
    let cost = record.notes.as_ref().and_then(|notes| notes.cost);
    let flags = flag(record.source.is_some(), HAS_SOURCE)
        | flag(cost.is_some(), HAS_COST)
        | flag(record.approval.is_some(), HAS_APPROVAL)
        | flag(record.decision == "shadow", IS_SHADOW);
    let source = match record.source {
        Some(IpAddr::V4(address)) => address.to_ipv6_mapped(),
        Some(IpAddr::V6(address)) => address,
        None => Ipv6Addr::UNSPECIFIED,
    };
    write(slot, CALL, |out| {
        out.bytes(&record.unix_ms.to_le_bytes());
        out.bytes(&record.request.0.to_le_bytes());
        out.bytes(&[flags]);
        out.bytes(&source.octets());
        out.bytes(&record.approval.map_or(0, |id| id.0).to_le_bytes());
        out.text(Some(&record.grant));
        out.text(record.person.as_deref());
        out.text(Some(&record.server));
        out.text(record.method.as_deref());
        out.text(record.tool.as_deref());
        if let Some(cost) = cost {
            out.bytes(&cost.to_le_bytes());
        }
    });
}

/// Notes that the totals of usage have the call in this slot. Returns whether they lacked it.
#[inline]
pub fn note_counted(slot: &mut Slot) -> bool {
    let was_lacking = slot[FLAGS_AT] & IS_COUNTED == 0;
    slot[FLAGS_AT] |= IS_COUNTED;
    was_lacking
}

/// Notes a change that is about to be tried.
pub fn note_change(slot: &mut Slot, operation: &Operation) {
    write(slot, CHANGE, |out| {
        out.bytes(&operation.unix_ms.to_le_bytes());
        out.text(Some(&operation.by));
        out.text(Some(operation.action));
        out.text(operation.target.as_deref());
    });
}

#[inline]
pub fn free(slot: &mut Slot) {
    slot[0] = FREE;
}

pub fn is_free(slot: &Slot) -> bool {
    slot[0] == FREE
}

/// The part of a slot that is not read yet.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn bytes<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    fn text(&mut self) -> Option<&'a str> {
        let [length] = self.bytes()?;
        str::from_utf8(self.0.split_off(..usize::from(length))?).ok()
    }
}

fn unless_empty(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

/// `None`: the slot is free, damaged, or of a later format. `now_ms` is when the line is made.
pub fn read(slot: &Slot, now_ms: u64) -> Option<Unfinished> {
    let mut slot = Reader(slot);
    let ([kind], unix_ms) = (slot.bytes()?, u64::from_le_bytes(slot.bytes()?));
    match kind {
        CALL => call(slot, unix_ms, now_ms).map(|record| Unfinished::Call(record.into())),
        CHANGE => Some(Unfinished::Change(Operation {
            person_name: None,
            person: None,
            unix_ms,
            by: slot.text()?.into(),
            // Actions are constants elsewhere. These few are read once, at a start.
            action: slot
                .text()?
                .replace(
                    |c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c),
                    "?",
                )
                .leak(),
            target: unless_empty(slot.text()?).map(Into::into),
            outcome: "unknown",
            version: None,
            detail: Some("the gateway ended before the reply".into()),
        })),
        _ => None,
    }
}

fn call(mut slot: Reader<'_>, unix_ms: u64, now_ms: u64) -> Option<Record> {
    let (request, [flags]) = (u128::from_le_bytes(slot.bytes()?), slot.bytes()?);
    let (source, approval) = (
        Ipv6Addr::from(slot.bytes::<16>()?),
        u32::from_le_bytes(slot.bytes()?),
    );
    Some(Record {
        request: RequestId(request),
        unix_ms,
        source: (flags & HAS_SOURCE != 0).then(|| source.to_canonical()),
        approval: (flags & HAS_APPROVAL != 0).then(|| ApprovalId::new(approval)),
        decision: if flags & IS_SHADOW != 0 {
            "shadow"
        } else {
            "allow"
        },
        grant: GrantId::new(slot.text()?),
        person: unless_empty(slot.text()?).map(Into::into),
        server: ServerName::new(slot.text()?),
        method: unless_empty(slot.text()?).map(|method| method.to_owned().into()),
        tool: unless_empty(slot.text()?).map(Into::into),
        verb: "POST",
        end: "unknown",
        // Readers search the trail by the times at which its lines ended.
        latency_us: now_ms.saturating_sub(unix_ms).saturating_mul(1_000),
        via: None,
        label: None,
        names: None,
        issuer: None,
        session: None,
        era: None,
        batch_index: None,
        code: None,
        rule: None,
        policy: None,
        argument_keys: ArgumentKeys::default(),
        status: 0,
        upstream_status: None,
        side: None,
        result: None,
        decide_us: 0,
        bytes_in: 0,
        bytes_out: 0,
        limits: Vec::new(),
        notes: slot.bytes().filter(|_| flags & HAS_COST != 0).map(|cost| {
            Box::new(RuleNotes {
                cost: Some(u64::from_le_bytes(cost)),
                ..RuleNotes::default()
            })
        }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(slot: &Slot) -> Record {
        match read(slot, 9) {
            Some(Unfinished::Call(record)) => *record,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_longest_texts_fit_and_a_freed_slot_yields_nothing() {
        let (long, mut slot) = ("é".repeat(500), [0; SLOT_BYTES]);
        slot[0] = CALL;
        let call = Record {
            unix_ms: 7,
            source: Some([192, 0, 2, 7].into()),
            approval: Some(ApprovalId::new(3)),
            decision: "shadow",
            grant: GrantId::new(&long),
            person: Some(long.as_str().into()),
            server: ServerName::new(&long),
            method: Some(long.clone().into()),
            tool: Some(long.clone()),
            notes: Some(Box::new(RuleNotes {
                cost: Some(u64::MAX),
                ..RuleNotes::default()
            })),
            ..record(&slot)
        };
        note_call(&mut slot, &call);
        assert!(note_counted(&mut slot) && !note_counted(&mut slot));
        let found = record(&slot);
        assert_eq!(
            (
                found.source,
                found.approval,
                found.decision,
                found.latency_us
            ),
            (call.source, call.approval, "shadow", 2_000)
        );
        assert_eq!(found.tool.as_deref(), long.get(..TEXT_BYTES));
        assert_eq!(found.notes.and_then(|notes| notes.cost), Some(u64::MAX));
        free(&mut slot);
        assert!(is_free(&slot) && read(&slot, 9).is_none());
    }

    #[test]
    fn a_damaged_slot_yields_a_valid_line_or_none() {
        let operation = Operation {
            person_name: None,
            person: None,
            unix_ms: 1,
            by: "ana".into(),
            action: "grant.revoke",
            target: Some("ci".into()),
            outcome: "unknown",
            version: None,
            detail: None,
        };
        for (at, byte) in (0..32).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
            let (mut slot, mut line) = ([0; SLOT_BYTES], Vec::new());
            note_change(&mut slot, &operation);
            slot[at] = byte;
            match read(&slot, 9) {
                Some(Unfinished::Change(operation)) => operation.write_line(&mut line),
                Some(Unfinished::Call(record)) => record.write_line(&mut line),
                None => continue,
            }
            assert!(
                serde_json::from_slice::<serde_json::Value>(&line).is_ok(),
                "{at}: {byte}"
            );
        }
    }
}
