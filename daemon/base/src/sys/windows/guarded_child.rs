//! A command that does not outlive this process, and the events that ask this process to end.
//!
//! A [`GuardedChild`] runs in a job object, with all that it starts. Only this process has a handle
//! to the job, and Windows ends the job's processes when that is closed, however this process ends.

use super::standard_io::{self, PipeReader, PipeWriter};
use process_wrap::tokio::{ChildWrapper, CommandWrap, JobObject, KillOnDrop};
use std::{
    cell::RefCell,
    io,
    iter::successors,
    process::{ExitCode, ExitStatus},
};
use sysinfo::{Pid, Process, ProcessRefreshKind, ProcessesToUpdate, System};
use tokio::{
    process::Command,
    signal::windows::{self, CtrlBreak, CtrlC},
};

/// These start a command for a client and wait for it, so they outlive a client that is killed.
const LAUNCHERS: [&str; 2] = ["cmd.exe", "node.exe"];
/// Most ancestors that are looked at. `npx` puts four of them before this process.
const ANCESTORS_MAX: usize = 6;

/// The id of the nearest living ancestor that is no launcher, else of the farthest launcher, else
/// 0. So the result changes when the client ends, or anything between it and this process.
pub fn parent_id() -> u32 {
    let Ok(mut system) = System::new() else {
        return 0;
    };
    system.refresh_processes_specifics(ProcessesToUpdate::All, true, ProcessRefreshKind::nothing());
    let parent_of = |child: &Process| {
        // Windows remembers the id of a parent that has ended, and may give it to a newer process.
        let parent = system.process(child.parent()?)?;
        (parent.start_time() <= child.start_time()).then_some(parent)
    };
    let is_launcher = |process: &Process| {
        LAUNCHERS
            .iter()
            .any(|name| process.name().eq_ignore_ascii_case(name))
    };
    let own = system.process(Pid::from_u32(std::process::id()));
    let ancestors = successors(own.and_then(parent_of), |child| {
        parent_of(child).filter(|_| is_launcher(child))
    });
    let farthest = ancestors.take(ANCESTORS_MAX).last();
    farthest.map_or(0, |process| process.pid().as_u32())
}

/// Windows has no signals, so each of these ends a command at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndSignal(u8);

impl EndSignal {
    pub const HANGUP: Self = Self(1);
    const INTERRUPT: Self = Self(2);
    pub const KILL: Self = Self(9);
    pub const TERMINATE: Self = Self(15);
}

/// Always fails, because a process is not told before it is terminated.
pub async fn terminated() -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Catches Ctrl-C and Ctrl-Break from its creation on.
pub struct EndSignals(CtrlC, CtrlBreak);

impl EndSignals {
    pub fn catch() -> io::Result<Self> {
        Ok(Self(windows::ctrl_c()?, windows::ctrl_break()?))
    }

    pub async fn next(&mut self) -> EndSignal {
        tokio::select! {
            _ = self.0.recv() => EndSignal::INTERRUPT,
            _ = self.1.recv() => EndSignal::TERMINATE,
        }
    }
}

/// The job object does what a watchdog does on Unix, so this is no process.
pub struct Watchdog;

impl Watchdog {
    pub fn start() -> io::Result<Self> {
        Ok(Self)
    }
}

/// A running command. Dropping it ends all processes of its job.
#[derive(Debug)]
pub struct GuardedChild {
    /// The cell lets [`Self::signal`] take `&self`, as on Unix.
    job: RefCell<Box<dyn ChildWrapper>>,
}

impl GuardedChild {
    /// Starts the command, and returns it with its standard input and output.
    pub fn spawn(
        mut command: Command,
        _watchdog: Option<Watchdog>,
    ) -> io::Result<(Self, PipeWriter, PipeReader)> {
        let (stdin, to_child) = io::pipe()?;
        let (from_child, stdout) = io::pipe()?;
        command.stdin(stdin).stdout(stdout);
        let job = CommandWrap::from(command)
            .wrap(KillOnDrop)
            .wrap(JobObject)
            .spawn()?;
        let (input, _) = standard_io::writer(to_child)?;
        let output = standard_io::reader(from_child)?;
        Ok((Self { job: job.into() }, input, output))
    }

    /// Like [`Self::spawn`], and also returns its standard error.
    pub fn spawn_with_stderr(
        mut command: Command,
    ) -> io::Result<(Self, PipeWriter, PipeReader, PipeReader)> {
        let (from_child, stderr) = io::pipe()?;
        command.stderr(stderr);
        let (child, input, output) = Self::spawn(command, None)?;
        Ok((child, input, output, standard_io::reader(from_child)?))
    }

    pub fn id(&self) -> Option<u32> {
        self.job.borrow().id()
    }

    /// Waits for the end of the command itself, not of what it has started.
    pub async fn status(&mut self) -> io::Result<ExitStatus> {
        self.job.get_mut().inner_mut().wait().await
    }

    /// Waits for its end. A status above 255 becomes 1.
    pub async fn wait(&mut self) -> io::Result<ExitCode> {
        let code = self.status().await?.code();
        let code = code.and_then(|code| u8::try_from(code).ok());
        Ok(code.map_or(ExitCode::FAILURE, ExitCode::from))
    }

    pub fn signal(&self, _signal: EndSignal) {
        let _ = self.job.borrow_mut().start_kill();
    }
}
