//! `import --wrap`: puts `tollgate wrap` before commands. The client goes on starting them and filling in its placeholders.

use super::{
    app,
    changes::{Access, Changes},
    command_line::CommandLine,
    document::{Document, Entry, members},
    names,
    placeholders::filled_in,
    setup,
};
use anyhow::{Context as _, ensure};
use daemon_base::hash::fingerprint;
use daemon_config::exposure;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// The command of an entry; an error says why it cannot be wrapped.
pub(super) fn command(entry: &Entry) -> anyhow::Result<CommandLine> {
    ensure!(!entry.value["command"].is_null(), "it is not a command");
    CommandLine::of(&entry.value)
}

/// The entry with `program` and the policy before its command.
pub(super) fn wrapped(entry: &Entry, line: CommandLine, program: &str, policy: &str) -> Value {
    let mut entry = entry.value.clone();
    let (command, key) = match entry["command"].is_object() {
        true => (&mut entry["command"], "path"),
        false => (&mut entry, "command"),
    };
    let before = ["wrap", "--policy", policy, "--", &line.program].map(String::from);
    command[key] = json!(program);
    command["args"] = [&before[..], &line.args].concat().into();
    if !line.env.is_empty() {
        let own = members(&command["env"]).map(|(name, value)| (name.clone(), value.clone()));
        let more = line.env.into_iter();
        command["env"] = own
            .chain(more.map(|(name, value)| (name, Value::from(value))))
            .collect();
    }
    entry
}

/// An entry that is wrapped already, with another policy.
pub(super) fn with_policy(entry: &Entry, policy: &str) -> anyhow::Result<Value> {
    let mut new = entry.value.clone();
    let arguments = app::arguments_mut(&mut new).into_iter().flatten();
    let mut options = arguments.take_while(|argument| **argument != "--");
    options.find(|option| matches!(option.as_str(), Some("--policy" | "--config" | "-c")));
    *options.next().with_context(|| {
        let name = entry.title();
        format!("--policy: the entry `{name}` has no `--policy FILE` to replace: edit it")
    })? = json!(policy);
    Ok(new)
}

/// Warns if the command is given a folder with its policy in it.
pub(super) fn warnings(
    file: &Document,
    entry: &Entry,
    line: &CommandLine,
    policy: &str,
) -> Vec<String> {
    let meant = filled_in(file, entry, &line.args);
    let folder = file.project(entry).unwrap_or(&file.origin.base);
    let found = exposure::of_command(&meant, Some(folder), &[policy.into()]);
    let name = entry.title();
    let each = found.iter();
    each.map(|warning| format!("server {name}: {warning}"))
        .collect()
}

/// The path of a wrapped server's policy in `folder`.
fn policy_path(entry: &Entry, folder: &Path) -> PathBuf {
    let mut name = names::plain(&entry.name, "_-", 60);
    if name != entry.title() {
        name = format!("{name}-{}", fingerprint(&entry.title()));
    }
    folder.join(name + ".yaml")
}

/// Whether `folder` has a policy for this entry that its command is not given. A new one, which
/// allows every tool, must not take the place of rules that the user has written there.
pub(super) fn has_policy(
    file: &Document,
    entry: &Entry,
    line: &CommandLine,
    folder: &Path,
) -> bool {
    let path = policy_path(entry, folder);
    path.exists() && warnings(file, entry, line, &path.display().to_string()).is_empty()
}

/// The path of a wrapped server's policy in `folder`, which is made if there is none.
pub(super) fn own_policy(entry: &Entry, folder: &Path, changes: &mut Changes) -> String {
    let path = policy_path(entry, folder);
    let shown = path.display().to_string();
    if path.exists() {
        changes.said.push(format!(
            "remark: {}: gets the policy {shown}, which exists already",
            entry.title()
        ));
    } else {
        changes.folder(folder.to_owned(), 0o777);
        let policy = daemon_config::yaml(&setup::allow_all());
        changes.file(path, policy, Access::Private);
        changes.said.push(format!(
            "written: {shown}, which allows every tool and masks secrets in results; `tollgate policy draft` prints a stricter one"
        ));
    }
    shown
}
