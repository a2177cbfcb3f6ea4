//! The files in `policies` that are not simply the policy of a listed server.

use super::{
    registry::Registry,
    rules::POLICY,
    server::{CONFIG_FOLDER, ProtectedServer, Scope, home},
    server_file::{self, load_server_file},
    shown,
};
use daemon_config::{
    client_files::{origin, read},
    policy_form::PolicyForm,
};
use proto::policy::Loaded;
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

/// Hidden files are those of editors and of git.
fn files(home: &Path) -> BTreeSet<PathBuf> {
    let folder = origin::joined(home, CONFIG_FOLDER).join("policies");
    let all = fs::read_dir(folder).into_iter().flatten().flatten();
    let visible = all.filter(|file| !file.file_name().to_string_lossy().starts_with('.'));
    visible.map(|file| file.path()).collect()
}

/// Up to 0.4.0, **Passes** freed a tool from a pattern by an empty entry, which lifts nothing since
/// entries add up. This gives each such entry its `instead_of`. A file with an error is left alone.
pub(super) fn spell_out_exceptions(home: &Path) -> anyhow::Result<()> {
    let converted = files(home).into_iter().filter_map(|path| {
        let text = read(&path).ok()??;
        let form = PolicyForm::read_kept(&server_file::policy_part(&text).ok()?).ok()?;
        let new = form.with_empty_entries_as_exceptions();
        let text =
            (new.text() != form.text()).then(|| server_file::with_policy(&text, new.text()))?;
        Some((path, text.ok()?))
    });
    server_file::save(converted)
}

/// Clients spell a server's name in their own ways, and so do people.
fn folded(label: &str) -> String {
    let is_kept = |c: char| c.is_ascii_alphanumeric() || c == '@';
    label.replace(|c| !is_kept(c), "_").to_lowercase()
}

/// Stand-ins for the files `NAME@PROJECT.yaml` that no `listed` server owns, and that restrict
/// these `servers`. Such a file was written by hand, or has outlasted the list. It applies in its
/// project if that is known, and else to every server of its name.
pub(super) fn unowned(
    servers: &[ProtectedServer],
    listed: &[ProtectedServer],
) -> Vec<ProtectedServer> {
    let first = &servers[0];
    let prefix = folded(&first.label_prefix());
    let stand_in = |path: PathBuf| {
        let name = path.file_name()?.to_str()?;
        let label = name
            .strip_suffix(".yaml")
            .filter(|own| folded(own).starts_with(&prefix))?;
        let owns = |own: &ProtectedServer| {
            // Some file systems ignore case.
            own.label == label
                || own.label.eq_ignore_ascii_case(label) && origin::is_same(&own.policy(), &path)
        };
        let is_meant = |own: &ProtectedServer| own.could_have_label(label);
        let applies = servers.iter().any(is_meant) || !listed.iter().any(is_meant);
        (applies && !listed.iter().any(owns)).then(|| {
            ProtectedServer::new(&first.home, label.to_owned(), &first.name, Scope::Unknown)
        })
    };
    files(&first.home)
        .into_iter()
        .filter_map(stand_in)
        .collect()
}

/// A warning for each file with rules that apply to no known entry.
pub fn unused_policies() -> anyhow::Result<Vec<String>> {
    let mut registry = Registry::load()?;
    let mut used = BTreeSet::new();
    for server in registry.servers.clone() {
        let mut all = Vec::from_iter(registry.targets(&server).into_iter().map(|own| own.rules));
        if server.scope == Scope::Unknown {
            all.push(server.restrictions()?);
        }
        used.extend(
            all.iter()
                .flat_map(|rules| &rules.servers)
                .map(ProtectedServer::policy),
        );
    }
    let present = files(&home()?);
    let unused = present.difference(&used).filter(|path| has_rules(path));
    let warnings = unused.map(|path| format!(
        "warning: {} applies to no known server: check its name, run `tollgate protect` in its project, or move its rules to the NAME@PROJECT.yaml of a renamed server. The hook knows a server from its first call, and applies the file to that call too",
        shown(path)
    ));
    Ok(warnings.collect())
}

/// Whether a file says more than a new policy does.
pub(super) fn has_rules(path: &Path) -> bool {
    let text = read(path).ok().flatten();
    text.is_some_and(|text| !load_server_file(&text).is_ok_and(|own| is_without_rules(&own)))
}

pub(super) fn is_without_rules(file: &Loaded) -> bool {
    let meaning = |file: &Loaded| serde_json::to_value(&file.policy).ok();
    load_server_file(POLICY).is_ok_and(|new| meaning(&new) == meaning(file))
}
