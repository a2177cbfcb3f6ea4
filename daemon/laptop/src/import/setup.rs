//! The gateway's side of an import: servers, policies and grants in its configuration, and secrets in files beside it.

mod earlier;
mod write;

use super::{
    document::{members, unreadable},
    names,
    server::Server,
    stored::StoredResources,
};
use anyhow::{Context as _, anyhow, ensure};
use cluster_platform::sys::{group_of, mode_of};
use daemon_base::{
    clock,
    hash::{fingerprint, mint_token},
};
use daemon_config::{FileProblem, Sources, grant_entry, inline_secrets};
use proto::{
    doc,
    grant::{IMPORTED_FROM, encode_token},
};
use serde_json::{Map, Value, json};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    path::{Path, PathBuf},
};

/// The gateway's configuration.
pub(super) const CONFIG: &str = "tollgate.yaml";
/// Directories beside the configuration.
pub(super) const SECRETS: &str = "secrets";
const AUDIT: &str = "audit";
const DATA: &str = "data";
/// The policy of a server for which none was named.
const POLICY: &str = "allow-all";
/// Longest label of a grant.
const LABEL_BYTES: usize = 128;

/// A configuration, and what is to be added to it.
pub(super) struct Setup {
    out: PathBuf,
    /// Whether files of secrets may be replaced.
    force: bool,
    is_new: bool,
    /// The data directory of a new configuration.
    data: Option<String>,
    /// The `client` of the grants, and the positions of earlier ones that lack it.
    client: String,
    without_client: BTreeSet<usize>,
    /// Whether a policy without a mask takes the place of the one that has it.
    loses_mask: bool,
    /// The group of the system's service, if the configuration is for that.
    service_group: Option<u32>,
    text: String,
    stored: Option<StoredResources>,
    known: Value,
    /// The positions of its grants, by their labels and by the hashes of their tokens.
    known_grants: HashMap<String, Vec<usize>>,
    /// What its comments say of the grants that have moved into the gateway.
    moved: Vec<Value>,
    grant_ids: HashSet<String>,
    servers: Map<String, Value>,
    policies: Map<String, Value>,
    grants: Vec<Value>,
    /// The new policies of grants that it has, by the grant's position and the server.
    attached: BTreeMap<(usize, String), String>,
    /// New files of secrets and their contents, by their paths in lower case: not every file system tells the cases apart.
    secrets: BTreeMap<String, (String, String)>,
    /// The servers that got the policy which allows everything.
    pub unrestricted: Vec<String>,
    pub remarks: Vec<String>,
}

impl Setup {
    /// Continues the configuration in `out`, or begins one.
    pub(super) fn new(
        out: &Path,
        config: Option<String>,
        force: bool,
        client: String,
    ) -> anyhow::Result<Self> {
        let (is_new, mut secrets) = (config.is_none(), BTreeMap::new());
        // An earlier gateway's directory has its stored grants, whose tokens would stay valid.
        let data = names::unused(DATA, |path| out.join(path).symlink_metadata().is_ok());
        let text = config.unwrap_or_else(|| {
            let is_taken = |path: &str| !force && out.join(path).symlink_metadata().is_ok();
            let identity = names::unused(&format!("{SECRETS}/identity"), is_taken);
            let secret = encode_token(&clock::random()) + "\n";
            secrets.insert(identity.clone(), (identity.clone(), secret));
            format!(
                "# Begun by `tollgate import`. `tollgate check` shows what it means, and the manual has every key.\n\
                 # The tokens of the grants are in the client's configuration, only their hashes are here.\n\
                 # `same_user`: commands run as you, as your client ran them. Delete it for a service of the system.\n\n\
                 identity_secret: {{ file: {identity} }}\n\
                 data_dir: {data} # like `same_user`, not for a service of the system\n\
                 audit: {{ sink: {{ file: {{ path: {AUDIT}/audit.jsonl }} }} }} # like `same_user`, not for a service of the system\n"
            )
        });
        let root = doc::parse(&text).map_err(unreadable)?;
        let known: Value = doc::from_node(&root).map_err(unreadable)?;
        let (mut known_grants, mut grant_ids) = (HashMap::<_, Vec<_>>::new(), HashSet::new());
        for (index, grant) in elements(&known["grants"]).enumerate() {
            let hashes = &grant["token_sha256"];
            let marks = [&grant["label"], hashes]
                .into_iter()
                .chain(elements(hashes));
            for mark in marks.filter_map(Value::as_str) {
                known_grants.entry(mark.to_owned()).or_default().push(index);
            }
            grant_ids.extend(grant["id"].as_str().map(str::to_owned));
        }
        let moved = grant_entry::moved(&text);
        grant_ids.extend(
            moved
                .iter()
                .filter_map(|grant| grant["id"].as_str().map(str::to_owned)),
        );
        Ok(Self {
            out: out.to_owned(),
            force,
            is_new,
            data: is_new.then_some(data),
            client,
            without_client: BTreeSet::new(),
            loses_mask: false,
            service_group: None,
            stored: (!is_new)
                .then(|| StoredResources::of(&out.join(CONFIG)))
                .flatten(),
            text,
            known,
            known_grants,
            moved,
            grant_ids,
            servers: Map::new(),
            policies: Map::new(),
            grants: Vec::new(),
            attached: BTreeMap::new(),
            secrets,
            unrestricted: Vec::new(),
            remarks: Vec::new(),
        })
    }

    /// Makes what is added fit a gateway that runs as a user of its own, whose group has the configuration's folder.
    pub(super) fn serve_system<'p>(
        &mut self,
        policies: impl Iterator<Item = &'p Path>,
    ) -> anyhow::Result<()> {
        ensure!(
            !self.is_new,
            "--system adds to the {CONFIG} of an installed service, and {} has none",
            self.out.display()
        );
        let group = group_of(&self.out.metadata()?).unwrap_or_default();
        let folder = self.out.canonicalize()?;
        ensure!(
            group != 0,
            "the service could not read its secrets, because {0} has root's group: run `chgrp tollgate {0}`",
            folder.display()
        );
        for policy in policies {
            let found = policy
                .metadata()
                .with_context(|| policy.display().to_string())?;
            let is_readable = mode_of(&found) & 0o004 != 0
                || group_of(&found) == Some(group) && mode_of(&found) & 0o040 != 0;
            let is_in_sight = !["/home", "/root", "/tmp"]
                .iter()
                .any(|closed| policy.starts_with(closed));
            ensure!(
                is_readable && (is_in_sight || policy.starts_with(&folder)),
                "the service could not read {0}: copy it with `install -m 0644 {0} {1}`",
                policy.display(),
                folder.display()
            );
        }
        self.service_group = Some(group);
        Ok(())
    }

    /// A server's keys for the configuration, without its secrets.
    fn keys(&self, server: &Server) -> Value {
        let mut keys = server.keys.clone();
        keys.retain(|key, _| {
            self.service_group.is_none() || !["same_user", "dir", "pass_env"].contains(&&**key)
        });
        keys.into()
    }

    /// Adds a server with a grant, and returns the server's name and the grant's token. `policy` is the file that the user
    /// named. After an error, which says why the gateway cannot use the server, nothing is added.
    pub(super) fn add(
        &mut self,
        written: &str,
        label: &str,
        server: &Server,
        policy: Option<&str>,
    ) -> anyhow::Result<(String, String)> {
        // Its token cannot be shown again, and its policy may have been tightened since.
        let earlier = self.earlier_grants(label).next();
        let earlier = earlier.and_then(|grant| members(&grant["servers"]).next());
        let earlier = earlier.map(|(name, policy)| (name.clone(), policy.clone()));
        let is_known = |name: &str| self.known["servers"].get(name).is_some();
        let name = match &earlier {
            Some((name, _)) => name.clone(),
            None => names::unused(&names::server(written), |name| {
                is_known(name)
                    || self.servers.contains_key(name)
                    || self.known["endpoints"].get(name).is_some()
            }),
        };
        let is_known = is_known(&name);
        let is_further = earlier.is_some();
        let former = server.policy.as_deref().filter(|_| earlier.is_none());
        check_alone(&name, server, former.filter(|_| policy.is_none()))?;
        if let (None, Some((_, earlier))) = (policy, &earlier) {
            self.check_further_grant((written, &name), label, earlier)?;
        }
        match is_known {
            true => self.compare(&name, server),
            false => self.add_server(&name, server),
        }
        if name != written {
            self.remarks
                .push(format!("{written}: is called `{name}` in the gateway"));
        }
        let policy = match (policy.or(former), earlier) {
            (Some(file), _) => {
                self.attach(&name, label, None, file)?;
                json!(self.policy(&name, file))
            }
            (None, Some((_, policy))) => policy,
            (None, None) => {
                if self.known["policies"].get(POLICY).is_none()
                    && !self.policies.contains_key(POLICY)
                {
                    self.remarks.push(format!(
                        "agents get placeholders for the secrets in results: delete `mask` in {CONFIG}, also under `baseline`, if they need to read them"
                    ));
                    let policy = json!({ "inline": allow_all() });
                    self.policies.insert(POLICY.into(), policy);
                }
                self.unrestricted.push(name.clone());
                json!(POLICY)
            }
        };
        // A stored copy keeps the id that the first grant had, whatever the file calls it now.
        let is_stored = |id: &str| match &self.stored {
            Some(stored) => stored.has_id(id),
            None => is_further && id == name,
        };
        let id = names::unused(&name, |id| self.grant_ids.contains(id) || is_stored(id));
        let (token, hash) = mint_token();
        self.grants.push(
            json!({ "id": id, "label": label, "client": self.client, "token_sha256": hash.to_string(), "servers": { &name: policy } }),
        );
        self.grant_ids.insert(id);
        Ok((name, token))
    }

    fn add_server(&mut self, name: &str, server: &Server) {
        let mut keys = self.keys(server);
        if self.service_group.is_some() && keys.get("command").is_some() {
            self.remarks.push(format!("{name}: runs as a user of its own, in a private folder, without your files and environment"));
        }
        for secret in &server.secrets {
            let path = self.add_secret(name, &secret.name, &secret.value);
            keys[secret.key][&secret.name] = json!({ "file": path });
        }
        inline_secrets::replace(&mut keys, |key, secret| {
            format!("${{file:{}}}", self.add_secret(name, key, secret))
        });
        self.servers.insert(name.to_owned(), keys);
    }

    /// Plans the file of a server's secret, and returns its path.
    fn add_secret(&mut self, server: &str, name: &str, value: &str) -> String {
        let plain = format!("{SECRETS}/{server}.{}", names::plain(name, "_-", 100));
        let path = names::unused(&plain, |path| {
            self.secrets.contains_key(&path.to_lowercase())
                || !self.force && self.out.join(path).symlink_metadata().is_ok()
        });
        // Without a line end a value that ends with one would lose it.
        let content = format!("{value}\n");
        self.secrets
            .insert(path.to_lowercase(), (path.clone(), content));
        path
    }

    /// The name of a server's policy in this file, which is added if it is new.
    fn policy(&mut self, server: &str, file: &str) -> String {
        self.loses_mask |= !masks(file);
        let named = |name: &str| self.policies.get(name).or(self.known["policies"].get(name));
        let name = names::unused(server, |name| {
            name == POLICY
                || self
                    .stored
                    .iter()
                    .any(|stored| stored.policies.iter().any(|own| own == name))
                || named(name).is_some_and(|policy| policy["file"] != file)
        });
        if named(&name).is_none() {
            self.policies.insert(name.clone(), json!({ "file": file }));
        }
        name
    }
}

/// Whether the gateway could start with this server alone, so that one entry does not stop the others.
fn check_alone(name: &str, server: &Server, policy: Option<&str>) -> anyhow::Result<()> {
    let mut config = json!({ "servers": { name: server.keys } });
    let mut secrets = Vec::new();
    for (number, secret) in server.secrets.iter().enumerate() {
        let file = format!("{SECRETS}/{number}");
        config["servers"][name][secret.key][&secret.name] = json!({ "file": file });
        secrets.push((file, format!("{}\n", secret.value)));
    }
    if let Some(file) = policy {
        config["policies"] = json!({ name: { "file": file } });
    }
    let secrets: Vec<_> = secrets.iter().map(|(a, b)| (&**a, &**b)).collect();
    load(&daemon_config::yaml(&config), Path::new("/"), &secrets).map_err(|problems| {
        let errors = problems.into_iter().filter(FileProblem::is_error);
        let own = format!("/servers/{name}/");
        let errors =
            errors.map(
                |FileProblem { problem, .. }| match problem.pointer.strip_prefix(&own) {
                    Some(key) => {
                        format!("`{}`: {}", key.trim_end_matches("/file"), problem.message)
                    }
                    None => problem.message,
                },
            );
        anyhow!(errors.collect::<Vec<_>>().join("; "))
    })?;
    Ok(())
}

/// Loads a configuration whose secrets are not written yet.
fn load(
    text: &str,
    base: &Path,
    secrets: &[(&str, &str)],
) -> Result<daemon_config::Loaded, Vec<FileProblem>> {
    let sources = Sources {
        builtin: secrets,
        ..Sources::default()
    };
    daemon_config::load_with(text, base, &sources, 1)
}

fn elements(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(super) fn allow_all() -> Value {
    json!({ "version": "1", "default": "allow", "all_tools": { "mask": [{ "find": ["secrets"] }] }, "tools": {} })
}

/// Whether the policy in this file masks something in the results of all tools.
pub(super) fn masks(file: &str) -> bool {
    let text = daemon_base::file::document(Path::new(file)).unwrap_or_default();
    proto::policy::load(&text).is_ok_and(|loaded| !loaded.policy.guards.masks.is_empty())
}

/// A later import finds an entry's grants by this label.
pub(super) fn label(from: &Path, title: &str) -> String {
    let mut label = format!("{title}{IMPORTED_FROM}{})", from.display());
    label.retain(|c| !proto::printable::is_active(c));
    if label.len() > LABEL_BYTES {
        let end = format!("… {}", fingerprint(&label));
        label.truncate(label.floor_char_boundary(LABEL_BYTES - end.len()));
        label += &end;
    }
    label
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_is_cut_at_a_character() {
        let long = PathBuf::from("é".repeat(300));
        assert!(label(&long, "x\ny").len() <= 128);
        assert_ne!(label(&long.join("a"), "x"), label(&long.join("b"), "x"));
    }
}
