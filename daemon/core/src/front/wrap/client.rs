//! The client's lines on standard input and output. Each direction has a task, so that a full pipe in one never stops the
//! other.

use super::{
    assemble::{Gateway, MESSAGE_BYTES_MAX},
    follow::PolicyFollower,
};
use crate::gateway::LineFront;
use bytes::Bytes;
use daemon_base::{
    clock,
    logs::tell_user,
    sys::standard_io::{PipeReader, PipeWriter, StandardIo},
    tasks::spawn_local,
};
use proto::scan::lines::LineSplitter;
use std::{cell::Cell, pin::pin, rc::Rc, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::mpsc,
    task::JoinHandle,
    time::timeout,
};

/// Most lines that wait for a client that reads slowly.
const LINES_MAX: usize = 4;
const READ_BYTES: usize = 64 << 10;
/// How long the last replies are waited for at most, however slowly the client reads them.
const PATIENCE_MAX: Duration = Duration::from_secs(300);
const PATIENCE_POLL: Duration = Duration::from_millis(100);

pub struct StdioClient {
    pub front: Rc<LineFront>,
    /// The queue of the lines that the client gets. An empty line ends the output.
    pub out: mpsc::Sender<Vec<u8>>,
    writer: JoinHandle<()>,
    /// The writer waits for the client to read.
    is_writing: Rc<Cell<bool>>,
    streams: StandardIo,
}

impl StdioClient {
    /// Also returns the task that reads the client, which ends with the input.
    pub fn start(gateway: &Gateway) -> anyhow::Result<(Self, JoinHandle<()>)> {
        let mut streams = StandardIo::default();
        let (out, lines) = mpsc::channel(LINES_MAX);
        let front = gateway.front(out.clone())?;
        let reader = spawn_local(read(
            streams.input()?,
            front.clone(),
            gateway.follower.clone(),
        ));
        let is_writing = Rc::new(Cell::new(false));
        let writer = spawn_local(write(streams.output()?, lines, is_writing.clone()));
        let client = Self {
            front,
            out,
            writer,
            is_writing,
            streams,
        };
        Ok((client, reader))
    }

    /// Returns whether `work` has ended within `wait`. That time is the server's, so it begins anew
    /// whenever a message gets its turn or the client keeps a line waiting.
    pub async fn wait_for_server(&self, wait: Duration, work: impl Future) -> bool {
        let mut work = pin!(work);
        let mut undecided = self.front.count_undecided();
        let began = clock::instant();
        let mut since = began;
        while clock::since(since) < wait && clock::since(began) < PATIENCE_MAX {
            if timeout(PATIENCE_POLL, &mut work).await.is_ok() {
                return true;
            }
            let before = std::mem::replace(&mut undecided, self.front.count_undecided());
            if self.is_writing.get() || undecided < before {
                since = clock::instant();
            }
        }
        false
    }

    /// Returns whether the lines that are queued have been written.
    pub async fn flush(&mut self) -> bool {
        let flushing = async {
            let _ = self.out.send(Vec::new()).await;
            let _ = (&mut self.writer).await;
            self.streams.flushed().await;
        };
        timeout(PATIENCE_MAX, flushing).await.is_ok()
    }
}

async fn read(mut input: PipeReader, front: Rc<LineFront>, follower: Option<Rc<PolicyFollower>>) {
    let mut splitter = LineSplitter::new(MESSAGE_BYTES_MAX);
    let mut buffer = vec![0; READ_BYTES];
    let mut lines = Vec::new();
    while let Ok(length @ 1..) = input.read(&mut buffer).await {
        let split = splitter.push(&buffer[..length], |line| {
            lines.push(Bytes::copy_from_slice(line));
        });
        if let Some(follower) = follower.as_ref().filter(|_| !lines.is_empty()) {
            follower.look();
        }
        for line in lines.drain(..) {
            front.accept(line).await;
        }
        if split.is_err() {
            tell_user(format_args!(
                "a message of more than {MESSAGE_BYTES_MAX} bytes was dropped"
            ));
        }
        if let Some(ends) = splitter.take_dropped_ends() {
            let why = format!("The message has more than {MESSAGE_BYTES_MAX} bytes");
            front.refuse_long(&ends, &why).await;
        }
    }
}

async fn write(
    mut output: PipeWriter,
    mut lines: mpsc::Receiver<Vec<u8>>,
    is_writing: Rc<Cell<bool>>,
) {
    while let Some(mut line) = lines.recv().await.filter(|line| !line.is_empty()) {
        line.push(b'\n');
        is_writing.set(true);
        // A client that has left has closed standard input too, which ends this process.
        let _ = output.write_all(&line).await;
        is_writing.set(false);
    }
}
