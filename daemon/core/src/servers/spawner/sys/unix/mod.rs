//! Starts commands as users of their own, so that no command can reach the gateway's secrets.
//!
//! ```text
//! gateway ──► spawner ──► launcher, which becomes the command
//! ```
//!
//! All three are this program. The gateway starts the spawner before anything else and then gives up the capabilities to
//! change users, which the spawner keeps ([`privileges`]). For each command the gateway sends it a socket. The launcher
//! takes the [`StartRequest`] and the command's pipes from that socket, changes the user, sets the limits and executes
//! the program. The socket stands for the command from then on:
//!
//! | Direction | Content |
//! |---|---|
//! | to the launcher | the length (`u32`) with the pipes, the request as JSON |
//! | from the spawner | the process id (`u32`); or 0, the reason as text, and the end |
//! | to the spawner | a byte for each signal to the process group; the end kills it |
//! | from the spawner | 1 when the first process has ended; at last its wait status (`i32`) |
//!
//! So no command's process group outlives the gateway, however that ends.

mod home;
pub mod launcher;
mod message;
pub mod process;

pub use rustix::process::Signal;

use super::{Pipes, StartRequest};
use daemon_base::sys::{
    privileges,
    standard_io::{PipeReader, PipeWriter},
};
use std::{
    io,
    os::{
        fd::{AsFd, OwnedFd},
        unix::{
            net::UnixStream as StdUnixStream,
            process::{CommandExt as _, ExitStatusExt as _},
        },
    },
    path::Path,
    process::{Command, ExitStatus, Stdio},
    sync::Arc,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixStream,
};

/// The name that process lists show.
const PROGRAM_NAME: &str = "tollgate";
/// Bytes of a request: as much as Linux allows for arguments and environment.
const REQUEST_BYTES_MAX: usize = 2 << 20;
/// Bytes of the reason why a command cannot be started.
const REASON_BYTES_MAX: u64 = 4 << 10;
/// Sent when the group's first process has ended.
const LEADER_ENDED: u8 = 1;

/// The connection to the process that starts commands. The default has none: there every start fails.
#[derive(Clone, Debug, Default)]
pub struct Spawner(Option<(Arc<StdUnixStream>, u32)>);

impl Spawner {
    /// Starts the spawner, which has all privileges of this process. `program` is the `tollgate` binary.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn start(program: &Path) -> io::Result<Self> {
        let (ours, theirs) = StdUnixStream::pair()?;
        let process = Command::new(program)
            .arg0(PROGRAM_NAME)
            .arg("spawner")
            .env_clear()
            .stdin(OwnedFd::from(theirs))
            .stdout(Stdio::null())
            .spawn()?;
        Ok(Self(Some((Arc::new(ours), process.id()))))
    }

    /// Returns the id of the process, which is the parent of all commands.
    pub fn pid(&self) -> Option<u32> {
        self.0.as_ref().map(|(_, pid)| *pid)
    }

    /// Starts a command with pipes that live on the current runtime.
    pub async fn launch_piped(&self, request: &StartRequest) -> io::Result<(ProcessGroup, Pipes)> {
        let (stdin, ours_in) = io::pipe()?;
        let (ours_out, stdout) = io::pipe()?;
        let (ours_err, stderr) = io::pipe()?;
        let pipes = Pipes {
            stdin: PipeWriter::from_owned_fd(ours_in.into())?,
            stdout: PipeReader::from_owned_fd(ours_out.into())?,
            stderr: PipeReader::from_owned_fd(ours_err.into())?,
        };
        let theirs = [stdin.into(), stdout.into(), stderr.into()];
        Ok((self.launch(request, theirs).await?, pipes))
    }

    /// Starts a command with these files as standard input, output and error.
    ///
    /// # Errors
    /// The reason why it cannot be started, for operators.
    pub async fn launch(
        &self,
        request: &StartRequest,
        pipes: [OwnedFd; 3],
    ) -> io::Result<ProcessGroup> {
        let (spawner, _) = self.0.as_ref().ok_or_else(spawner_gone)?;
        let body = serde_json::to_vec(request)?;
        if body.len() > REQUEST_BYTES_MAX {
            let reason = "its arguments and environment have more than 2 MiB";
            return Err(io::Error::other(reason));
        }
        let (ours, theirs) = StdUnixStream::pair()?;
        message::send(spawner, &[0], &[theirs.as_fd()]).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => io::Error::other("too many commands are being started"),
            _ => spawner_gone(),
        })?;
        drop(theirs);
        ours.set_nonblocking(true)?;
        let mut socket = UnixStream::from_std(ours)?;
        let length = (body.len() as u32).to_be_bytes();
        message::send(&socket, &length, &pipes.each_ref().map(AsFd::as_fd))?;
        drop(pipes);
        // Where no launcher could be started nobody reads this: the reply says why.
        let _ = socket.write_all(&body).await;
        match socket.read_u32().await.map_err(|_| spawner_gone())? {
            0 => {
                let mut reason = String::new();
                let mut text = socket.take(REASON_BYTES_MAX);
                text.read_to_string(&mut reason).await?;
                Err(io::Error::other(reason))
            }
            pid => Ok(ProcessGroup {
                socket,
                pid,
                leader_ended: false,
            }),
        }
    }
}

fn spawner_gone() -> io::Error {
    io::Error::other("the process that starts commands has ended: restart the gateway")
}

/// A command with everything that it started and that stayed in its process group. Dropping it kills them all.
#[derive(Debug)]
pub struct ProcessGroup {
    socket: UnixStream,
    pid: u32,
    leader_ended: bool,
}

impl ProcessGroup {
    /// The leader's process id, which is the group's.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Waits until the leader has ended. Signals still reach the rest of its group.
    pub async fn leader_ended(&mut self) {
        if !self.leader_ended {
            // An error means that the spawner has ended, and its commands with it.
            let _ = self.socket.read_u8().await;
            self.leader_ended = true;
        }
    }

    /// Sends a signal to the leader and to every process that it started and that stayed in its group.
    pub fn signal(&self, signal: Signal) {
        // Nobody left to hear it is no failure.
        let _ = self.socket.try_write(&[signal.as_raw() as u8]);
    }

    /// Kills what is left of the group and returns the leader's status.
    pub async fn reap(mut self) -> Option<ExitStatus> {
        let _ = self.socket.shutdown().await;
        self.leader_ended().await;
        let status = self.socket.read_i32().await.ok()?;
        Some(ExitStatus::from_raw(status))
    }
}
