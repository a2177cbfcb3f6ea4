//! Asks an outside scanner about texts (docs/src/scanners.md).
//!
//! [`ask`] is the one way in. `litellm` and `nemo` write the questions and read the answers of the
//! two APIs. `checks` finds a scanner that answers without reading, and `verdicts` spares it from
//! reading an event twice.

mod checks;
mod event_failures;
mod litellm;
mod nemo;
mod verdicts;

pub use checks::{ScannerChecks, check};
pub use event_failures::{EventFailures, EventStanding};
pub use verdicts::{EventVerdicts, QuestionHash};

use super::deciders::{complaint, request_to};
use bytes::Bytes;
use daemon_base::{
    bounds::Bounds,
    net::http_client::{HttpClient, HttpErrorKind},
    view::{Scanner, ScannerApi, without_credentials},
};
use futures_util::future::LocalBoxFuture;
use http::StatusCode;
use tokio::{
    runtime::{Builder, LocalOptions},
    sync::{Semaphore, SemaphorePermit},
    time::timeout,
};

/// An answer may repeat the text with an escape for each letter, and a rewrite may be longer.
const ANSWER_FACTOR: usize = 4;
const ANSWER_BYTES_SPARE: usize = 64 << 10;
const FAR_TOO_LONG: NoVerdict =
    NoVerdict::Unusable("sent an answer that is incomplete or far too long");

/// A text that any working scanner has a verdict about.
pub const HARMLESS: &str = "The build is green.";
/// The memory for the texts of all scans on a node. It is apart from the budget of replies, since
/// replies that fill that budget would otherwise wait for each other.
const ROOM_BYTES: usize = 64 << 20;
/// A scan keeps about so many copies of its texts: old and new ones, the question and the answer.
const COPIES: usize = 4;

/// Lets scans take turns when their texts would need too much memory together.
pub struct ScanRoom(Semaphore);

impl Default for ScanRoom {
    fn default() -> Self {
        Self(Semaphore::new(ROOM_BYTES))
    }
}

impl ScanRoom {
    /// Waits for room, at most for the scanner's timeout. A scan that needs all of it runs alone.
    pub async fn take(&self, scanner: &Scanner, json_bytes: usize) -> Option<SemaphorePermit<'_>> {
        let bytes = (COPIES * json_bytes.min(scanner.text_bytes_max)).min(ROOM_BYTES);
        let taken = timeout(scanner.timeout, self.0.acquire_many(bytes as u32)).await;
        taken.ok()?.ok()
    }
}

/// What a scanner has said about texts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Pass,
    /// All texts in their order, as the scanner wants them.
    Rewrite(Vec<String>),
    Block,
}

/// Why there is no verdict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoVerdict {
    /// With the reason, which may name an address.
    Unreachable(String),
    Late,
    /// With the body, which may quote the texts.
    Rejected(StatusCode, Bytes),
    Unusable(&'static str),
    /// It has failed its check in this way, so it is not asked.
    NotReading(&'static str),
}

impl NoVerdict {
    /// Whether the text may be the cause. A scanner that says it is overloaded has not read it, but
    /// one whose connection breaks may have crashed on it.
    pub fn may_concern_text(&self) -> bool {
        match self {
            Self::Rejected(status, _) => !matches!(status.as_u16(), 429 | 503),
            Self::Unreachable(_) | Self::Late | Self::Unusable(_) => true,
            Self::NotReading(_) => false,
        }
    }

    /// Whether the scanner's detector may have been down before this, so that its earlier verdicts
    /// are in doubt. A scanner that is only slow or rationed has been reading.
    pub fn casts_doubt(&self) -> bool {
        matches!(self, Self::Unreachable(_) | Self::NotReading(_))
    }

    /// The end of a sentence about the scanner, which an agent may read.
    pub fn for_agent(&self) -> String {
        match self {
            Self::Unreachable(_) => "cannot be reached".to_owned(),
            Self::Late => "did not answer in time".to_owned(),
            Self::Rejected(status, _) => format!("answered {status}"),
            Self::Unusable(why) => (*why).to_owned(),
            Self::NotReading(_) => "is not reading".to_owned(),
        }
    }

    /// A sentence for `status` and the log, which never get the texts.
    pub fn for_operator(&self) -> String {
        let why = self.for_agent();
        match self {
            Self::Unreachable(detail) => format!("it {why}: {detail}"),
            Self::Late => format!("it {why}: raise its `timeout` if long texts take longer"),
            Self::Rejected(..) => format!("it {why}; `tollgate check --live` shows its reason"),
            Self::Unusable(_) => format!("it {why}"),
            Self::NotReading(sign) => {
                format!("it {why}, since it {sign}: look at its detector and its configuration")
            }
        }
    }

    /// The same with the scanner's own words, for a question whose text is no secret.
    pub fn in_full(&self, scanner: &Scanner) -> String {
        match self {
            Self::Rejected(status, body) => {
                // A scanner may quote the key that it rejects, without a word such as `Bearer`.
                let values = scanner.target.headers.iter().map(|(_, value)| value);
                let keys =
                    values.filter_map(|value| value.to_str().ok()?.split_whitespace().last());
                let keys: Vec<Box<str>> = keys.map(Box::from).collect();
                let words = without_credentials(&String::from_utf8_lossy(body), &keys, None);
                format!("it answered {status}{}", complaint(words.as_bytes()))
            }
            Self::Unreachable(_) | Self::Late | Self::Unusable(_) | Self::NotReading(_) => {
                self.for_operator()
            }
        }
    }
}

pub async fn ask(
    scanner: &Scanner,
    texts: &[String],
    client: &HttpClient,
    bounds: &Bounds,
) -> Result<Verdict, NoVerdict> {
    let asking = Asking {
        scanner,
        client,
        bounds,
    };
    let verdict = async {
        match scanner.api {
            ScannerApi::Nemo => asking.nemo(texts).await,
            ScannerApi::Litellm => {
                let answer = asking.post(litellm::question(texts)).await?;
                litellm::read(&answer, texts)
            }
        }
    };
    let verdict = timeout(scanner.timeout, verdict).await;
    verdict.unwrap_or(Err(NoVerdict::Late))
}

/// Checks a scanner and asks it about a harmless sentence, for a command of the command line.
pub fn probe(scanner: &Scanner, bounds: &Bounds) -> std::io::Result<Result<Verdict, NoVerdict>> {
    let runtime = Builder::new_current_thread()
        .enable_all()
        .build_local(LocalOptions::default())?;
    let texts = [HARMLESS.to_owned()];
    let client = HttpClient::default();
    Ok(runtime.block_on(async {
        check(scanner, &client, bounds).await?;
        ask(scanner, &texts, &client, bounds).await
    }))
}

struct Asking<'a> {
    scanner: &'a Scanner,
    client: &'a HttpClient,
    bounds: &'a Bounds,
}

impl Asking<'_> {
    /// NeMo checks one text in each request, and takes tens of milliseconds for the shortest, so
    /// the texts are joined. If a rewrite has swallowed a border, each half is asked about alone.
    fn nemo<'a>(&'a self, texts: &'a [String]) -> LocalBoxFuture<'a, Result<Verdict, NoVerdict>> {
        Box::pin(async move {
            let question = nemo::question(self.scanner.config_id.as_deref(), texts);
            if let Some(verdict) = nemo::read(&self.post(question).await?, texts)? {
                return Ok(verdict);
            }
            let mut rewritten = Vec::new();
            for half in texts.chunks(texts.len().div_ceil(2)) {
                match self.nemo(half).await? {
                    Verdict::Pass => rewritten.extend_from_slice(half),
                    Verdict::Rewrite(new) => rewritten.extend(new),
                    Verdict::Block => return Ok(Verdict::Block),
                }
                // Each answer has its own spare bytes, which must not add up.
                if bytes_of(&rewritten) > ANSWER_FACTOR * bytes_of(texts) + ANSWER_BYTES_SPARE {
                    return Err(FAR_TOO_LONG);
                }
            }
            Ok(Verdict::of_rewrite(texts, rewritten))
        })
    }

    async fn post(&self, question: String) -> Result<Bytes, NoVerdict> {
        let Scanner {
            target, timeout, ..
        } = self.scanner;
        let answer_bytes_max = ANSWER_FACTOR * question.len() + ANSWER_BYTES_SPARE;
        let mut post = request_to(target, question.into(), *timeout);
        post.reply_bytes_max = answer_bytes_max;
        let reply = post.send(self.client, self.bounds).await;
        let reply = reply.map_err(|error| {
            if error.kind == HttpErrorKind::Timeout {
                NoVerdict::Late
            } else {
                NoVerdict::Unreachable(error.detail)
            }
        })?;
        if reply.status != StatusCode::OK {
            return Err(NoVerdict::Rejected(
                reply.status,
                reply.body.unwrap_or_default(),
            ));
        }
        reply.body.or(Err(FAR_TOO_LONG))
    }
}

impl Verdict {
    fn of_rewrite(texts: &[String], rewritten: Vec<String>) -> Self {
        if texts == rewritten {
            Self::Pass
        } else {
            Self::Rewrite(rewritten)
        }
    }
}

pub fn bytes_of(texts: &[String]) -> usize {
    texts.iter().map(String::len).sum()
}

/// Reads an answer that must be a JSON object. serde would also take a list for one.
fn object<T: serde::de::DeserializeOwned>(answer: &[u8]) -> Option<T> {
    answer.trim_ascii_start().strip_prefix(b"{")?;
    serde_json::from_slice(answer).ok()
}
