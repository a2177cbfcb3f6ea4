//! What people write on a command line: durations, steps, calls.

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
