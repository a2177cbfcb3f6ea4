//! The client's lines on standard input and output. Each direction has a task, so that a full pipe in one never stops the
//! other.

use super::assemble::{Gateway, MESSAGE_BYTES_MAX};
use crate::{
    base::{
        logs::tell_user,
        sys::standard_io::{PipeReader, PipeWriter, StandardIo},
        tasks::spawn_local,
    },
    gateway::LineFront,
};
use bytes::Bytes;
use proto::scan::lines::LineSplitter;
use std::rc::Rc;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::mpsc,
    task::JoinHandle,
};

/// Most lines that wait for a client that reads slowly.
const LINES_MAX: usize = 4;
const READ_BYTES: usize = 64 << 10;

pub struct StdioClient {
    pub front: Rc<LineFront>,
    /// The queue of the lines that the client gets. An empty line ends the output.
    pub out: mpsc::Sender<Vec<u8>>,
    writer: JoinHandle<()>,
    streams: StandardIo,
}

impl StdioClient {
    /// Also returns the task that reads the client, which ends with the input.
    pub fn start(gateway: &Gateway) -> anyhow::Result<(Self, JoinHandle<()>)> {
        let mut streams = StandardIo::default();
        let (out, lines) = mpsc::channel(LINES_MAX);
        let front = gateway.front(out.clone())?;
        let reader = spawn_local(read(streams.input()?, front.clone()));
        let writer = spawn_local(write(streams.output()?, lines));
        let client = Self {
            front,
            out,
            writer,
            streams,
        };
        Ok((client, reader))
    }

    /// Returns when the lines that are queued have been written.
    pub async fn flush(&mut self) {
        let _ = self.out.send(Vec::new()).await;
        let _ = (&mut self.writer).await;
        self.streams.flushed().await;
    }
}

async fn read(mut input: PipeReader, front: Rc<LineFront>) {
    let mut splitter = LineSplitter::new(MESSAGE_BYTES_MAX);
    let mut buffer = vec![0; READ_BYTES];
    let mut lines = Vec::new();
    while let Ok(length @ 1..) = input.read(&mut buffer).await {
        let split = splitter.push(&buffer[..length], |line| {
            lines.push(Bytes::copy_from_slice(line));
        });
        for line in lines.drain(..) {
            front.accept(line).await;
        }
        if split.is_err() {
            tell_user(format_args!(
                "a message of more than {MESSAGE_BYTES_MAX} bytes was dropped"
            ));
        }
    }
}

async fn write(mut output: PipeWriter, mut lines: mpsc::Receiver<Vec<u8>>) {
    while let Some(mut line) = lines.recv().await.filter(|line| !line.is_empty()) {
        line.push(b'\n');
        // A client that has left has closed standard input too, which ends this process.
        let _ = output.write_all(&line).await;
    }
}
