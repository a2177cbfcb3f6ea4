//! What an import does about the servers and grants that earlier imports have made.

use super::{CONFIG, SECRETS, Setup};
use crate::import::server::Server;
use daemon_base::hash::hash_token;
use proto::grant::is_imported;
use serde_json::{Value, json};

impl Setup {
    /// A further grant begins with the file's policy, so it must not escape one that a command has set.
    pub(super) fn check_further_grant(
        &mut self,
        (written, name): (&str, &str),
        label: &str,
        policy: &Value,
    ) -> anyhow::Result<()> {
        let Some(stored) = &self.stored else {
            self.remarks.push(format!(
                "warning: `{written}` gets the policy {policy} of {CONFIG}. If a command or the dashboard has given its \
                 earlier grant another, this one escapes that: compare them with `tollgate grant list` once the gateway runs"
            ));
            return Ok(());
        };
        if let Some(id) = stored.inactive_copy(label) {
            anyhow::bail!(
                "a command has changed its earlier grant `{id}`, which is not active, and may have given it another policy: \
                 name one with --policy {written}=FILE"
            );
        }
        let mut copies = self.copies_of(label).chain(stored.labelled(label));
        let has_other = |copy: &&proto::admin::Grant| {
            (copy.servers.iter()).any(|own| own.server == name && json!(own.policy) != *policy)
        };
        if let Some(copy) = copies.find(has_other) {
            anyhow::bail!(
                "a command has given its earlier grant `{}` another policy, which a new grant would not have: \
                 name one with --policy {written}=FILE",
                copy.id
            );
        }
        Ok(())
    }

    /// A part of a server's document, with the contents of the files of secrets that it refers to.
    fn with_contents(&self, value: &Value) -> Value {
        let content = |file: &str| {
            let text = daemon_base::file::document(&self.out.join(file)).ok()?;
            let is_imported = file.starts_with(SECRETS);
            is_imported.then(|| text.strip_suffix('\n').unwrap_or(&text).to_owned())
        };
        match value {
            Value::Array(all) => all.iter().map(|one| self.with_contents(one)).collect(),
            Value::Object(all) => match value["file"].as_str().and_then(content) {
                Some(text) => text.into(),
                None => (all.iter().map(|(key, one)| (key, self.with_contents(one)))).collect(),
            },
            Value::String(text) => {
                let files = text.split("${file:").skip(1);
                let files = files.filter_map(|rest| Some(rest.split_once('}')?.0));
                let fill = |text: String, file: &str| {
                    text.replace(
                        &format!("${{file:{file}}}"),
                        &content(file).unwrap_or_default(),
                    )
                };
                files.fold(text.clone(), fill).into()
            }
            other => other.clone(),
        }
    }

    /// Says in what a server that was imported before differs from its entry. Either may be the one that was edited.
    pub(super) fn compare(&mut self, name: &str, server: &Server) {
        let there = self.with_contents(&self.known["servers"][name]);
        let mut here = self.keys(server);
        for secret in &server.secrets {
            here[secret.key][&secret.name] = secret.value.as_str().into();
        }
        let keys = ["url", "headers", "command", "args", "env", "dir"].into_iter();
        let differing: Vec<_> = keys.filter(|key| here[key] != there[key]).collect();
        let mut remark = format!(
            "{name}: was imported before and gets a further grant, without what commands or the dashboard have changed in the first"
        );
        if !differing.is_empty() {
            remark += &format!(
                ". Its entry differs in `{}` from {CONFIG}, which counts: delete the server there and import again to \
                 take the entry",
                differing.join("`, `")
            );
        }
        self.remarks.push(remark);
    }

    /// The grants that earlier imports made for an entry: the file's, then those that have moved.
    pub(super) fn earlier_grants(&self, label: &str) -> impl Iterator<Item = &Value> {
        let in_file = self.grants_of(label, None).into_iter();
        let moved = self
            .moved
            .iter()
            .filter(move |grant| grant["label"] == label);
        in_file.map(|at| &self.known["grants"][at]).chain(moved)
    }

    /// The id of an entry's grant that has moved, unless the file has the entry's token.
    fn moved_id(&self, label: &str, token: &str) -> Option<&str> {
        let hash = hash_token(token.as_bytes()).to_string();
        let moved = self.moved.iter().find(|grant| grant["label"] == label)?;
        moved["id"]
            .as_str()
            .filter(|_| !self.known_grants.contains_key(&hash))
    }

    /// The positions of the grants that earlier imports made for an entry.
    fn grants_of(&self, label: &str, token: Option<&str>) -> Vec<usize> {
        let hash = token.map(|token| hash_token(token.as_bytes()).to_string());
        let marks = [Some(label), hash.as_deref()].into_iter().flatten();
        let grants = marks.filter_map(|mark| self.known_grants.get(mark));
        grants.flatten().copied().collect()
    }

    /// Makes the grants that earlier imports made for an entry one caller with the client's others.
    pub(in crate::import) fn name_client(&mut self, label: &str, token: Option<&str>) {
        let mut grants = self.grants_of(label, token);
        grants.retain(|at| {
            let grant = &self.known["grants"][at];
            grant["client"].is_null() && is_imported(grant["label"].as_str())
        });
        self.without_client.extend(grants);
    }

    /// Gives a policy to the grants that earlier imports made for an entry. Returns whether there are any.
    pub(in crate::import) fn attach(
        &mut self,
        server: &str,
        label: &str,
        token: Option<&str>,
        file: &str,
    ) -> anyhow::Result<bool> {
        let mut grants = self.grants_of(label, token);
        grants.retain(|at| self.known["grants"][at]["servers"].get(server).is_some());
        let stored = token.and_then(|token| {
            let holder = self
                .stored
                .as_ref()
                .and_then(|stored| stored.holder_of(token));
            holder
                .map(|grant| &*grant.id)
                .or_else(|| self.moved_id(label, token))
        });
        if let Some(id) = stored {
            anyhow::bail!(
                "--policy cannot change the grant `{id}`, because a command or the dashboard has changed it. Run \
                 `tollgate policy put NAME {file}` and `tollgate grant set {id} --server {server}=NAME`"
            );
        }
        if grants.is_empty() {
            return Ok(false);
        }
        let policy = self.policy(server, file);
        for at in grants {
            if self.known["grants"][at]["servers"][server] != *policy {
                self.attached
                    .insert((at, server.to_owned()), policy.clone());
            }
        }
        let doubt = if self.stored.is_none() {
            ", unless a command or the dashboard has changed its grant. Only a running gateway can tell: see `tollgate grant list`"
        } else {
            ""
        };
        self.remarks
            .push(format!("{server}: has the policy {file}{doubt}"));
        Ok(true)
    }

    /// The stored grants that an entry's have become.
    fn copies_of(&self, label: &str) -> impl Iterator<Item = &proto::admin::Grant> {
        let ids = self
            .earlier_grants(label)
            .filter_map(|grant| grant["id"].as_str());
        ids.filter_map(|id| self.stored.as_ref()?.copy_of(id))
    }

    /// Warns if a command has withdrawn the token of an entry that is imported already.
    pub(in crate::import) fn check_token(&mut self, entry: &str, label: &str, token: Option<&str>) {
        let Some((token, stored)) = token.zip(self.stored.as_ref()) else {
            return;
        };
        let hash = hash_token(token.as_bytes()).to_string();
        let in_file = self.known_grants.get(&hash).into_iter().flatten();
        let mut ids = in_file.filter_map(|at| self.known["grants"][at]["id"].as_str());
        let is_stored = ids.any(|id| stored.has_id(id)) || self.moved_id(label, token).is_some();
        if is_stored && stored.holder_of(token).is_none() {
            self.remarks.push(format!(
                "warning: the gateway no longer accepts the token of `{entry}`: give its entry the grant's present token, \
                 or run this with --undo and then again with --policy"
            ));
        }
    }
}
