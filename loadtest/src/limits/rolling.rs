//! Judges a rolling limit by the times of its admitted calls.

use crate::result::{LimitKey, Verdict};

/// When a call was sent and when it was answered, milliseconds. It was admitted in between.
pub(super) type CallTimes = (u64, u64);

/// The most calls that were certainly admitted within one span of this length.
pub(super) fn fullest_span(calls: &[CallTimes], span_ms: u64) -> u64 {
    let mut calls = calls.to_vec();
    calls.sort_unstable();
    let (mut end, mut most) = (0, 0);
    for (first, (sent_ms, _)) in calls.iter().enumerate() {
        end = end.max(first);
        while calls
            .get(end)
            .is_some_and(|(_, answered_ms)| *answered_ms < sent_ms + span_ms)
        {
            end += 1;
        }
        most = most.max(end - first);
    }
    most as u64
}

/// The worst verdict of all keys, and a sentence. `admitted` is over all keys and `spans`.
pub(super) fn overall(keys: &[LimitKey], max: u64, admitted: u64, spans: u32) -> (Verdict, String) {
    let fullest = || keys.iter().flat_map(|key| &key.windows);
    let conclusive = fullest()
        .map(|span| span.verdict)
        .filter(|own| *own != Verdict::Inconclusive);
    let verdict = conclusive.max().unwrap_or_default();
    let most = fullest().map(|span| span.admitted).max().unwrap_or(0);
    let finding = match verdict {
        Verdict::Over => format!("OVER: a span admitted {most}, which is more than {max}."),
        Verdict::Short => {
            format!("SHORT: no span of a key admitted {max} although more were sent.")
        }
        Verdict::Exact => format!("EXACT: the fullest span admitted {max}."),
        Verdict::Inconclusive => "INCONCLUSIVE: no span shows whether the limit holds.".to_owned(),
    };
    let allowed = max * u64::from(spans) * keys.len() as u64;
    let method = format!(
        "Calls were sent without a pause for {spans} spans, and {admitted} were admitted, where the limit allows {allowed}."
    );
    (verdict, format!("{finding} {method}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_that_cannot_have_been_in_two_spans_count_together() {
        let at_a_border = [(900, 910), (950, 960), (1_000, 1_010), (1_050, 1_060)];
        assert_eq!(fullest_span(&at_a_border, 1_000), 4);
        assert_eq!(fullest_span(&[(0, 10), (5, 20), (990, 1_005)], 1_000), 2);
        assert_eq!(fullest_span(&[(0, 2_000)], 1_000), 0);
    }
}
