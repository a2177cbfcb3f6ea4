//! The user's sign-in to a server at a URL, while the client waits. A client gives up long before most people have found
//! their password, so it soon gets an answer that has the link.

use crate::{
    credentials::{
        Credentials, Problem,
        stand_in::Invitation,
        user::{Browser, UserSignIn},
    },
    upstream::{Error, ErrorKind},
    view::HttpTarget,
    wrap::log,
};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{Mutex, watch},
    task::spawn_local,
    time::{Instant, timeout_at},
};

/// How long requests wait after the browser was opened. Some clients give a server ten seconds to start.
const BROWSER_WAIT: Duration = Duration::from_secs(7);

type Outcome = Option<Result<(), Problem>>;

pub(super) struct SignIns {
    browser: Browser,
    running: Mutex<Option<Running>>,
}

/// One sign-in, which all requests wait for.
#[derive(Clone)]
pub(super) struct Running {
    link: String,
    host: String,
    pub patience: Instant,
    outcome: watch::Receiver<Outcome>,
}

impl SignIns {
    pub fn new(browser: Browser) -> Self {
        Self {
            browser,
            running: Mutex::default(),
        }
    }

    /// The sign-in that is under way, or a new one.
    pub async fn running(
        &self,
        credentials: &Arc<Credentials>,
        target: &HttpTarget,
    ) -> Result<Running, Error> {
        let (mut running, began) = (self.running.lock().await, Instant::now());
        if let Some(running) = running
            .as_ref()
            .filter(|running| running.outcome.borrow().is_none())
        {
            return Ok(running.clone());
        }
        let sign_in = UserSignIn::begin(credentials, target, self.browser).await;
        let sign_in = sign_in.map_err(|problem| failed(&problem))?;
        let (link, host) = (sign_in.link.clone(), target.host.clone());
        log(format_args!("To sign in to {host}, open {link}"));
        let (sender, outcome) = watch::channel(None);
        spawn_local(async move {
            let finished = Box::pin(sign_in.finish()).await;
            match &finished {
                Ok(()) => log("Signed in"),
                Err(why) => log(format_args!("Not signed in: {why}")),
            }
            sender.send_replace(Some(finished));
        });
        let wait = if self.browser.stays_closed {
            Duration::ZERO
        } else {
            BROWSER_WAIT
        };
        let new = Running {
            link,
            host,
            patience: began + wait,
            outcome,
        };
        Ok(running.insert(new).clone())
    }
}

impl Running {
    pub async fn ended(&mut self) -> Result<(), Error> {
        let outcome = self.outcome.wait_for(Option::is_some).await;
        let outcome = outcome.ok().and_then(|outcome| outcome.clone());
        outcome
            .unwrap_or(Ok(()))
            .map_err(|problem| failed(&problem))
    }

    /// Whether the user has signed in by then.
    pub async fn ends_by(&mut self, deadline: Instant) -> Result<bool, Error> {
        Ok(timeout_at(deadline, self.ended())
            .await
            .ok()
            .transpose()?
            .is_some())
    }

    pub fn invitation(&self) -> Invitation {
        Invitation {
            message: format!(
                "{} needs a sign-in, in a browser on this machine.",
                self.host
            ),
            link: Some(self.link.clone()),
        }
    }
}

fn failed(problem: &Problem) -> Error {
    let why = format!("it wants an OAuth sign-in, which has failed: {problem}");
    Error::unsent(ErrorKind::OAuth, why)
}
