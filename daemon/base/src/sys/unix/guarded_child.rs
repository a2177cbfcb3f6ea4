//! A command that does not outlive this process, and the signals that ask this process to end.
//!
//! A [`GuardedChild`] runs in a process group whose leader is a [`Watchdog`]. Signals go to the whole group, so they also reach
//! a server that a launcher such as `npx` has started.

use super::standard_io::{PipeReader, PipeWriter};
use rustix::process::{Pid, Signal, getpgid, kill_process, kill_process_group};
use std::{
    io::{self, Read as _},
    os::unix::process::{CommandExt as _, ExitStatusExt as _},
    process::{self, ExitCode, Stdio},
};
use tokio::{
    process::{Child, Command},
    signal::unix::{self, SignalKind},
};

pub use std::os::unix::process::parent_id;

/// Outlasts the signals that are passed on, closes its output to say so, and kills its group when its input ends.
const WATCHDOG: &str = "trap '' HUP INT TERM; exec >&-; read -r _; kill -s KILL 0";

/// A signal that asks a process to end, or ends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndSignal(Signal);

impl EndSignal {
    pub const TERMINATE: Self = Self(Signal::TERM);
    pub const HANGUP: Self = Self(Signal::HUP);
    pub const KILL: Self = Self(Signal::KILL);
}

/// Waits for SIGTERM, and leaves all other signals their usual effect.
pub async fn terminated() -> io::Result<()> {
    unix::signal(SignalKind::terminate())?.recv().await;
    Ok(())
}

/// Catches SIGTERM, SIGINT and SIGHUP from its creation on.
pub struct EndSignals {
    terminate: unix::Signal,
    interrupt: unix::Signal,
    hangup: unix::Signal,
}

impl EndSignals {
    pub fn catch() -> io::Result<Self> {
        Ok(Self {
            terminate: unix::signal(SignalKind::terminate())?,
            interrupt: unix::signal(SignalKind::interrupt())?,
            hangup: unix::signal(SignalKind::hangup())?,
        })
    }

    pub async fn next(&mut self) -> EndSignal {
        EndSignal(tokio::select! {
            _ = self.terminate.recv() => Signal::TERM,
            _ = self.interrupt.recv() => Signal::INT,
            _ = self.hangup.recv() => Signal::HUP,
        })
    }
}

/// The leader of a command's process group. Its input is a pipe that only this process can write to, so it kills the group
/// however this process ends, by SIGKILL too.
pub struct Watchdog(process::Child);

impl Watchdog {
    pub fn start() -> io::Result<Self> {
        let mut shell = process::Command::new("/bin/sh")
            .args(["-c", WATCHDOG])
            .env_clear()
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()?;
        if let Some(mut ready) = shell.stdout.take() {
            ready.read_to_end(&mut Vec::new())?;
        }
        Ok(Self(shell))
    }

    fn group(&self) -> Pid {
        Pid::from_child(&self.0)
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        let _ = kill_process_group(self.group(), Signal::KILL);
        let _ = self.0.wait();
    }
}

/// A running command. Dropping it kills its process group, if it has a watchdog.
pub struct GuardedChild {
    child: Child,
    watchdog: Option<Watchdog>,
}

impl GuardedChild {
    /// Starts the command, and returns it with its standard input and output.
    pub fn spawn(
        mut command: Command,
        watchdog: Option<Watchdog>,
    ) -> io::Result<(Self, PipeWriter, PipeReader)> {
        let (stdin, to_child) = io::pipe()?;
        let (from_child, stdout) = io::pipe()?;
        let child = command
            .stdin(stdin)
            .stdout(stdout)
            .process_group(Pid::as_raw(watchdog.as_ref().map(Watchdog::group)))
            .spawn()?;
        Ok((
            Self { child, watchdog },
            PipeWriter::from_owned_fd(to_child.into())?,
            PipeReader::from_owned_fd(from_child.into())?,
        ))
    }

    /// Waits for its end, and returns its status as shells report it.
    pub async fn wait(&mut self) -> io::Result<ExitCode> {
        let status = self.child.wait().await?;
        let code = status.code().or(status.signal().map(|signal| 128 + signal));
        let code = code.and_then(|code| u8::try_from(code).ok());
        Ok(code.map_or(ExitCode::FAILURE, ExitCode::from))
    }

    pub fn signal(&self, EndSignal(signal): EndSignal) {
        let group = self.watchdog.as_ref().map(Watchdog::group);
        let pid = self.child.id();
        let pid = pid.and_then(|id| Pid::from_raw(id.try_into().ok()?));
        // The command may have left the group, as a shell with job control does.
        if let Some(pid) = pid.filter(|&pid| getpgid(Some(pid)).ok() != group) {
            let _ = kill_process(pid, signal);
        }
        if let Some(group) = group {
            let _ = kill_process_group(group, signal);
        }
    }
}
