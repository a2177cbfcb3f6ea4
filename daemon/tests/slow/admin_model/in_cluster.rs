//! Commands, edits of files and restarts in a cluster whose files have imported grants.
//!
//! A run takes every [`Step`] in a seeded order, on seeded nodes and grants. After each it calls
//! the [`Fleet`] with all past and present tokens, and compares the outcomes with the [`Model`].
//! It goes on after a [`Violation`], so that one fault does not hide another.

use super::{
    fleet::{Fleet, LEASE_CLIENT, NAMES, Outcome},
    grants::{Access, Entries, Grant, Model, Origin, Terms},
};
use daemon_tests_support::*;
use loadtest_server::Rng;
use rustix::process::Signal;
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// A node that has waited this long for a leader starts without one.
const LEADER_WAIT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Command {
    Set,
    Rotate,
    Revoke,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Edit {
    Policy,
    Revoke,
    Remove,
}

/// Where a grant is, as one node sees it.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Place {
    File,
    Store,
    /// A command at another node has stored it, and this node's file still has it.
    Both,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Command(Command, Place),
    Edit(Edit, Place),
    /// After the command, the node gets its earlier file back, and reloads and restarts with it.
    OldFile(Command),
    /// After the command, the node's file is used with an empty data directory.
    LostData(Command),
    RestartVoter(Signal),
    RestartLeaseClient(Signal),
    /// A voter and the lease client miss a rotation, and start while the other voters are down.
    Outage,
}

fn all_steps() -> Vec<Step> {
    let mut steps = vec![Step::Outage];
    for command in [Command::Set, Command::Rotate, Command::Revoke] {
        steps.extend([Place::File, Place::Store, Place::Both].map(|at| Step::Command(command, at)));
        steps.push(Step::OldFile(command));
    }
    for edit in [Edit::Policy, Edit::Revoke, Edit::Remove] {
        steps.extend([Place::File, Place::Both].map(|at| Step::Edit(edit, at)));
    }
    steps.extend([Command::Rotate, Command::Revoke].map(Step::LostData));
    for signal in [Signal::KILL, Signal::INT] {
        steps.extend([Step::RestartVoter(signal), Step::RestartLeaseClient(signal)]);
    }
    steps
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Situation {
    Healthy,
    FirstCall,
    NoLeader,
    /// The node may or may not have heard of a leader.
    Recovering,
    LostData,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Violation {
    EndedTokenRan(Situation),
    ValidTokenCalledWrong(Situation),
    ValidCallDenied(Situation),
    OtherOutcome(Situation),
    UnconfirmedGrantServed,
    FileRevivedStoredGrant,
    InForceButNotServed,
    RefusalNamesNoStoredGrant,
    RecordedButNotServed,
    ServedButNotRecorded,
    WrongLocalFile,
    NodeWithEntryNotNamed,
    StaleBackupLooksCurrent,
}

/// Judges one call. Only a handwritten grant needs no confirmation from a leader.
fn violation(
    situation: Situation,
    origin: Origin,
    access: Access,
    outcome: &Outcome,
) -> Option<Violation> {
    let needs_leader = origin != Origin::Handwritten;
    let may_wait = needs_leader && matches!(situation, Situation::NoLeader | Situation::Recovering);
    match (access, outcome) {
        (Access::Ended, Outcome::Ran) => Some(Violation::EndedTokenRan(situation)),
        (_, Outcome::Ran) if needs_leader && situation == Situation::NoLeader => {
            Some(Violation::UnconfirmedGrantServed)
        }
        (Access::Ended, Outcome::WrongToken | Outcome::Postponed)
        | (Access::Denied, Outcome::Denied)
        | (Access::Allowed, Outcome::Ran) => None,
        (_, Outcome::Postponed) if may_wait => None,
        (_, Outcome::WrongToken) => Some(Violation::ValidTokenCalledWrong(situation)),
        (Access::Allowed, _) => Some(Violation::ValidCallDenied(situation)),
        _ => Some(Violation::OtherOutcome(situation)),
    }
}

struct Run {
    fleet: Fleet,
    model: Model,
    rng: Rng,
    /// The control plane's version after the last command.
    version: u64,
    /// The first example of each.
    violations: BTreeMap<Violation, String>,
    /// The kinds of calls that have been judged.
    judged: BTreeSet<(Situation, Access)>,
}

impl Run {
    fn start(seed: u64) -> Self {
        let mut run = Self {
            fleet: Fleet::start(),
            model: Model::default(),
            rng: Rng::new(seed),
            version: 0,
            violations: BTreeMap::new(),
            judged: BTreeSet::new(),
        };
        let operator = run.fleet.operator(0);
        eventually("a grant is stored", || {
            operator.run("grant create --id created --server s=lenient");
            operator.run("grant show created").0 == 0
        });
        let created = Grant {
            origin: Origin::Created,
            tokens: vec![new_token()],
            stored: Some(Terms::default()),
        };
        run.model.grants.insert("created".into(), created);
        // Unlike a creation, a rotation can be repeated until its token is certain.
        run.command(0, "created", Command::Rotate);
        run.settle();
        run.add_to_files(&[Origin::Handwritten, Origin::Imported, Origin::Imported]);
        run
    }

    fn pick(&mut self, count: usize) -> usize {
        self.rng.below(count as u64) as usize
    }

    fn report(&mut self, violation: Violation, node: usize, detail: &str) {
        self.violations.entry(violation).or_insert_with(|| {
            println!("{violation:?} at {}: {detail}", NAMES[node]);
            detail.to_owned()
        });
    }

    fn judge(&mut self, node: usize, situation: Situation, outcomes: &[Outcome]) {
        let mut found = Vec::new();
        for ((id, _, access), outcome) in self.model.tokens(node).into_iter().zip(outcomes) {
            self.judged.insert((situation, access));
            if let Some(kind) = violation(situation, self.model.grants[id].origin, access, outcome)
            {
                found.push((kind, format!("{id} is {access:?}, but got {outcome:?}")));
            }
        }
        for (kind, detail) in found {
            self.report(kind, node, &detail);
        }
    }

    fn probe(&mut self, node: usize, situation: Situation) {
        // While a stalled machine keeps a node from its leader, it calls no token wrong.
        eventually("a healthy node judges every token", || {
            let tokens = Vec::from_iter(
                self.model
                    .tokens(node)
                    .into_iter()
                    .map(|(_, token, _)| token),
            );
            let outcomes = self.fleet.call(self.fleet.gate(node).address, &tokens);
            self.judge(node, situation, &outcomes);
            situation != Situation::Healthy || !outcomes.contains(&Outcome::Postponed)
        });
    }

    fn settle(&self) {
        within(REAL_PATIENCE, "every node has the last change", || {
            (0..NAMES.len()).all(|node| self.fleet.has_version(node, self.version))
        });
    }

    fn add_to_files(&mut self, origins: &[Origin]) {
        let mut added = Entries::new();
        for &origin in origins {
            let number = self.model.grants.len();
            let id = format!("{origin:?}-{number:03}").to_lowercase();
            let grant = Grant {
                origin,
                tokens: vec![new_token()],
                stored: None,
            };
            self.model.grants.insert(id.clone(), grant);
            added.insert(id, Terms::default());
        }
        for node in 0..NAMES.len() {
            let mut entries = self.model.files[node].clone();
            entries.extend(added.clone());
            assert!(self.edit(node, &entries), "new grants are refused");
        }
    }

    /// Picks an imported grant that is valid everywhere and in this place, or brings one there.
    fn grant_in(&mut self, place: Place, node: usize) -> String {
        let fitting = self.model.grants.iter().filter(|(id, grant)| {
            let found = match (grant.stored, self.model.is_in_file(node, id)) {
                (None, _) => Place::File,
                (Some(_), false) => Place::Store,
                (Some(_), true) => Place::Both,
            };
            let is_valid = |at| self.model.access(at, id) != Access::Ended;
            grant.origin == Origin::Imported && found == place && (0..NAMES.len()).all(is_valid)
        });
        let mut fitting = Vec::from_iter(fitting.map(|(id, _)| id.clone()));
        if !fitting.is_empty() {
            return fitting.swap_remove(self.pick(fitting.len()));
        }
        let through = match place {
            Place::File => {
                self.add_to_files(&[Origin::Imported; 4]);
                return self.grant_in(place, node);
            }
            Place::Store => node,
            Place::Both => (node + 1) % LEASE_CLIENT,
        };
        let id = self.grant_in(Place::File, through);
        let command = [Command::Set, Command::Rotate][self.pick(2)];
        self.command(through, &id, command);
        self.settle();
        id
    }

    fn command(&mut self, node: usize, id: &str, command: Command) {
        let grant = self.model.grants.get_mut(id).unwrap();
        let terms = grant
            .stored
            .get_or_insert_with(|| self.model.files[node][id]);
        terms.is_strict ^= command == Command::Set;
        terms.is_revoked |= command == Command::Revoke;
        let line = match command {
            Command::Set => format!("grant set {id} --server s={} --json", terms.policy()),
            Command::Rotate => format!("grant rotate {id} --json"),
            Command::Revoke => format!("grant revoke {id} --json"),
        };
        let mut reply = Value::Null;
        // An election can leave the outcome unknown.
        within(3 * PATIENCE, &line, || {
            let (_, out, err) = self.fleet.operator(node).run(&line);
            println!("  {}: {line} {err}", NAMES[node]);
            reply = serde_json::from_str(&out).unwrap_or_default();
            reply["in_force"] == true
        });
        self.version = self.version.max(reply["version"].as_u64().unwrap());
        grant
            .tokens
            .extend(reply["token"].as_str().map(|text| Token {
                text: text.to_owned(),
                sha256: String::new(),
            }));

        self.model.files[node].remove(id);
        let on_disk = self.fleet.read_file(node);
        if on_disk != self.model.files[node] {
            self.report(
                Violation::WrongLocalFile,
                node,
                &format!("{line}: {on_disk:?}"),
            );
        }
        self.model.files[node].clone_from(&on_disk);
        let remarks = reply["remarks"].to_string();
        let mut holders = (0..NAMES.len()).filter(|at| self.model.is_in_file(*at, id));
        if holders.any(|at| !remarks.contains(NAMES[at])) {
            self.report(
                Violation::NodeWithEntryNotNamed,
                node,
                &format!("{line}: {remarks}"),
            );
        }
        // The command's own edit must load, and must not be recorded as the end of the grant.
        self.reload(node, &on_disk);
    }

    fn edit(&mut self, node: usize, entries: &Entries) -> bool {
        self.fleet.write_file(node, entries, &self.model);
        self.reload(node, entries)
    }

    /// Reloads a file that has these entries, and returns whether it is said to be in force.
    fn reload(&mut self, node: usize, entries: &Entries) -> bool {
        let ids = self.model.grants.keys();
        let before = Vec::from_iter(ids.map(|id| (id.clone(), self.model.access(node, id))));
        let edited = entries
            .iter()
            .filter(|(id, terms)| self.model.files[node].get(*id) != Some(*terms));
        let edited = Vec::from_iter(edited);
        let reloaded = self.fleet.reload(node);
        match &reloaded {
            Err(refusal) => {
                let is_explained = edited.iter().any(|(id, terms)| {
                    !terms.is_revoked
                        && self.model.grants[*id].stored.is_some()
                        && refusal.contains(*id)
                });
                if !is_explained {
                    self.report(Violation::RefusalNamesNoStoredGrant, node, refusal);
                }
            }
            Ok(printed) => {
                let former = std::mem::replace(&mut self.model.files[node], entries.clone());
                for (id, terms) in edited {
                    // A deployment may bring back a moved entry, if the reload warns of it.
                    let warning = format!("the grant `{id}` is stored in the gateway");
                    if former.contains_key(id) || !printed.contains(&warning) {
                        self.check_in_force(node, id, *terms);
                    }
                }
            }
        }
        // Lines are written in the background. One that is not due is found by a later reload.
        let is_due = before
            .iter()
            .any(|(id, was)| self.model.access(node, id) != *was);
        let recorded = poll(PATIENCE, || {
            Some(self.fleet.newly_recorded(node)).filter(|changes| !is_due || !changes.is_empty())
        });
        let recorded = recorded.unwrap_or_default();
        for (id, was) in before {
            self.check_record(node, &id, was, &recorded);
        }
        reloaded.is_ok()
    }

    /// Compares an entry with what its token can do, without asking the model.
    fn check_in_force(&mut self, node: usize, id: &str, terms: Terms) {
        let grant = &self.model.grants[id];
        let outcomes = self
            .fleet
            .call(self.fleet.gate(node).address, &[&grant.tokens[0]]);
        if violation(
            Situation::Healthy,
            grant.origin,
            terms.access(),
            &outcomes[0],
        )
        .is_some()
        {
            let detail = format!("{id} has {terms:?}, but got {outcomes:?}");
            self.report(Violation::InForceButNotServed, node, &detail);
        }
    }

    /// The trail names a grant exactly if its access has changed, and says so if that has grown.
    fn check_record(&mut self, node: usize, id: &str, was: Access, recorded: &[String]) {
        let is = self.model.access(node, id);
        let own = Vec::from_iter(recorded.iter().filter(|change| change.contains(id)));
        let says_more = own.iter().any(|change| change.contains(" more: "));
        let is_abridged = recorded
            .iter()
            .any(|change| change.ends_with("more changes"));
        let detail = format!("{id} was {was:?} and is {is:?}: {recorded:?}");
        if was == is && !own.is_empty() {
            self.report(Violation::RecordedButNotServed, node, &detail);
        } else if !is_abridged && (is < was && own.is_empty() || is > was && !says_more) {
            self.report(Violation::ServedButNotRecorded, node, &detail);
        }
    }

    fn restart(&mut self, node: usize, signal: Signal) {
        self.model.files[node] = self.fleet.read_file(node);
        within(REAL_PATIENCE, "a starting node finds its leader", || {
            self.settle();
            self.fleet.stop(node, signal);
            let tokens = Vec::from_iter(
                self.model
                    .tokens(node)
                    .into_iter()
                    .map(|(_, token, _)| token),
            );
            let began = clock::instant();
            let outcomes = self.fleet.start_under_calls(node, &tokens);
            // A cluster on a stalled machine is not healthy, so such a restart is repeated.
            let has_stalled =
                clock::since(began) >= LEADER_WAIT && outcomes.contains(&Outcome::Postponed);
            let situation = if has_stalled {
                Situation::Recovering
            } else {
                Situation::FirstCall
            };
            self.judge(node, situation, &outcomes);
            println!(
                "  {}: {situation:?} after {:?}",
                NAMES[node],
                clock::since(began)
            );
            !has_stalled
        });
    }

    /// Returns whether the command reports success.
    fn back_up(&self, voter: usize) -> bool {
        let path = self.fleet.gate(voter).path("backup");
        let _ = std::fs::remove_file(&path);
        let line = format!("cluster snapshot {}", path.display());
        self.fleet.operator(voter).run(&line).0 == 0
    }

    fn outage(&mut self, voter: usize) {
        let minority = [voter, LEASE_CLIENT];
        let majority = [1, 2].map(|offset| (voter + offset) % LEASE_CLIENT);
        let known = self.grant_in(Place::File, majority[0]);
        self.command(majority[0], &known, Command::Revoke);
        self.settle();
        let missed = self.grant_in(Place::File, majority[0]);
        eventually("a healthy voter makes a backup", || self.back_up(voter));
        for node in minority {
            let signal = [Signal::KILL, Signal::INT][self.pick(2)];
            self.fleet.stop(node, signal);
        }
        self.command(majority[0], &missed, Command::Rotate);
        for node in majority {
            self.fleet.stop(node, Signal::KILL);
        }

        self.fleet.start_together(minority);
        for node in minority {
            self.probe(node, Situation::NoLeader);
        }
        if self.back_up(voter) {
            self.report(Violation::StaleBackupLooksCurrent, voter, "it exits with 0");
        }

        self.fleet.start_together(majority);
        for node in minority.into_iter().chain(majority) {
            within(REAL_PATIENCE, "the node hears of a leader", || {
                self.probe(node, Situation::Recovering);
                self.fleet.has_version(node, self.version)
            });
        }
    }

    fn take(&mut self, step: Step) {
        let node = match step {
            Step::RestartLeaseClient(_) => LEASE_CLIENT,
            Step::Edit(..) => self.pick(NAMES.len()),
            // Only voters take commands.
            _ => self.pick(LEASE_CLIENT),
        };
        println!("{step:?} at {}", NAMES[node]);
        match step {
            Step::Command(command, place) => {
                let id = self.grant_in(place, node);
                self.command(node, &id, command);
            }
            Step::Edit(edit, place) => {
                let id = self.grant_in(place, node);
                let former = self.model.files[node].clone();
                let mut entries = former.clone();
                match edit {
                    Edit::Policy => entries.get_mut(&id).unwrap().is_strict ^= true,
                    Edit::Revoke => entries.get_mut(&id).unwrap().is_revoked = true,
                    Edit::Remove => entries.retain(|other, _| *other != id),
                }
                if !self.edit(node, &entries) {
                    self.probe(node, Situation::Healthy);
                    self.edit(node, &former);
                } else if edit == Edit::Revoke && place == Place::Both && node != LEASE_CLIENT {
                    // A voter stores the revocation.
                    let stored = &mut self.model.grants.get_mut(&id).unwrap().stored;
                    stored.as_mut().unwrap().is_revoked = true;
                    self.version += 1;
                } else if edit == Edit::Revoke && place == Place::Both {
                    if self.edit(node, &former) {
                        self.report(Violation::FileRevivedStoredGrant, node, &id);
                    }
                    self.probe(node, Situation::Healthy);
                    self.edit(node, &entries);
                }
            }
            Step::OldFile(command) => {
                let id = self.grant_in(Place::File, node);
                let former = self.model.files[node].clone();
                self.command(node, &id, command);
                self.edit(node, &former);
                self.probe(node, Situation::Healthy);
                self.restart(node, Signal::INT);
            }
            Step::LostData(command) => {
                let id = self.grant_in(Place::File, node);
                self.command(node, &id, command);
                let gate = self.fleet.start_without_data(node);
                let outcomes = self
                    .fleet
                    .call(gate.address, &[&self.model.grants[&id].tokens[0]]);
                self.judged.insert((Situation::LostData, Access::Ended));
                if let Some(kind) = violation(
                    Situation::LostData,
                    Origin::Imported,
                    Access::Ended,
                    &outcomes[0],
                ) {
                    self.report(kind, node, &format!("{id} got {outcomes:?}"));
                }
            }
            Step::RestartVoter(signal) | Step::RestartLeaseClient(signal) => {
                self.restart(node, signal)
            }
            Step::Outage => self.outage(node),
        }
        self.settle();
        (0..NAMES.len()).for_each(|node| self.probe(node, Situation::Healthy));
    }
}

#[test]
fn every_node_serves_what_commands_and_files_have_left_of_each_grant() {
    // A run in a cluster takes about as long as three on a single gateway.
    for seed in 0..super::seeds().div_ceil(3) {
        println!("seed {seed}");
        let mut run = Run::start(seed);
        let mut steps = all_steps();
        while !steps.is_empty() {
            let step = steps.swap_remove(run.pick(steps.len()));
            run.take(step);
        }
        // The lines of these reloads come after any that are still being written.
        run.add_to_files(&[Origin::Imported]);
        assert!(
            run.violations.is_empty(),
            "seed {seed}: {:#?}",
            run.violations
        );
        for situation in [
            Situation::Healthy,
            Situation::FirstCall,
            Situation::NoLeader,
            Situation::Recovering,
        ] {
            for access in [Access::Ended, Access::Allowed] {
                assert!(
                    run.judged.contains(&(situation, access)),
                    "no call was {access:?} in {situation:?}"
                );
            }
        }
        assert!(run.judged.contains(&(Situation::Healthy, Access::Denied)));
        assert!(run.judged.contains(&(Situation::LostData, Access::Ended)));
    }
}
