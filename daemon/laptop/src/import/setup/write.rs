//! Turns what an import has added into the edited configuration and the files beside it.

use super::{AUDIT, CONFIG, POLICY, SECRETS, Setup, allow_all, elements, load};
use crate::import::{
    changes::{Access, Changes, not_a_link},
    git::Ignored,
};
use anyhow::Context as _;
use daemon_config::{
    exposure, unusable,
    yaml_edit::{self, Step, Text, value},
};
use proto::grant::is_imported;
use serde_json::json;

impl Setup {
    pub(in crate::import) fn is_changed(&self) -> bool {
        let gains_client =
            !self.without_client.is_empty() && self.edited().is_ok_and(|text| text != self.text);
        !self.grants.is_empty() || !self.attached.is_empty() || gains_client
    }

    /// Whether a baseline keeps the mask for a policy that has none. Nobody else's servers get one,
    /// and none whose user has deleted it.
    fn adds_baseline(&self) -> bool {
        let of_import = &self.known["policies"][POLICY]["inline"];
        (self.loses_mask || self.is_new)
            && self.known.get("baseline").is_none()
            && self.service_group.is_none()
            && (self.is_new || *of_import == allow_all())
            && elements(&self.known["grants"]).all(|grant| is_imported(grant["label"].as_str()))
    }

    /// Plans the files, if the gateway can start with them. Returns a warning for each server that
    /// is given the configuration's folder.
    pub(in crate::import) fn write(
        &self,
        changes: &mut Changes,
        ignored: &mut Ignored,
    ) -> anyhow::Result<Vec<String>> {
        let path = not_a_link(self.out.join(CONFIG))?;
        let shown = path.display().to_string();
        let text = self.edited().with_context(|| shown.clone())?;
        let secrets = self.secrets.values();
        let secrets: Vec<_> = secrets.map(|(path, text)| (&**path, &**text)).collect();
        let loaded = load(&text, &self.out, &secrets).map_err(|problems| {
            // Positions in a text that is not written would mislead, so the file's own problems come first.
            let own = daemon_config::load(&path, 1).err().filter(|_| !self.is_new);
            unusable(own.unwrap_or(problems)).context("nothing was changed")
        })?;
        let exposures = exposure::of_files(&loaded, std::slice::from_ref(&path));
        changes.folder(self.out.clone(), 0o777);
        if !self.secrets.is_empty() {
            let folder = not_a_link(self.out.join(SECRETS))?;
            ignored.add(&folder, "/");
            changes.shared_folder = self.service_group.map(|group| (folder.clone(), group));
            changes.folder(folder, 0o700);
        }
        for name in self.data.iter().flat_map(|data| [AUDIT, data]) {
            let folder = not_a_link(self.out.join(name))?;
            ignored.add(&folder, "/");
            changes.folder(folder, 0o700);
        }
        for (path, content) in secrets {
            changes.file(
                self.out.join(path),
                content,
                self.service_group.map_or(Access::Private, Access::Group),
            );
        }
        // Arguments and URLs may hold secrets. Whoever wrote a configuration has decided where it is kept.
        if self.is_new {
            ignored.add(&path, "");
        }
        changes.file(path, text, Access::AsBefore(0o600));
        changes.said.push(format!("written: {shown}"));
        if self.adds_baseline() && self.loses_mask {
            changes.said.push(format!(
                "remark: the `baseline` in {shown} masks secrets in results under every policy"
            ));
        } else if self.loses_mask && self.known["baseline"]["mask"].is_null() {
            let warning = "warning: that policy has no `mask` under `all_tools`, so agents can read the secrets in results";
            changes.said.push(warning.into());
        }
        if self.force {
            let remark =
                "remark: a gateway that runs keeps its stored grants until it is restarted";
            changes.said.push(remark.into());
        }
        if !self.grants.is_empty() && self.known.get("listeners").is_some() {
            let remark = "remark: the client's entries have the default address; compare it with `listeners`";
            changes.said.push(remark.into());
        }
        if self.known.get("audit").is_none() {
            changes.said.push(format!(
                "remark: {shown} has no `audit`, so calls are recorded on standard output only"
            ));
        }
        Ok(exposures)
    }

    fn edited(&self) -> anyhow::Result<String> {
        yaml_edit::edit(&self.text, |document| self.edit(document))
    }

    fn edit(&self, document: &mut Text) -> anyhow::Result<()> {
        let grant =
            |at: &usize, key| vec![Step::Field("grants"), Step::Item(*at), Step::Field(key)];
        let mut policies = Vec::new();
        for ((at, server), policy) in &self.attached {
            let mut path = grant(at, "servers");
            path.push(Step::Name(server));
            policies.push((path, value::text(policy)));
        }
        if let Some((first, _)) = policies.first() {
            let place = document.get(first).map(|node| node.at).unwrap_or_default();
            let remedy = format!("{place}: write the name of the policy there yourself");
            document.set_all(policies).context(remedy)?;
        }
        let clients = self.without_client.iter();
        let clients = clients.map(|at| (grant(at, "client"), value::text(&self.client)));
        // A grant works without its `client`, so entries that cannot be edited stay as they are.
        let _ = document.set_all(clients.collect());
        let mut baseline = json!({});
        if self.adds_baseline() {
            baseline = allow_all()["all_tools"].take();
            if self.is_new {
                baseline["audit_args"] = true.into();
            }
        }
        for (section, new) in [
            ("baseline", baseline),
            ("servers", json!(self.servers)),
            ("policies", json!(self.policies)),
            ("grants", json!(self.grants)),
        ] {
            let new = value::of_json(&new);
            let path = [Step::Field(section)];
            let added = if document.get(&path).is_some() || value::members(&new).is_empty() {
                document.extend(&path, new, &[])
            } else {
                // The empty comment is a blank line above the new section.
                document.extend(&[], value::map([(section, new)]), &[String::new()])
            };
            added.with_context(|| format!("nothing can be added to `{section}`: write that section in block style, and without anchors"))?;
        }
        Ok(())
    }
}
