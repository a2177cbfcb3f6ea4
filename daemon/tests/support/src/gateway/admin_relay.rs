//! Lets a simulation skip the time for which a command waits for the gateway's reply.
//!
//! The command is a real process, which a skipping clock would leave behind. A relay before the
//! admin socket sees when its request is complete, and when the reply begins.

use super::{Gate, ask};
use crate::{
    eventually,
    simulation::{self, Shared},
    tollgate,
};
use std::{io, path::PathBuf, process::Output, sync::Arc};
use tokio::{
    io::{
        AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, copy_bidirectional,
    },
    net::{UnixListener, UnixStream},
};

/// Works like `ask`, for a command such as `apply` that waits for the gateway's timers.
pub fn ask_skipping(gate: &Gate, arguments: &[&str]) -> Output {
    let Some(shared) = simulation::current() else {
        return ask(gate, arguments);
    };
    let (socket, relay) = (gate.path("admin/admin.sock"), gate.path("admin/relay.sock"));
    eventually("the socket is there", || socket.exists());
    let runtime = shared.machine.runtime.clone();
    let _inside = runtime.enter();
    let listener = UnixListener::bind(&relay).unwrap();
    let accepting = runtime.spawn(async move {
        while let Ok((command, _)) = listener.accept().await {
            tokio::spawn(pass_on(command, socket.clone(), shared.clone()));
        }
    });
    let output = tollgate(&[arguments, &["--socket", relay.to_str().unwrap()]].concat());
    accepting.abort();
    std::fs::remove_file(relay).unwrap();
    output
}

async fn pass_on(command: UnixStream, socket: PathBuf, shared: Arc<Shared>) -> io::Result<()> {
    let mut command = BufReader::new(command);
    let mut head = String::new();
    while command.read_line(&mut head).await? > "\r\n".len() {}
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    command.read_exact(&mut body).await?;

    let mut gateway = BufReader::new(UnixStream::connect(socket).await?);
    gateway
        .write_all(&[head.as_bytes(), &body].concat())
        .await?;
    shared.skip_until(gateway.fill_buf()).await?;
    copy_bidirectional(&mut command, &mut gateway).await?;
    Ok(())
}
