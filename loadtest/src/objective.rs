//! Objectives such as `p99<5ms,errors<0.1%`, for `--expect` and `--slo`.
//!
//! Denials and errors are fast, so latencies are those of good replies, and everything else is an
//! error. An objective without a term for errors allows none.

use crate::{
    format,
    plan::text::duration,
    result::{Class, Failures, Round},
};

#[derive(Clone, Debug, PartialEq)]
pub struct Objective {
    pub text: String,
    /// Quantiles from 0 to 1, each with its bound in nanoseconds.
    latencies: Vec<(f64, Bound)>,
    /// The share of requests that may fail, and likewise of streams and of the ends of sessions.
    errors: Bound,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Bound {
    Below(f64),
    AtMost(f64),
}

/// What a round shows about an objective. Each has the figures that have decided.
#[derive(Clone, Debug, PartialEq)]
pub enum Finding {
    Met(String),
    /// Requests or streams have failed, which a slow client does not cause.
    Errors(String),
    Slow(String),
}

impl Finding {
    pub fn is_met(&self) -> bool {
        matches!(self, Self::Met(_))
    }

    pub fn why(&self) -> &str {
        let (Self::Met(why) | Self::Errors(why) | Self::Slow(why)) = self;
        why
    }
}

impl Bound {
    /// Reads what follows the `<` of a term.
    fn parse(text: &str, value: impl Fn(&str) -> Option<f64>) -> Option<Self> {
        match text.strip_prefix('=') {
            Some(text) => value(text.trim()).map(Self::AtMost),
            None => value(text.trim()).map(Self::Below),
        }
    }

    /// Zero is always allowed, so that `errors<0%` means none.
    fn allows(self, value: f64) -> bool {
        match self {
            Self::Below(bound) => value < bound || value == 0.0,
            Self::AtMost(bound) => value <= bound,
        }
    }
}

impl Objective {
    /// # Errors
    /// A sentence with an example.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut latencies = Vec::new();
        let mut errors = None;
        let mut add = |term: &str| {
            let (name, bound) = term.split_once('<')?;
            match name.trim() {
                "errors" if errors.is_none() => errors = Some(Bound::parse(bound, share)?),
                name => latencies.push((quantile(name)?, Bound::parse(bound, nanoseconds)?)),
            }
            Some(())
        };
        if let Some(term) = text.split(',').find(|term| add(term).is_none()) {
            return Err(format!(
                "`{}` is no condition: write an objective like p99<5ms,errors<0.1%. It can have p50 … p99.99 \
                 and max with a unit, and errors once, with %",
                term.trim()
            ));
        }
        Ok(Self {
            text: text.to_owned(),
            latencies,
            errors: errors.unwrap_or(Bound::AtMost(0.0)),
        })
    }

    pub fn judge(&self, round: &Round) -> Finding {
        self.judge_with(round, 0)
    }

    /// Whether the client's own lateness can be the cause of a miss.
    pub fn is_met_but_for_the_client(&self, round: &Round) -> bool {
        self.judge_with(round, round.error_ns.unwrap_or(0)).is_met()
    }

    fn judge_with(&self, round: &Round, forgiven_ns: u64) -> Finding {
        let requests = round.failed_requests();
        let good = round.latency_of(Class::Ok);
        if requests.all == 0 {
            return Finding::Errors("nothing was measured".into());
        }
        let mut too_many = Vec::new();
        let [_, others @ ..] = round.failures();
        for (name, failed) in others {
            if !self.errors.allows(failed.share()) {
                too_many.push(failures(failed, name));
            }
        }
        if !self.errors.allows(requests.share()) || good.count == 0 {
            let why = format!(
                "{} ({})",
                failures(requests, "requests"),
                commonest_failure(round)
            );
            if too_many.is_empty() && requests.failed == round.unsent {
                return Finding::Slow(why);
            }
            too_many.insert(0, why);
        }
        if !too_many.is_empty() {
            return Finding::Errors(too_many.join(", "));
        }
        let mut measured = Vec::new();
        let mut missed = Vec::new();
        for (quantile, bound) in &self.latencies {
            let value = good.quantile(*quantile);
            let name = match *quantile {
                1.0 => "the longest".into(),
                quantile => format!("p{}", (quantile * 1e6).round() / 1e4),
            };
            let figures = if bound.allows(value.saturating_sub(forgiven_ns) as f64) {
                &mut measured
            } else {
                &mut missed
            };
            figures.push(format!("{name} was {}", format::latency(value)));
        }
        if round.has_backlog {
            let answered = format::number(round.answered_second(|_| true));
            missed.push(format!("a backlog grew, with {answered} answers a second"));
        }
        if !missed.is_empty() {
            return Finding::Slow(missed.join(", "));
        }
        measured.push(failures(requests, "requests"));
        Finding::Met(measured.join(", "))
    }
}

/// Without its sign, `errors<1` would allow nearly all.
fn share(text: &str) -> Option<f64> {
    let percent = text.strip_suffix('%').or((text == "0").then_some(text))?;
    let percent = percent.trim().parse::<f64>().ok()?;
    (0.0..=100.0).contains(&percent).then_some(percent / 100.0)
}

fn quantile(name: &str) -> Option<f64> {
    let percent = match name {
        "max" => 100.0,
        _ => name.strip_prefix('p')?.parse::<f64>().ok()?,
    };
    (0.0..=100.0).contains(&percent).then_some(percent / 100.0)
}

/// A bare number would be seconds, so that `p99<50` would guard nothing.
fn nanoseconds(text: &str) -> Option<f64> {
    let has_unit = text.ends_with(char::is_alphabetic);
    has_unit.then_some(duration(text).ok()?.as_nanos() as f64)
}

fn failures(Failures { failed, all }: Failures, what: &str) -> String {
    format!(
        "{} of {} {what} failed",
        format::count(failed),
        format::count(all)
    )
}

fn commonest_failure(round: &Round) -> String {
    let classes = Class::ALL.into_iter().filter(|class| *class != Class::Ok);
    let counts = classes.map(|class| (round.count(|other| other == class), class.name()));
    let (count, name) = counts.fold((round.unsent, "unsent"), Ord::max);
    format!("{} {name}", format::count(count))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::result::{ClassResult, Histogram};

    /// Replies of this class that took 1 ms, 2 ms and so on.
    fn replies(class: Class, count: u64) -> ClassResult {
        let mut latency = loadtest_server::histogram::recorder();
        (1..=count).for_each(|ms| latency.saturating_record(ms * 1_000_000));
        ClassResult {
            class,
            code: None,
            count,
            latency: Histogram::from(&latency),
        }
    }

    fn round(classes: Vec<ClassResult>) -> Round {
        Round {
            classes,
            ..Round::default()
        }
    }

    fn judge(objective: &str, round: &Round) -> Finding {
        Objective::parse(objective).unwrap().judge(round)
    }

    #[test]
    fn a_failure_misses_an_objective_unless_that_allows_for_it() {
        let round = round(vec![replies(Class::Ok, 99), replies(Class::Denied, 1)]);
        let failed = Finding::Errors("1 of 100 requests failed (1 denied)".into());
        for objective in ["max<1s", "errors<1%", "errors<0"] {
            assert_eq!(judge(objective, &round), failed, "{objective}");
        }
        assert!(judge("p50<60ms, errors<=1%", &round).is_met());
        let slow = Finding::Slow("p50 was 50 ms".into());
        assert_eq!(judge("p50<40ms,errors<2%", &round), slow);
    }

    #[test]
    fn quick_denials_do_not_improve_a_latency() {
        let round = round(vec![replies(Class::Ok, 2), replies(Class::Denied, 1)]);
        assert!(!judge("p60<1.5ms,errors<50%", &round).is_met());
    }

    #[test]
    fn what_a_run_has_failed_to_do_counts() {
        let good = round(vec![replies(Class::Ok, 1_000)]);
        assert!(judge("errors<1%", &good).is_met());
        let mut rounds = [good.clone(), good.clone(), good];
        rounds[0].unsent = 100;
        rounds[1].streams = vec![replies(Class::Ok, 1), replies(Class::RateLimited, 1)];
        rounds[2].has_backlog = true;
        for (round, why) in rounds
            .iter()
            .zip(["100 unsent", "1 of 2 streams", "a backlog"])
        {
            let finding = judge("errors<1%", round);
            assert!(
                !finding.is_met() && finding.why().contains(why),
                "{finding:?}"
            );
        }
    }

    #[test]
    fn a_condition_that_would_guard_nothing_is_an_error() {
        for text in [
            "",
            "p99",
            "p101<1ms",
            "p99<50",
            "errors<1",
            "q<1ms",
            "errors<1%,errors<9%",
        ] {
            assert!(Objective::parse(text).is_err(), "{text}");
        }
    }
}
