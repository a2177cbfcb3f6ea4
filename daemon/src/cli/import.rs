//! `tollgate import`

mod app;
mod client;
mod command_line;
mod edit;
mod setup;

use crate::{
    cli::{new_file, unusable},
    config, file,
    hash::fingerprint,
};
use anyhow::{Context, bail, ensure};
use app::{App, TRANSPORT_KEYS, is_imported};
use client::Document;
use command_line::CommandLine;
use serde_json::{Map, Value, json};
use setup::{SECRETS, Setup};
use std::{
    fs,
    io::IsTerminal as _,
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt, MetadataExt as _, PermissionsExt as _, fchown},
    path::{Path, PathBuf, absolute},
    process::ExitCode,
};

/// Arguments of `tollgate import`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Without --write the client's new configuration goes to standard output. Its tokens are shown nowhere else.

Examples:
  tollgate import .mcp.json > new.mcp.json
  tollgate import .cursor/mcp.json --write --policy github=github.yaml
  tollgate import claude_desktop_config.json --write --wrap
  tollgate import claude_desktop_config.json --undo"
)]
pub struct ImportArgs {
    /// The client's configuration
    #[arg(value_name = "FILE", default_value = ".mcp.json")]
    file: PathBuf,
    /// Whose file it is [default: by its name and folder]
    #[arg(long, value_enum)]
    client: Option<App>,
    /// Directory for tollgate.yaml and secrets/, or with --wrap for policies/
    #[arg(long, value_name = "DIR", default_value = ".")]
    out: PathBuf,
    /// The policy for one server [default: one that allows every tool]
    #[arg(long = "policy", value_name = "SERVER=FILE", value_parser = policy_argument)]
    policies: Vec<(String, String)>,
    /// Put `tollgate wrap` before each command, instead of configuring a gateway
    #[arg(long)]
    wrap: bool,
    /// Change FILE itself, and keep a backup beside it
    #[arg(long)]
    write: bool,
    /// Put back the entries that --write replaced
    #[arg(long, conflicts_with_all = ["write", "wrap", "policies", "force"])]
    undo: bool,
    /// Overwrite tollgate.yaml and its secrets, instead of adding to them
    #[arg(long, conflicts_with = "wrap")]
    force: bool,
}

/// The gateway's configuration.
const CONFIG: &str = "tollgate.yaml";
/// Added to the name of the client's file.
const BACKUP: &str = "before-tollgate";

/// New entries for the client's file, by name.
type Entries = Vec<(String, Value)>;

/// Runs `tollgate import`.
pub fn run(args: ImportArgs) -> anyhow::Result<ExitCode> {
    let app = args.client.unwrap_or(App::of(&absolute(&args.file)?));
    let shown = args.file.display();
    let file =
        read_client(&args.file, app)?.with_context(|| format!("{shown}: there is no such file"))?;
    let backup = not_a_link(args.file.with_added_extension(BACKUP))?;
    let earlier = read_client(&backup, app)?;
    let original = earlier
        .as_ref()
        .map(|earlier| edit::restore(&file, earlier))
        .transpose()?;
    if args.undo {
        let original = original.with_context(|| {
            format!(
                "there is nothing to undo: {} does not exist",
                backup.display()
            )
        })?;
        return undo(&args.file, &file, &original);
    }
    if let Some(name) = imported_names(&file).next().filter(|_| args.force) {
        bail!(
            "--force would take `{name}` from the client, because it is imported already: run --undo first"
        );
    }
    for (name, path) in &args.policies {
        let about = || format!("--policy: {path}");
        let policy = file::document(Path::new(path)).with_context(about)?;
        proto::policy::load(&policy)
            .map_err(client::unreadable)
            .with_context(about)?;
        let entry = file
            .servers
            .get(name)
            .with_context(|| format!("--policy: {shown} has no server `{name}`"))?;
        if is_imported(entry) {
            remark!("remark: {name}: was imported before and keeps its policy");
        }
    }
    let program = std::env::current_exe()?.display().to_string();
    let entries = match args.wrap {
        true => wrap(&args, &file, &program)?,
        false => import(&args, &file, &program)?,
    };
    let changed = edit::replace(&file, &entries)?;
    if !args.write {
        // What goes to a file must keep every character.
        match std::io::stdout().is_terminal() {
            true => changed
                .lines()
                .for_each(|line| report!("{}", line.replace('\t', "    "))),
            false => println!("{}", changed.trim_end()),
        }
    }
    if entries.is_empty() {
        remark!("nothing new in {shown}");
        return Ok(ExitCode::SUCCESS);
    }
    if !args.wrap {
        // The client keeps its file as long as the gateway could not start.
        let path = args.out.join(CONFIG);
        let loaded = config::load(&path, 1).map_err(unusable)?;
        for remark in &loaded.remarks {
            remark!("{remark}");
        }
        for warning in super::exposure::of_config(&loaded) {
            remark!("warning: {warning}, or import with --out");
        }
        remark!(
            "remark: the client's new configuration has the tokens: keep it out of version control"
        );
        remark!("next: tollgate serve --config {}", path.display());
    }
    if args.write {
        let is_gone = |(name, _): (&String, &Value)| file.servers.get(name).is_none();
        if let Some(earlier) =
            earlier.filter(|earlier| edit::members(&earlier.servers).any(is_gone))
        {
            // It alone has the original of an entry that was renamed.
            keep_copy(&backup, &earlier.text)?;
        }
        save(&backup, &original.unwrap_or(file.text), Some(0o600))?;
        save(&args.file, &changed, (!args.wrap).then_some(0o600))?;
        remark!(
            "written: {shown}; restart its client. `tollgate import {shown} --undo` takes it back"
        );
    }
    Ok(ExitCode::SUCCESS)
}

fn undo(path: &Path, file: &Document, original: &str) -> anyhow::Result<ExitCode> {
    if original != file.text {
        // The entries that are replaced may have been edited.
        keep_copy(&path.with_added_extension("before-undo"), &file.text)?;
        save(path, original, None)?;
        remark!(
            "restored: {}; backups and the gateway's files stay until you delete them",
            path.display()
        );
    }
    for name in imported_names(&Document::parse(original, file.app)?) {
        remark!(
            "remark: `{name}` still leads through Tollgate: the backup has no other entry of this name"
        );
    }
    Ok(ExitCode::SUCCESS)
}

fn imported_names(file: &Document) -> impl Iterator<Item = &String> {
    edit::members(&file.servers).filter_map(|(name, entry)| is_imported(entry).then_some(name))
}

/// Saves a text under this name, or with a number behind it.
fn keep_copy(path: &Path, text: &str) -> anyhow::Result<()> {
    let path = client::unused(path.display().to_string(), |path| {
        fs::symlink_metadata(path).is_ok()
    });
    save(Path::new(&path), text, None)?;
    remark!("kept: {path}");
    Ok(())
}

/// In a project that somebody else prepared, a link could lead to any file of the user.
fn not_a_link(path: PathBuf) -> anyhow::Result<PathBuf> {
    ensure!(
        !path.is_symlink(),
        "{} is a symbolic link: remove it",
        path.display()
    );
    Ok(path)
}

impl ImportArgs {
    fn policy(&self, server: &str) -> Option<&str> {
        let named = self.policies.iter().rfind(|(name, _)| name == server);
        named.map(|(_, file)| file.as_str())
    }
}

/// The server, and the absolute path of its policy.
fn policy_argument(text: &str) -> anyhow::Result<(String, String)> {
    let (server, file) = text.split_once('=').context("write it as SERVER=FILE")?;
    Ok((server.to_owned(), absolute(file)?.display().to_string()))
}

/// Where the paths of a client's file start: for `.vscode/mcp.json` and its like, above its folder.
fn project(file: &Path) -> &Path {
    let folder = file.parent().unwrap_or(Path::new("/"));
    let own = [".vscode", ".cursor", ".gemini", ".zed", ".codex"];
    let above = folder
        .parent()
        .filter(|_| own.iter().any(|own| folder.ends_with(own)));
    above.unwrap_or(folder)
}

/// Adds the client's servers to the gateway's files.
fn import(args: &ImportArgs, file: &Document, program: &str) -> anyhow::Result<Entries> {
    let from = absolute(&args.file)?;
    let client =
        client::read(file, project(&from)).with_context(|| args.file.display().to_string())?;
    let path = args.out.join(CONFIG);
    let mut setup = Setup::new(read(&path)?.filter(|_| !args.force));
    let mut entries = Entries::new();
    for server in &client.servers {
        let former = match &server.target {
            client::Target::Stdio { policy, .. } => policy.as_deref(),
            client::Target::Http { .. } => None,
        };
        let added = setup.add(
            server,
            &from.to_string_lossy(),
            args.policy(&server.written).or(former),
        );
        let (name, token) = added.with_context(|| path.display().to_string())?;
        let new = file.app.entry(&name, &token, program);
        let kept = edit::members(&file.servers[&server.written])
            .filter(|(key, _)| !TRANSPORT_KEYS.contains(&key.as_str()));
        let entry = edit::members(&new)
            .chain(kept)
            .map(|(key, value)| (key.clone(), value.clone()));
        entries.push((server.written.clone(), entry.collect::<Map<_, _>>().into()));
    }
    for remark in client.remarks.iter().chain(&setup.remarks) {
        remark!("remark: {remark}");
    }
    if !entries.is_empty() {
        write(&setup, &args.out, args.force)?;
        remark!("written: {}", path.display());
    }
    Ok(entries)
}

/// Puts `tollgate wrap` before each command. The client goes on filling in its own placeholders.
fn wrap(args: &ImportArgs, file: &Document, program: &str) -> anyhow::Result<Entries> {
    let mut entries = Entries::new();
    for (name, entry) in edit::members(&file.servers).filter(|(_, entry)| !is_imported(entry)) {
        let arguments = serde_json::from_value::<Option<_>>(entry["args"].clone()).ok();
        let line = entry["command"].as_str().zip(arguments);
        let Some(Ok(line)) = line
            .map(|(command, arguments)| CommandLine::read(command, arguments.unwrap_or_default()))
        else {
            remark!(
                "remark: server `{name}` stays as it is, without a policy: it is not a command"
            );
            continue;
        };
        let policy = match args.policy(name).or(line.policy.as_deref()) {
            Some(policy) => policy.to_owned(),
            None => own_policy(name, &args.out)?,
        };
        let from = absolute(&args.file)?;
        let folder = project(&from).to_string_lossy();
        let meant: Vec<_> = line
            .args
            .iter()
            .map(|argument| argument.replace("${workspaceFolder}", &folder))
            .collect();
        for warning in
            super::exposure::of_command(&meant, Some(project(&from)), &[policy.clone().into()])
        {
            remark!("warning: server {name}: {warning}, or import with --out");
        }
        let before = ["wrap", "--policy", &policy, "--", &line.program].map(String::from);
        let mut entry = entry.clone();
        entry["command"] = json!(program);
        entry["args"] = [&before[..], &line.args].concat().into();
        if !line.env.is_empty() {
            let own =
                edit::members(&entry["env"]).map(|(name, value)| (name.clone(), value.clone()));
            entry["env"] = own
                .chain(
                    line.env
                        .into_iter()
                        .map(|(name, value)| (name, Value::from(value))),
                )
                .collect();
        }
        entries.push((name.clone(), entry));
    }
    Ok(entries)
}

/// The path of a wrapped server's policy, which is made if there is none.
fn own_policy(server: &str, out: &Path) -> anyhow::Result<String> {
    let folder = absolute(out)?.join("policies");
    let mut name = client::plain(server, "_-", 60);
    if name != server {
        name = format!("{name}-{}", fingerprint(server));
    }
    let path = folder.join(name + ".yaml");
    if path.exists() {
        remark!(
            "remark: {server}: gets the policy {}, which exists already",
            path.display()
        );
    } else {
        fs::create_dir_all(&folder).with_context(|| folder.display().to_string())?;
        save(&path, &config::yaml(&setup::allow_all()), None)?;
        remark!(
            "written: {}, which allows every tool; `tollgate policy draft` prints a stricter one",
            path.display()
        );
    }
    Ok(path.display().to_string())
}

fn write(setup: &Setup, out: &Path, force: bool) -> anyhow::Result<()> {
    let (secrets, config) = (
        not_a_link(out.join(SECRETS))?,
        not_a_link(out.join(CONFIG))?,
    );
    let files = setup.secrets.iter().map(|(name, _)| secrets.join(name));
    let present: Vec<_> = files
        .filter(|path| path.symlink_metadata().is_ok())
        .map(|path| path.display().to_string())
        .collect();
    ensure!(
        present.is_empty() || force,
        "{}: exists already; delete it, or begin anew with --force",
        present.join(", ")
    );
    fs::create_dir_all(out).with_context(|| format!("{}", out.display()))?;
    if !secrets.is_dir() {
        fs::DirBuilder::new()
            .mode(0o700)
            .create(&secrets)
            .with_context(|| format!("{}", secrets.display()))?;
    }
    for (name, value) in &setup.secrets {
        let path = secrets.join(name);
        // Without a line end a value that ends with one would lose it.
        new_file(&path, 0o600)
            .and_then(|mut file| writeln!(file, "{value}"))
            .with_context(|| path.display().to_string())?;
    }
    save(&config, &setup.config, None)
}

fn read(path: &Path) -> anyhow::Result<Option<String>> {
    match file::document_to_edit(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => bail!("{}: {error}", path.display()),
    }
}

fn read_client(path: &Path, app: App) -> anyhow::Result<Option<Document>> {
    let parsed = read(path)?.map(|text| Document::parse(&text, app));
    parsed
        .transpose()
        .with_context(|| path.display().to_string())
}

/// Writes a private file, or replaces one in one step. That keeps its owner, its mode unless one is given,
/// and the symbolic links that lead to it.
fn save(path: &Path, content: &str, mode: Option<u32>) -> anyhow::Result<()> {
    let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let (old, beside) = (
        path.metadata().ok(),
        path.with_added_extension("tollgate-new"),
    );
    let mode = mode
        .or(old.as_ref().map(fs::Metadata::mode))
        .unwrap_or(0o600);
    let saved = new_file(&beside, 0o600).and_then(|mut file| {
        if let Some(old) = old {
            fchown(&file, Some(old.uid()), Some(old.gid()))?;
        }
        file.set_permissions(fs::Permissions::from_mode(mode))?;
        file.write_all(content.as_bytes())?;
        file.sync_all()?;
        fs::rename(&beside, &path)
    });
    saved
        .inspect_err(|_| drop(fs::remove_file(&beside)))
        .with_context(|| path.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: &str = r#"{
        "globalShortcut": "Ctrl+Space",
        "mcpServers": {
            "my images": {"command": "cat", "args": ["-u"], "env": {"ACEDATACLOUD_API_TOKEN": "hunter2", "LOG": "info"}},
            "web": {"type": "http", "url": "https://x.example/mcp",
                    "headers": {"Authorization": "Bearer hunter3", "X-Key": "hunter4"}}
        }
    }"#;

    struct Imported {
        config: String,
        client: String,
    }

    fn imported(dir: &Path) -> Imported {
        let file = dir.join(".mcp.json");
        fs::write(&file, SAMPLE).unwrap();
        let args = ImportArgs {
            file: file.clone(),
            client: None,
            out: dir.to_owned(),
            policies: Vec::new(),
            wrap: false,
            write: true,
            undo: false,
            force: false,
        };
        run(args).unwrap();
        Imported {
            config: fs::read_to_string(dir.join(CONFIG)).unwrap(),
            client: fs::read_to_string(file).unwrap(),
        }
    }

    #[test]
    fn secrets_go_to_private_files_and_tokens_to_the_client_only() {
        let dir = tempfile::tempdir().unwrap();
        let import = imported(dir.path());
        assert!(!import.config.contains("hunter"), "{}", import.config);
        assert!(!import.config.contains("tg_"), "{}", import.config);
        let secret = dir.path().join("secrets/my-images.ACEDATACLOUD_API_TOKEN");
        assert_eq!(fs::read_to_string(&secret).unwrap(), "hunter2\n");
        assert_eq!(
            fs::metadata(&secret).unwrap().permissions().mode() & 0o777,
            0o600
        );
        let directory = fs::metadata(dir.path().join("secrets")).unwrap();
        assert_eq!(directory.permissions().mode() & 0o777, 0o700);
        let client: serde_json::Value = serde_json::from_str(&import.client).unwrap();
        assert_eq!(client["globalShortcut"], "Ctrl+Space");
        let images = &client["mcpServers"]["my images"];
        assert_eq!(images["url"], "http://127.0.0.1:7420/mcp/my-images");
        assert!(
            images["headers"]["Authorization"]
                .as_str()
                .unwrap()
                .starts_with("Bearer tg_")
        );
        assert!(images.get("env").is_none() && images.get("command").is_none());
    }

    #[test]
    fn what_is_written_loads_and_lets_each_token_use_its_server() {
        let dir = tempfile::tempdir().unwrap();
        let import = imported(dir.path());
        let loaded = config::load(&dir.path().join(CONFIG), 1)
            .unwrap_or_else(|problems| panic!("{problems:#?}\n{}", import.config));
        let remarks: Vec<_> = loaded.remarks.iter().map(ToString::to_string).collect();
        assert!(remarks.is_empty(), "{remarks:#?}");
        let view = &loaded.view;
        assert_eq!(view.grants.len(), 2);
        for grant in view.grants.values() {
            let bindings: Vec<_> = grant.servers.iter().collect();
            let [(server, binding)] = bindings.as_slice() else {
                panic!("one server a grant")
            };
            assert_eq!(***server, *grant.id);
            assert!(binding.policy.as_ref().unwrap().lists("any_tool"));
        }
    }

    #[test]
    fn a_gateway_that_gets_the_clients_file_says_what_to_do() {
        let vs_code = r#"{"servers": {"a": {"type": "stdio", "command": "cat"}}}"#;
        for text in [SAMPLE, vs_code] {
            let problems = config::load_text(text, Path::new("/"), 1).unwrap_err();
            assert_eq!(problems.len(), 1, "{problems:?}");
            assert!(problems[0].problem.message.contains("`tollgate import`"));
        }
    }

    #[test]
    fn nothing_is_overwritten_unasked() {
        let dir = tempfile::tempdir().unwrap();
        imported(dir.path());
        let import = Setup::new(None);
        let refused = write(&import, dir.path(), false).unwrap_err().to_string();
        assert!(refused.contains("--force"), "{refused}");
        let secret = dir.path().join("secrets/identity");
        fs::set_permissions(&secret, fs::Permissions::from_mode(0o644)).unwrap();
        write(&import, dir.path(), true).unwrap();
        assert_eq!(
            fs::metadata(&secret).unwrap().permissions().mode() & 0o777,
            0o600
        );
    }
}
