//! Limits how often tokens cause a fetch of an issuer's keys.
//!
//! A token with an unknown key causes a regular fetch, after which there is a pause. Extra fetches
//! have a pause of their own. Only one fetch runs at a time, whatever its kind.

use std::time::{Duration, Instant};

/// The length of a pause.
pub(super) const QUIET: Duration = Duration::from_secs(30);

/// Why a token could not be verified.
#[derive(Clone, Copy)]
pub(super) enum Cause {
    /// Its key is unknown, and may have been published since the last fetch.
    NewKey,
    /// Its key was withdrawn, or the token is older than the last fetch.
    OldKey,
    BadSignature,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fetch {
    Regular,
    /// It puts off neither the next renewal nor a token's regular fetch.
    Extra,
}

/// When the pauses end.
#[derive(Default)]
pub(super) struct FetchPauses {
    regular: Option<Instant>,
    extra: Option<Instant>,
}

impl FetchPauses {
    /// Returns the fetch that a token may cause now, and begins the pause after it.
    pub(super) fn admit(&mut self, cause: Cause, now: Instant) -> Option<Fetch> {
        let begin = |pause: &mut Option<Instant>, fetch| {
            let is_over = pause.is_none_or(|until| until <= now);
            if is_over {
                *pause = Some(now + QUIET);
            }
            is_over.then_some(fetch)
        };
        match cause {
            Cause::OldKey => begin(&mut self.regular, Fetch::Regular),
            Cause::BadSignature => begin(&mut self.extra, Fetch::Extra),
            // Both pauses begin, since a second fetch for new keys would only repeat this one.
            Cause::NewKey => {
                let extra = begin(&mut self.extra, Fetch::Extra);
                begin(&mut self.regular, Fetch::Regular).or(extra)
            }
        }
    }

    /// Spares an issuer after a regular fetch has failed.
    pub(super) fn restart(&mut self, now: Instant) {
        (self.regular, self.extra) = (Some(now + QUIET), Some(now + QUIET));
    }
}

#[cfg(test)]
mod tests {
    use super::{Cause::*, Fetch::*, *};
    use daemon_base::clock;

    /// The fetches that these tokens cause, each with its second.
    fn fetches(tokens: &[(u64, Cause)]) -> Vec<(u64, Fetch)> {
        let mut pauses = FetchPauses::default();
        let start = clock::instant();
        let admitted = tokens.iter().filter_map(|&(at, cause)| {
            let fetch = pauses.admit(cause, start + Duration::from_secs(at))?;
            Some((at, fetch))
        });
        admitted.collect()
    }

    #[test]
    fn after_a_new_key_no_token_causes_a_fetch_until_the_pause_is_over() {
        let tokens = [
            (0, NewKey),
            (1, NewKey),
            (2, BadSignature),
            (20, OldKey),
            (30, OldKey),
        ];
        assert_eq!(fetches(&tokens), [(0, Regular), (30, Regular)]);
    }

    #[test]
    fn an_extra_fetch_has_its_own_pause_and_puts_off_no_regular_one() {
        for cause in [NewKey, BadSignature] {
            let tokens = [
                (0, OldKey),
                (1, OldKey),
                (20, cause),
                (21, cause),
                (30, OldKey),
            ];
            assert_eq!(fetches(&tokens), [(0, Regular), (20, Extra), (30, Regular)]);
        }
        let tokens = [(0, BadSignature), (1, NewKey)];
        assert_eq!(fetches(&tokens), [(0, Extra), (1, Regular)]);
    }
}
