//! A server or a gateway at a URL. This process ends with its client's input or at a signal, and ends the session first.

use super::{
    Setup,
    assemble::{Gateway, Upstream},
    client::StdioClient,
};
use crate::auth::credentials::user::Browser;
use anyhow::Context as _;
use daemon_base::{logs::tell_user, sys::guarded_child::EndSignals, view::Server};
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
        if client
            .wait_for_server(LAST_REPLIES_WAIT, last_replies)
            .await
        {
            return ExitCode::SUCCESS;
        }
        let why = format!(
            "No reply within {LAST_REPLIES_WAIT:?} after the end of the input. Keep the input open until the reply has come"
        );
        if let Ok(0) = timeout(CLOSE_WAIT, front.give_up(&why)).await {
            return ExitCode::SUCCESS;
        }
        tell_user(&why);
        ExitCode::FAILURE
    };
    let code = tokio::select! {
        code = serving => Some(code),
        _ = signals.next() => None,
    };
    let _ = timeout(CLOSE_WAIT, front.end_session()).await;
    let Some(code) = code else {
        let _ = timeout(CLOSE_WAIT, client.flush()).await;
        return Ok(ExitCode::SUCCESS);
    };
    Ok(tokio::select! {
        is_read = client.flush() => if is_read { code } else { ExitCode::FAILURE },
        _ = signals.next() => code,
    })
}
