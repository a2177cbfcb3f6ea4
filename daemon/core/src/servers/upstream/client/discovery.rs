//! Starts a command for a Modern client. A command that speaks both eras keeps the era of its first request, so it must get
//! `server/discover` first. Legacy commands decline that request, ignore it, or exit, and all of them are served too.

use super::{Client, DISCOVER_WAIT, Greeted};
use crate::servers::upstream::{Connection, Context, Error, ErrorKind, Profile, stdio};
use daemon_base::view::Server;
use futures_util::future::Either;
use proto::mcp::{Capabilities, LEGACY, MODERN};
use std::{cell::Cell, future::pending};
use tokio::time::sleep;

/// Starts the command in the Modern era if it speaks that, and otherwise in the Legacy one. The profile remembers which it is.
pub async fn open_command(
    server: &Server,
    profile: &Profile,
    capabilities: &Capabilities,
    context: &Context,
) -> Result<Greeted, Error> {
    let connection = Connection::open(server, context).await?;
    let greet =
        |version| Client::new(connection.clone(), version, server).greet(capabilities, context);
    let is_known = profile.answers_discovery() == Some(true);
    let got_initialize = Cell::new(false);
    let mut initializing = Box::pin(async {
        got_initialize.set(true);
        profile.note_discovery(false);
        greet(LEGACY[0]).await
    });
    let after_silence = async {
        match is_known {
            true => pending().await,
            false => sleep(DISCOVER_WAIT).await,
        }
        (&mut initializing).await
    };
    let first = tokio::select! {
        biased;
        discovered = Box::pin(greet(MODERN[0])) => Either::Left(discovered),
        initialized = after_silence => Either::Right(initialized),
    };
    let initialized = match first {
        Either::Left(Ok(Ok(greeted))) => {
            profile.note_discovery(true);
            if !got_initialize.get() {
                return Ok(greeted);
            }
            // The command was only slow to start, and has the era of the last greeting that it
            // accepts. Starting it again doubles its client's wait, which is only worth it for the
            // extensions that the bridge would lose.
            match initializing.await? {
                Err(_) => return Ok(greeted),
                Ok(legacy) if !greeted.has_extensions => return Ok(legacy),
                Ok(_) => {}
            }
            end(&connection).await;
            let client = Client::new(Connection::open(server, context).await?, MODERN[0], server);
            return Ok(Box::pin(client.greet(capabilities, context)).await??);
        }
        Either::Left(Err(error)) if is_known => return Err(error),
        Either::Left(_) => initializing.await,
        Either::Right(initialized) => initialized,
    };
    match initialized {
        Ok(Ok(greeted)) => Ok(greeted),
        Err(error) if error.kind == ErrorKind::Timeout => Err(error),
        Ok(Err(_)) | Err(_) => {
            end(&connection).await;
            Box::pin(Client::open(server, None, capabilities.clone(), context)).await
        }
    }
}

/// Ends a command's process, and waits until the next one may start.
async fn end(connection: &Connection) {
    connection.make_room().await;
    sleep(stdio::FIRST_PAUSE).await;
}
