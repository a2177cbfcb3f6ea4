//! Tells webhooks of each approval that opens. The leading voter does, apart from every call, and records each delivery in the
//! cluster: its successor repeats only what was in flight. Of changed definitions, the node that has recorded them tells.

use super::{ApprovalStore, message};
use crate::{
    auth::identity::{Directory, Identities},
    state::pins::Pins,
};
use cluster::handle::Handle;
use daemon_base::{
    clock, hash,
    net::{
        fetch::{Pauses, Request, retry_after},
        http_client::HttpClient,
    },
    view::{ActiveView, View, Webhook, WebhookEvent},
};
use futures_util::future::join_all;
use http::StatusCode;
use proto_ledger::approval::{Approval, ApprovalId, Change, State};
use std::{
    collections::HashMap,
    sync::{Arc, LazyLock},
    time::Duration,
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

const LOG: &str = "daemon::approvals::notify";

/// How often the leader looks for new approvals.
const LOOK_PAUSE: Duration = Duration::from_millis(500);
/// How long a webhook may take.
const REPLY_WAIT: Duration = Duration::from_secs(15);
/// The pause after a failure doubles from a second up to this.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(64);

/// A webhook that is busy or silent gets no message at all for this long, or for as long as it asks, up to the maximum.
const BUSY_PAUSE: Duration = Duration::from_secs(1);
const BUSY_PAUSE_MAX: Duration = Duration::from_secs(600);
/// A webhook that has answered 410 gets no message for this long.
const GONE_PAUSE: Duration = Duration::from_secs(86_400);

/// By the URLs of webhooks, for all kinds of events.
static PAUSES: LazyLock<Pauses> = LazyLock::new(Pauses::default);

/// Most reports of changed definitions that wait for a webhook.
const REPORTS_MAX: usize = 1_024;

/// Runs until it is dropped.
pub async fn notify(
    views: Arc<ActiveView>,
    store: Arc<ApprovalStore>,
    identities: Arc<Identities>,
    cluster: Handle,
) {
    let mut changes = views.subscribe();
    while let Some(view) = views.load() {
        let sender = |webhook| Sender {
            webhook,
            view: &view,
            store: &store,
            directory: &identities.directory,
            cluster: &cluster,
        };
        let sending = async {
            let senders = view
                .approvals
                .webhooks
                .iter()
                .filter(|webhook| webhook.events.contains(&WebhookEvent::Approvals))
                .map(sender);
            join_all(senders.map(Sender::run)).await;
            std::future::pending::<()>().await;
        };
        let is_other = |_: &u64| {
            views
                .load()
                .is_none_or(|new| new.approvals != view.approvals)
        };
        tokio::select! {
            () = sending => {}
            changed = changes.wait_for(is_other) => if changed.is_err() {
                return;
            },
        }
    }
}

enum Delivery {
    Done,
    Failed { pause: Duration, due: Instant },
}

struct Sender<'a> {
    webhook: &'a Webhook,
    view: &'a View,
    store: &'a ApprovalStore,
    directory: &'a Directory,
    cluster: &'a Handle,
}

impl Sender<'_> {
    async fn run(self) {
        let mut known: HashMap<ApprovalId, Delivery> = HashMap::new();
        loop {
            sleep(LOOK_PAUSE).await;
            if self.cluster.local().leader != Some(self.cluster.node()) {
                continue;
            }
            let Ok(page) = self.store.read(ApprovalStore::OPEN_IDS).await else {
                continue;
            };
            known.retain(|id, _| page.open.contains(id));
            for id in page.open {
                if remaining_pause(self.webhook).is_some() {
                    break;
                }
                let pause = match known.get(&id) {
                    None => Duration::from_secs(1),
                    Some(Delivery::Failed { pause, due }) if *due <= clock::tokio_instant() => {
                        (2 * *pause).min(RETRY_PAUSE_MAX)
                    }
                    Some(_) => continue,
                };
                let delivery = match self.deliver(id).await {
                    Ok(()) => Delivery::Done,
                    Err(why) => {
                        if !known.contains_key(&id) {
                            let host = &self.webhook.target.host;
                            tracing::warn!(target: LOG, %id, host, why, "a webhook was not told of an approval; it is tried again while that is open");
                        }
                        let due = clock::tokio_instant() + pause;
                        Delivery::Failed { pause, due }
                    }
                };
                known.insert(id, delivery);
            }
        }
    }

    async fn deliver(&self, id: ApprovalId) -> Result<(), String> {
        let webhook = webhook_number(self.webhook);
        let approval = self
            .store
            .get(id)
            .await
            .map_err(|error| error.to_string())?;
        if approval.state == State::Open && !approval.notified.contains(&webhook) {
            self.post(&approval).await?;
            // If this is lost, only another leader sends the message again.
            let _ = self.store.change(Change::Notified { id, webhook }).await;
        }
        Ok(())
    }

    async fn post(&self, approval: &Approval) -> Result<(), String> {
        let mut shown = proto::admin::approvals::Approval::new(approval, self.webhook.arguments);
        self.directory.name_asker(&self.view.auth, &mut shown).await;
        let body = message::body(
            self.webhook,
            &shown,
            self.view.approvals.dashboard.as_deref(),
        );
        // The id of an approval alone is used again after a day.
        post(
            self.webhook,
            self.view,
            &format!("{}_{}", approval.id, approval.asked_ms),
            body,
        )
        .await
    }
}

/// Has the changes that this node records logged, and sent to the webhooks that ask for them. It runs until it is dropped.
pub fn notify_of_changes(views: Arc<ActiveView>, pins: &Pins) -> impl Future<Output = ()> + use<> {
    let (sender, mut reports) = mpsc::channel(REPORTS_MAX);
    let _ = pins.reporter.set(Box::new(move |server, changed| {
        tracing::warn!(target: LOG, %server, count = changed.len(), "definitions are new or have changed: see `tollgate server diff {server}`");
        let _ = sender.try_send((server.clone(), changed.to_vec()));
    }));
    async move {
        while let Some((server, changed)) = reports.recv().await {
            let Some(view) = views.load() else { continue };
            let id = format!("definitions_{}", clock::request_id());
            let tell = async |webhook: &Webhook| {
                let body = message::of_changes(
                    webhook,
                    &server,
                    &changed,
                    view.approvals.dashboard.as_deref(),
                );
                let mut pause = Duration::from_secs(1);
                while let Err(why) = post(webhook, &view, &id, body.clone()).await {
                    let asked = remaining_pause(webhook).unwrap_or_default();
                    if pause > RETRY_PAUSE_MAX || asked > BUSY_PAUSE_MAX {
                        return tracing::warn!(target: LOG, %server, host = webhook.target.host, why, "a webhook was not told of changed definitions");
                    }
                    sleep(pause.max(asked)).await;
                    pause *= 2;
                }
            };
            join_all(
                view.approvals
                    .webhooks
                    .iter()
                    .filter(|webhook| webhook.events.contains(&WebhookEvent::Definitions))
                    .map(tell),
            )
            .await;
        }
    }
}

fn remaining_pause(webhook: &Webhook) -> Option<Duration> {
    PAUSES.remaining(&webhook.target.url.to_string())
}

/// What stands for a webhook in the ledger, which must not have its URL.
pub(in crate::rules) fn webhook_number(webhook: &Webhook) -> u64 {
    let digest = hash::sha256(webhook.target.url.to_string().as_bytes());
    u64::from_le_bytes(digest.first_chunk().copied().unwrap_or_default())
}

pub(in crate::rules) async fn post(
    webhook: &Webhook,
    view: &View,
    id: &str,
    body: String,
) -> Result<(), String> {
    let target = &webhook.target;
    if remaining_pause(webhook).is_some() {
        return Err("it has asked to be left alone".into());
    }
    let mut request = Request::post(target, "application/json", body.clone().into(), REPLY_WAIT);
    let headers = &mut request.head.headers;
    if let Some(key) = &webhook.key {
        let unix_s = clock::now().unix_ms / 1_000;
        let signature = message::signature(key, id, unix_s, &body);
        headers.insert_named("webhook-id", id);
        headers.insert_named("webhook-timestamp", &unix_s.to_string());
        headers.insert_named("webhook-signature", &signature);
    }
    let pause = |time| PAUSES.begin(target.url.to_string(), time);
    let sent = request.send(&HttpClient::default(), &view.bounds).await;
    let reply = sent
        .inspect_err(|_| pause(BUSY_PAUSE))
        .map_err(|error| error.detail)?;
    if reply.status.is_server_error() || reply.status == StatusCode::TOO_MANY_REQUESTS {
        pause(
            retry_after(&reply.headers)
                .unwrap_or_default()
                .clamp(BUSY_PAUSE, BUSY_PAUSE_MAX),
        );
    }
    match reply.status {
        StatusCode::GONE => {
            pause(GONE_PAUSE);
            Err("it answered 410 Gone, so it gets no message for a day: remove it, or correct its URL".into())
        }
        status if status.is_success() => Ok(()),
        status if status.is_redirection() => Err(format!(
            "it answered {status}, and redirects are not followed: configure the final URL"
        )),
        status => Err(format!("it answered {status}")),
    }
}
