//! Acts on what a server's message means: settles the charges, moves the deadline, notes the declared tools.

use super::exchange::Exchange;
use bytes::Bytes;
use proto::scan::Value;

/// Reads one message of a reply. `Some` = forward these bytes instead. An error: it must not pass.
pub fn message(bytes: &[u8], exchange: &mut Exchange) -> Result<Option<Bytes>, String> {
    let passed = exchange.awaited().read(bytes)?;
    let terms = &mut exchange.terms;
    if passed.is_progress {
        terms.renew_deadline();
    }
    if let Some(outcome) = passed.outcome {
        terms.answered = true;
        exchange.recorder.settle(outcome);
    }
    if let (Some(server), Some(result)) = (&terms.declares, passed.result) {
        terms.shared.catalog.note(server, Value::new(result));
    }
    Ok(passed.edited.map(Bytes::from))
}
