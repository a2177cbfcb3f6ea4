//! The three pipes of a child: lines in, lines out, and its messages on stderr.

use super::Counters;
use crate::servers::upstream::duplex::{Outgoing, Router, message};
use bytes::Bytes;
use daemon_base::{clock, metrics::Metrics, turns::ReadPace};
use proto::scan::{self, lines::LineSplitter};
use proto_ledger::id::ServerName;
use std::{
    cmp::Reverse,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::mpsc,
};

const LOG: &str = "daemon::upstream::stdio::pipes";

/// Why a child takes no more lines.
#[derive(Debug)]
pub enum WriteError {
    /// It has closed its stdin, or is gone.
    Broken(std::io::Error),
    /// It read nothing for this long.
    Stalled(Duration),
}

impl std::fmt::Display for WriteError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            WriteError::Broken(error) => write!(f, "it takes no input: {error}"),
            WriteError::Stalled(stall) => write!(f, "it read none of its input for {stall:?}"),
        }
    }
}

/// Writes the queued lines until the queue is closed.
pub async fn write(
    mut pipe: impl AsyncWrite + Unpin,
    mut lines: mpsc::Receiver<Arc<Outgoing>>,
    stall: Duration,
) -> Result<(), WriteError> {
    while let Some(line) = lines.recv().await {
        let Some(whole) = line.begin() else {
            continue;
        };
        let mut rest = &*whole;
        while !rest.is_empty() {
            let untouched = rest.len() == whole.len();
            let error = match tokio::time::timeout(stall, pipe.write(rest)).await {
                Ok(Ok(written)) if written > 0 => {
                    rest = rest.get(written..).unwrap_or_default();
                    continue;
                }
                Ok(Ok(_)) => WriteError::Broken(std::io::ErrorKind::WriteZero.into()),
                Ok(Err(error)) => WriteError::Broken(error),
                Err(_) => WriteError::Stalled(stall),
            };
            if untouched {
                line.not_written();
            }
            return Err(error);
        }
    }
    Ok(())
}

/// Who a child is, for what is logged and counted about it.
#[derive(Clone)]
pub struct Source {
    pub server: ServerName,
    pub pid: u32,
    pub counters: Arc<Counters>,
    pub metrics: Arc<Metrics>,
    /// See [`secrets`].
    pub secrets: Arc<[String]>,
}

impl Source {
    /// A bounded, printable excerpt of a line without secrets.
    pub fn excerpt(&self, line: &[u8], bytes_max: usize) -> String {
        let cut = line.len() > bytes_max;
        let mut text = String::from_utf8_lossy(line.get(..bytes_max).unwrap_or(line)).into_owned();
        for secret in &*self.secrets {
            // The cut may have left only the start of a secret at the very end.
            text = text.replace(secret.as_str(), "***");
            if cut && let Some(start) = tail_of(&text, secret) {
                text.truncate(start);
            }
        }
        for place in proto::mask::secrets_in(&text).into_iter().rev() {
            text.replace_range(place, "***");
        }
        let mut text: String = text
            .chars()
            .map(|c| {
                if proto::printable::is_active(c) && c != '\t' {
                    '\u{fffd}'
                } else {
                    c
                }
            })
            .collect();
        if cut {
            text.push('…');
        }
        text
    }
}

/// What is never logged of a child's credentials, the longest first: each of their lines and words.
/// Output is logged line by line, so a private key never appears whole, and a token may appear
/// without the `Bearer` before it.
pub fn secrets<'v>(values: impl Iterator<Item = &'v str>) -> Arc<[String]> {
    let parts = values.flat_map(|value| value.lines().chain(value.split_whitespace()));
    let mut secrets = Vec::from_iter(parts.filter(|part| part.len() >= SECRET_BYTES_MIN));
    secrets.sort_unstable_by_key(|secret| (Reverse(secret.len()), *secret));
    secrets.dedup();
    secrets.into_iter().map(str::to_owned).collect()
}

/// Where a text that was cut off ends in the beginning of `secret`.
fn tail_of(text: &str, secret: &str) -> Option<usize> {
    let last = text.trim_end_matches('\u{fffd}');
    secret
        .char_indices()
        .map(|(at, c)| at + c.len_utf8())
        .rev()
        .filter_map(|length| secret.get(..length))
        .find_map(|head| last.strip_suffix(head))
        .map(str::len)
}

/// Reads the child's messages until its stdout ends.
pub async fn read(
    mut pipe: impl AsyncRead + Unpin,
    router: Arc<Router>,
    source: Source,
    line_bytes_max: usize,
    bounds: scan::Bounds,
) {
    let mut lines = LineSplitter::new(line_bytes_max);
    let mut rate = Rate::default();
    let mut buffer = vec![0; READ_BYTES];
    let mut whole = Vec::new();
    let mut pace = ReadPace::default();
    let mut skip = |reason: &str, line: &[u8]| {
        source.counters.skipped.fetch_add(1, Ordering::Relaxed);
        source.metrics.stdio_skipped(&source.server, 1);
        if let Some(unsaid) = rate.allow(SKIPPED_LOGGED_SECOND, clock::instant()) {
            let line = source.excerpt(line, EXCERPT_BYTES);
            tracing::warn!(
                target: LOG,
                server = %source.server, pid = source.pid, reason, line, unsaid,
                "skipped a line of a server's stdout that is no JSON-RPC message"
            );
        }
    };
    while let Some(got) = chunk(&mut pipe, &mut buffer).await {
        let split = lines.push(got, |line| whole.push(one_line(line)));
        for line in whole.drain(..) {
            if let Err(reason) = message::receive(&router, line.clone(), &bounds).await {
                skip(&reason, &line);
            }
        }
        let reason = "longer than `reply_bytes`";
        if let Err(line) = split {
            // Its id may come last, and the line may never end.
            if line.object {
                router.refuse_only(reason);
            }
            skip(reason, b"");
        }
        if let Some(ends) = lines.take_dropped_ends() {
            router.refuse_named(&ends, reason);
        }
        router.memory.room().await;
        pace.count(got.len()).await;
    }
}

/// The next bytes of a pipe; `None` at its end, however it comes.
async fn chunk<'a>(pipe: &mut (impl AsyncRead + Unpin), buffer: &'a mut [u8]) -> Option<&'a [u8]> {
    match pipe.read(buffer).await {
        Ok(0) | Err(_) => None,
        Ok(got) => buffer.get(..got),
    }
}

/// A line's own bytes. A CR within it would end an event's line; the scanner lets it pass only as white space between
/// tokens, so a space in its place changes no meaning.
pub fn one_line(line: &[u8]) -> Bytes {
    line.iter()
        .map(|&byte| if byte == b'\r' { b' ' } else { byte })
        .collect()
}

/// Logs the child's stderr until it ends. What comes before its first answer is also kept for admins; later lines may be about calls.
pub async fn log(mut pipe: impl AsyncRead + Unpin, router: Arc<Router>, source: Source) {
    let startup_output = &source.counters.startup_output;
    let mut lines = LineSplitter::new(STDERR_LINE_BYTES);
    let mut rate = Rate::default();
    let mut buffer = vec![0; STDERR_LINE_BYTES];
    let mut last_unsaid = None;
    let mut pace = ReadPace::default();
    let mut say = |line: String| {
        if !router.answered.load(Ordering::Relaxed) {
            startup_output.push(source.pid, &line);
        }
        last_unsaid = match rate.allow(STDERR_LOGGED_SECOND, clock::instant()) {
            Some(unsaid) => {
                log_line(&source, &line, unsaid);
                None
            }
            None => Some(line),
        };
    };
    while let Some(got) = chunk(&mut pipe, &mut buffer).await {
        let split = lines.push(got, |line| say(source.excerpt(line, STDERR_LINE_BYTES)));
        if split.is_err() {
            say(format!("(a line longer than {STDERR_LINE_BYTES} bytes)"));
        }
        pace.count(got.len()).await;
    }
    // The last words of a process that dies have often no line end.
    if !lines.rest().is_empty() {
        say(source.excerpt(lines.rest(), STDERR_LINE_BYTES));
    }
    // However much came before it, the last line is likely to be the reason for the end.
    if let Some(line) = last_unsaid {
        log_line(&source, &line, rate.unsaid - 1);
    }
    startup_output.end(source.pid);
}

fn log_line(source: &Source, line: &str, unsaid: u64) {
    tracing::info!(target: LOG, server = %source.server, pid = source.pid, line, unsaid, "stderr");
}

/// Values shorter than this are too common to be taken out of the log, and too short to be secrets.
const SECRET_BYTES_MIN: usize = 8;
const READ_BYTES: usize = 64 << 10;
const EXCERPT_BYTES: usize = 200;
/// Skipped lines of one process that are logged in a second; the rest is a number.
const SKIPPED_LOGGED_SECOND: u32 = 5;
/// The longest line of stderr that is logged.
const STDERR_LINE_BYTES: usize = 4 << 10;
/// Lines of stderr of one process that are logged in a second; the rest is a number.
const STDERR_LOGGED_SECOND: u32 = 50;

/// So many log lines a second, and how many were left out since.
#[derive(Default)]
struct Rate {
    since: Option<Instant>,
    used: u32,
    unsaid: u64,
}

impl Rate {
    /// `Some(lines left out before this one)` when this one may be logged.
    fn allow(&mut self, max: u32, now: Instant) -> Option<u64> {
        let fresh = |since: Instant| now.saturating_duration_since(since) < Duration::from_secs(1);
        if !self.since.is_some_and(fresh) {
            self.since = Some(now);
            self.used = 0;
        }
        if self.used < max {
            self.used += 1;
            return Some(std::mem::take(&mut self.unsaid));
        }
        self.unsaid += 1;
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(secrets: &[&str]) -> Source {
        Source {
            server: ServerName::new("s"),
            pid: 1,
            counters: Arc::default(),
            metrics: Metrics::new(),
            secrets: secrets.iter().map(|&s| s.to_owned()).collect(),
        }
    }

    #[test]
    fn an_excerpt_shows_neither_secrets_nor_control_characters_nor_too_much() {
        let source = source(&["s3cret-token"]);
        for (line, bytes_max, shown) in [
            ("plain", 100, "plain"),
            ("key=s3cret-token!", 100, "key=***!"),
            ("a\x1b[31mred\0", 100, "a\u{fffd}[31mred\u{fffd}"),
            ("0123456789", 4, "0123…"),
            ("key=s3cret-token", 10, "key=…"),
            ("é", 1, "\u{fffd}…"),
        ] {
            assert_eq!(source.excerpt(line.as_bytes(), bytes_max), shown);
        }
    }

    #[test]
    fn no_line_of_a_key_is_shown_nor_a_token_without_its_scheme() {
        let env = [
            "BEGIN\r\nfirst-half\r\nsecond-half\r\n",
            "Bearer s3cret-token",
        ];
        let source = Source {
            secrets: secrets(env.into_iter()),
            ..source(&[])
        };
        for line in [
            "first-half",
            "second-half",
            "s3cret-token",
            "Bearer s3cret-token",
        ] {
            assert_eq!(source.excerpt(line.as_bytes(), 100), "***");
        }
        let line = b"connecting to postgres://app:s3same-open@db/orders";
        assert_eq!(
            source.excerpt(line, 100),
            "connecting to postgres://app:***@db/orders"
        );
    }

    #[test]
    fn a_rate_says_how_much_it_left_unsaid() {
        let mut rate = Rate::default();
        let now = clock::instant();
        let said: Vec<_> = (0..4).map(|_| rate.allow(2, now)).collect();
        assert_eq!(said, [Some(0), Some(0), None, None]);
        assert_eq!(rate.allow(2, now + Duration::from_secs(1)), Some(2));
    }
}
