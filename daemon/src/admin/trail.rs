//! Questions to the audit trail: each node reads its own records, and the one that was asked merges them.

use super::{
    AdminState,
    error::{AdminError, bad},
    fleet::{self, Replies},
    guard::Caller,
    names::{self, Limits},
};
use crate::{
    audit::read::{Census, Question, Trail, merge},
    clock,
};
use http::StatusCode;
use proto::{
    admin::{
        AdminCall,
        trail::{
            AuditLine, AuditPage, AuditPart, GetAudit, GetAuditPart, GetUsage, SEARCH_GOES_ON,
            Usage,
        },
    },
    limit::{Identity, Scale},
};
use std::time::{Duration, Instant};
use tokio::{join, sync::Semaphore, task::spawn_blocking};

/// How long a node reads for one call. Its reply says where to go on.
const READ_TIME: Duration = Duration::from_secs(2);
/// How long other nodes are waited for.
const PATIENCE: Duration = Duration::from_secs(5);

/// Readings at once: each takes a thread and some megabytes.
static READERS: Semaphore = Semaphore::const_new(4);

pub(super) async fn find(
    state: &AdminState,
    _: &Caller,
    query: GetAudit,
) -> Result<AuditPage, AdminError> {
    let question = Question::new(&query).map_err(bad)?;
    let (now_ms, asked) = (clock::now().unix_ms, GetAuditPart(query));
    let (own, others) = join!(part(state, &asked), others(state, &asked, asked.0.local));
    let mut parts = vec![(own_name(state), own?)];
    parts.extend(others.replies);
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
    page.is_partial |= !others.unheard.is_empty();
    page.unheard = others.unheard;
    Ok(page)
}

pub(super) async fn part(
    state: &AdminState,
    asked: &GetAuditPart,
) -> Result<AuditPart, AdminError> {
    let question = Question::new(&asked.0).map_err(bad)?;
    read(state, move |trail, node, deadline| {
        trail.part(question, node, deadline)
    })
    .await
}

pub(super) async fn usage(
    state: &AdminState,
    _: &Caller,
    query: GetUsage,
) -> Result<Usage, AdminError> {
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
    let (own, others) = join!(own, others(state, &asked, false));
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
    usage.is_partial |= !others.unheard.is_empty();
    usage.unheard = others.unheard;
    Ok(usage)
}

/// Lines know a limit by its hash alone.
fn name_amounts(usage: &mut Usage, limits: &Limits) {
    for amount in usage.rows.iter_mut().flat_map(|row| &mut row.amounts) {
        let identity = u128::from_str_radix(&amount.identity, 16).ok();
        if let Some(limit) = identity.and_then(|identity| limits.limit(Identity(identity))) {
            amount.counter = Some(limit.label.to_string());
            amount.millionths = limit.scale == Scale::Micro;
        }
    }
}

async fn others<C: AdminCall>(
    state: &AdminState,
    request: &C,
    is_local: bool,
) -> Replies<C::Reply> {
    match is_local {
        true => Replies {
            replies: Vec::new(),
            unheard: Vec::new(),
        },
        false => fleet::ask(state, request, PATIENCE).await,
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
    let (source, node) = (state.audit.source(), state.cluster.node().0);
    let deadline = Instant::now() + READ_TIME;
    off_thread(move || work(source.open(), node, deadline)).await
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
