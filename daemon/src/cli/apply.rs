//! `tollgate apply`

use super::status::Gateway;
use anyhow::{Context as _, bail, ensure};
use daemon_api::client::ClientError;
use daemon_base::{file, remark, terminal::print};
use proto::{
    admin::control::{Applied, Apply, Document, FOLDER_BYTES_MAX, Folder, kind_word},
    printable,
};
use proto_ledger::control::Kind;
use std::{
    collections::BTreeSet,
    fmt::Write as _,
    fs, io,
    path::{Path, PathBuf},
    process::ExitCode,
};

pub(super) const EXAMPLES: &str = "\
The folder has servers/NAME.yaml, policies/NAME.yaml, access/NAME.yaml and grants/NAME.yaml (or .yml, .json).
A grant's file has no token: `tollgate grant rotate NAME` prints one. A revoked grant stays revoked.

Examples:
  tollgate apply gateway/ --dry-run --prune
  tollgate apply gateway/ --prune
  tollgate apply gateway/ --allow-shadow
  tollgate apply gateway/ --pack | kubectl exec -i tollgate-0 -- tollgate apply - --prune";

const FOLDERS: [(&str, Kind); 4] = [
    ("servers", Kind::Server),
    ("policies", Kind::Policy),
    ("access", Kind::Access),
    ("grants", Kind::Grant),
];
/// Most entries of one directory.
const ENTRIES_MAX: usize = 100_000;

/// Arguments of `tollgate apply`.
#[derive(Debug, clap::Args)]
pub struct ApplyArgs {
    /// The folder, or `-` for what --pack printed on standard input
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Check everything and show the changes, without making them
    #[arg(long)]
    dry_run: bool,
    /// Delete what is stored and is not in the folder; revoked grants stay
    #[arg(long)]
    prune: bool,
    /// Let a policy in shadow mode replace an enforced one that grants use
    #[arg(long)]
    allow_shadow: bool,
    /// Print the folder as one document, for `tollgate apply -` on another machine
    #[arg(long, conflicts_with_all = ["dry_run", "prune", "allow_shadow"])]
    pack: bool,
    #[command(flatten)]
    gateway: Gateway,
}

/// Runs `tollgate apply`.
pub fn run(args: &ApplyArgs) -> anyhow::Result<ExitCode> {
    let body = match args.dir == Path::new("-") {
        true => file::text(io::stdin(), FOLDER_BYTES_MAX as u64).context("standard input")?,
        false => serde_json::to_string(&read(&args.dir, "nothing was changed")?)? + "\n",
    };
    ensure!(
        !body.trim().is_empty(),
        "standard input is empty: it takes what `tollgate apply DIR --pack` prints"
    );
    ensure!(body.len() <= FOLDER_BYTES_MAX, too_large(&args.dir));
    if args.pack {
        print(body.as_bytes())?;
        return Ok(ExitCode::SUCCESS);
    }
    let (dry_run, prune) = (args.dry_run, args.prune);
    let gateway = &args.gateway;
    let request = Apply {
        dry_run,
        prune,
        create: false,
        allow_shadow: args.allow_shadow,
    };
    let applied = gateway.call_with(&request, body.into());
    let applied = applied.map_err(|error| match error.downcast_ref() {
        Some(ClientError::NoReply { .. }) if !dry_run => {
            error.context("the changes may have been made, and --dry-run shows which are left")
        }
        _ => error,
    })?;
    if !gateway.json() {
        for remark in &applied.remarks {
            remark!("{remark}");
        }
    }
    gateway.print(&applied, |applied| text(applied, dry_run))?;
    if !gateway.json() && !dry_run {
        let revocations = applied
            .changes
            .iter()
            .filter(|change| change.revokes_people);
        for name in BTreeSet::from_iter(revocations.map(|change| &change.name)) {
            remark!(
                "grant {name}: {}",
                super::grant::people::matched_text(name, gateway)
            );
            let request = proto::admin::control::AwaitControl {
                version: 0,
                grant: name.clone(),
            };
            // A gateway of an earlier release does not have this call.
            for remark in gateway
                .call(&request)
                .into_iter()
                .flat_map(|reply| reply.remarks)
            {
                remark!("grant {name}: warning: {remark}");
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Reads every document. Nothing that could be one is passed over: its resource would be pruned. An
/// error begins with `failure`.
pub(super) fn read(dir: &Path, failure: &str) -> anyhow::Result<Folder> {
    let (mut documents, mut problems, mut bytes) = (Vec::new(), Vec::new(), 0);
    for (name, path) in entries(dir)? {
        let known = FOLDERS
            .iter()
            .find(|(own, _)| name.eq_ignore_ascii_case(own));
        let Some((_, kind)) = known else {
            if path.is_dir() || stem(&name).is_some() {
                let why = "the folder has only servers/, policies/, access/ and grants/: move it there, or out of the folder";
                problems.push(format!("{}: {why}", path.display()));
            }
            continue;
        };
        for (file_name, path) in entries(&path)? {
            match document(*kind, &file_name, &path) {
                Ok(document) => {
                    bytes += document.text.len();
                    ensure!(bytes <= FOLDER_BYTES_MAX, too_large(dir));
                    documents.push(document);
                }
                Err(error) => problems.push(format!("{}: {error}", path.display())),
            }
        }
    }
    if !problems.is_empty() {
        let lines: Vec<_> = problems
            .iter()
            .map(|problem| printable::line(problem).to_string())
            .collect();
        bail!("{failure}:\n{}", lines.join("\n"));
    }
    Ok(Folder { documents })
}

fn document(kind: Kind, file_name: &str, path: &Path) -> anyhow::Result<Document> {
    let a_kind = proto::admin::control::a_kind(kind);
    let is_file = fs::metadata(path)?.is_file();
    let Some(name) = stem(file_name).filter(|_| is_file) else {
        bail!("{a_kind} is a file NAME.yaml, NAME.yml or NAME.json: rename it, or move it away");
    };
    ensure!(
        daemon_base::view::is_name(name),
        "the name of {a_kind} is 1 to 64 of A-Z a-z 0-9 _ . -: rename the file"
    );
    Ok(Document {
        kind,
        name: name.to_owned(),
        file: path.display().to_string(),
        text: file::document(path)?,
    })
}

/// A directory's entries by name, without hidden ones, Markdown, and what Windows leaves in folders.
fn entries(dir: &Path) -> anyhow::Result<Vec<(String, PathBuf)>> {
    let place = || dir.display().to_string();
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).with_context(place)? {
        let entry = entry.with_context(place)?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let lower = name.to_ascii_lowercase();
        let is_aside = lower.starts_with('.')
            || lower.ends_with(".md")
            || ["thumbs.db", "desktop.ini"].contains(&lower.as_str());
        if !is_aside {
            found.push((name, entry.path()));
        }
        ensure!(
            found.len() <= ENTRIES_MAX,
            "{}: more than {ENTRIES_MAX} files",
            place()
        );
    }
    found.sort();
    Ok(found)
}

/// The name of a document's file without its extension.
fn stem(file_name: &str) -> Option<&str> {
    let (stem, extension) = file_name.rsplit_once('.')?;
    let is_document = ["yaml", "yml", "json"].contains(&extension.to_ascii_lowercase().as_str());
    is_document.then_some(stem)
}

fn too_large(dir: &Path) -> String {
    let most = FOLDER_BYTES_MAX >> 20;
    format!(
        "{}: the documents have more than {most} MiB together",
        dir.display()
    )
}

fn text(applied: &Applied, dry_run: bool) -> String {
    let mut text = String::new();
    for change in &applied.changes {
        let (word, name) = (kind_word(change.kind), &change.name);
        let mut line = format!("{} {word} {name}", change.action);
        if change.kind == Kind::Grant && change.action == "create" && !change.for_people && !dry_run
        {
            let _ = write!(line, "; `tollgate grant rotate {name}` prints its token");
        }
        let _ = writeln!(text, "{}", printable::line(&line));
    }
    let (changed, unchanged) = (applied.changes.len(), applied.unchanged);
    let end = match (dry_run, applied.active) {
        (true, _) => "to change; nothing was changed".to_owned(),
        (false, true) => format!(
            "changed; version {} is active on this node",
            applied.version
        ),
        (false, false) => "changed; not yet active on this node: see `tollgate status`".to_owned(),
    };
    format!("{text}{unchanged} unchanged, {changed} {end}\n")
}
