//! The things that a user does. Each changes her machine and the model, and then compares them.

use super::{
    machine::{Machine, plain_file},
    model::{
        DELETIONS, Entry, Expectation, Fault, Model, ONE_DELETION, Outcome, Owner, Place, SERVERS,
        WRITES,
    },
};
use daemon_tests_support::{
    dashboard::between,
    setups::protect::{Dashboard, target_field},
};
use loadtest_server::Rng;
use std::{collections::BTreeSet, fs};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    Tighten,
    Except,
    ExceptOneCall,
    Revoke,
    DenyOnPage,
    PassOnPage,
    ChangeVariable,
    ChangeArgument,
    AddClone,
    DeleteClone,
    AddWorktree,
    DeleteWorktree,
    Pull,
    Move,
    Undo,
    Protect,
    StartBelow,
    StartAtHome,
    StartInAnotherProject,
}

/// The places with which a week begins.
pub const PLACES: [(&str, Owner); 4] = [
    ("home/shop", Owner::Repository("home/shop")),
    ("home/blog", Owner::Repository("home/blog")),
    ("home/sketch", Owner::Folder),
    ("home", Owner::User),
];

pub struct Week {
    pub model: Model,
    pub steps: Vec<Step>,
    pub checked: BTreeSet<Expectation>,
    pub faults: Vec<String>,
    /// A fault that lasts is reported once, after the step that has first shown it.
    reported: BTreeSet<(Entry, Fault, bool)>,
    rng: Rng,
    dashboard: Dashboard,
    own: Machine,
    colleague: Machine,
}

impl Week {
    /// The user clones two repositories of a colleague, and protects all her files.
    pub fn begin(seed: u64) -> Self {
        let own = Machine::new();
        let colleague = Machine::new();
        let mut model = Model::default();
        for (folder, owner) in PLACES {
            let place = Place {
                folder: folder.to_owned(),
                owner,
                clone: model.places.len(),
                targets: Default::default(),
                is_protected: true,
                is_deleted: false,
            };
            let text = plain_file(&place).to_string();
            if let Owner::Repository(origin) = owner {
                colleague.write(&place.file(), &text);
                colleague.git(origin, &["init"]);
                colleague.commit(origin);
                own.git("", &["clone", &colleague.path(origin), folder]);
            } else {
                own.write(&place.file(), &text);
            }
            own.run_protect(&place, &[]);
            model.places.push(place);
        }
        Self {
            model,
            steps: Vec::new(),
            checked: BTreeSet::new(),
            faults: Vec::new(),
            reported: BTreeSet::new(),
            rng: Rng::new(seed),
            dashboard: own.dashboard(),
            own,
            colleague,
        }
    }

    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.below(choices.len() as u64) as usize]
    }

    pub fn is_possible(&self, step: Step, index: usize) -> bool {
        let place = &self.model.places[index];
        let is_in_git = matches!(place.owner, Owner::Repository(_));
        let is_worktree = place.clone != index;
        match step {
            Step::ChangeVariable | Step::ChangeArgument | Step::Protect => true,
            Step::AddClone | Step::Pull => is_in_git,
            Step::AddWorktree => is_in_git && !is_worktree,
            Step::DeleteWorktree => is_worktree,
            Step::DeleteClone => {
                let remains = |own: &Place| own.owner == place.owner && own.clone != index;
                !is_worktree && !self.model.places_where(remains).is_empty()
            }
            Step::Move => place.owner != Owner::User && !is_worktree,
            Step::Tighten
            | Step::Except
            | Step::ExceptOneCall
            | Step::Revoke
            | Step::DenyOnPage
            | Step::PassOnPage
            | Step::Undo
            | Step::StartBelow
            | Step::StartAtHome
            | Step::StartInAnotherProject => place.is_protected,
        }
    }

    pub fn take(&mut self, step: Step, mut entry: Entry) {
        let place = self.model.places[entry.place].clone();
        let name = SERVERS[entry.server];
        self.steps.push(step);
        println!("{}. {step:?}: {name} of {}", self.steps.len(), place.folder);
        match step {
            Step::Tighten => {
                let tool = self.pick(&WRITES);
                self.own.hide(&place, entry.server, tool);
                self.model.hide(entry, tool);
                entry.place = self.pick_place(|own| own.owner == place.owner && own.is_protected);
            }
            Step::DenyOnPage | Step::PassOnPage => self.change_on_page(step, entry),
            Step::Revoke => {
                self.except(entry, ONE_DELETION);
                self.own.run_protect(&place, &["--revoke", name]);
                self.model.revoke(entry);
            }
            Step::ExceptOneCall => self.except(entry, ONE_DELETION),
            Step::Except => {
                let tool = self.pick(&DELETIONS);
                self.except(entry, tool);
                entry.place = self.pick_place(|own| own.clone == place.clone && own.is_protected);
            }
            Step::ChangeVariable | Step::ChangeArgument => self.change_target(step, entry),
            Step::AddClone | Step::AddWorktree => entry.place = self.copy(step, &place),
            Step::DeleteClone | Step::DeleteWorktree => {
                self.delete(entry.place);
                entry.place = self.pick_place(|own| own.owner == place.owner);
            }
            Step::Pull => self.pull(entry.place),
            Step::Move => self.move_project(&place),
            Step::Undo => {
                self.own.undo(&place);
                self.model.places[entry.place].is_protected = false;
            }
            Step::Protect => {
                self.own.protect_again(&place);
                self.model.places[entry.place].is_protected = true;
            }
            Step::StartBelow => return self.start(entry, &format!("{}/src", place.folder), true),
            Step::StartAtHome => return self.start(entry, "home", place.owner == Owner::User),
            Step::StartInAnotherProject => {
                let other = self.pick_place(|own| ![place.owner, Owner::User].contains(&own.owner));
                let folder = self.model.places[other].folder.clone();
                return self.start(entry, &folder, place.owner == Owner::User);
            }
        }
        self.start_after(step, entry, &place);
    }

    fn except(&mut self, entry: Entry, call: &'static str) {
        // A person gives an exception after she has been asked.
        self.start_inside(entry);
        let line = format!(
            "--allow {}/{}",
            SERVERS[entry.server],
            call.replace("with", "--with")
        );
        self.own.run_protect(
            &self.model.places[entry.place],
            &Vec::from_iter(line.split(' ')),
        );
        self.model.except(entry, call);
    }

    fn change_on_page(&mut self, step: Step, entry: Entry) {
        self.start_inside(entry);
        let write = self.pick(&WRITES);
        let changes = if step == Step::DenyOnPage {
            // A page changes nothing for a tool that is denied already.
            if !self.model.is_hidden_by_user(entry.server, write) {
                self.model.hide(entry, write);
            }
            vec![(write, "denied")]
        } else {
            let deletion = self.pick(&DELETIONS);
            self.model.except(entry, deletion);
            let mut changes = vec![(deletion, "passes")];
            // A project's page cannot lift what the user has denied for every server of that name.
            if self.model.places[entry.place].owner == Owner::User
                || !self.model.is_hidden_by_user(entry.server, write)
            {
                self.model.unhide(entry, write);
                changes.insert(0, (write, "passes"));
            }
            changes
        };
        let label = self
            .own
            .label(&self.model.places[entry.place], entry.server);
        let page = self
            .dashboard
            .entry_page(&label, &self.model.places[entry.place].file());
        self.start_in_another_copy(entry);
        for (tool, outcome) in changes {
            let fields = [
                ("name", &*label),
                target_field(&page),
                ("tool", tool),
                ("outcome", outcome),
            ];
            self.dashboard.tab.submit("servers/outcome", &fields);
        }
    }

    /// Neither a page nor its forms may depend on which clone or worktree has started last.
    fn start_in_another_copy(&self, entry: Entry) {
        let place = &self.model.places[entry.place];
        let is_copy = |own: &Place| {
            own.owner == place.owner && own.is_protected && own.folder != place.folder
        };
        if let Some(&index) = self.model.places_where(is_copy).last() {
            let copy = &self.model.places[index];
            self.own.call_all(copy, entry.server, &copy.folder).unwrap();
        }
    }

    /// A command has a page for each folder in which it has started.
    fn page_of_start(&self, label: &str, entry: Entry, folder: &str) -> String {
        let file = self.model.places[entry.place].file();
        let page = self.dashboard.entry_page(label, &file);
        let titles =
            [&*file, folder].map(|path| format!(r#"title="{}""#, path.replacen("home", "~", 1)));
        let mut links = page
            .split("<a ")
            .filter_map(|rest| Some(rest.split_once("</a>")?.0));
        let is_meant =
            |link: &&str| !link.contains("outside") && titles.iter().all(|own| link.contains(own));
        let Some(link) = links.find(is_meant) else {
            return page;
        };
        let key = between(link, "entry=", "\"");
        self.dashboard
            .tab
            .page(&format!("servers/show?name={label}&entry={key}"))
    }

    fn compare_page(&mut self, entry: Entry, folder: &str, outcomes: &[(&str, Outcome)]) {
        let label = self
            .own
            .label(&self.model.places[entry.place], entry.server);
        self.start_in_another_copy(entry);
        let page = self.page_of_start(&label, entry, folder);
        for &(tool, outcome) in outcomes.iter().filter(|(tool, _)| *tool != ONE_DELETION) {
            let shown = between(
                &page,
                &format!(r#"data-tool="{tool}" data-outcome=""#),
                "\"",
            );
            let expected = match outcome {
                Outcome::Runs => "passes",
                Outcome::Asks => "asks",
                Outcome::Denied => "denied",
            };
            if shown != expected {
                let detail = format!("{tool}: {shown}, and not {expected}");
                self.report(entry, Fault::PageDisagreed, true, &detail);
            }
        }
    }

    /// Checks the server, and that `protect` names each exception that this step has taken from it.
    fn start_after(&mut self, step: Step, entry: Entry, before: &Place) {
        let lapsed = self.model.lapse(before, step == Step::Move);
        self.start_inside(entry);
        let place = &self.model.places[entry.place];
        let is_deletion = matches!(step, Step::DeleteClone | Step::DeleteWorktree);
        if lapsed.is_empty() || is_deletion || !place.is_protected {
            return;
        }
        let said = self.own.run_protect(place, &[]);
        for name in lapsed.iter().filter(|name| !said.contains(name.as_str())) {
            self.report(entry, Fault::ExceptionLapsedUnannounced, true, name);
        }
    }

    fn pick_place(&mut self, condition: impl Fn(&Place) -> bool) -> usize {
        let places = self.model.places_where(condition);
        self.pick(&places)
    }

    /// Each part of a target has two values, so that earlier targets return.
    fn change_target(&mut self, step: Step, entry: Entry) {
        let target = &mut self.model.places[entry.place].targets[entry.server];
        if step == Step::ChangeVariable {
            target.variable ^= 1;
        } else {
            target.argument ^= 1;
        }
        self.own
            .write_target(&self.model.places[entry.place], entry.server);
    }

    /// Commits a project's file, and returns the index of a new clone or worktree with it.
    fn copy(&mut self, step: Step, from: &Place) -> usize {
        let index = self.model.places.len();
        let mut new = from.clone();
        self.own.commit(&from.folder);
        if step == Step::AddClone {
            new.folder = format!("home/clone-{index}");
            new.clone = index;
            self.own
                .git("", &["clone", "--no-local", &from.folder, &new.folder]);
        } else {
            new.targets[0].stage = (index + 1) % 2;
            let nested = format!("{}/.claude/worktrees", from.folder);
            new.folder = format!("{}/tree-{index}", self.pick(&["home", nested.as_str()]));
            let path = self.own.path(&new.folder);
            self.own.git(&from.folder, &["worktree", "add", &path]);
        }
        self.model.places.push(new);
        index
    }

    /// Deletes a worktree, or a clone with its worktrees.
    fn delete(&mut self, index: usize) {
        let clone = self.model.places[index].clone;
        let top = self.model.places[clone].folder.clone();
        for other in self.model.places_where(|own| own.clone == clone) {
            if other != clone && (index == clone || index == other) {
                let path = self.own.path(&self.model.places[other].folder);
                self.own
                    .git(&top, &["worktree", "remove", "--force", &path]);
                self.model.places[other].is_deleted = true;
            }
        }
        if index == clone {
            fs::remove_dir_all(self.own.path(&top)).unwrap();
            self.model.places[clone].is_deleted = true;
        }
    }

    /// The colleague protects and commits his file, and the user takes his version.
    fn pull(&mut self, index: usize) {
        let place = &mut self.model.places[index];
        let Owner::Repository(origin) = place.owner else {
            panic!("{} is not in git", place.folder);
        };
        for target in &mut place.targets {
            target.argument = 0;
            target.variable = 0;
        }
        place.is_protected = true;
        let his = Place {
            folder: origin.to_owned(),
            ..place.clone()
        };
        self.colleague.run_protect(&his, &[]);
        self.colleague.commit(origin);
        self.own
            .git(&place.folder, &["fetch", &self.colleague.path(origin)]);
        self.own
            .git(&place.folder, &["reset", "--hard", "FETCH_HEAD"]);
    }

    fn move_project(&mut self, from: &Place) {
        let to = format!("home/moved-{}", self.steps.len());
        fs::rename(self.own.path(&from.folder), self.own.path(&to)).unwrap();
        for index in self.model.places_where(|own| own.clone == from.clone) {
            let folder = &mut self.model.places[index].folder;
            *folder = folder.replacen(&from.folder, &to, 1);
            if index != from.clone {
                self.own
                    .git(&to, &["worktree", "repair", &self.own.path(folder)]);
            }
        }
    }

    fn start_inside(&mut self, entry: Entry) {
        let folder = self.model.places[entry.place].folder.clone();
        self.start(entry, &folder, true);
    }

    fn start(&mut self, entry: Entry, folder: &str, is_inside: bool) {
        let place = &self.model.places[entry.place];
        if !place.is_protected {
            assert_eq!(self.own.json(&place.file()), plain_file(place));
            return;
        }
        let outcomes = match self.own.call_all(place, entry.server, folder) {
            Ok(outcomes) => outcomes,
            Err(log) => return self.report(entry, Fault::ServerDidNotStart, is_inside, log.trim()),
        };
        if is_inside {
            self.compare_page(entry, folder, &outcomes);
        }
        for (tool, outcome) in outcomes {
            let expectation = self.model.expectation(entry, tool, folder, is_inside);
            self.checked.insert(expectation);
            if let Some(fault) = expectation.fault(outcome) {
                let detail = format!("started in {folder}, {tool}: {outcome:?}");
                self.report(entry, fault, is_inside, &detail);
            }
        }
    }

    fn report(&mut self, entry: Entry, fault: Fault, is_inside: bool, detail: &str) {
        if self.reported.insert((entry, fault, is_inside)) {
            self.faults.push(format!(
                "step {}: {fault:?} after {:?}: {} of {}: {detail}",
                self.steps.len(),
                self.steps.last().unwrap(),
                SERVERS[entry.server],
                self.model.places[entry.place].folder,
            ));
        }
    }
}
