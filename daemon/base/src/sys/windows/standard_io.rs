//! Standard input and output, and the pipes of commands.
//!
//! Windows cannot poll an anonymous pipe, so each has a thread that copies it from or to a buffer.
//! Unlike Tokio's own threads for that, these do not keep a runtime from ending.

use std::{
    fs::File,
    io::{self, Read, Write},
    os::windows::io::AsHandle as _,
    thread,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex},
    runtime::Handle,
    sync::oneshot,
};

pub type PipeReader = DuplexStream;
pub type PipeWriter = DuplexStream;

const BUFFER_BYTES: usize = 64 << 10;

/// Standard output without the buffer of the standard library.
pub fn unbuffered_stdout() -> io::Result<File> {
    Ok(io::stdout().as_handle().try_clone_to_owned()?.into())
}

#[derive(Default)]
pub struct StandardIo {
    /// Ends with the thread that copies to standard output.
    copying: Option<oneshot::Receiver<()>>,
}

impl StandardIo {
    pub fn input(&mut self) -> io::Result<PipeReader> {
        reader(io::stdin())
    }

    pub fn output(&mut self) -> io::Result<PipeWriter> {
        let (writer, copying) = writer(io::stdout())?;
        self.copying = Some(copying);
        Ok(writer)
    }

    /// Waits until all that was written has reached standard output. The writer must have been
    /// dropped.
    pub async fn flushed(&mut self) {
        if let Some(copying) = self.copying.take() {
            let _ = copying.await;
        }
    }
}

pub(super) fn reader(mut from: impl Read + Send + 'static) -> io::Result<PipeReader> {
    let (reader, mut to) = duplex(BUFFER_BYTES);
    let runtime = Handle::current();
    thread::Builder::new().spawn(move || {
        let mut buffer = vec![0; BUFFER_BYTES];
        while let Ok(length @ 1..) = from.read(&mut buffer)
            && runtime.block_on(to.write_all(&buffer[..length])).is_ok()
        {}
    })?;
    Ok(reader)
}

/// The receiver ends when the writer was dropped and all of its bytes are passed on.
pub(super) fn writer(
    mut to: impl Write + Send + 'static,
) -> io::Result<(PipeWriter, oneshot::Receiver<()>)> {
    let (writer, mut from) = duplex(BUFFER_BYTES);
    let (done, copying) = oneshot::channel();
    let runtime = Handle::current();
    thread::Builder::new().spawn(move || {
        let mut buffer = vec![0; BUFFER_BYTES];
        while let Ok(length @ 1..) = runtime.block_on(from.read(&mut buffer))
            && to.write_all(&buffer[..length]).is_ok()
            && to.flush().is_ok()
        {}
        drop(done);
    })?;
    Ok((writer, copying))
}
