//! The targets that a server has now, each with the rules that its next start would get.
//!
//! Every outlook and every change is about one of them. A start of one never changes another.

use super::{
    hook::HookedServer,
    located::{Candidates, LocatedEntry},
    registry::{Applicable, Membership, Registry},
    server::{ProtectedServer, StartPlace, StartedSetup},
    shown,
};
use anyhow::Context as _;
use daemon_base::hash::fingerprint;
use proto::policy::outlook::ListedTarget;
use std::collections::BTreeMap;

pub(super) struct PresentTarget {
    pub listed: ListedTarget,
    pub rules: Applicable,
}

/// Names a target for a person.
pub fn described(target: &ListedTarget) -> String {
    let place = target.reported_name.as_ref().unwrap_or(&target.file);
    let mut text = format!("{}, {place}", target.client);
    if let Some(project) = target
        .project
        .as_ref()
        .filter(|own| !target.file.starts_with(*own))
    {
        text += &format!(", for {project}");
    }
    if target.is_outside {
        text += ", started outside its project";
    }
    text
}

impl Registry {
    /// One target for each of [`Self::last_setups`].
    pub(super) fn targets_of_entry(
        &mut self,
        entry: &LocatedEntry,
        found: &Membership,
    ) -> Vec<PresentTarget> {
        let LocatedEntry {
            identity, location, ..
        } = entry;
        let setups = self.last_setups(entry, found);
        let differs_by_folder = setups
            .iter()
            .flatten()
            .filter(|own| !own.is_outside)
            .count()
            > 1;
        let with_setup = |setup: Option<StartedSetup>| {
            let is_outside = setup.as_ref().is_some_and(|own| own.is_outside);
            let (all, entry_hash) = if is_outside {
                let candidates = Candidates::outside(identity, &self.locations_of(&identity.name));
                self.resolve(identity, &candidates)
            } else {
                (found.all(), Some(found.entry_hash.clone()))
            };
            let project = setup
                .as_ref()
                .filter(|own| !is_outside && (differs_by_folder || own.target.folder.is_some()))
                .and_then(StartedSetup::folder)
                .or(location.project.as_deref())
                .map(shown);
            let key = fingerprint(&format!(
                "{:?}",
                (location, &entry.key, &project, is_outside)
            ));
            PresentTarget {
                rules: self.applicable(&all, entry_hash, setup.as_ref()),
                listed: ListedTarget {
                    id: fingerprint(&format!("{key} {:?}", setup.map(|own| own.target))),
                    key,
                    client: location.client.client().name.to_owned(),
                    project,
                    file: shown(&location.file),
                    is_outside,
                    reported_name: None,
                },
            }
        };
        setups.into_iter().map(with_setup).collect()
    }

    /// The last start of an entry in each of its folders, or just one if they all agree, and then
    /// the last outside its project. An entry that has not started has one `None`.
    pub(super) fn last_setups(
        &self,
        entry: &LocatedEntry,
        found: &Membership,
    ) -> Vec<Option<StartedSetup>> {
        let mut by_folder = BTreeMap::new();
        let mut inside = None;
        let mut outside = None;
        let started = found
            .own
            .iter()
            .rev()
            .flat_map(|&at| &self.servers[at].setups);
        for setup in started.filter(|own| own.target.entry == found.entry_hash) {
            if setup.is_outside {
                // Nothing tells which worktree's file the client has read.
                outside = Some(setup);
            } else if let Some(place) = &setup.place
                && place.location == entry.location
                && place.folder.exists()
            {
                by_folder.insert(&place.folder, setup);
                inside = Some(setup);
            }
        }
        let mut all = match inside {
            Some(last) if by_folder.values().all(|own| own.target == last.target) => vec![last],
            _ => by_folder.into_values().collect(),
        };
        all.extend(outside);
        if all.is_empty() {
            return vec![None];
        }
        all.into_iter().cloned().map(Some).collect()
    }

    /// In the order in which their entries were first seen.
    pub(super) fn targets(&mut self, server: &ProtectedServer) -> Vec<PresentTarget> {
        // Of several servers of one entry, only the first has its location.
        let locations = self.locations_of(&server.name).into_iter();
        let mut all = Vec::new();
        for entry in Vec::from_iter(locations.flat_map(|own| own.entries(&server.name))) {
            let found = self.enter(&entry);
            if self.is_of(&found, server) {
                all.extend(self.targets_of_entry(&entry, &found));
            }
        }
        all.extend(self.hooked_targets(server));
        for target in &mut all {
            target
                .rules
                .servers
                .sort_by_key(|own| own.label != server.label);
        }
        all
    }

    /// The targets under the hook, wherever it has judged the server and would do so again.
    pub(super) fn hooked_targets(&mut self, server: &ProtectedServer) -> Vec<PresentTarget> {
        let mut all = Vec::<PresentTarget>::new();
        let hooked = server
            .setups
            .iter()
            .filter_map(|own| HookedServer::of_setup(&server.name, own));
        for hooked in hooked.filter(|own| !own.is_rewritten()) {
            let (servers, setup) = self.hooked(&hooked);
            let id = setup.target.id();
            let is_new = self.servers[servers[0]].label == server.label
                && all.iter().all(|own| own.listed.id != id);
            let Some(StartPlace { location, .. }) = setup.place.as_ref().filter(|_| is_new) else {
                continue;
            };
            all.push(PresentTarget {
                rules: self.applicable(&servers, Some(setup.target.entry.clone()), Some(&setup)),
                listed: ListedTarget {
                    id,
                    key: fingerprint(&format!("{:?}", (location, &setup.target.values))),
                    client: setup.client.clone(),
                    project: location.project.as_deref().map(shown),
                    file: shown(&location.file),
                    is_outside: false,
                    reported_name: setup.reported_name().map(str::to_owned),
                },
            });
        }
        all
    }

    pub(super) fn is_of(&self, found: &Membership, server: &ProtectedServer) -> bool {
        found
            .own
            .iter()
            .any(|&at| self.servers[at].label == server.label)
    }
}

impl ProtectedServer {
    pub(super) fn targets(&self) -> anyhow::Result<Vec<PresentTarget>> {
        Ok(Registry::load()?.targets(self))
    }

    /// Its rules without a target, and so without exceptions.
    pub(super) fn restrictions(&self) -> anyhow::Result<Applicable> {
        let registry = Registry::load()?;
        let at = registry
            .servers
            .iter()
            .position(|own| own.label == self.label);
        let at = at.context("the server is not listed: run `tollgate protect`")?;
        Ok(registry.applicable(&[at], None, None))
    }

    /// The rules of its first target, with which its page opens.
    pub(super) fn present_rules(&self) -> anyhow::Result<Applicable> {
        self.rules_where(|_| true)
    }

    /// The rules of a running server, whose entry may have changed since its start.
    pub(super) fn rules_with(&self, setup: &StartedSetup) -> anyhow::Result<Applicable> {
        let entry_hash = Some(setup.target.entry.clone());
        let rules = self.rules_where(|own| own.entry_hash == entry_hash)?;
        Ok(Applicable {
            entry_hash,
            setup: Some(setup.clone()),
            ..rules
        })
    }

    /// Takes the [`ListedTarget::id`] that a person has been shown.
    pub(super) fn rules_of(&self, id: &str) -> anyhow::Result<Applicable> {
        let target = self.targets()?.into_iter().find(|own| own.listed.id == id);
        let why = "nothing was changed: this entry or its values have changed meanwhile, so look at it again";
        Ok(target.context(why)?.rules)
    }

    fn rules_where(&self, is_wanted: impl Fn(&Applicable) -> bool) -> anyhow::Result<Applicable> {
        let mut all = self.targets()?.into_iter().map(|own| own.rules);
        all.find(is_wanted).map_or_else(|| self.restrictions(), Ok)
    }
}
