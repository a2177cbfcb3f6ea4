//! What people write on a command line: durations, objectives, steps, calls.

use crate::result::Step;
pub use loadtest_server::duration;
use std::time::Duration;

/// A window: `second`, `minute`, `hour`, `day`, or a duration.
///
/// # Errors
/// A sentence with examples.
pub fn window(text: &str) -> Result<Duration, String> {
    match text {
        "second" => Ok(Duration::from_secs(1)),
        "minute" => Ok(Duration::from_secs(60)),
        "hour" => Ok(Duration::from_secs(3_600)),
        "day" => Ok(Duration::from_secs(86_400)),
        _ => match duration(text) {
            Ok(window) if window.as_millis() > 0 && window.subsec_nanos() % 1_000_000 == 0 => {
                Ok(window)
            }
            _ => Err(format!(
                "`{text}` is no window: write second, minute, hour, day or a duration such as 90s"
            )),
        },
    }
}

/// The time between two calls of a grant, which is drawn evenly from `min` to `max`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pause {
    pub min: Duration,
    pub max: Duration,
}

impl Pause {
    /// The calls a second that so many grants make on average.
    pub fn rate(self, grants: usize) -> f64 {
        grants as f64 * 2.0 / (self.min + self.max).as_secs_f64()
    }
}

/// Reads `MIN..MAX`, or one duration for pauses of equal length.
///
/// # Errors
/// A sentence with examples.
pub fn pause(text: &str) -> Result<Pause, String> {
    let (min, max) = text.split_once("..").unwrap_or((text, text));
    let min = duration(min)?;
    let max = duration(max)?;
    if min > max || !(Duration::from_millis(1)..=Duration::from_hours(24)).contains(&max) {
        return Err(format!(
            "`{text}` is no pause: write 4s or 2s..6s, with the longest last and from 1ms to 24h"
        ));
    }
    Ok(Pause { min, max })
}

/// `RATE:DURATION,RATE:DURATION…`
///
/// # Errors
/// A sentence with an example.
pub fn steps(text: &str) -> Result<Vec<Step>, String> {
    let step = |part: &str| {
        let (rate, length) = part.split_once(':')?;
        let rate: f64 = rate.trim().parse().ok()?;
        let seconds = duration(length.trim()).ok()?.as_secs_f64();
        (rate > 0.0 && rate.is_finite() && seconds > 0.0).then_some(Step { rate, seconds })
    };
    let steps: Option<Vec<Step>> = text.split(',').map(step).collect();
    steps.ok_or_else(|| {
        format!("`{text}` are no steps: write RATE:DURATION, e.g. 1000:10s,2000:10s")
    })
}

#[derive(Clone, Debug, PartialEq)]
pub struct Slo {
    pub text: String,
    /// All of them must hold.
    pub terms: Vec<Term>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Term {
    /// A quantile (0 to 1) of latency stays under this, ns.
    Latency(f64, u64),
    /// The share (0 to 1) of requests that did not get what was due stays under this.
    Errors(f64),
}

/// `p99<5ms,errors<0.1%`
///
/// # Errors
/// A sentence with an example.
pub fn slo(text: &str) -> Result<Slo, String> {
    let bad = || {
        format!(
            "`{text}` is no objective: write conditions like p99<5ms,errors<0.1% (p50 … p99.99, max, errors)"
        )
    };
    let term = |part: &str| {
        let (what, bound) = part.split_once('<')?;
        let (what, bound) = (what.trim(), bound.trim().trim_start_matches('='));
        if what == "errors" {
            let share = match bound.strip_suffix('%') {
                Some(percent) => percent.parse::<f64>().ok()? / 100.0,
                None => bound.parse().ok()?,
            };
            return (0.0..=1.0).contains(&share).then_some(Term::Errors(share));
        }
        let quantile = match what {
            "max" => 1.0,
            _ => what.strip_prefix('p')?.parse::<f64>().ok()? / 100.0,
        };
        let bound = duration(bound).ok()?.as_nanos() as u64;
        (0.0..=1.0)
            .contains(&quantile)
            .then_some(Term::Latency(quantile, bound))
    };
    let terms: Option<Vec<Term>> = text.split(',').map(term).collect();
    Ok(Slo {
        text: text.to_owned(),
        terms: terms.filter(|t| !t.is_empty()).ok_or_else(bad)?,
    })
}

/// `NAME[*WEIGHT] [ARGUMENTS]` taken apart; the arguments are not read yet.
///
/// # Errors
/// A sentence with an example.
pub fn call(text: &str) -> Result<(String, u32, String), String> {
    let text = text.trim();
    let (head, arguments) = text
        .split_once(char::is_whitespace)
        .map_or((text, "{}"), |(head, rest)| (head, rest.trim()));
    let (name, weight) = head.split_once('*').unwrap_or((head, "1"));
    match weight.parse() {
        Ok(weight @ 1..=1_000_000) if !name.is_empty() => {
            Ok((name.to_owned(), weight, arguments.to_owned()))
        }
        _ => Err(format!(
            "`{text}` is no call: write NAME, NAME*WEIGHT or NAME*WEIGHT ARGUMENTS, e.g. 'echo*3 {{\"message\":\"hi\"}}'"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_windows_and_steps_are_read_as_written() {
        assert_eq!(duration("250ms"), Ok(Duration::from_millis(250)));
        assert_eq!(duration("1.5"), Ok(Duration::from_millis(1500)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        assert_eq!(window("minute"), Ok(Duration::from_secs(60)));
        assert_eq!(window("2s"), Ok(Duration::from_secs(2)));
        for text in ["", "5 parsecs", "ms", "-1s"] {
            assert!(duration(text).is_err(), "{text}");
        }
        assert!(window("0s").is_err());
        let two = steps("100:5s, 200:500ms").unwrap();
        assert_eq!((two[0].rate, two[1].seconds), (100.0, 0.5));
        for text in ["", "100", "0:5s", "100:0s", "x:1s"] {
            assert!(steps(text).is_err(), "{text}");
        }
    }

    #[test]
    fn objectives_are_read_as_written() {
        let read = slo("p99<5ms,errors<0.1%, max<=1s").unwrap();
        assert_eq!(
            read.terms,
            [
                Term::Latency(0.99, 5_000_000),
                Term::Errors(0.001),
                Term::Latency(1.0, 1_000_000_000)
            ]
        );
        for text in ["", "p99", "p101<1ms", "errors<2", "q<1ms"] {
            assert!(slo(text).is_err(), "{text}");
        }
    }

    #[test]
    fn calls_have_a_name_a_weight_and_arguments() {
        assert_eq!(call("echo"), Ok(("echo".into(), 1, "{}".into())));
        assert_eq!(
            call("a.b*3 {\"x\": 1}"),
            Ok(("a.b".into(), 3, "{\"x\": 1}".into()))
        );
        for text in ["", "*2", "a*0", "a*b"] {
            assert!(call(text).is_err(), "{text}");
        }
    }
}
