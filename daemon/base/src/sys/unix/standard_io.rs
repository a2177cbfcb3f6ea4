//! Standard input and output for a runtime of one thread.
//!
//! A pipe or a socket is polled by the runtime itself, so that a message wakes no second thread. Anything else, such as a file
//! or a terminal, is copied through a pipe by a thread.

use rustix::fs::{FileType, OFlags, fcntl_getfl, fcntl_setfl, fstat};
use std::{
    fs::File,
    io,
    os::fd::{AsFd, OwnedFd},
    thread,
};
use tokio::{net::unix::pipe, sync::oneshot};

pub type PipeReader = pipe::Receiver;
pub type PipeWriter = pipe::Sender;

/// Standard output without the buffer of the standard library.
pub fn unbuffered_stdout() -> io::Result<File> {
    Ok(io::stdout().as_fd().try_clone_to_owned()?.into())
}

/// Puts standard input and output back into blocking mode when it is dropped, since other processes may share them.
#[derive(Default)]
pub struct StandardIo {
    changed: Vec<(OwnedFd, OFlags)>,
    /// Ends with the thread that copies to standard output.
    copying: Option<oneshot::Receiver<()>>,
}

impl StandardIo {
    pub fn input(&mut self) -> io::Result<PipeReader> {
        if let Some(own) = self.nonblocking(io::stdin())? {
            return PipeReader::from_owned_fd_unchecked(own);
        }
        let (reader, mut writer) = io::pipe()?;
        thread::spawn(move || io::copy(&mut io::stdin(), &mut writer));
        PipeReader::from_owned_fd(reader.into())
    }

    pub fn output(&mut self) -> io::Result<PipeWriter> {
        if let Some(own) = self.nonblocking(io::stdout())? {
            return PipeWriter::from_owned_fd_unchecked(own);
        }
        let (mut reader, writer) = io::pipe()?;
        let (done, copying) = oneshot::channel();
        thread::spawn(move || {
            let _ = io::copy(&mut reader, &mut io::stdout());
            drop(done);
        });
        self.copying = Some(copying);
        PipeWriter::from_owned_fd(writer.into())
    }

    /// Waits until all that was written has reached standard output. The writer must have been dropped.
    pub async fn flushed(&mut self) {
        if let Some(copying) = self.copying.take() {
            let _ = copying.await;
        }
    }

    /// `None`: the stream cannot be polled, or it is standard error too, which a command inherits and expects to block.
    fn nonblocking(&mut self, stream: impl AsFd) -> io::Result<Option<OwnedFd>> {
        let stat = fstat(&stream)?;
        let kind = FileType::from_raw_mode(stat.st_mode);
        let is_stderr = fstat(io::stderr())
            .is_ok_and(|other| other.st_dev == stat.st_dev && other.st_ino == stat.st_ino);
        if is_stderr || !matches!(kind, FileType::Fifo | FileType::Socket) {
            return Ok(None);
        }
        let own = stream.as_fd().try_clone_to_owned()?;
        let flags = fcntl_getfl(&own)?;
        fcntl_setfl(&own, flags | OFlags::NONBLOCK)?;
        self.changed.push((own.try_clone()?, flags));
        Ok(Some(own))
    }
}

impl Drop for StandardIo {
    fn drop(&mut self) {
        // In reverse, because input and output may be one socket.
        for (stream, flags) in self.changed.iter().rev() {
            let _ = fcntl_setfl(stream, *flags);
        }
    }
}
