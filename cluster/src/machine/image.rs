//! A machine's state as chunks of records. Each chunk is encoded only when it is needed.

use super::{Machine, MachineError, departures::Departures, members::Members};
use crate::codec::{self, CodecError};
use bytes::BytesMut;
use proto_ledger::{
    approval::{Approval, ApprovalId, Approvals, Details},
    command::RULES_VERSION,
    control::{self, Control},
    limit::ledger::{self, Bounds, Frozen, Ledger},
    location::LocationEntry,
    marks::{MarkedCaller, Marks, TableHead},
    vault,
};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// Size of one chunk of an [`Image`], unless a single record is larger.
pub const CHUNK_BYTES: usize = 1 << 20;

/// A frozen state. Its chunks can be made while the machine continues, and are read by a [`Loader`].
#[derive(Clone, Debug)]
pub struct Image {
    pub manifest: Manifest,
    head: Head,
    ledger: Frozen,
    control: Control,
    locations: Vec<LocationEntry>,
    history: Vec<control::Resource>,
    approvals: Vec<Approval>,
    vault: Vec<vault::Record>,
    approval_details: Vec<(ApprovalId, Details)>,
    departures: Departures,
    marks: (TableHead, Vec<MarkedCaller>),
}

/// Identifies a state. It is the data of a Raft snapshot, while the state itself is in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The last index applied.
    pub index: u64,
    /// See [`Machine::hash`].
    pub hash: u64,
}

/// The first record: everything except the tables.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Head {
    cluster: u128,
    rules_version: u32,
    members: Members,
}

#[derive(Serialize, Deserialize)]
enum Piece {
    Head(Manifest, Head),
    Ledger(ledger::Record),
    Control(control::Record),
    End,
    Location(LocationEntry),
    Former(control::Resource),
    Approval(Approval),
    Vault(vault::Record),
    ApprovalDetails((ApprovalId, Details)),
    Departures(Departures),
    Marks(TableHead),
    MarkedCaller(MarkedCaller),
}

impl Manifest {
    /// Encodes it as a snapshot's data.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self, 64).unwrap_or_default()
    }
    /// Decodes a snapshot's data.
    pub fn decode(bytes: &[u8]) -> Result<Self, MachineError> {
        Ok(codec::decode(bytes)?)
    }
}

impl Image {
    pub(super) fn new(machine: &Machine) -> Self {
        Self {
            manifest: Manifest {
                index: machine.index,
                hash: machine.hash(),
            },
            head: Head {
                cluster: machine.cluster,
                rules_version: machine.rules_version,
                members: machine.members.clone(),
            },
            ledger: machine.ledger.freeze(),
            control: machine.control.clone(),
            locations: machine.locations.entries().cloned().collect(),
            history: machine.history.versions().cloned().collect(),
            approvals: machine.approvals.entries().cloned().collect(),
            vault: machine.vault.records().cloned().collect(),
            approval_details: machine.approvals.details().collect(),
            departures: machine.departures.clone(),
            marks: (
                machine.marks.head(),
                machine.marks.entries().cloned().collect(),
            ),
        }
    }

    /// The chunks in order, each encoded on demand.
    pub fn chunks(&self) -> impl Iterator<Item = Vec<u8>> + '_ {
        let head = std::iter::once(Piece::Head(self.manifest, self.head.clone()));
        let ledger = self.ledger.records().map(Piece::Ledger);
        let control = self.control.records().map(Piece::Control);
        let locations = self.locations.iter().cloned().map(Piece::Location);
        let pieces = head
            .chain(ledger)
            .chain(control)
            .chain(locations)
            .chain(self.history.iter().cloned().map(Piece::Former))
            .chain(self.approvals.iter().cloned().map(Piece::Approval))
            .chain(self.vault.iter().cloned().map(Piece::Vault))
            .chain(
                self.approval_details
                    .iter()
                    .cloned()
                    .map(Piece::ApprovalDetails),
            )
            .chain(
                (self.departures != Departures::default())
                    .then(|| Piece::Departures(self.departures.clone())),
            )
            .chain((self.marks.0 != TableHead::default()).then_some(Piece::Marks(self.marks.0)))
            .chain(self.marks.1.iter().cloned().map(Piece::MarkedCaller));
        let mut pieces = pieces.chain(std::iter::once(Piece::End));
        let mut scratch = BytesMut::new();
        std::iter::from_fn(move || {
            let mut chunk = Vec::new();
            while chunk.len() < CHUNK_BYTES {
                let Some(piece) = pieces.next() else { break };
                // Writing to memory fails only if a record is too large, which the bounds of its type exclude. An image
                // that lacks a chunk is refused when it is loaded.
                if codec::write_record(&mut chunk, &piece, &mut scratch).is_err() {
                    return None;
                }
            }
            (!chunk.is_empty()).then_some(chunk)
        })
    }
}

/// Builds a machine from the chunks of an image.
pub struct Loader {
    manifest: Manifest,
    bounds: Bounds,
    rules_max: u32,
    chunks: Vec<Vec<u8>>,
}

impl Loader {
    pub fn new(manifest: Manifest, bounds: Bounds) -> Self {
        Self {
            manifest,
            bounds,
            rules_max: RULES_VERSION,
            chunks: Vec::new(),
        }
    }

    /// Pretends that this build knows other rules, for tests of upgrades.
    pub fn with_rules_max(self, rules_max: u32) -> Self {
        Self { rules_max, ..self }
    }

    /// Adds the next chunk. Invalid bytes are reported by [`Loader::finish`].
    pub fn chunk(&mut self, bytes: &[u8]) -> Result<(), MachineError> {
        self.chunks.push(bytes.to_vec());
        Ok(())
    }

    /// The machine, if all chunks are there and the hash matches.
    pub fn finish(self) -> Result<Machine, MachineError> {
        let mut pieces = Pieces {
            chunks: self.chunks.into_iter(),
            chunk: Vec::new().into(),
            scratch: Vec::new(),
            next: None,
            failed: None,
        };
        let Some(Piece::Head(manifest, head)) = pieces.take(|p| matches!(p, Piece::Head(..)))
        else {
            return Err(pieces.error("its first record is missing"));
        };
        if head.rules_version > self.rules_max {
            return Err(MachineError::Rules(head.rules_version));
        }
        /// The next records, as long as they are of one kind.
        macro_rules! records {
            ($kind:path) => {
                std::iter::from_fn(|| match pieces.take(|piece| matches!(piece, $kind(_)))? {
                    $kind(record) => Some(record),
                    _ => None,
                })
            };
        }
        let ledger = Ledger::load(self.bounds, records!(Piece::Ledger));
        let ledger = ledger.map_err(|error| MachineError::Damaged(error.to_string()))?;
        let control = Control::load(records!(Piece::Control));
        let control = control.map_err(|error| MachineError::Damaged(error.to_string()))?;
        let locations = records!(Piece::Location).collect();
        let history = records!(Piece::Former).collect();
        let approvals: Approvals = records!(Piece::Approval).collect();
        let vault = records!(Piece::Vault).collect();
        let approvals = approvals.with_details(records!(Piece::ApprovalDetails));
        let departures = records!(Piece::Departures).next().unwrap_or_default();
        let marks_head = records!(Piece::Marks).next().unwrap_or_default();
        let marks = Marks::from_parts(marks_head, records!(Piece::MarkedCaller));
        if pieces.take(|piece| matches!(piece, Piece::End)).is_none() {
            return Err(pieces.error("its last record is missing"));
        }
        let machine = Machine {
            rules_max: self.rules_max,
            index: manifest.index,
            cluster: head.cluster,
            rules_version: head.rules_version,
            members: head.members,
            ledger,
            control,
            locations,
            history,
            approvals,
            vault,
            departures,
            marks,
            #[cfg(feature = "faults")]
            faults: Default::default(),
        };
        if machine.hash() != manifest.hash || self.manifest != manifest {
            return Err(pieces.error("its hash does not match"));
        }
        Ok(machine)
    }
}

/// Iterates over records and can look one ahead.
struct Pieces {
    chunks: std::vec::IntoIter<Vec<u8>>,
    chunk: VecDeque<u8>,
    scratch: Vec<u8>,
    next: Option<Piece>,
    failed: Option<MachineError>,
}

impl Pieces {
    /// The next record, if it is of this kind.
    fn take(&mut self, is_kind: impl Fn(&Piece) -> bool) -> Option<Piece> {
        while self.next.is_none() && self.failed.is_none() {
            match codec::read_record(&mut self.chunk, &mut self.scratch) {
                Ok(Some(piece)) => self.next = Some(piece),
                Ok(None) => self.chunk = self.chunks.next()?.into(),
                Err(error) => {
                    self.failed = Some(match error.downcast::<CodecError>() {
                        Ok(error) => error.into(),
                        Err(error) => MachineError::Damaged(error.to_string()),
                    });
                }
            }
        }
        self.next.take_if(|piece| is_kind(piece))
    }

    fn error(&self, what: &str) -> MachineError {
        let failed = self.failed.clone();
        failed.unwrap_or_else(|| MachineError::Damaged(what.to_owned()))
    }
}
