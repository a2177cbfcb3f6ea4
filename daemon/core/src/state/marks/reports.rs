//! Tells the table of marks which callers are at work, so that their marks go on.
//!
//! A caller's first call in each interval starts a task that reports it. That task goes on for as
//! long as the caller has a call in flight, or the report has not succeeded.

use super::{CallerMarks, MarkOwners, NS_PER_MS};
use daemon_base::{clock, tasks::spawn};
use futures_util::future::join_all;
use proto_ledger::{
    id::GrantId,
    marks::{LAST_MS, MarkingCall, Query, report_interval_ms},
    time::Now,
};
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

/// How soon a report that has failed is repeated. A caller is served for at least so long without
/// one.
const RETRY_MS: u64 = 2_000;
/// For how long a report is repeated.
const UNREPORTED_KEPT_NS: u64 = 24 * 3_600_000 * NS_PER_MS;

/// What the policies of a caller say about its marks.
#[derive(Clone, Debug, Default)]
pub struct Reporting {
    /// The grant or the person, as operators know them.
    pub who: String,
    /// How often its calls are reported. The marks that it turns out to have can shorten that.
    pub interval_ms: Option<u64>,
    pub may_be_marked: bool,
    /// For how long after a restore its rules take everybody for marked. `None`: none of them has
    /// `after`.
    pub presumed_ms: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Report {
    /// When the caller's next call is reported, nanoseconds of the boot clock.
    due_ns: u64,
    /// That of the view under which it was reported last.
    revision: u64,
    /// Counts the tasks that report the caller. Only the newest goes on.
    task: u64,
    /// The first call that no report has covered: in the ledger's time, and on the boot clock.
    unreported: Option<(u64, u64)>,
    /// For how long the caller is served without a report. `None`: it has no marks to lose.
    patience_ms: Option<u64>,
    in_flight: u32,
    /// What the newest task reports.
    reporting: Arc<Reporting>,
}

/// A call in flight. Its caller is at work until it is dropped.
pub struct Working {
    marks: Arc<CallerMarks>,
    caller: GrantId,
    /// The marks that the call has given, for how long, and what is recorded of it.
    given: Option<(Vec<String>, u64, MarkingCall)>,
    /// The same call under the other owners of its caller's marks.
    sharers: Vec<Working>,
}

impl Report {
    /// False once the caller's work is unreported for so long that its marks may end at other
    /// nodes.
    fn is_covered(&self, now_ns: u64) -> bool {
        let overdue = self.unreported.zip(self.patience_ms);
        overdue.is_none_or(|((_, since_ns), ms)| now_ns < since_ns + ms * NS_PER_MS)
    }

    pub(super) fn is_needed(&self, now: Now) -> bool {
        let kept_ns = self
            .unreported
            .map_or(RETRY_MS * NS_PER_MS, |_| UNREPORTED_KEPT_NS);
        self.in_flight > 0 || now.boot_ns < self.due_ns + kept_ns
    }
}

impl CallerMarks {
    /// Notes a call of a caller whose policies set marks, if `interval_ms` says how often that is
    /// reported.
    pub fn note_call(
        self: &Arc<Self>,
        caller: &GrantId,
        now: Now,
        interval_ms: impl FnOnce() -> Option<u64>,
    ) {
        self.note_work(caller, now, 0, || Reporting {
            interval_ms: interval_ms(),
            ..Reporting::default()
        });
    }

    /// Notes a call under the view with this revision. Returns false if the caller's earlier calls
    /// could not be reported for so long that its marks may end at other nodes.
    pub fn note_work(
        self: &Arc<Self>,
        caller: &GrantId,
        now: Now,
        revision: u64,
        reporting: impl FnOnce() -> Reporting,
    ) -> bool {
        if let Some(report) = self.reports.get(caller)
            && now.boot_ns < report.due_ns
            && revision <= report.revision
        {
            return report.is_covered(now.boot_ns);
        }
        let reporting = Arc::new(reporting());
        let interval_ms = reporting.interval_ms.unwrap_or(report_interval_ms(LAST_MS));
        let mut report = self.reports.entry(caller.clone()).or_default();
        if reporting.may_be_marked && self.store.0.handle().is_some() {
            report.patience_ms = Some(interval_ms.max(RETRY_MS));
        }
        report.revision = revision;
        report.task += 1;
        report.reporting = reporting.clone();
        report.due_ns = now.boot_ns + interval_ms * NS_PER_MS;
        report
            .unreported
            .get_or_insert((self.store.0.now_ms(now), now.boot_ns));
        spawn(
            self.clone()
                .report(caller.clone(), report.task, reporting, interval_ms),
        );
        report.is_covered(now.boot_ns)
    }

    /// `given` are the marks that the call has given. They are set again when it ends, since its
    /// result is what they stand for.
    pub fn begin_work(
        self: &Arc<Self>,
        caller: &GrantId,
        given: Option<(Vec<String>, u64, MarkingCall)>,
    ) -> Working {
        self.reports.entry(caller.clone()).or_default().in_flight += 1;
        Working {
            marks: self.clone(),
            caller: caller.clone(),
            given,
            sharers: Vec::new(),
        }
    }

    /// Like [`Self::begin_work`], for all of these owners at once.
    pub fn begin_work_of_all(
        self: &Arc<Self>,
        owners: &MarkOwners<'_>,
        given: Option<(Vec<String>, u64, MarkingCall)>,
    ) -> Working {
        let mut working = self.begin_work(owners.first, given);
        for sharer in owners.sharers.as_deref().unwrap_or_default() {
            working
                .sharers
                .push(self.begin_work(sharer, working.given.clone()));
        }
        working
    }

    async fn report(
        self: Arc<Self>,
        caller: GrantId,
        task: u64,
        reporting: Arc<Reporting>,
        interval_ms: u64,
    ) {
        let own = || {
            self.reports
                .get_mut(&caller)
                .filter(|report| report.task == task)
        };
        while let Some((since_ms, _)) = own().and_then(|report| report.unreported) {
            let began = clock::now();
            let reported = self.write_report(&caller, &reporting, since_ms).await;
            let Ok(of_marks) = reported else {
                sleep(Duration::from_millis(RETRY_MS.min(interval_ms))).await;
                continue;
            };
            let interval_ms = of_marks.map_or(interval_ms, |ms| ms.min(interval_ms));
            let due_ns = began.boot_ns + interval_ms * NS_PER_MS;
            {
                // A newer task reports the calls since this one's.
                let Some(mut report) = self.reports.get_mut(&caller) else {
                    return;
                };
                let is_own = report.task == task;
                report.unreported = report
                    .unreported
                    .filter(|_| !is_own)
                    .map(|first| first.max((self.store.0.now_ms(began), began.boot_ns)));
                if !is_own {
                    return;
                }
                let has_marks = of_marks.is_some() || reporting.may_be_marked;
                let is_shared = self.store.0.handle().is_some();
                report.patience_ms = (has_marks && is_shared).then_some(interval_ms.max(RETRY_MS));
                report.due_ns = due_ns;
            }
            sleep(Duration::from_nanos(
                due_ns.saturating_sub(clock::boot_ns()),
            ))
            .await;
            if let Some(mut report) = own().filter(|report| report.in_flight > 0) {
                let now = clock::now();
                report.due_ns = now.boot_ns + interval_ms * NS_PER_MS;
                report.unreported = Some((self.store.0.now_ms(now), now.boot_ns));
            }
        }
    }

    /// Writes the reports whose tasks have ended with their runtime. Otherwise the marks of a
    /// caller who starts a `wrap` for each call could end while it works.
    pub async fn close(&self) {
        let writes = self.reports.iter().filter_map(|report| {
            let (since_ms, _) = report.unreported?;
            let caller = report.key().clone();
            let reporting = report.reporting.clone();
            Some(async move { self.write_report(&caller, &reporting, since_ms).await })
        });
        if let Some(why) = join_all(writes).await.into_iter().find_map(Result::err) {
            tracing::warn!(target: "daemon::marks", "the last calls have not prolonged their callers' marks: {why}");
        }
    }

    /// Returns how often the marks that the caller has need a report.
    async fn write_report(
        &self,
        caller: &GrantId,
        reporting: &Reporting,
        since_ms: u64,
    ) -> Result<Option<u64>, String> {
        let query = Query::Of(caller.to_string());
        let page = self.store.read(query).await?;
        for change in page.report(caller, &reporting.who, since_ms, reporting.presumed_ms) {
            self.store.change(change).await?;
        }
        Ok(page.report_interval_ms())
    }
}

impl Working {
    /// Whether the node has failed to keep the caller's marks alive. The caller must not read the
    /// result then, because other nodes may take it for unmarked.
    pub fn may_lose_marks(&self) -> bool {
        let is_overdue = (self.marks.reports.get(&self.caller))
            .is_some_and(|report| !report.is_covered(clock::boot_ns()));
        is_overdue || self.sharers.iter().any(Self::may_lose_marks)
    }
}

impl Drop for Working {
    fn drop(&mut self) {
        if let Some(mut report) = self.marks.reports.get_mut(&self.caller) {
            report.in_flight = report.in_flight.saturating_sub(1);
        }
        let Some((names, last_ms, call)) = self.given.take() else {
            return;
        };
        let borrowed = Vec::from_iter(names.iter().map(String::as_str));
        // No runtime is left when a node ends with calls in flight.
        if self.marks.are_fresh(&self.caller, &borrowed, last_ms)
            || tokio::runtime::Handle::try_current().is_err()
        {
            return;
        }
        let marks = self.marks.clone();
        let caller = self.caller.clone();
        spawn(async move {
            let names = Vec::from_iter(names.iter().map(String::as_str));
            // Unless an operator has cleared them, reports have kept the marks alive.
            let _ = marks.set(&caller, &names, last_ms, || call).await;
        });
    }
}

#[cfg(test)]
mod tests {
    use super::{super::MarkStore, *};
    use tokio::runtime::Builder;

    #[test]
    fn a_call_just_before_the_end_prolongs_its_callers_marks() {
        let directory = tempfile::tempdir().unwrap();
        let marks = Arc::new(CallerMarks::new(MarkStore::in_directory(directory.path())));
        let caller = GrantId::new("agent");
        let runtime = || Builder::new_current_thread().enable_time().build().unwrap();
        let until_ms = || {
            let page = runtime().block_on(marks.store.read(Query::Of(caller.to_string())));
            page.unwrap().marks().next().unwrap().until_ms
        };
        let setting = marks.set(&caller, &["private"], LAST_MS, MarkingCall::default);
        runtime().block_on(setting).unwrap();
        let first_ms = until_ms();
        let set_ms = clock::now().unix_ms;
        while clock::now().unix_ms <= set_ms {
            std::thread::yield_now();
        }

        runtime().block_on(async { marks.note_call(&caller, clock::now(), || None) });
        assert_eq!(
            until_ms(),
            first_ms,
            "the report has ended with its runtime"
        );
        runtime().block_on(marks.close());
        assert!(until_ms() > first_ms);
    }
}
