//! A server or a gateway at a URL. This process ends with its client's input or at a signal, and ends the session first.

use super::{
    Setup,
    assemble::{Gateway, Upstream},
    client::StdioClient,
};
use crate::{credentials::user::Browser, sys::guarded_child::EndSignals, view::Server};
use anyhow::Context as _;
use std::{process::ExitCode, time::Duration};
use tokio::time::timeout;

/// How long the last replies are waited for after the client has closed standard input.
const LAST_REPLIES_WAIT: Duration = Duration::from_secs(10);
/// How long the server may take to end the session, and the client to read what is left.
const CLOSE_WAIT: Duration = Duration::from_secs(1);

/// Leaves the gateway in `gateway`, for the caller to end.
pub async fn serve(
    server: &Server,
    browser: Browser,
    setup: Setup,
    gateway: &mut Option<Gateway>,
) -> anyhow::Result<ExitCode> {
    let target = server.http().context("the server has no URL")?;
    let mut signals = EndSignals::catch()?;
    let gateway = gateway.insert(Gateway::new(Upstream::Remote(target, browser), setup));
    let (mut client, reading_client) = StdioClient::start(gateway)?;
    let front = client.front.clone();
    let serving = async {
        let _ = reading_client.await;
        let last_replies = async {
            front.end_input().await;
            front.replied().await;
        };
        let _ = timeout(LAST_REPLIES_WAIT, last_replies).await;
    };
    let flush_wait = tokio::select! {
        () = serving => LAST_REPLIES_WAIT,
        _ = signals.next() => CLOSE_WAIT,
    };
    let _ = timeout(CLOSE_WAIT, front.end_session()).await;
    let _ = timeout(flush_wait, client.flush()).await;
    Ok(ExitCode::SUCCESS)
}
