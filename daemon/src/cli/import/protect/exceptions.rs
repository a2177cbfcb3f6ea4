//! The tools of a protected server that need not ask.

use super::{confirm, entry, server::ProtectedServer, shown};
use crate::{
    cli::import::{
        changes::{Access, Changes},
        document::{Document, unreadable},
        read,
    },
    config,
};
use anyhow::{Context as _, bail, ensure};
use proto::doc;
use serde::{Deserialize, Serialize};
use std::process::ExitCode;

const VERSION: u32 = 1;
const HEADING: &str = "\
# These tools pass the baseline's posture, each until the server's command or URL changes.
# Remove an item to be asked again.
";

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ExceptionFile {
    version: u32,
    exceptions: Option<Vec<StoredException>>,
}

#[derive(PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct StoredException {
    tool: String,
    /// The fingerprint of the command or the URL for which it was given.
    command: String,
}

fn parse(text: Option<&str>) -> anyhow::Result<Vec<StoredException>> {
    let Some(text) = text.filter(|text| !text.trim().is_empty()) else {
        return Ok(Vec::new());
    };
    let file: ExceptionFile = doc::parse(text)
        .and_then(|root| doc::from_node(&root))
        .map_err(unreadable)?;
    ensure!(
        file.version == VERSION,
        "a newer Tollgate wrote it, in format {}",
        file.version
    );
    Ok(file.exceptions.unwrap_or_default())
}

/// The tools that are excepted for this command.
pub(super) fn in_force(text: Option<&str>, command: Option<&str>) -> anyhow::Result<Vec<String>> {
    let own = parse(text)?
        .into_iter()
        .filter(|own| Some(&*own.command) == command);
    Ok(own.map(|own| own.tool).collect())
}

/// Runs `tollgate protect --allow`.
pub(super) fn allow(named: &str, files: &[Document]) -> anyhow::Result<ExitCode> {
    let (name, tool) = named
        .rsplit_once('/')
        .context("write --allow SERVER/TOOL")?;
    let entries = files
        .iter()
        .flat_map(|file| file.entries.iter().map(move |entry| (file, entry)));
    let meant = entries.filter(|(_, entry)| entry.name == name || entry.title() == name);
    let found = Vec::from_iter(
        meant.filter_map(|(file, entry)| Some((file, entry::identity_in(&entry.value)?))),
    );
    let (file, identity) = match &found[..] {
        [only] => only,
        [] => bail!("no protected server is called `{name}` here: `tollgate protect` lists them"),
        several => {
            let paths = Vec::from_iter(several.iter().map(|(file, _)| shown(&file.path)));
            bail!(
                "several servers are called `{name}`: name its file too, one of {}",
                paths.join(", ")
            )
        }
    };
    let server = ProtectedServer::of(identity, Some(&file.path))?;
    let new = StoredException::new(&server, tool)?;
    let question = format!(
        "Let {tool} of {name} ({}) always run without asking you?",
        shown(&file.path)
    );
    confirm(
        &question,
        "a person gives an exception, so run this in a terminal",
    )?;
    add(&server, new)?;
    report!(
        "The baseline no longer asks about {tool}. {} has the exception. Rules in the server's own policy still apply.",
        shown(&server.exceptions())
    );
    Ok(ExitCode::SUCCESS)
}

impl StoredException {
    pub(super) fn new(server: &ProtectedServer, tool: &str) -> anyhow::Result<Self> {
        ensure!(
            !tool.is_empty() && !tool.contains(['*', ',', ' ']),
            "an exception names one tool, without `*`, a comma or a space"
        );
        let command = server.registration.command.clone().with_context(|| {
            format!(
                "`{}` has not run under protection yet: start its client first",
                server.name
            )
        })?;
        Ok(Self {
            tool: tool.to_owned(),
            command,
        })
    }
}

pub(super) fn add(server: &ProtectedServer, new: StoredException) -> anyhow::Result<()> {
    let path = server.exceptions();
    let mut exceptions =
        parse(read(&path)?.as_deref()).with_context(|| path.display().to_string())?;
    exceptions.retain(|own| *own != new);
    exceptions.push(new);
    let stored = ExceptionFile {
        version: VERSION,
        exceptions: Some(exceptions),
    };
    let mut changes = Changes::default();
    changes.folder(path.parent().unwrap_or(&path).to_owned(), 0o700);
    changes.file(
        path.clone(),
        HEADING.to_owned() + &config::yaml(&serde_json::to_value(stored)?),
        Access::Private,
    );
    changes.commit(|| Ok(()))
}
