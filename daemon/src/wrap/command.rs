//! A server that is a command. It has the environment, directory, standard error and signals of this process, which ends
//! with its exit status.

use super::{
    Filter,
    client::{Client, read_lines, write_line},
};
use anyhow::Context as _;
use rustix::process::{Pid, Signal, kill_process};
use std::{
    ffi::OsString,
    io,
    os::unix::process::ExitStatusExt as _,
    process::{ExitCode, ExitStatus},
    sync::Arc,
    thread,
    time::Duration,
};
use tokio::{
    process::Command,
    signal::unix::{SignalKind, signal},
    sync::oneshot,
    time::timeout,
};

/// How long the output of a command that has ended is still read: its children may keep the pipe open.
const LAST_OUTPUT_WAIT: Duration = Duration::from_secs(5);

pub fn run(command: &[OsString], filter: Filter) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let status = runtime.block_on(serve(command, Arc::new(Client::new(Some(filter)))))?;
    // As shells report it.
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    Ok(code
        .and_then(|code| u8::try_from(code).ok())
        .map_or(ExitCode::FAILURE, ExitCode::from))
}

async fn serve(command: &[OsString], client: Arc<Client>) -> anyhow::Result<ExitStatus> {
    let (program, arguments) = command.split_first().context("the command is empty")?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let ((stdin, mut to_server), (from_server, stdout)) = (io::pipe()?, io::pipe()?);
    let child = Command::new(program)
        .args(arguments)
        .stdin(stdin)
        .stdout(stdout)
        .spawn();
    let mut child = child.with_context(|| format!("cannot start `{}`", program.display()))?;

    // A thread for each direction, so that a full pipe in one never stops the other.
    let reader = client.clone();
    thread::spawn(move || reader.read(|message| drop(write_line(&mut to_server, &message))));
    let (is_writing, has_written) = oneshot::channel::<()>();
    thread::spawn(move || {
        read_lines(from_server, |line| client.deliver(line, None));
        drop(is_writing);
    });

    let status = loop {
        let signal = tokio::select! {
            status = child.wait() => break status?,
            _ = terminate.recv() => Signal::TERM,
            _ = interrupt.recv() => Signal::INT,
            _ = hangup.recv() => Signal::HUP,
        };
        if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            let _ = kill_process(pid, signal);
        }
    };
    let _ = timeout(LAST_OUTPUT_WAIT, has_written).await;
    Ok(status)
}
