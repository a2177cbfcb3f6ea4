//! Warns of budgets that run out: in a gauge, in `tollgate status`, and by webhooks.
//!
//! Every node [notes] in the ledger which budgets its files have, and that one has denied a call.
//! Voters read how much of each is gone, and the leader tells the webhooks and notes that too, so
//! that its successor repeats only what was in flight.

mod notes;

pub use notes::warn_anew;

use super::approvals::{post, slack_text, webhook_number};
use crate::state::{limiter::ReserveError, peers::Peers};
use cluster::handle::{Error, Handle};
use daemon_base::{
    clock, lock,
    metrics::{BudgetUse, Metrics},
    view::{ActiveView, DefinedIn, View, Webhook, WebhookEvent, WebhookFormat},
};
use notes::{BudgetWindow, DENIED, Notes, WatchedBudget};
use proto::policy::{BUDGET_RULE, Code};
use proto_ledger::{
    command::Role,
    limit::{Charge, Scale, Scope, ledger::Counters},
    time::rfc3339,
};
use serde_json::json;
use std::{
    collections::{BTreeSet, HashMap},
    sync::Mutex,
    time::{Duration, Instant},
};

const LOG: &str = "daemon::budgets";

const LOOK_PAUSE: Duration = Duration::from_secs(5);
/// A webhook that has failed is left alone for this long.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

/// The keys of the notes that this node has yet to write.
#[derive(Default)]
pub struct BudgetWatch(Mutex<BTreeSet<String>>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Warning {
    NearlySpent,
    Denied,
    /// A call was too dear for a budget of which much is left. The budget's end gets its own
    /// warning.
    DeniedEarly,
}

impl Warning {
    /// Its name in notes and ids.
    fn name(self) -> &'static str {
        match self {
            Self::NearlySpent => "nearly_spent",
            Self::Denied => DENIED,
            Self::DeniedEarly => "denied_early",
        }
    }
}

impl BudgetWatch {
    /// Notes a refusal of quota, if it is by the budget of a whole grant.
    #[cold]
    pub(crate) fn note_refusal(&self, refused: &ReserveError, charges: &[Charge<'_>]) {
        if let Some(Charge { limit, .. }) = charges.get(refused.index)
            && (refused.code, &*limit.rule, limit.scope) == (Code::Limit, BUDGET_RULE, Scope::All)
        {
            lock(&self.0).insert(BudgetWindow::of(limit, clock::now().unix_ms).key(DENIED));
        }
    }

    /// Runs until it is dropped.
    pub async fn run(&self, views: &ActiveView, peers: &Peers, metrics: &Metrics) {
        let cluster = peers.handle();
        let mut failures = HashMap::new();
        // The view whose budgets were noted last, and until when those notes last.
        let mut noted = (0, 0);
        loop {
            clock::beat(LOOK_PAUSE).await;
            let Some(view) = views.load() else { continue };
            let now_ms = cluster.ledger_ms(clock::now());
            if peers.are_possible() && (noted.0 != view.revision || noted.1 <= now_ms) {
                let budgets = of_files(&view, now_ms);
                let ends_ms = budgets.iter().map(|budget| budget.window.end_ms);
                noted = (view.revision, ends_ms.min().unwrap_or(u64::MAX));
                lock(&self.0).extend(budgets.iter().map(WatchedBudget::key));
            }
            let unwritten = std::mem::take(&mut *lock(&self.0));
            if write(cluster, &unwritten).await.is_err() {
                lock(&self.0).extend(unwritten);
            }
            if cluster.role() != Role::Voter {
                continue;
            }
            let mut watched: BTreeSet<_> = (view.budgets())
                .filter_map(|budget| WatchedBudget::of(budget, now_ms))
                .collect();
            let leads = cluster.local().leader == Some(cluster.node());
            // The notes are read first. A counter from before a reset would use up the new
            // warnings.
            let notes = if leads && (peers.are_possible() || !watched.is_empty()) {
                Notes::read(cluster).await.ok()
            } else {
                None
            };
            if let Some(notes) = &notes {
                add_noted(&mut watched, notes, cluster, now_ms).await;
            }
            // The ledger still has the budget of a grant that has expired.
            watched.retain(|budget| {
                let mut grants = view.grants.named(&budget.grant);
                grants.all(|grant| grant.former || grant.lives(now_ms))
            });
            let mut used = Vec::new();
            for budget in &watched {
                used.extend(
                    use_of(cluster, budget)
                        .await
                        .map(|spent| (budget.window, spent)),
                );
            }
            metrics.set_budgets(used.iter().map(|(_, used)| used.clone()).collect());
            if let Some(notes) = notes {
                let teller = Teller {
                    view: &view,
                    notes,
                    failures: &mut failures,
                };
                // What fails is still due at the next look.
                let _ = teller.tell_all(&used, now_ms).await;
            }
        }
    }
}

fn of_files(view: &View, now_ms: u64) -> Vec<WatchedBudget> {
    let grants = view
        .grants
        .samples()
        .into_iter()
        .filter(|grant| grant.origin == DefinedIn::File && !grant.revoked);
    let budgets = grants.filter_map(|grant| grant.servers.values().next()?.budget.as_ref());
    budgets
        .filter_map(|budget| WatchedBudget::of(budget, now_ms))
        .collect()
}

/// Adds the budgets that only other nodes have. A note outlasts a change of its file, so the ledger
/// says whether its budget is still there, and how large it is.
async fn add_noted(
    watched: &mut BTreeSet<WatchedBudget>,
    notes: &Notes<'_>,
    cluster: &Handle,
    now_ms: u64,
) {
    let mut counters: BTreeSet<_> = watched.iter().map(|budget| budget.counter).collect();
    for mut budget in notes.budgets() {
        if budget.window.end_ms > now_ms
            && counters.insert(budget.counter)
            && let Some(max) = cluster.applied_max(budget.window.identity).await
        {
            budget.window.max = max;
            watched.insert(budget);
        }
    }
}

async fn write(cluster: &Handle, keys: &BTreeSet<String>) -> Result<(), Error> {
    if keys.is_empty() {
        return Ok(());
    }
    let mut notes = Notes::read(cluster).await?;
    for key in keys {
        notes.add(key).await?;
    }
    Ok(())
}

/// Reads this voter's own copy of the ledger. What nodes have only leased does not count.
async fn use_of(cluster: &Handle, budget: &WatchedBudget) -> Option<BudgetUse> {
    let query = Counters {
        key: Some(budget.counter),
        most: 1,
        ..Counters::default()
    };
    let (rows, _) = cluster.applied_counters(query).await?;
    let gone = rows.first().map_or(0, |row| row.spent() + row.lost);
    let BudgetWindow { max, end_ms, .. } = budget.window;
    Some(BudgetUse {
        grant: budget.grant.clone(),
        spent: u64::try_from(gone).unwrap_or(u64::MAX).min(max),
        max,
        end_ms,
    })
}

/// The leader's part of one look at all budgets.
struct Teller<'a> {
    view: &'a View,
    notes: Notes<'a>,
    /// When each webhook has last failed.
    failures: &'a mut HashMap<u64, Instant>,
}

impl Teller<'_> {
    async fn tell_all(
        mut self,
        all: &[(BudgetWindow, BudgetUse)],
        now_ms: u64,
    ) -> Result<(), Error> {
        for (window, used) in all {
            let denial = window.key(DENIED);
            if used.is_nearly_spent() {
                self.tell(window, used, Warning::NearlySpent).await?;
                if self.notes.has(&denial) {
                    self.tell(window, used, Warning::Denied).await?;
                }
            } else if self.notes.has(&denial)
                && self.tell(window, used, Warning::DeniedEarly).await?
            {
                self.notes.remove(&denial).await?;
            }
        }
        let has_ended = |window: &BudgetWindow, _: &str| window.end_ms <= now_ms;
        self.notes.remove_all(has_ended).await.map(drop)
    }

    /// Returns whether every webhook has been told.
    async fn tell(
        &mut self,
        window: &BudgetWindow,
        used: &BudgetUse,
        warning: Warning,
    ) -> Result<bool, Error> {
        let (view, name) = (self.view, warning.name());
        let mut are_all_told = true;
        let webhooks = view.approvals.webhooks.iter();
        for webhook in webhooks.filter(|webhook| webhook.events.contains(&WebhookEvent::Budgets)) {
            let number = webhook_number(webhook);
            let key = window.key(&format!("{name}/{number:x}"));
            if self.notes.has(&key) {
                continue;
            }
            if self
                .failures
                .get(&number)
                .is_some_and(|at| clock::since(*at) < RETRY_PAUSE)
            {
                are_all_told = false;
                continue;
            }
            // A full stop separates the id from the rest of what is signed.
            let grant = used.grant.replace('.', "~");
            let mut id = format!("budget_{grant}_{}_{}_{name}", used.end_ms / 1_000, used.max);
            id.extend(
                self.notes
                    .reset_of(window)
                    .into_iter()
                    .flat_map(|time| ["_", time]),
            );
            match post(
                webhook,
                view,
                &id,
                message(webhook, view, used, warning, &id),
            )
            .await
            {
                Ok(()) => self.notes.add(&key).await?,
                Err(why) => {
                    let host = &webhook.target.host;
                    tracing::warn!(target: LOG, grant = &*used.grant, host, why, "a webhook was not told of a budget; it is tried again");
                    self.failures.insert(number, clock::instant());
                    are_all_told = false;
                }
            }
        }
        Ok(are_all_told)
    }
}

fn message(webhook: &Webhook, view: &View, used: &BudgetUse, warning: Warning, id: &str) -> String {
    let event = match warning {
        Warning::NearlySpent => warning.name(),
        Warning::Denied | Warning::DeniedEarly => DENIED,
    };
    let dashboard = view.approvals.dashboard.as_deref();
    let message = match webhook.format {
        WebhookFormat::Standard => json!({
            "type": format!("budget.{event}"),
            "timestamp": rfc3339(clock::now().unix_ms),
            "data": {
                "id": id,
                "grant": &*used.grant,
                "spent": Scale::Micro.show(used.spent),
                "max": Scale::Micro.show(used.max),
                "starts_over": rfc3339(used.end_ms),
            },
            "link": dashboard.map(|base| format!("{base}/grants/show?name={}", used.grant)),
        }),
        WebhookFormat::Slack if event == DENIED => {
            slack_text(&format!("A budget has denied a call: {used}."))
        }
        WebhookFormat::Slack => slack_text(&format!("A budget is nearly spent: {used}.")),
    };
    message.to_string()
}
