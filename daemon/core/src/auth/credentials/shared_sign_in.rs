//! The one sign-in in a browser that all requests of `wrap` or `connect` wait for.
//!
//! The first request that the server rejects starts it. A client gives up long before most people have found their password,
//! so requests wait only briefly, and are then answered with an [`Invitation`] that has the link.

use super::{
    Credentials, Problem,
    stand_in::Invitation,
    user::{Browser, UserSignIn},
};
use daemon_base::{clock, lock, logs::tell_user, tasks::spawn_local, view::HttpTarget};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

/// How long requests wait after the browser was opened. Some clients give a server ten seconds to start.
const BROWSER_WAIT: Duration = Duration::from_secs(7);

#[derive(Default)]
pub struct SharedSignIn {
    browser: Browser,
    /// Locked while a sign-in is being started.
    starting: tokio::sync::Mutex<()>,
    latest: Mutex<Option<StartedSignIn>>,
}

#[derive(Clone)]
struct StartedSignIn {
    link: String,
    host: String,
    /// Requests wait for it until this time.
    wait_until: Instant,
    outcome: watch::Receiver<Option<Result<(), Problem>>>,
}

impl SharedSignIn {
    pub fn new(browser: Browser) -> Self {
        Self {
            browser,
            ..Self::default()
        }
    }

    /// Starts a sign-in unless one is under way, and returns whether the user has completed it in time.
    pub async fn wait(
        &self,
        credentials: &Arc<Credentials>,
        target: &HttpTarget,
    ) -> Result<bool, Problem> {
        let starting = self.starting.lock().await;
        let mut sign_in = match self.under_way() {
            Some(sign_in) => sign_in,
            None => self.start(credentials, target).await?,
        };
        drop(starting);
        let ended = sign_in.outcome.wait_for(Option::is_some);
        match timeout_at(sign_in.wait_until, ended).await {
            Ok(Ok(outcome)) => Ok(outcome.clone().transpose()?.is_some()),
            Ok(Err(_)) | Err(_) => Ok(false),
        }
    }

    /// What the user is asked to do. It has no link unless a sign-in is under way.
    pub fn invitation(&self) -> Invitation {
        let sign_in = self.under_way();
        let host = sign_in.as_ref().map_or("The server", |one| &one.host);
        Invitation {
            message: format!("{host} needs a sign-in, in a browser on this machine."),
            link: sign_in.map(|sign_in| sign_in.link),
        }
    }

    fn under_way(&self) -> Option<StartedSignIn> {
        let latest = lock(&self.latest).clone();
        latest.filter(|sign_in| sign_in.outcome.borrow().is_none())
    }

    async fn start(
        &self,
        credentials: &Arc<Credentials>,
        target: &HttpTarget,
    ) -> Result<StartedSignIn, Problem> {
        let wait_until = match self.browser.stays_closed {
            true => clock::tokio_instant(),
            false => clock::tokio_instant() + BROWSER_WAIT,
        };
        let sign_in = UserSignIn::begin(credentials, target, self.browser).await?;
        let link = sign_in.link.clone();
        tell_user(format_args!("To sign in to {}, open {link}", target.host));
        let (sender, outcome) = watch::channel(None);
        spawn_local(async move {
            let finished = Box::pin(sign_in.finish()).await;
            match &finished {
                Ok(()) => tell_user("Signed in"),
                Err(why) => tell_user(format_args!("Not signed in: {why}")),
            }
            sender.send_replace(Some(finished));
        });
        let started = StartedSignIn {
            link,
            host: target.host.clone(),
            wait_until,
            outcome,
        };
        Ok(lock(&self.latest).insert(started).clone())
    }
}
