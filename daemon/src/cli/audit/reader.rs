//! Where `tollgate audit` gets its records: from a gateway, or from files.

use super::AuditArgs;
use crate::cli::status::Gateway;
use anyhow::{Context as _, anyhow, ensure};
use cluster_platform::sys::OpenOptionsExt as _;
use daemon_api::client::ClientError;
use daemon_base::{
    audit::{
        SharedFile,
        read::{Census, Question, Source, merge, rotated_files},
    },
    clock,
};
use daemon_laptop::protect::wraps::{all_states, default_states};
use proto::admin::trail::{AuditPage, GetAudit, GetUsage, Usage};
use std::{
    collections::HashSet,
    env,
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

/// How long a file is read before what was found in it is printed.
const READ_TIME: Duration = Duration::from_secs(2);
/// Most that is read from a pipe, bytes.
const PIPED_BYTES_MAX: u64 = 4 << 30;

pub(super) enum Reader<'a> {
    Gateway(&'a Gateway),
    /// Each counts as a node.
    Files(Vec<Source>),
}

impl<'a> Reader<'a> {
    pub(super) fn new(args: &'a AuditArgs) -> anyhow::Result<Self> {
        let mut directories: Vec<PathBuf> = args.state.iter().cloned().collect();
        if let Some(server) = args.protected_server() {
            directories.push(server.state());
        } else if args.reads_wraps() {
            let used = all_states()
                .into_iter()
                .filter(|states| !trails_in(states).is_empty());
            let used = Vec::from_iter(used);
            if used.is_empty() && !args.wrap && !args.follow {
                return Ok(Self::Files(Vec::new()));
            }
            if used.is_empty() {
                directories.push(
                    default_states()
                        .context("there is no home directory: name the wrap's --state")?,
                );
            }
            directories.extend(used);
        }
        let (named, mut files): (Vec<_>, Vec<_>) =
            args.files.iter().cloned().partition(|path| path.is_dir());
        for directory in directories.iter().chain(&named) {
            let found = trails_in(directory);
            ensure!(
                !found.is_empty(),
                "{} has no {}: a wrap makes it when it starts",
                directory.display(),
                SharedFile::NAME
            );
            files.extend(found);
        }
        if files.is_empty() {
            return Ok(Self::Gateway(&args.gateway));
        }
        // `audit.jsonl*` names the rotated files, which are read anyway.
        let rotated = files
            .iter()
            .flat_map(|path| rotated_files(path).unwrap_or_default());
        let mut seen: HashSet<_> = rotated
            .filter_map(|path| path.canonicalize().ok())
            .collect();
        files.retain(|path| path.canonicalize().map_or(true, |path| seen.insert(path)));
        let sources = files.into_iter().map(|path| {
            let name = path.display().to_string();
            source(path, args.follow).with_context(|| format!("cannot read {name}"))
        });
        Ok(Self::Files(sources.collect::<Result<_, _>>()?))
    }

    /// The lines as JSON, oldest first, and the rest of their page.
    pub(super) fn find(&self, query: &GetAudit) -> anyhow::Result<(Vec<String>, AuditPage)> {
        let question = || Question::new(query).map_err(|why| anyhow!(why));
        let asked = question()?;
        match self {
            Self::Gateway(gateway) => {
                let mut page = gateway.call(query)?;
                let lines = page
                    .lines
                    .drain(..)
                    .rev()
                    .map(|line| serde_json::to_string(&line));
                Ok((lines.collect::<Result<_, _>>()?, page))
            }
            Self::Files(sources) => {
                let (mut parts, now_ms) = (Vec::new(), clock::now().unix_ms);
                for (id, source) in (0..).zip(sources) {
                    let part = source
                        .open()
                        .part(question()?, id, clock::instant() + READ_TIME);
                    parts.push((String::new(), part));
                }
                let merged = merge(&asked, parts, now_ms);
                Ok((
                    merged.lines.into_iter().map(|(_, line)| line).collect(),
                    merged.page,
                ))
            }
        }
    }

    pub(super) fn usage(&self, query: &GetUsage) -> anyhow::Result<Usage> {
        let census = Census::new(query).map_err(|why| anyhow!(why))?;
        match self {
            Self::Gateway(gateway) => gateway.call(query),
            Self::Files(sources) => {
                let mut totals = census.totals();
                for (id, source) in (0..).zip(sources) {
                    totals.add(
                        "",
                        source
                            .open()
                            .usage(&census, id, clock::instant() + READ_TIME),
                    );
                }
                Ok(totals.finish(None))
            }
        }
    }
}

/// Whether the gateway may be restarting.
pub(super) fn is_away(error: &anyhow::Error) -> bool {
    matches!(
        error.downcast_ref(),
        Some(ClientError::NoGateway { .. } | ClientError::NoReply { .. })
    )
}

/// Says how to do without a gateway, if there is none.
pub(super) fn with_advice(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref() {
        Some(ClientError::NoGateway { .. } | ClientError::NoRoute { .. }) => {
            anyhow!(
                "{error}\nFiles need no gateway: `tollgate audit FILE`, or `tollgate audit --wrap` for your wraps"
            )
        }
        _ => error,
    }
}

/// The trail of a directory, or else those of the directories in it.
fn trails_in(directory: &Path) -> Vec<PathBuf> {
    let own = directory.join(SharedFile::NAME);
    if is_trail(&own) {
        return vec![own];
    }
    let inner = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut found: Vec<_> = inner
        .map(|entry| entry.path().join(SharedFile::NAME))
        .collect();
    found.retain(|path| is_trail(path));
    found.sort();
    found
}

/// After a rotation there is no open file until the next line.
fn is_trail(path: &Path) -> bool {
    let is_forbidden = |error: io::Error| error.kind() == io::ErrorKind::PermissionDenied;
    path.try_exists().unwrap_or_else(is_forbidden)
        || rotated_files(path).is_ok_and(|files| !files.is_empty())
}

fn source(path: PathBuf, is_followed: bool) -> anyhow::Result<Source> {
    let is_input = path == Path::new("-");
    let is_pipe = is_input || path.metadata().is_ok_and(|found| !found.is_file());
    ensure!(
        !(is_pipe && is_followed),
        "--follow needs a file or a gateway, not a pipe"
    );
    match (is_input, is_pipe) {
        (true, _) => spooled(io::stdin(), "standard input".into()),
        (false, true) => spooled(File::open(&path)?, path.display().to_string()),
        (false, false) => {
            if !is_trail(&path) {
                path.metadata()?;
            }
            Ok(if is_followed {
                Source::Growing(path)
            } else {
                Source::File(path)
            })
        }
    }
}

/// Copies a pipe to a file without a name, in which the reader can go back.
fn spooled(pipe: impl Read, name: String) -> anyhow::Result<Source> {
    let random = u64::from_le_bytes(clock::random());
    let path = env::temp_dir().join(format!("tollgate-audit-{random:016x}"));
    let mut options = File::options();
    let file = options
        .read(true)
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&path);
    let mut file = file.with_context(|| format!("cannot make {}", path.display()))?;
    fs::remove_file(&path)?;
    let copied = io::copy(&mut pipe.take(PIPED_BYTES_MAX + 1), &mut file)?;
    ensure!(
        copied <= PIPED_BYTES_MAX,
        "it has more than 4 GiB: save it, and name the file"
    );
    Ok(Source::Unnamed(Arc::new(file), name))
}
