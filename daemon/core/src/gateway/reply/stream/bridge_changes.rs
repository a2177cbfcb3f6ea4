//! An admitted `subscriptions/listen` of which only the names of changed lists are wanted.
//!
//! An idle agent has one for each server that it has not called. None of the server's bytes pass,
//! so its exchange ends at once and only the permits are kept. It still ends with its caller's
//! access. Whoever reads it must begin another when the caller's policy changes.

use super::{KEEP_ALIVE, account::AccountWatch};
use crate::{
    gateway::{
        decide,
        exchange::Exchange,
        request::{access::Caller, error, life::CallState, state::SharedState, stopped},
    },
    servers::upstream::bridge::{Bridge, Listening},
};
use std::{any::Any, mem::take, rc::Rc, sync::Arc};
use tokio::{sync::watch, time::sleep};

pub struct BridgeChanges {
    listening: Listening,
    caller: Rc<Caller>,
    opened_ms: u64,
    /// The revision of the server's pins, if they are enforced.
    pins_revision: Option<u64>,
    account: AccountWatch,
    views: watch::Receiver<u64>,
    /// An announcement that waits behind the one that the pins have caused.
    due: Option<&'static str>,
    _permits: Box<dyn Any>,
}

impl BridgeChanges {
    /// Returns when the server has accepted its stream, or is late.
    pub async fn open(bridge: &Arc<Bridge>, mut exchange: Exchange) -> Option<Self> {
        let decision = exchange.decision.clone();
        let access = (decision.worker).access(&decision.caller, decision.bounds.arc())?;
        exchange.recorder.forwarding();
        if let Some(permit) = exchange.recorder.permit_to_sync()
            && permit.sync().await.is_err()
        {
            exchange.reject(error::AUDIT.reply(None));
            return None;
        }
        let mut views = decision.shared().views.subscribe();
        // It may have changed since the request was decided about.
        views.mark_changed();
        let changes = Self {
            listening: bridge.listen(&access.context()),
            caller: decision.caller.clone(),
            opened_ms: exchange.recorder.record().unix_ms,
            pins_revision: exchange.progress.pins_revision,
            account: AccountWatch::default(),
            views,
            due: None,
            _permits: Box::new((
                take(&mut exchange.resources.permits),
                exchange.recorder.take_permits().map(Box::new),
            )),
        };
        exchange.progress.state = CallState::Sent;
        // No server has answered, so the record must say nothing about its health.
        exchange.recorder.status(200, 0);
        exchange.finish();
        bridge.opened().await;
        Some(changes)
    }

    /// The method of the next notification. `None`: the bridge or the caller's access has ended.
    pub async fn next(&mut self, shared: &SharedState) -> Option<&'static str> {
        while self.due.is_none() {
            self.due = tokio::select! {
                change = self.listening.next_change() => Some(change?),
                Ok(()) = self.views.changed() => None,
                // A grant expires without a new view.
                () = sleep(KEEP_ALIVE) => None,
            };
            let caller = &*self.caller;
            if self
                .account
                .has_changed(shared, caller, self.opened_ms)
                .await
                || decide::check_access(shared, caller).is_err()
                || stopped::cuts(shared, caller, None)
            {
                return None;
            }
            let revision = (self.pins_revision).map(|_| shared.pins.of(&caller.server).revision());
            if std::mem::replace(&mut self.pins_revision, revision) != revision {
                return Some("notifications/tools/list_changed");
            }
        }
        self.due.take()
    }
}
