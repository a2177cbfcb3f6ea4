//! `tollgate check`

mod cluster;
mod definitions;
mod dispatchers;
#[cfg(test)]
mod every_key;
mod findings;
mod folder;
mod live;
mod protected;
mod scanners;
mod secrets;
mod trial;

use self::cluster::ClusterResources;
use self::findings::Findings;
use super::{
    schema::{self, SchemaFile},
    status::Gateway,
};
use anyhow::{Context, anyhow, bail, ensure};
use daemon_admin::control::changes::{self, Configuration};
use daemon_base::{
    bounds::Bounds,
    file, remark,
    view::{State, View},
};
use daemon_config::{FileProblem, PolicyDocument, given_secrets};
use daemon_laptop::protect::overview::{RuleFile, unused_policies};
use proto::{
    doc::{self, Node, Problem, Value, suggest},
    mask::DataKind,
    policy::{dialect, report},
};
use proto_ledger::control::Control;
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
};

/// Arguments of `tollgate check`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Problems go to standard error, answers to standard output. The exit code is 1 if there is an error.

Examples:
  tollgate check
  tollgate check --live /etc/tollgate/tollgate.yaml
  tollgate check policy.yaml --call create_charge --args '{\"amount\": 900}'
  tollgate check policy.yaml --against old.yaml

In a team's CI, without secrets or a gateway:
  tollgate check policy.yaml --call delete_repo --expect deny
  tollgate check gateway/ --policy readers --call merge --expect hold
  tollgate check gateway/ --strict --against main/gateway/"
)]
pub struct CheckArgs {
    /// Configuration and policy files, or a folder for `apply`; a file's keys show which one it is
    /// [default: tollgate.yaml, that of your running gateway, or else the rules of `protect`]
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// A configuration, as other commands name it; with a folder, that of the gateway which the
    /// folder is for
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    trial: trial::TrialArgs,
    /// Show what changes, compared with this older file or folder
    #[arg(long, value_name = "OLD")]
    against: Option<PathBuf>,
    /// Exit with 1 on a warning too, and with --against on whatever may allow more. This needs none
    /// of a configuration's secrets
    #[arg(long)]
    strict: bool,
    /// Show the tools that each server of a configuration, and of its running gateway, has now, and report names in policies
    /// that no server has. This starts servers that are commands
    #[arg(long)]
    live: bool,
    /// Report names of a configuration that the gateway with this admin socket has stored too
    #[arg(long, value_name = "SOCKET")]
    cluster_of: Option<PathBuf>,
    /// Check the rules of your protected servers, even if there is a gateway
    #[arg(long, conflicts_with_all = ["files", "config", "cluster_of"])]
    wrap: bool,
    /// Print one JSON object, with `fine`, `problems`, `decisions` and `report`
    #[arg(long)]
    json: bool,
}

impl CheckArgs {
    /// Whether more is asked than that the files can be used.
    fn asks_more(&self) -> bool {
        self.trial.names_request() || self.against.is_some() || self.live
    }

    /// Whether the files are judged alone, without what the machine of their gateway has.
    fn is_review(&self) -> bool {
        self.strict || self.trial.expect.is_some()
    }
}

/// What a file or a folder without errors has.
#[derive(Default)]
struct Checked {
    policies: Vec<Arc<PolicyDocument>>,
    /// A policy's file has none.
    served: Option<Configuration>,
}

impl Checked {
    fn view(&self) -> Option<&View> {
        self.served.as_ref().map(|served| &*served.view)
    }
}

#[derive(Debug, PartialEq)]
enum Document {
    Config,
    Policy,
    Grants,
}

/// Runs `tollgate check`.
pub fn run(mut args: CheckArgs) -> anyhow::Result<ExitCode> {
    if !args.files.iter().any(|path| path.is_dir()) {
        args.files.extend(args.config.take());
    }
    let mut out = Findings::new(args.json);
    let names_nothing = args.files.is_empty() && !args.asks_more();
    anyhow::ensure!(
        names_nothing || !args.wrap,
        "--wrap only checks the rules of `protect`: leave it out, and name a file"
    );
    if names_nothing && (args.wrap || Gateway::configured(None).monitors_protected()) {
        for warning in unused_policies()? {
            out.remark("warning", warning);
        }
        args.files
            .extend(RuleFile::all()?.into_iter().map(|file| file.path));
        if args.files.is_empty() {
            remark!("There are no files of rules yet, so the default baseline applies.");
        }
    } else if args.files.is_empty() {
        let here = PathBuf::from(daemon_config::DEFAULT_CONFIG);
        let found = if here.exists() {
            Some(here)
        } else {
            super::nearby::note()?.config
        };
        let Some(found) = found else {
            remark!(
                "tollgate: there is no tollgate.yaml here: name a file, as in `tollgate check policy.yaml`"
            );
            return Ok(ExitCode::from(2));
        };
        args.files.push(found);
    }
    ensure!(
        args.against.is_none() || args.files.len() == 1,
        "--against compares one file with another: give one"
    );
    let mut fine = true;
    for path in &args.files {
        fine &= match check(&mut out, path, &args) {
            Err(error) if args.json => {
                out.remark("error", proto::grant::without_tokens(&format!("{error:#}")));
                false
            }
            checked => checked?,
        };
    }
    if args.strict && out.fails_strict() {
        let message = format!(
            "error: --strict allows no warning, and no change that may allow more; warnings: {}, such changes: {}",
            out.warnings, out.widenings
        );
        out.remark("error", message);
        fine = false;
    }
    if args.json {
        daemon_base::terminal::print_json(&out.into_json(fine))?;
    }
    Ok(match fine {
        true => ExitCode::SUCCESS,
        false => ExitCode::from(1),
    })
}

/// Checks one file, and shows what the arguments request; false if there is an error.
fn check(out: &mut Findings, path: &Path, args: &CheckArgs) -> anyhow::Result<bool> {
    let cluster = args.cluster_of.as_deref().map(ClusterResources::of);
    let cluster = cluster.transpose()?;
    let Some(new) = read(out, path, args, cluster.as_ref(), true)? else {
        return Ok(false);
    };
    let mut fine = true;
    let mut definitions = live::Definitions::new();
    if args.live {
        let loaded = daemon_config::load(path, 1).map_err(|_| {
            anyhow!(
                "{}: --live needs a configuration, which names servers",
                path.display()
            )
        })?;
        let problems = live::check(
            out,
            &loaded,
            args.cluster_of.as_deref(),
            args.trial.call.is_some(),
            &mut definitions,
        )?;
        fine &= out.problems(problems);
    }
    fine &= args
        .trial
        .run(out, &new.policies, new.view(), &definitions)?;
    if let Some(old) = &args.against {
        // The old file's warnings are not the change's fault.
        let warnings = out.warnings;
        let Some(old) = read(out, old, args, None, false)? else {
            return Ok(false);
        };
        out.warnings = warnings;
        ensure!(
            !args.strict || old.served.is_some() == new.served.is_some(),
            "--against compares a policy with a policy, and a configuration or a folder with another"
        );
        against(out, &old, &new);
    }
    Ok(fine)
}

/// Reads a file or a folder and prints its problems; returns nothing if there is an error.
fn read(
    out: &mut Findings,
    path: &Path,
    args: &CheckArgs,
    cluster: Option<&ClusterResources>,
    summarise: bool,
) -> anyhow::Result<Option<Checked>> {
    if path.is_dir() {
        return folder::read(out, path, args.config.as_deref(), summarise);
    }
    let text = file::document(path).with_context(|| format!("{}", path.display()))?;
    if let Some(file) = RuleFile::at(path) {
        return protected::read(out, &file, &text, args, summarise);
    }
    let kind = match doc::read(&text) {
        _ if dialect::is_unindented(&text) => Document::Policy,
        Ok(document) if document.root.value == Value::Null => {
            let message =
                "the file is empty: it is no policy, and as a configuration it has no servers";
            print_in_file(
                out,
                path,
                vec![Problem::error(document.root.at, "", message)],
            );
            return Ok(None);
        }
        Ok(document) => kind_by_keys(&document.root),
        Err(problems) => {
            print_in_file(out, path, problems);
            return Ok(None);
        }
    };
    match kind {
        Document::Config => {
            let loaded = match path {
                _ if args.is_review() => daemon_config::load_for_review(path, &text),
                _ if path.is_file() => daemon_config::load(path, 1),
                // A pipe can be read only once, and has no directory.
                _ => daemon_config::load_text(&text, Path::new("."), 1),
            };
            let checked = report_config(out, path, loaded, cluster, summarise);
            if checked.is_none() && is_in_folder_of_apply(path) {
                out.line("note: this file was read as a configuration; `tollgate check DIR` checks a folder for `apply`".to_owned());
            } else if checked.is_some() && summarise && args.is_review() {
                out.line(format!(
                    "{}: secrets, certificates and programs were not looked for",
                    path.display()
                ));
            }
            Ok(checked)
        }
        Document::Policy => Ok(report_policy(out, path, dialect::load(&text), summarise)),
        Document::Grants => bail!(
            "{}: a list; if these are grants, check the configuration that names them in `grants_files`",
            path.display()
        ),
    }
}

fn is_in_folder_of_apply(path: &Path) -> bool {
    let path = std::path::absolute(path).unwrap_or_default();
    let folder = path.parent().unwrap_or(&path);
    ["servers", "grants", "access"]
        .iter()
        .any(|name| folder.ends_with(name))
}

/// A configuration has sections that no policy has; a misspelt one counts too.
fn kind_by_keys(node: &Node) -> Document {
    if matches!(node.value, Value::List(_)) {
        return Document::Grants;
    }
    let near = |files: &[SchemaFile]| {
        let schemas = files
            .iter()
            .map(|(_, text)| serde_json::from_slice(text.as_bytes()));
        let schemas: Vec<serde_json::Value> = schemas.flatten().collect();
        let properties = schemas.iter().filter_map(|schema| schema.get("properties"));
        let known = properties.filter_map(serde_json::Value::as_object);
        let known: Vec<_> = known.flat_map(|keys| keys.keys()).collect();
        let keys = node.entries().iter();
        keys.filter(|entry| suggest(&entry.key, known.iter().map(|key| &***key)).is_some())
            .count()
    };
    let sections = near(&[schema::CONFIG]);
    let policy = near(&schema::DIALECTS);
    // The catalogue's pages also print tools without the `tools:` around them.
    let of_tools = ["rules", "limits", "require", "deny_if"];
    let fragment = node.entries().iter().any(|entry| {
        let inside = |key: &&str| entry.key == **key || entry.value.field(key).is_some();
        of_tools.iter().any(inside)
    });
    match sections >= policy && !(fragment && sections == 0) {
        true => Document::Config,
        false => Document::Policy,
    }
}

fn print_in_file(out: &mut Findings, path: &Path, problems: Vec<Problem>) -> bool {
    let file = path.display().to_string();
    let problems = problems.into_iter().map(|problem| FileProblem {
        file: file.clone(),
        problem,
    });
    out.problems(problems)
}

fn report_config(
    out: &mut Findings,
    path: &Path,
    loaded: Result<daemon_config::Loaded, Vec<FileProblem>>,
    cluster: Option<&ClusterResources>,
    summarise: bool,
) -> Option<Checked> {
    let loaded = match loaded {
        Ok(loaded) => loaded,
        Err(problems) => {
            out.problems(problems);
            return None;
        }
    };
    out.problems(loaded.remarks.iter().cloned());
    let (view, file) = (&loaded.view, path.display());
    for warning in daemon_config::exposure::of_config(&loaded) {
        out.remark("warning", format!("{file}: warning: {warning}"));
    }
    let conflicts = cluster
        .map(|cluster| cluster.conflicts(&loaded))
        .unwrap_or_default();
    if !conflicts.is_empty() {
        conflicts
            .iter()
            .for_each(|line| out.remark("error", format!("{file}: {line}")));
        return None;
    }
    if summarise {
        let ids: BTreeSet<_> = view.grants.values().map(|grant| &grant.id).collect();
        let (servers, grants, tokens) = (
            view.servers.len(),
            ids.len(),
            view.grants.len() - view.people.len(),
        );
        out.line(format!(
            "{file}: fine; servers: {servers}, grants: {grants}, tokens: {tokens}"
        ));
        for effect in report::baseline_effects(&view.baseline) {
            out.line(format!("{file}: the baseline {effect}"));
        }
        if let Some(shared) = what_is_shared(view) {
            out.line(format!("{file}: {shared}"));
        }
        secrets::report(out, path, view);
        what_is_masked(view).for_each(|masked| out.line(format!("{file}: {masked}")));
        if let Some(cluster) = cluster {
            out.line(format!("{file}: {}", cluster.summary()));
        }
    }
    let served = Configuration::new(view.clone(), &loaded, Control::default());
    Some(Checked {
        policies: loaded.policies().cloned().collect(),
        served: Some(served.with_trusted_files(path.parent().unwrap_or(path))),
    })
}

/// Names, for each server with a mask for secrets, which of its own values that hides.
fn what_is_masked(view: &View) -> impl Iterator<Item = String> {
    let used = view.policies.iter();
    let masking = used.filter(|(_, used)| {
        let masks = &used.policy.uses.result_masks;
        masks
            .iter()
            .any(|mask| mask.find.contains(&DataKind::Secrets))
    });
    let names = BTreeSet::from_iter(masking.map(|((_, server), _)| server));
    names.into_iter().filter_map(|name| {
        let places = given_secrets::masked_places(view.servers.get(name)?).join(", ");
        (!places.is_empty()).then(|| format!("server {name}: masks hide the secrets of {places}"))
    })
}

/// Names the servers at which the agents of one grant may meet.
fn what_is_shared(view: &View) -> Option<String> {
    const NAMED_MAX: usize = 8;
    let servers = view.servers.values();
    let shared: Vec<&str> = servers
        .filter(|server| server.state == State::Grant)
        .map(|server| &*server.name)
        .collect();
    let mut names = shared.chunks(NAMED_MAX).next()?.join(", ");
    if shared.len() > NAMED_MAX {
        names += &format!(" and {} more", shared.len() - NAMED_MAX);
    }
    Some(format!(
        "a grant's clients of 2026-07-28 share one process or session at {names}, with its logins and open files; \
         `state: client` gives each its own, and frees a browser or a lock as soon as its client ends"
    ))
}

fn report_policy(
    out: &mut Findings,
    path: &Path,
    loaded: Result<dialect::Loaded, Vec<Problem>>,
    summarise: bool,
) -> Option<Checked> {
    let sessions = u32::try_from(Bounds::default().session_limit_factor).unwrap_or(u32::MAX);
    let report = report::check_loaded(loaded, sessions);
    print_in_file(out, path, report.problems);
    let (summary, loaded) = report.summary.zip(report.loaded)?;
    let file = path.display().to_string();
    if summarise {
        out.lines(&format!("{file}: {summary}"));
        if let Some(indented) = &loaded.indented {
            out.line("  it is read as:".into());
            for line in indented.lines() {
                out.line(format!("    {}", line.replace('\t', " ")));
            }
        }
    }
    Some(Checked {
        policies: vec![Arc::new(PolicyDocument::new(String::new(), file, loaded))],
        served: None,
    })
}

/// Prints what has changed, and counts the changes that may allow more.
fn against(out: &mut Findings, old: &Checked, new: &Checked) {
    if let (Some(old), Some(new)) = (&old.served, &new.served) {
        for difference in changes::compare(old, new) {
            let may_allow_more = difference.may_allow_more();
            out.change(difference.sentence, may_allow_more);
        }
    }
    policies_against(out, &old.policies, &new.policies);
}

/// Prints what changed in each policy; policies of configurations belong together by name.
fn policies_against(out: &mut Findings, old: &[Arc<PolicyDocument>], new: &[Arc<PolicyDocument>]) {
    let among =
        |policies: &[Arc<PolicyDocument>], name: &str| policies.iter().any(|p| p.name == name);
    for gone in old.iter().filter(|policy| !among(new, &policy.name)) {
        out.line(format!("policy {}: is gone; its counters end", gone.name));
    }
    for policy in new {
        let Some(before) = old.iter().find(|old| old.name == policy.name) else {
            out.line(format!("policy {}: is new", policy.name));
            continue;
        };
        announce(out, policy);
        let changes = report::compare(&before.loaded, &policy.loaded);
        changes
            .iter()
            .for_each(|change| out.change(change.to_string(), change.allows_more()));
        if changes.is_empty() {
            out.line("nothing changes".into());
        }
    }
}

fn announce(out: &mut Findings, policy: &PolicyDocument) {
    if !policy.name.is_empty() {
        out.line(format!("policy {}:", policy.name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_known_by_its_keys() {
        for (text, document) in [
            ("", Document::Config),
            ("servers: {}", Document::Config),
            ("server: {}\nlisteners: []", Document::Config),
            ("version: '1'\ndefault: deny", Document::Policy),
            ("tools: {}", Document::Policy),
            ("tolls: {}", Document::Policy),
            ("flux: {rules: [{action: deny}]}", Document::Policy),
            ("flux: {limits: []}", Document::Policy),
            ("servers: {rules: {command: cat}}", Document::Config),
            ("- id: a", Document::Grants),
        ] {
            let node = doc::parse(text).unwrap();
            assert_eq!(kind_by_keys(&node), document, "{text}");
        }
    }

    fn checked(name: &str, text: &str, args: &[&str]) -> bool {
        use clap::Parser;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        let path = path.display().to_string();
        let line = ["tollgate", "check", &path]
            .into_iter()
            .chain(args.iter().copied());
        let cli = crate::cli::Cli::parse_from(line.map(|arg| arg.replace("SELF", &path)));
        let crate::cli::Command::Check(args) = cli.command else {
            panic!("check")
        };
        run(args).unwrap() == ExitCode::SUCCESS
    }

    #[test]
    fn the_exit_code_tells_errors_from_remarks() {
        let policy = "version: '1'\ndefault: allow\ntools: {a: {}}\n";
        let config = "policies: {p: {inline: {version: '1', default: deny}}}\n";
        for (text, args, fine) in [
            (policy, &[][..], true),
            (policy, &["--call", "a", "--args", "{\"x\": 1}"], true),
            (
                policy,
                &["--call", "a", "--args", "{\"x\": 1, \"x\": 2}"],
                false,
            ),
            (policy, &["--against", "SELF"], true),
            (config, &[], true),
            (config, &["--call", "a"], true),
            (config, &["--against", "SELF"], true),
            ("version: '2'\ndefault: allow\n", &[], false),
            ("bounds: {depth: 1}\n", &[], false),
            ("a: [", &[], false),
        ] {
            assert_eq!(checked("file.yaml", text, args), fine, "{text} {args:?}");
        }
    }
}
