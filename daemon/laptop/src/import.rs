//! `tollgate import`: plans every change, checks the result, and only then writes.

mod backup;
mod place;
mod plan;
mod revoke;
mod setup;
mod stored;
mod wrap;

use crate::service;
use anyhow::{Context, bail};
use backup::Backups;
use changes::{Access, Changes};
use clap::ValueEnum as _;
use clients::App;
use daemon_base::remark;
use daemon_config::{
    client_files::{
        app, changes, clients, command_line, document, edit, git, layers, names, origin,
        placeholders, quoted, read, server,
    },
    exposure,
};
use document::Document;
use git::Ignored;
use layers::Layers;
use plan::Plan;
use std::{
    io::{self, IsTerminal as _, Write as _},
    path::{Path, PathBuf, absolute},
    process::ExitCode,
};

/// Arguments of `tollgate import`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Without --write the client's new configuration goes to standard output. Its tokens are shown nowhere else.

Examples:
  tollgate import .mcp.json > new.mcp.json
  tollgate import .cursor/mcp.json --write --out ~/tollgate --skip notion
  tollgate import .cursor/mcp.json --write --out ~/tollgate --policy github=github.yaml
  tollgate import servers.json --client roo --write
  tollgate import claude_desktop_config.json --write --wrap
  tollgate import claude_desktop_config.json --undo"
)]
pub struct ImportArgs {
    /// The client's configuration
    #[arg(value_name = "FILE", default_value = ".mcp.json")]
    file: PathBuf,
    /// Whose file it is [default: by its name, folder and keys]
    #[arg(long, value_enum)]
    client: Option<App>,
    /// Directory for tollgate.yaml, secrets/ and audit/, or with --wrap for policies/
    /// [default: this one if it has a tollgate.yaml, or else ~/.config/tollgate]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// `out`, or the directory that is chosen in its place.
    #[arg(skip)]
    folder: PathBuf,
    /// The policy for one server, also one that was imported before [default: one that allows every tool]
    #[arg(long = "policy", value_name = "SERVER=FILE", value_parser = policy_argument)]
    policies: Vec<(String, String)>,
    /// A server that stays with the client. May be repeated
    #[arg(long, value_name = "SERVER")]
    skip: Vec<String>,
    /// Put `tollgate wrap` before each command, instead of configuring a gateway
    #[arg(long)]
    wrap: bool,
    /// Change FILE itself, and keep a backup for --undo
    #[arg(long)]
    write: bool,
    /// Put back the entries that --write replaced, and revoke their grants
    #[arg(long, conflicts_with_all = ["write", "wrap", "policies", "skip", "force"])]
    undo: bool,
    /// Overwrite tollgate.yaml and its secrets, instead of adding to them
    #[arg(long, conflicts_with = "wrap")]
    force: bool,
    /// For the system's service, with --out /etc/tollgate: commands get users of their own, and the service can read the files
    #[arg(long, requires = "out", conflicts_with_all = ["wrap", "undo", "force"])]
    system: bool,
}

impl ImportArgs {
    /// The beginning of a command for the same file, which the user may paste.
    fn command(&self) -> String {
        let client = self.client.and_then(|app| app.to_possible_value());
        let client = client.map(|value| format!(" --client {}", value.get_name()));
        let file = quoted(&self.file);
        format!("tollgate import {file}{}", client.unwrap_or_default())
    }
}

/// Runs `tollgate import`.
pub fn run(mut args: ImportArgs) -> anyhow::Result<ExitCode> {
    let (path, shown) = (absolute(&args.file)?, args.file.display().to_string());
    let text = read(&args.file)?.with_context(|| format!("{shown}: there is no such file"))?;
    let file = Document::parse(&text, &path, args.client.or(origin::client_of(&path)))
        .with_context(|| shown.clone())?;
    let backups = Backups::open(&file)?;
    args.folder = match &args.out {
        Some(out) => out.clone(),
        None => place::choose(&mut args, &file)?,
    };
    if args.undo {
        return undo(&args, &file, &backups);
    }
    import(&args, &file, &backups)?;
    Ok(ExitCode::SUCCESS)
}

fn import(args: &ImportArgs, file: &Document, backups: &Backups<'_>) -> anyhow::Result<()> {
    let shown = args.file.display().to_string();
    if let Some(entry) = file.imported().next().filter(|_| args.force) {
        bail!(
            "--force would take `{}` from the client, because it is imported already: run --undo first",
            entry.name
        );
    }
    let Plan {
        entries,
        mut changes,
        mut ignored,
        has_tokens,
        is_configured,
        ..
    } = plan::make(args, file)?;
    let changed = edit::replace(file, &entries).with_context(|| shown.clone())?;
    if args.write && !entries.is_empty() {
        let target = args.file.canonicalize().with_context(|| shown.clone())?;
        let secrets = absolute(&args.folder)?.join(setup::SECRETS);
        if has_tokens && git::is_in_work_tree(&secrets) {
            ignored.add(&secrets, "/");
        }
        let configured = daemon_config::load(&args.folder.join(setup::CONFIG), 1).ok();
        backups.before_import(
            has_tokens.then_some(secrets),
            configured.as_ref(),
            &mut changes,
        )?;
        if file.origin.is_of_project || git::is_in_work_tree(&file.path) {
            ignored.add(&args.file, ".before-*");
        }
        if has_tokens && (file.origin.is_of_project || git::is_in_work_tree(&target)) {
            ignored.add(&target, "");
        }
        if has_tokens && git::is_tracked(&target) {
            bail!(
                "git tracks {0}, which would get tokens, so nothing was changed. Run `git rm --cached {0}` \
                 first, or use `tollgate protect`, which needs no tokens",
                quoted(&target)
            );
        }
        let access = match has_tokens {
            true => Access::Private,
            false => Access::AsBefore(0o600),
        };
        changes.file(target, &*changed, access);
        changes.said.push(format!(
            "written: {shown}; restart its client. `{} --undo` takes it back",
            args.command()
        ));
    } else if has_tokens {
        let remark =
            "remark: the client's new configuration has the tokens: keep it out of version control";
        changes.said.push(remark.into());
    }
    ignored.write(&mut changes)?;
    changes.commit(|| match args.write {
        true => Ok(()),
        false => print(&changed),
    })?;
    if is_configured {
        review(
            &args.folder.join(setup::CONFIG),
            &absolute(&args.folder)?.join(setup::SECRETS),
        );
        let config = quoted(&args.folder.join(setup::CONFIG));
        if args.system {
            remark!("next: systemctl enable --now tollgate");
        } else if service::runs_config(&args.folder.join(setup::CONFIG)) {
            remark!(
                "your service has only the variables that were needed when it was installed, and may not start without the new ones"
            );
            remark!("next: tollgate service install --config {config}");
        } else {
            remark!(
                "to keep the gateway running, also after a reboot: tollgate service install --config {config}"
            );
            remark!("next: tollgate serve --config {config}");
        }
    } else if entries.is_empty() {
        remark!("nothing new in {shown}");
    }
    Ok(())
}

/// Tells what `tollgate check` would say of the written configuration, and takes backups out of its servers' reach.
fn review(path: &Path, secrets: &Path) {
    match daemon_config::load(path, 1) {
        Ok(loaded) => {
            loaded.remarks.iter().for_each(|remark| remark!("{remark}"));
            let unmoved = |error| {
                vec![format!(
                    "a server may be able to read the backups of earlier imports: {error:#}"
                )]
            };
            for warning in backup::move_exposed(&loaded, secrets).unwrap_or_else(unmoved) {
                remark!("warning: {warning}");
            }
            for warning in exposure::of_config(&loaded) {
                remark!("warning: {warning}, or import with --out");
            }
        }
        Err(problems) => problems.iter().for_each(|problem| remark!("{problem}")),
    }
}

fn undo(args: &ImportArgs, file: &Document, backups: &Backups<'_>) -> anyhow::Result<ExitCode> {
    let path = args.file.as_path();
    let backup = backups.original.as_ref().with_context(|| {
        let beside = path.with_added_extension(backup::BEFORE_IMPORT);
        let missing = backups.linked.as_ref().unwrap_or(&beside);
        format!(
            "there is nothing to undo: {} does not exist",
            missing.display()
        )
    })?;
    let original = file.with_text(&edit::restore(file, backup)?)?;
    let (mut changes, mut ignored) = (Changes::default(), Ignored::default());
    let mut undone = None;
    if original.text == file.text {
        // An earlier undo may have failed to revoke.
        undone = backups.last_undone()?;
        let remark = format!("nothing to put back in {}", path.display());
        changes.said.push(remark);
    } else {
        let target = path.canonicalize()?;
        backups.before_undo(&original, &mut changes);
        if file.origin.is_of_project || git::is_in_work_tree(&file.path) {
            ignored.add(path, ".before-*");
        }
        let mut access = Access::AsBefore(0o600);
        if original.imported().next().is_none() {
            ignored.remove(&target);
            access = backups.mode.map_or(access, Access::Mode);
        }
        changes.file(target, &*original.text, access);
        let layers = Layers::around(file);
        changes.said.extend(
            file.imported()
                .filter_map(|entry| layers.half_undone(entry)),
        );
        changes.said.push(format!(
            "restored: {}; backups and the gateway's files stay until you delete them",
            path.display()
        ));
    }
    for entry in original.imported() {
        changes.said.push(format!(
            "remark: `{}` still leads through Tollgate: the backup has no other entry of this name",
            entry.title()
        ));
    }
    ignored.write(&mut changes)?;
    changes.commit(|| Ok(()))?;
    let configs = backups
        .config()
        .into_iter()
        .chain([args.folder.join(setup::CONFIG)]);
    Ok(revoke::unused_grants(
        undone.as_ref().unwrap_or(file),
        &original,
        configs,
    ))
}

fn print(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    // What goes to a file must keep every character.
    match out.is_terminal() {
        true => text.lines().try_for_each(|line| {
            writeln!(
                out,
                "{}",
                proto::printable::line(&line.replace('\t', "    "))
            )
        })?,
        false => writeln!(out, "{}", text.trim_end())?,
    }
    out.flush()
}

/// The server, and the absolute path of its policy. A shell leaves `~` after `=` as it is.
fn policy_argument(text: &str) -> anyhow::Result<(String, String)> {
    let (server, file) = text.split_once('=').context("write it as SERVER=FILE")?;
    let file = absolute(placeholders::with_home(file)?)?;
    Ok((server.to_owned(), file.display().to_string()))
}
