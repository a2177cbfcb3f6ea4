//! Limits how often tokens cause a fetch of an issuer's keys.

use std::time::{Duration, Instant};

/// The length of a pause.
pub(super) const QUIET: Duration = Duration::from_secs(30);

/// When the pauses end. A pause that is running is never prolonged.
#[derive(Default)]
pub(super) struct FetchPauses {
    /// Until then, only a token of a new key can cause a fetch, so that others do not hold it up.
    any: Option<Instant>,
    /// The pause after a fetch for a new key.
    new_key: Option<Instant>,
}

impl FetchPauses {
    /// Returns whether a token may cause a fetch now, and if so begins a pause.
    pub(super) fn admit(&mut self, is_for_new_key: bool, now: Instant) -> bool {
        let is_any_over = begin(&mut self.any, now);
        let is_own_over = is_for_new_key && begin(&mut self.new_key, now);
        is_any_over || is_own_over
    }

    /// Spares an issuer whose keys could not be fetched.
    pub(super) fn begin_all(&mut self, now: Instant) {
        begin(&mut self.any, now);
        begin(&mut self.new_key, now);
    }
}

/// Begins a pause unless it is running. Returns whether it did.
fn begin(pause: &mut Option<Instant>, now: Instant) -> bool {
    let is_over = pause.is_none_or(|until| until <= now);
    if is_over {
        *pause = Some(now + QUIET);
    }
    is_over
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::clock;

    const NEW: bool = true;
    const OTHER: bool = false;

    /// The seconds at which these tokens cause a fetch.
    fn fetches(tokens: &[(u64, bool)]) -> Vec<u64> {
        let (mut pauses, start) = (FetchPauses::default(), clock::instant());
        let admitted = tokens
            .iter()
            .filter(|(at, is_new)| pauses.admit(*is_new, start + Duration::from_secs(*at)));
        admitted.map(|(at, _)| *at).collect()
    }

    #[test]
    fn after_a_new_key_no_token_causes_a_fetch_until_the_pause_is_over() {
        let tokens = [(0, NEW), (1, NEW), (20, OTHER), (30, OTHER)];
        assert_eq!(fetches(&tokens), [0, 30]);
    }

    #[test]
    fn after_another_token_one_new_key_causes_a_fetch_without_prolonging_the_pause() {
        for last in [OTHER, NEW] {
            let tokens = [(0, OTHER), (1, OTHER), (20, NEW), (21, NEW), (30, last)];
            assert_eq!(fetches(&tokens), [0, 20, 30]);
        }
    }
}
