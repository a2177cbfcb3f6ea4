//! Requests of a command, which has no runtime of its own.

use super::{AdminAddress, ClientError, call_at, running::Starting};
use anyhow::Context as _;
use bytes::Bytes;
use proto::admin::AdminCall;
use std::{
    io,
    path::Path,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

/// Sends a request and returns the reply. A command's first request waits for a gateway that is
/// starting.
pub fn call<C: AdminCall>(
    to: AdminAddress<'_>,
    request: &C,
    document: Bytes,
) -> anyhow::Result<C::Reply> {
    let send = || {
        let mut reply = None;
        complete(Box::pin(async {
            reply = Some(call_at(to, request, document.clone()).await)
        }))?;
        reply.context("the request was not sent")
    };
    static IS_FIRST: AtomicBool = AtomicBool::new(true);
    let is_first = IS_FIRST.swap(false, Relaxed);
    match (send()?, to) {
        (Err(ClientError::NoGateway { .. }), AdminAddress::Socket(socket))
            if is_first && Starting::wait(socket) =>
        {
            Ok(send()??)
        }
        (reply, _) => Ok(reply?),
    }
}

/// The same for a request without a document to the gateway at this socket.
pub fn call_socket<C: AdminCall>(socket: &Path, request: &C) -> anyhow::Result<C::Reply> {
    call(AdminAddress::Socket(socket), request, Bytes::new())
}

/// The future's type is erased, so that the scheduler is compiled once and not for each admin call.
fn complete(work: futures_util::future::LocalBoxFuture<'_, ()>) -> io::Result<()> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(work);
    Ok(())
}
