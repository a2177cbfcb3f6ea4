//! The last answers of the audit trail, from which a page that refreshes itself goes on.
//!
//! A search for rare lines reads the whole trail. A refresh only asks for the lines that were written since the last answer.

use super::{Failure, Visit};
use daemon_api::reader::Question;
use daemon_base::{audit::read::when, clock, lock};
use jiff::tz::TimeZone;
use proto::admin::trail::{AuditPage, GetAudit, GetUsage, Usage};
use proto_ledger::time::parse_rfc3339;
use std::{
    collections::VecDeque,
    sync::Mutex,
    time::{Duration, Instant},
};

const ANSWERS_MAX: usize = 64;
/// For how long a refresh shows the same counts.
const COUNTS_LIFE: Duration = Duration::from_secs(60);

/// Answers by their questions, the latest last. Readers with the same right share them.
struct Answers<C, T>(Mutex<VecDeque<(Question<C>, T)>>);

impl<C, T> Default for Answers<C, T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<C: PartialEq, T: Clone> Answers<C, T> {
    fn get(&self, question: &Question<C>) -> Option<T> {
        lock(&self.0)
            .iter()
            .find(|(known, _)| known == question)
            .map(|(_, answer)| answer.clone())
    }

    fn keep(&self, question: Question<C>, answer: T) {
        let mut answers = lock(&self.0);
        answers.retain(|(known, _)| *known != question);
        if answers.len() == ANSWERS_MAX {
            answers.pop_front();
        }
        answers.push_back((question, answer));
    }
}

#[derive(Default)]
pub(super) struct FollowedTrail {
    pages: Answers<GetAudit, AuditPage>,
    counts: Answers<GetUsage, (Instant, Usage)>,
}

pub(super) async fn lines(visit: &Visit, request: GetAudit) -> Result<AuditPage, Failure> {
    let pages = &visit.console.trail.pages;
    let question = Question::new(&visit.caller, request.clone());
    let mut page = None;
    if let Some(known) = pages
        .get(&question)
        .filter(|_| visit.is_refresh && request.before.is_none())
    {
        let since = visit
            .call(GetAudit {
                after: known.newer.clone(),
                ..request.clone()
            })
            .await?;
        page = continued(known, since, &request);
    }
    let page = match page {
        Some(page) => page,
        None => visit.call(request).await?,
    };
    pages.keep(question, page.clone());
    Ok(page)
}

/// `None`: the page must be searched again, because it is over-full or other nodes answer now.
fn continued(mut known: AuditPage, since: AuditPage, request: &GetAudit) -> Option<AuditPage> {
    let nodes = |page: &AuditPage| {
        std::collections::BTreeSet::from_iter(page.reach.iter().map(|reach| reach.node.clone()))
    };
    if since.more || nodes(&since) != nodes(&known) {
        return None;
    }
    known.newer = since.newer;
    known.lines.splice(..0, since.lines);
    known.lines.sort_by(|one, other| other.time.cmp(&one.time));
    let since_ms = request
        .since
        .as_deref()
        .and_then(|since| when::parse(since, &TimeZone::UTC).ok());
    known
        .lines
        .retain(|line| parse_rfc3339(&line.time).ok() >= since_ms);
    (known.lines.len() <= request.limit? as usize).then_some(known)
}

pub(super) async fn counts(visit: &Visit, request: GetUsage) -> Result<Usage, Failure> {
    let counts = &visit.console.trail.counts;
    let question = Question::new(&visit.caller, request.clone());
    if let Some((_, usage)) = counts
        .get(&question)
        .filter(|(at, _)| visit.is_refresh && clock::since(*at) < COUNTS_LIFE)
    {
        return Ok(usage);
    }
    let usage = visit.call(request).await?;
    counts.keep(question, (clock::instant(), usage.clone()));
    Ok(usage)
}
