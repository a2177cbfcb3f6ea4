//! Questions to the audit trail: each node reads its own records, and the one that was asked merges them.

use crate::{
    AdminState,
    nodes::{
        fleet::{self, Replies},
        names::{self, Limits},
    },
    people::directory,
};
use ::cluster::wire::Departure;
use daemon_api::{
    caller::Caller,
    error::{AdminError, bad},
};
use daemon_base::{
    audit::read::{Census, Cursor, Question, Trail, merge, when},
    clock,
};
use http::StatusCode;
use jiff::tz::TimeZone;
use proto::admin::{
    AdminCall, Unheard,
    trail::{
        AuditLine, AuditPage, AuditPart, GetAudit, GetAuditPart, GetUsage, SEARCH_GOES_ON, Usage,
    },
};
use proto_ledger::{
    limit::{Identity, Scale},
    time::{parse_rfc3339, rfc3339},
};
use serde_json::{Map, Value};
use std::time::{Duration, Instant};
use tokio::{join, sync::Semaphore, task::spawn_blocking};

/// How long a node reads for one call. Its reply says where to go on.
const READ_TIME: Duration = Duration::from_secs(2);
/// How long other nodes are waited for.
const PATIENCE: Duration = Duration::from_secs(5);

/// Most removed nodes that a reply names.
const DEPARTED_MAX: usize = 20;
/// Readings at once: each takes a thread and some megabytes.
static READERS: Semaphore = Semaphore::const_new(4);

pub(crate) async fn find(
    state: &AdminState,
    caller: &Caller,
    query: GetAudit,
) -> Result<AuditPage, AdminError> {
    let mut query = permitted(caller, query);
    let lookup = directory::replace_name(state, &mut query.person).await;
    let question = Question::new(&query).map_err(bad)?;
    let (now_ms, asked) = (clock::now().unix_ms, GetAuditPart(query));
    let is_following = asked
        .0
        .after
        .as_deref()
        .is_some_and(|after| after != Cursor::START);
    let (own, others, departed) = join!(
        part(state, caller, &asked),
        others(state, caller, &asked, asked.0.local),
        departed(state, asked.0.local || is_following)
    );
    let mut parts = vec![(own_name(state), own?)];
    parts.extend(others.replies);
    if !caller.sees_arguments() {
        parts[1..]
            .iter_mut()
            .for_each(|(_, part)| remove_arguments(part));
    }
    let unsearched = unsearched(&asked.0, &parts);
    let mut page = off_thread(move || {
        let nodes: Vec<String> = parts.iter().map(|(node, _)| node.clone()).collect();
        let merged = merge(&question, parts, now_ms);
        let mut page = merged.page;
        for (at, text) in merged.lines.into_iter().rev() {
            let node = Some(nodes[at].clone());
            match serde_json::from_str(&text) {
                Ok(line) => page.lines.push(AuditLine { node, ..line }),
                Err(_) => page.damaged += 1,
            }
        }
        page
    })
    .await?;
    page.unheard = others.unheard;
    page.is_partial |= !unsearched.is_empty();
    page.remarks.extend(unsearched);
    let is_first = asked.0.before.is_none() && !is_following;
    page.remarks
        .extend(lookup.remark(!page.lines.is_empty() || !is_first));
    let oldest = page
        .lines
        .last()
        .filter(|_| page.older.is_some())
        .and_then(|line| parse_rfc3339(&line.time).ok());
    name_departed(
        departed,
        asked.0.since.as_deref(),
        oldest,
        &mut page.unheard,
        &mut page.remarks,
    );
    page.is_partial |= !page.unheard.is_empty() || page.damaged > 0;
    Ok(page)
}

pub(crate) async fn part(
    state: &AdminState,
    caller: &Caller,
    asked: &GetAuditPart,
) -> Result<AuditPart, AdminError> {
    let question = Question::new(&permitted(caller, asked.0.clone())).map_err(bad)?;
    let reading = read(state, move |trail, node, deadline| {
        trail.part(question, node, deadline)
    });
    let mut part = reading.await?;
    part.has_arguments = caller.sees_arguments();
    if !part.has_arguments {
        remove_arguments(&mut part);
    }
    Ok(part)
}

/// A remark for each node that has kept its arguments out of a search that was to include them.
fn unsearched(query: &GetAudit, parts: &[(String, AuditPart)]) -> Vec<String> {
    let has_words = query.search.iter().any(|words| !words.trim().is_empty());
    if !has_words || query.without_arguments {
        return Vec::new();
    }
    let lacking = parts.iter().filter(|(_, part)| !part.has_arguments);
    let remark = |(node, _): &(String, AuditPart)| {
        format!(
            "the arguments that {node} has recorded were not searched, because it runs an earlier release: search on that node"
        )
    };
    lacking.map(remark).collect()
}

/// Which lines a search finds would tell their arguments.
fn permitted(caller: &Caller, mut query: GetAudit) -> GetAudit {
    query.without_arguments |= query.search.is_some() && !caller.sees_arguments();
    query
}

/// Takes out what `audit_args` has recorded.
fn remove_arguments(part: &mut AuditPart) {
    let lines = part.steps.iter_mut().map(|step| &mut step.text);
    for line in lines.filter(|line| line.contains("\"arguments\"")) {
        let mut fields: Map<String, Value> = serde_json::from_str(line).unwrap_or_default();
        fields.shift_remove("arguments");
        *line = Value::Object(fields).to_string();
    }
}

pub(crate) async fn usage(
    state: &AdminState,
    caller: &Caller,
    mut query: GetUsage,
) -> Result<Usage, AdminError> {
    // A node that asks has looked the name up already.
    let mut name = query.person.take_if(|_| !caller.is_node());
    let lookup = directory::replace_name(state, &mut name).await;
    query.person = name.or(query.person);
    let census = Census::new(&query).map_err(bad)?;
    let (mut totals, view) = (census.totals(), state.views.load());
    let own = read(state, move |trail, node, deadline| {
        let mut usage = trail.usage(&census, node, deadline);
        name_amounts(
            &mut usage,
            &view.as_deref().map(Limits::of).unwrap_or_default(),
        );
        usage
    });
    if query.local {
        totals = Default::default();
        totals.add("", own.await?);
        return Ok(totals.finish(query.limit));
    }
    let asked = GetUsage {
        local: true,
        limit: None,
        ..query.clone()
    };
    let (own, others, departed) = join!(
        own,
        others(state, caller, &asked, false),
        departed(state, false)
    );
    totals.add(&own_name(state), own?);
    let mut usage = off_thread(move || {
        for (node, usage) in others.replies {
            totals.add(&node, usage);
        }
        totals.finish(query.limit)
    })
    .await?;
    usage
        .remarks
        .extend(usage.more.then(|| SEARCH_GOES_ON.into()));
    usage.unheard = others.unheard;
    usage.remarks.extend(lookup.remark(!usage.rows.is_empty()));
    name_departed(
        departed,
        asked.since.as_deref(),
        None,
        &mut usage.unheard,
        &mut usage.remarks,
    );
    usage.is_partial |= !usage.unheard.is_empty();
    Ok(usage)
}

async fn departed(state: &AdminState, is_skipped: bool) -> Vec<Departure> {
    match is_skipped {
        true => Vec::new(),
        // Without a leader some node is not heard either, which makes the answer partial.
        false => state.cluster.departures().await.unwrap_or_default(),
    }
}

/// Names the nodes that have taken records with them. Only a question that names its span is answered partially because of
/// them; any other would be for ever. `oldest_ms` is how far such an answer goes back.
fn name_departed(
    mut departed: Vec<Departure>,
    since: Option<&str>,
    oldest_ms: Option<u64>,
    unheard: &mut Vec<Unheard>,
    remarks: &mut Vec<String>,
) {
    let since_ms = since.and_then(|since| when::parse(since.trim(), &TimeZone::UTC).ok());
    departed.retain(|known| known.may_serve || Some(known.removed_ms) >= since_ms.or(oldest_ms));
    departed.sort_by_key(|known| std::cmp::Reverse(known.removed_ms));
    let more = departed.len().saturating_sub(DEPARTED_MAX);
    remarks.extend((more > 0).then(|| format!("{more} more nodes were removed in this time")));
    for known in departed.into_iter().take(DEPARTED_MAX) {
        let why = format!(
            "it was removed from the cluster at {}, and only its own trail has them",
            rfc3339(known.removed_ms)
        );
        match since_ms {
            Some(_) => unheard.push(Unheard {
                node: known.name,
                why,
            }),
            None => remarks.push(format!("the records of {} are missing: {why}", known.name)),
        }
    }
}

/// Most lines know a limit by its hash alone.
fn name_amounts(usage: &mut Usage, limits: &Limits) {
    for amount in usage.rows.iter_mut().flat_map(|row| &mut row.amounts) {
        let identity = u128::from_str_radix(&amount.identity, 16).ok();
        if let Some(limit) = identity.and_then(|identity| limits.limit(Identity(identity))) {
            amount.counter = Some(limit.label.to_string());
            amount.millionths = limit.scale == Scale::Micro;
        }
    }
}

async fn others<C: AdminCall + Clone>(
    state: &AdminState,
    caller: &Caller,
    request: &C,
    is_local: bool,
) -> Replies<C::Reply> {
    match is_local {
        true => Replies {
            replies: Vec::new(),
            unheard: Vec::new(),
        },
        false => {
            let question = daemon_api::reader::Question::new(caller, request.clone());
            fleet::ask(state, &question, PATIENCE).await
        }
    }
}

fn own_name(state: &AdminState) -> String {
    match state.cluster.name() {
        "" => names::id(state.cluster.node()),
        name => name.to_owned(),
    }
}

/// Hands this node's trail, its id and a deadline to `work`.
async fn read<T: Send + 'static>(
    state: &AdminState,
    work: impl FnOnce(Trail, u64, Instant) -> T + Send + 'static,
) -> Result<T, AdminError> {
    let (audit, node) = (state.audit.clone(), state.cluster.node().0);
    let is_written = audit.flush().await;
    let deadline = clock::instant() + READ_TIME;
    off_thread(move || {
        let mut trail = audit.trail();
        if !is_written {
            trail.note_waiting();
        }
        work(trail, node, deadline)
    })
    .await
}

async fn off_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, AdminError> {
    let permit = READERS.acquire().await;
    let done = spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    let why = "the audit trail could not be read: see the gateway's log";
    done.await
        .map_err(|_| (StatusCode::INTERNAL_SERVER_ERROR, why.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_names_the_nodes_that_kept_their_arguments_back() {
        let part = |has_arguments| AuditPart {
            has_arguments,
            ..AuditPart::default()
        };
        let parts = [("new".into(), part(true)), ("old".into(), part(false))];
        let mut query = GetAudit::default();
        assert!(unsearched(&query, &parts).is_empty());

        query.search = Some("birch".into());
        let remarks = unsearched(&query, &parts);
        assert_eq!(remarks.len(), 1);
        assert!(remarks[0].starts_with("the arguments that old has"));

        query.without_arguments = true;
        assert!(unsearched(&query, &parts).is_empty());
    }
}
