//! Settles doubts in the state directory of a `wrap`, and records that in its audit trail.

use super::{block_on, directory::user_name};
use anyhow::{Context as _, Error, ensure};
use daemon_base::{audit::SharedFile, clock, view::WRAP_NAME};
use daemon_core::state::pins::{PinStore, Pins};
use proto::{admin::pins::Settlement, audit::Operation};
use proto_ledger::id::ServerName;
use std::path::Path;

/// The answers about the tools of one wrapped server.
pub struct WrapAnswers {
    pins: Pins,
    /// `None`: the `wrap` keeps no trail.
    trail: Option<SharedFile>,
}

impl WrapAnswers {
    /// Fails if a change could not be recorded.
    pub fn open(directory: &Path, store: PinStore) -> anyhow::Result<Self> {
        let trail = Some(SharedFile::in_directory(directory)).filter(|file| file.path().exists());
        let answers = Self {
            pins: Pins::new(store),
            trail,
        };
        answers.append(b"").context("nothing was changed")?;
        Ok(answers)
    }

    /// Whether the pins have the definition that an answer is about.
    pub fn has_form(&self, answer: &Settlement) -> anyhow::Result<bool> {
        let (document, _) = block_on(self.pins.store.read(WRAP_NAME))?.map_err(Error::msg)?;
        Ok(document.has_form(answer))
    }

    pub fn settle(&self, answer: Settlement) -> anyhow::Result<()> {
        let what = format!("{} {}", answer.tool, answer.digest);
        block_on(self.pins.settle(&ServerName::new(WRAP_NAME), answer))?.map_err(Error::msg)?;
        self.record("server.settle", &what)
    }

    pub fn unsettle(&self, tool: &str) -> anyhow::Result<()> {
        let was_settled = block_on(
            self.pins
                .unsettle(&ServerName::new(WRAP_NAME), tool.to_owned()),
        )?;
        ensure!(
            was_settled.map_err(Error::msg)?,
            "no such tool is settled: see `tollgate server settled`"
        );
        self.record("server.unsettle", tool)
    }

    fn record(&self, action: &'static str, what: &str) -> anyhow::Result<()> {
        let target = format!(
            "{}/{what}",
            self.pins.store.fingerprint().unwrap_or(WRAP_NAME)
        );
        let mut line = Vec::new();
        Operation::done(clock::now().unix_ms, &user_name(), action, target).write_line(&mut line);
        self.append(&line)
            .context("the change is made, but not recorded")
    }

    fn append(&self, line: &[u8]) -> anyhow::Result<()> {
        let Some(trail) = &self.trail else {
            return Ok(());
        };
        trail
            .append(line)
            .with_context(|| format!("{} cannot be written", trail.path().display()))
    }
}
