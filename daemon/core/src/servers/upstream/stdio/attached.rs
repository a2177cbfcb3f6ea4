//! The pipes of a command that `tollgate wrap` has started for its one client.
//!
//! The pool neither starts nor ends this command. Replies go to their requests, and all other messages to the session's own
//! stream. The client has only one stream, so it must get these messages in the order in which the command wrote them:
//! [`AttachedCommand::read`] lets each pass the whole gateway before it delivers the next.

use super::{Process, pipes::one_line};
use crate::servers::upstream::{
    Connection,
    duplex::{
        Channel, Outgoing, Router,
        message::{self, Message, RequestKey},
    },
};
use bytes::Bytes;
use daemon_base::{bounds::Bounds, clock, logs::tell_user, tasks::spawn};
use memchr::memmem;
use proto::scan::{IdSearch, lines::LineSplitter};
use std::sync::Arc;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    sync::mpsc,
    task::yield_now,
};

const READ_BYTES: usize = 64 << 10;

pub struct AttachedCommand {
    process: Arc<Process>,
    bounds: Bounds,
}

impl AttachedCommand {
    /// Starts the task that writes to the command.
    pub fn new(input: impl AsyncWrite + Send + Unpin + 'static, bounds: &Bounds) -> Self {
        let (channel, lines) = Channel::for_one_client(bounds);
        spawn(write(input, lines));
        spawn(channel.keep_time());
        Self {
            process: Process::attached(channel).into(),
            bounds: bounds.clone(),
        }
    }

    pub fn connection(&self) -> Connection {
        Connection::Stdio(self.process.clone())
    }

    /// Closes the command's input, behind the messages that wait for it.
    pub async fn close_input(&self) {
        self.process.channel.end_input().await;
    }

    /// Reads the command's output until it ends. `client` is the queue of the client's lines: lines that are no messages go
    /// there as they are, and the command is not read while it is full.
    pub async fn read(&self, mut output: impl AsyncRead + Unpin, client: &mpsc::Sender<Vec<u8>>) {
        let router = &self.process.channel.router;
        let bytes_max = self.bounds.reply_bytes;
        let mut splitter = LineSplitter::new(bytes_max);
        let mut buffer = vec![0; READ_BYTES];
        let mut lines = Vec::new();
        while let Ok(length @ 1..) = output.read(&mut buffer).await {
            let split = splitter.push(&buffer[..length], |line| lines.push(one_line(line)));
            for line in lines.drain(..) {
                match self.classify(router, line) {
                    Line::Message(kind, message) => router.deliver(&kind, message).await,
                    Line::Text(text) => drop(client.send(text.into()).await),
                    Line::Dropped => {}
                }
                // The runtime continues this task when no other can run. The message is in the client's queue by then, or it
                // waits for a place there ahead of this task.
                yield_now().await;
                drop(client.reserve().await);
            }
            if let Err(line) = split {
                tell_user(format_args!(
                    "a message of more than {bytes_max} bytes was dropped"
                ));
                if line.object {
                    router.refuse_only("it is too long");
                }
            }
            if let Some(ends) = splitter.take_dropped_ends() {
                router.refuse_named(&ends, "it is too long");
            }
        }
    }

    fn classify(&self, router: &Router, line: Bytes) -> Line {
        let has = |key: &[u8]| memmem::find(&line, key).is_some();
        match message::classify(router, line.clone(), &self.bounds.scan()) {
            Ok((Message::Reply(id), reply))
                if router.waits_for(&id) || router.waits_for(&id.retyped()) =>
            {
                Line::Message(Message::Reply(id), reply)
            }
            // Nobody waits for a second reply, or for one long after a cancellation.
            Ok((Message::Reply(id), _)) if looks_private(&id) => Line::Dropped,
            // Events must take the stream of their own request, which has their rules.
            Ok((kind, message)) if has(b"events") && proto::mcp::events::is_push(&message) => {
                Line::Message(kind, message)
            }
            Ok((_, message)) => Line::Message(Message::Notification, message),
            // A lenient client could take these for messages, so none may go around the gateway.
            Err(_) if has(br#""method""#) => Line::Message(Message::Notification, line),
            Err(why) if line.starts_with(b"[{") && IdSearch::of_reply(&line).is_some() => {
                let id = IdSearch::of_reply(&line).and_then(|id| RequestKey::read(&line[id]));
                match id.filter(|id| router.waits_for(id)) {
                    Some(id) => router.refuse(&id, &why),
                    None if has(br#""result""#) || has(br#""error""#) => {}
                    None => return Line::Text(line),
                }
                Line::Dropped
            }
            Err(_) if has(br#""result""#) => Line::Dropped,
            Err(_) if has(br#""error""#) && IdSearch::of_reply(&line).is_some() => Line::Dropped,
            Err(_) => Line::Text(line),
        }
    }
}

/// What a line of the command is.
enum Line {
    Message(Message, Bytes),
    /// Something else that the command has printed, such as a greeting.
    Text(Bytes),
    Dropped,
}

fn looks_private(id: &RequestKey) -> bool {
    let (RequestKey::Text(text) | RequestKey::Number(text)) = id;
    text.parse().is_ok_and(clock::is_message_id)
}

/// Writes the queued lines, however long the command takes to read them.
async fn write(mut input: impl AsyncWrite + Unpin, mut lines: mpsc::Receiver<Arc<Outgoing>>) {
    while let Some(line) = lines.recv().await {
        match line.begin() {
            Some(line) if Channel::is_end_of_input(&line) => return,
            // A command that reads no more is about to end, and its exit status tells the client.
            Some(line) => drop(input.write_all(&line).await),
            None => {}
        }
    }
}
