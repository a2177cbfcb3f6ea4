//! Threads that each drive a runtime of their own.

use crate::simulated::{self, Machine};
use std::{
    io,
    pin::Pin,
    sync::{Arc, OnceLock, mpsc::sync_channel},
};
use tokio::{
    runtime::{Builder, LocalOptions},
    task::{LocalSet, spawn_local},
};

/// The work is boxed, so that the runtime is compiled once and not for each caller.
type Work = Box<dyn FnOnce() -> Pin<Box<dyn Future<Output = ()>>> + Send>;

/// Tells when a thread has ended and dropped its tasks. The thread goes on without this handle.
#[derive(Clone, Debug, Default)]
pub struct Thread(Arc<OnceLock<()>>);

impl Thread {
    pub fn is_finished(&self) -> bool {
        self.0.get().is_some()
    }

    /// Blocks until the thread has ended.
    pub fn join(self) {
        self.0.wait();
    }
}

/// Marks a thread as finished, also when it panics.
struct FinishOnDrop(Thread);

impl Drop for FinishOnDrop {
    fn drop(&mut self) {
        let _ = self.0.0.set(());
    }
}

/// Calls `work` inside a new runtime on a new thread, and runs the future that it returns. Local
/// tasks that are left when that future ends are dropped.
///
/// The caller may block until `work` has been called, but not for progress of its future: on a
/// simulated machine both share a thread.
pub fn spawn<F: Future<Output = ()> + 'static>(
    name: &str,
    work: impl FnOnce() -> F + Send + 'static,
) -> io::Result<Thread> {
    let work: Work = Box::new(|| Box::pin(work()));
    let thread = Thread::default();
    let finish = FinishOnDrop(thread.clone());
    match simulated::current() {
        Some(machine) => spawn_as_task(&machine, work, finish),
        None => spawn_as_thread(name, work, finish)?,
    }
    Ok(thread)
}

fn spawn_as_thread(name: &str, work: Work, finish: FinishOnDrop) -> io::Result<()> {
    let (report, started) = sync_channel(1);
    std::thread::Builder::new()
        .name(name.into())
        .spawn(move || {
            let _finish = finish;
            match Builder::new_current_thread()
                .enable_all()
                .build_local(LocalOptions::default())
            {
                Ok(runtime) => {
                    let _ = report.send(Ok(()));
                    runtime.block_on(async { work().await });
                }
                Err(error) => drop(report.send(Err(error))),
            }
        })?;
    started.recv().map_err(io::Error::other)?
}

#[inline]
fn spawn_as_task(machine: &Machine, work: Work, finish: FinishOnDrop) {
    let begin = move || {
        let tasks = LocalSet::new();
        let future = {
            let _inside = tasks.enter();
            work()
        };
        spawn_local(async move {
            tasks.run_until(future).await;
            drop(tasks);
            drop(finish);
        });
    };
    if std::thread::current().id() == machine.thread {
        begin();
    } else {
        machine.runtime.spawn(async { begin() });
    }
}
