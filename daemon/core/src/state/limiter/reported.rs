//! The calls in flight that clients make by themselves. Each hook is a process of its own, so these
//! are counted in a file, for each session of a client.
//!
//! A client does not report the end of a call that its user has refused, nor always of one that has
//! failed. So a call also ends when its session begins another turn, or after [`LIFE_MS`].

use super::ReserveError;
use daemon_base::{clock, logs::tell_user, state_file::StateFile};
use proto::policy::Code;
use proto_ledger::limit::{Charge, Kind};
use serde::{Deserialize, Serialize};
use std::{io, path::Path};

const VERSION: u32 = 1;
const LIFE_MS: u64 = 10 * 60_000;

/// What a client says of a call's place in its work.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedCallId {
    pub session: String,
    /// It is the same for all calls that follow from one prompt.
    pub turn: String,
    pub call: String,
}

#[derive(Default, Serialize, Deserialize)]
struct CallsInFlight {
    version: u32,
    calls: Vec<CallInFlight>,
}

#[derive(Serialize, Deserialize)]
struct CallInFlight {
    id: ReportedCallId,
    /// The keys of the counters that count it.
    counters: Vec<u128>,
    until_ms: u64,
}

impl ReportedCallId {
    /// Takes a place in each limit on calls in flight, or in none.
    pub(super) fn begin(
        &self,
        directory: &Path,
        charges: &[Charge<'_>],
    ) -> Result<(), ReserveError> {
        let counts =
            |charge: &Charge<'_>| charge.limit.kind == Kind::InFlight && !charge.limit.counts_only;
        let counted = charges.iter().filter(|charge| counts(charge));
        let counters: Vec<_> = counted.map(|charge| charge.key.0).collect();
        if counters.is_empty() {
            return Ok(());
        }
        let full = self.change(directory, |calls, now_ms| {
            let full = charges.iter().position(|charge| {
                counts(charge) && self.count_others(calls, charge.key.0) >= charge.limit.max
            });
            if full.is_none() {
                calls.push(CallInFlight {
                    id: self.clone(),
                    counters,
                    until_ms: now_ms + LIFE_MS,
                });
            }
            full
        });
        match full {
            Ok(None) => Ok(()),
            Ok(Some(index)) => Err(ReserveError {
                index,
                ..ReserveError::of(Code::Limit)
            }),
            Err(error) => {
                tell_user(format_args!(
                    "the calls in flight cannot be counted: {error}"
                ));
                Err(ReserveError::of(Code::Unreachable))
            }
        }
    }

    /// Gives the call's places back, if it has any.
    pub fn end(&self, directory: &Path) -> io::Result<()> {
        if file_in(directory).path.exists() {
            self.change(directory, |_, _| ())?;
        }
        Ok(())
    }

    fn count_others(&self, calls: &[CallInFlight], counter: u128) -> u64 {
        let of_session = calls.iter().filter(|own| own.id.session == self.session);
        of_session
            .filter(|own| own.counters.contains(&counter))
            .count() as u64
    }

    /// `change` gets the other calls that still run, and the time.
    fn change<T>(
        &self,
        directory: &Path,
        change: impl FnOnce(&mut Vec<CallInFlight>, u64) -> T,
    ) -> io::Result<T> {
        let file = file_in(directory);
        let _lock = file.lock()?;
        let mut stored: CallsInFlight = file.read()?.unwrap_or_default();
        let now_ms = clock::now().unix_ms;
        stored.calls.retain(|own| {
            let is_of_earlier_turn = own.id.session == self.session && own.id.turn != self.turn;
            own.id != *self && !is_of_earlier_turn && now_ms < own.until_ms
        });
        let outcome = change(&mut stored.calls, now_ms);
        stored.version = VERSION;
        file.write(&stored)?;
        Ok(outcome)
    }
}

fn file_in(directory: &Path) -> StateFile {
    StateFile {
        path: directory.join("in-flight.json"),
        version_max: VERSION,
        bytes_max: 4 << 20,
        without_it: "to count from zero",
    }
}
