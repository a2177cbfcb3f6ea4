//! The accounts of rolling limits, which go by the true time of each call.

use super::{Broken, QuotaAccounts, Scene, Taken};

pub const IN_SPAN: &str = "charged <= max in every span";

/// A host, the run of its process, and the number of a call there.
pub type CallId = (usize, u32, u64);

/// A call that was not refunded.
#[derive(Debug)]
pub(super) struct Dated {
    call: CallId,
    taken: Taken,
    /// When it read the clock by which it took its units.
    true_ms: u64,
}

impl QuotaAccounts {
    /// A span is in the ledger's time, so it is shorter in true time by as much as that has swayed.
    pub fn took_in_span(
        &mut self,
        call: CallId,
        taken: Taken,
        read_ms: u64,
        now_ms: u64,
    ) -> Result<(), Broken> {
        let (key, _, window) = self.keys[taken.index];
        let Some(span_ms) = window.span_ms() else {
            return Ok(());
        };
        let dated = Dated {
            call,
            taken,
            true_ms: read_ms,
        };
        self.dated.push(dated);
        let windows = taken.window - 1..=taken.window;
        let books = self
            .accounts
            .range((key, taken.window - 1)..=(key, taken.window));
        let (mut max, mut behind_ms, mut ahead_ms) = (0, 0, 0);
        for (_, book) in books {
            if book.was_reset || book.credited > 0 {
                return Ok(());
            }
            max = book.max.max(max);
            behind_ms = book.behind_ms.max(behind_ms);
            ahead_ms = book.ahead_ms.max(ahead_ms);
        }
        let from_ms = (now_ms + 2 - span_ms).saturating_add_signed(behind_ms + ahead_ms);
        let in_span = self.dated.iter().filter(|own| {
            own.taken.index == taken.index
                && windows.contains(&own.taken.window)
                && own.true_ms > from_ms
        });
        let charged: u64 = in_span.clone().map(|own| own.taken.amount).sum();
        if charged == max && in_span.clone().any(|own| own.taken.window < taken.window) {
            self.scenes.note(Scene::SpanUsedUp);
        }
        if charged > max {
            return Err((
                IN_SPAN,
                format!(
                    "{charged} > {max} since {from_ms}: {:?}",
                    in_span.collect::<Vec<_>>()
                ),
            ));
        }
        Ok(())
    }

    pub fn gave_back_in_span(&mut self, call: CallId, index: usize) {
        self.dated
            .retain(|own| own.call != call || own.taken.index != index);
    }

    /// What a closed session has not spent of a rolling limit may be leased again.
    pub(super) fn credit_rests(&mut self, session: proto_ledger::limit::ledger::NodeSession) {
        let rolling = self
            .keys
            .iter()
            .filter(|(.., window)| window.span_ms().is_some());
        for (key, _, window) in rolling {
            let book = self.accounts.get_mut(&(*key, window.id(self.now_ms)));
            if let Some(line) = book.and_then(|book| book.lines.get_mut(&session)) {
                line.credited += line.out().saturating_sub(line.taken);
            }
        }
    }

    /// Whether the ledger's figures of a counter include its last window.
    pub(super) fn is_rolling(&self, key: proto_ledger::limit::CounterKey) -> bool {
        let mut keys = self.keys.iter();
        keys.any(|(own, _, window)| *own == key && window.span_ms().is_some())
    }

    /// An operator's change of a rolling counter covers its last window too.
    pub(super) fn forgive_last(&mut self, key: proto_ledger::limit::CounterKey, now_ms: u64) {
        if let Some(window) = self.window_of(key, now_ms).filter(|_| self.is_rolling(key)) {
            self.accounts.entry((key, window - 1)).or_default().reset();
        }
    }
}
