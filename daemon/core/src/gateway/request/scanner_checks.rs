//! Runs the checks that show whether scanners are reading, and tells `status` their outcome.

use super::state::Worker;
use crate::rules::{
    outages::Outsider,
    scanners::{self, NoVerdict},
};
use daemon_base::{
    clock,
    tasks::spawn_local,
    view::{Scanner, View},
};
use std::rc::Rc;

impl Worker {
    /// Begins the checks that are due, of the scanners that some policy uses.
    pub(super) fn check_scanners(self: &Rc<Self>) {
        let Some(view) = self.shared.views.load() else {
            return;
        };
        for (name, scanner) in view.scanners.iter() {
            let is_due = scanner.objects_to.is_some()
                && self.shared.scanner_checks.is_due(scanner)
                && Outsider::Scanner(name.clone()).is_used(&view);
            if !is_due {
                continue;
            }
            let worker = self.clone();
            let view = view.clone();
            let name = name.clone();
            spawn_local(async move {
                let scanner = &view.scanners[&name];
                let _turn = worker.shared.scanner_checks.turn(scanner).await;
                let _ = worker.check_scanner(&view, &name, scanner).await;
            });
        }
    }

    /// Fails unless the scanner is known to be reading, or has no sentence by which to know that.
    pub(in crate::gateway) async fn ensure_reading(
        &self,
        view: &View,
        name: &str,
        scanner: &Scanner,
    ) -> Result<(), NoVerdict> {
        if scanner.objects_to.is_none() {
            return Ok(());
        }
        let checks = &self.shared.scanner_checks;
        let asked = clock::instant();
        if let Some(outcome) = checks.recent(scanner, asked) {
            return outcome;
        }
        let _turn = checks.turn(scanner).await;
        match checks.recent(scanner, asked) {
            Some(outcome) => outcome,
            None => Box::pin(self.check_scanner(view, name, scanner)).await,
        }
    }

    async fn check_scanner(
        &self,
        view: &View,
        name: &str,
        scanner: &Scanner,
    ) -> Result<(), NoVerdict> {
        let shared = &self.shared;
        let outcome = scanners::check(scanner, &self.upstreams.http, &view.bounds).await;
        let before = shared.scanner_checks.replace(scanner, &outcome);
        if outcome.as_ref().is_err_and(NoVerdict::casts_doubt) {
            shared.event_verdicts.clear();
        }
        // A scanner may answer two short sentences and still fail on real texts, so a passed check
        // ends only an outage that a check has found.
        if outcome.is_err() || matches!(before, Some(Err(_))) {
            let failure = outcome.as_ref().err().map(NoVerdict::for_operator);
            let outsider = Outsider::Scanner(name.to_owned());
            shared.outages.note(outsider, view, failure.as_deref());
        }
        outcome
    }
}
