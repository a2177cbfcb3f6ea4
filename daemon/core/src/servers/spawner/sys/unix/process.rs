//! The spawner's process: it starts a launcher for each command, passes signals on, and ends with the gateway.

use super::{LEADER_ENDED, PROGRAM_NAME, REASON_BYTES_MAX, message};
use daemon_base::sys::{self, privileges};
use rustix::{
    io::Errno,
    process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, setsid, waitid},
};
use std::{
    io,
    os::{
        fd::{AsFd as _, OwnedFd},
        unix::{net::UnixStream as StdUnixStream, process::ExitStatusExt as _},
    },
    process::Stdio,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, Interest},
    net::UnixStream,
    process::{Child, Command},
    signal::unix::{self, SignalKind, signal},
    task::JoinSet,
};

/// Runs the spawner. Its standard input is the socket on which the gateway sends one socket for each command.
///
/// # Errors
/// It was not started by a gateway.
pub fn run() -> anyhow::Result<()> {
    sys::name_process(c"tollgate-spawn")?;
    // Away from the terminal: its signals are for the gateway, which ends its commands in order, and a command that has it
    // could type into the operator's shell.
    setsid()?;
    privileges::take_up()?;
    privileges::hide()?;
    // Each command takes a few.
    sys::raise_file_limit();
    // One thread, which lives as long as the process: commands are killed when the thread that started them ends.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(serve())
}

async fn serve() -> anyhow::Result<()> {
    let gateway = into_stream(io::stdin().as_fd().try_clone_to_owned()?)?;
    // A service manager may send signals to all processes of a unit. The gateway decides when its commands end.
    let _ignored = [
        signal(SignalKind::terminate())?,
        signal(SignalKind::interrupt())?,
        signal(SignalKind::hangup())?,
    ];
    let mut commands = JoinSet::new();
    loop {
        let receive = || message::receive(&gateway, &mut [0]);
        tokio::select! {
            received = gateway.async_io(Interest::READABLE, receive) => match received {
                Ok((0, _)) | Err(_) => break,
                Ok((_, sockets)) => {
                    for socket in sockets {
                        commands.spawn(serve_command(socket));
                    }
                }
            },
            Some(_) = commands.join_next() => {}
        }
    }
    // The gateway has ended, and with it the sockets of all commands: each is killed.
    while commands.join_next().await.is_some() {}
    Ok(())
}

fn into_stream(socket: OwnedFd) -> io::Result<UnixStream> {
    let socket = StdUnixStream::from(socket);
    socket.set_nonblocking(true)?;
    UnixStream::from_std(socket)
}

/// Starts a command and sees it to its end. An error means that the gateway is gone, or has given the command up.
async fn serve_command(socket: OwnedFd) -> io::Result<()> {
    // Before the start, so that no death is missed.
    let mut died = signal(SignalKind::child())?;
    let started = launch(&socket).await;
    // Only now: the launcher shared the socket, and expects to wait on it.
    let mut socket = into_stream(socket)?;
    let (mut leader, pid) = match started {
        Ok(started) => started,
        Err(reason) => {
            socket.write_u32(0).await?;
            return socket.write_all(reason.to_string().as_bytes()).await;
        }
    };
    let group = Group(pid);
    // Errors of the socket show when it is read.
    let _ = socket.write_i32(pid.as_raw_nonzero().get()).await;
    let mut leader_ended = false;
    loop {
        tokio::select! {
            () = ended(pid, &mut died), if !leader_ended => {
                leader_ended = true;
                let _ = socket.write_u8(LEADER_ENDED).await;
            }
            byte = socket.read_u8() => match byte {
                Ok(signal) => group.signal(Signal::from_named_raw(signal.into())),
                Err(_) => break,
            },
        }
    }
    group.signal(Some(Signal::KILL));
    let status = leader.wait().await?;
    if !leader_ended {
        socket.write_u8(LEADER_ENDED).await?;
    }
    socket.write_i32(status.into_raw()).await
}

/// Starts a launcher and waits until it has become the command.
async fn launch(socket: &OwnedFd) -> io::Result<(Child, Pid)> {
    let mut leader = Command::new(sys::own_program()?)
        .arg0(PROGRAM_NAME)
        .arg("launcher")
        .env_clear()
        .stdin(socket.try_clone()?)
        .stdout(Stdio::piped())
        .process_group(0)
        .spawn()?;
    let pid = leader.id().and_then(|pid| Pid::from_raw(pid.cast_signed()));
    let mut reason = String::new();
    if let Some(report) = leader.stdout.take() {
        // It ends when the command's own standard output takes its place.
        let mut report = report.take(REASON_BYTES_MAX);
        report.read_to_string(&mut reason).await?;
    }
    match pid {
        Some(pid) if reason.is_empty() => Ok((leader, pid)),
        _ => {
            leader.wait().await?;
            Err(io::Error::other(reason))
        }
    }
}

/// A process group, by its leader, which is not reaped: so its id cannot pass to strangers.
struct Group(Pid);

impl Group {
    fn signal(&self, signal: Option<Signal>) {
        if let Some(signal) = signal {
            // Nobody left to hear it is no failure.
            let _ = kill_process_group(self.0, signal);
        }
    }
}

/// Waits until a child has ended, without reaping it.
async fn ended(pid: Pid, died: &mut unix::Signal) {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT | WaitIdOptions::NOHANG;
    loop {
        match waitid(WaitId::Pid(pid), options) {
            Ok(None) | Err(Errno::INTR) => {}
            Ok(Some(_)) | Err(_) => return,
        }
        if died.recv().await.is_none() {
            return;
        }
    }
}
