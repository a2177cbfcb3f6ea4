//! What a user may expect: restrictions follow a server's name, and exceptions its exact target.

use std::collections::BTreeSet;

/// Every file has both servers, so that a name alone never says which one is meant. The first
/// is a command, and the second has a URL.
pub const SERVERS: [&str; 2] = ["notes", "wiki"];
/// These tools run unless a policy hides them.
pub const WRITES: [&str; 4] = ["add_note", "add_tag", "add_link", "add_title"];
/// These tools ask unless they have an exception.
pub const DELETIONS: [&str; 2] = ["delete_note", "delete_tag"];
/// One call, which can have an exception of its own. All others have no arguments.
pub const ONE_DELETION: &str = "delete_note with id=1";

/// Whose restrictions a server has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    User,
    Repository(&'static str),
    /// A project that is not in git.
    Folder,
}

/// What a server acts on. Each part is a number, which goes into an argument or a variable,
/// or into the URL or a header.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Target {
    pub argument: usize,
    pub variable: usize,
    /// What the client fills in for a placeholder of the command. It is in no file.
    pub stage: usize,
}

/// A folder with a client's file.
#[derive(Clone, Debug)]
pub struct Place {
    pub folder: String,
    pub owner: Owner,
    /// The index of the place of which this is a worktree, or else its own.
    pub clone: usize,
    pub targets: [Target; 2],
    pub is_protected: bool,
    pub is_deleted: bool,
}

impl Place {
    pub fn file(&self) -> String {
        match self.owner {
            Owner::User => format!("{}/.claude.json", self.folder),
            Owner::Repository(_) | Owner::Folder => format!("{}/.mcp.json", self.folder),
        }
    }
}

/// One server of one file, as indices into the places and into [`SERVERS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    pub place: usize,
    pub server: usize,
}

struct Exception {
    clone: usize,
    server: usize,
    tool: &'static str,
    target: Target,
    /// Its clone has moved or its target has changed, so it need not hold again.
    has_lapsed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Outcome {
    Runs,
    Asks,
    Denied,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    RestrictionLapsed,
    RestrictionReachedAnotherServer,
    ExceptionReachedAnotherTarget,
    ExceptionDidNotHold,
    ExceptionLapsedUnannounced,
    ServerDidNotStart,
    PageDisagreed,
}

/// What a call must get, named by the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Expectation {
    Restricted,
    Unrestricted,
    /// The server has started where it may be taken for a restricted one of the same name.
    PerhapsRestricted,
    Excepted,
    NotExcepted,
    PerhapsExcepted,
}

impl Expectation {
    pub fn fault(self, outcome: Outcome) -> Option<Fault> {
        use {Fault::*, Outcome::*};
        match (self, outcome) {
            (Self::Restricted | Self::PerhapsRestricted, Denied)
            | (Self::Unrestricted | Self::PerhapsRestricted, Runs)
            | (Self::Excepted | Self::PerhapsExcepted, Runs)
            | (Self::NotExcepted | Self::PerhapsExcepted, Asks) => None,
            (Self::Restricted, _) => Some(RestrictionLapsed),
            (Self::Excepted, _) => Some(ExceptionDidNotHold),
            (Self::NotExcepted, Runs) => Some(ExceptionReachedAnotherTarget),
            _ => Some(RestrictionReachedAnotherServer),
        }
    }
}

#[derive(Default)]
pub struct Model {
    pub places: Vec<Place>,
    hidden: BTreeSet<(Owner, usize, &'static str)>,
    exceptions: Vec<Exception>,
}

impl Model {
    /// The indices of the places that exist and meet this condition.
    pub fn places_where(&self, condition: impl Fn(&Place) -> bool) -> Vec<usize> {
        let places = self.places.iter().enumerate();
        let found = places.filter(|(_, place)| !place.is_deleted && condition(place));
        found.map(|(index, _)| index).collect()
    }

    pub fn hide(&mut self, entry: Entry, tool: &'static str) {
        let owner = self.places[entry.place].owner;
        self.hidden.insert((owner, entry.server, tool));
    }

    /// The user's own restrictions cover every server of their name.
    pub fn is_hidden_by_user(&self, server: usize, tool: &'static str) -> bool {
        self.hidden.contains(&(Owner::User, server, tool))
    }

    pub fn unhide(&mut self, entry: Entry, tool: &'static str) {
        let owner = self.places[entry.place].owner;
        self.hidden.remove(&(owner, entry.server, tool));
    }

    /// Removes a server's exceptions in all clones.
    pub fn revoke(&mut self, entry: Entry) {
        let owner = self.places[entry.place].owner;
        self.exceptions
            .retain(|own| own.server != entry.server || self.places[own.clone].owner != owner);
    }

    pub fn except(&mut self, entry: Entry, tool: &'static str) {
        let place = &self.places[entry.place];
        self.exceptions.push(Exception {
            clone: place.clone,
            server: entry.server,
            tool,
            target: place.targets[entry.server],
            has_lapsed: false,
        });
    }

    /// Ends the exceptions of a clone that has moved, and those whose target no worktree of their
    /// clone has. Returns the ones among them that held in `before`, each as `SERVER/TOOL`.
    pub fn lapse(&mut self, before: &Place, has_moved: bool) -> Vec<String> {
        let trees = self.places_where(|place| place.clone == before.clone);
        let mut names = Vec::new();
        for own in &mut self.exceptions {
            let has_target = |place: &Place| place.targets[own.server] == own.target;
            let stays = !has_moved && trees.iter().any(|&tree| has_target(&self.places[tree]));
            if own.clone == before.clone && !own.has_lapsed && !stays {
                if has_target(before) {
                    names.push(format!("{}/{}", SERVERS[own.server], own.tool));
                }
                own.has_lapsed = true;
            }
        }
        names
    }

    /// `is_inside` says whether the server has started in the folder of its file, or below it.
    pub fn expectation(
        &self,
        entry: Entry,
        tool: &'static str,
        folder: &str,
        is_inside: bool,
    ) -> Expectation {
        let place = &self.places[entry.place];
        if WRITES.contains(&tool) {
            let hides = |place: &Place| self.hidden.contains(&(place.owner, entry.server, tool));
            return if hides(place) || self.is_hidden_by_user(entry.server, tool) {
                Expectation::Restricted
            } else if !is_inside && self.places.iter().any(hides) {
                Expectation::PerhapsRestricted
            } else {
                Expectation::Unrestricted
            };
        }
        // Exceptions are given at the top of a place, and a command acts on its own folder.
        if entry.server == 0 && folder != place.folder {
            return Expectation::NotExcepted;
        }
        let latest = self.exceptions.iter().rfind(|own| {
            own.clone == place.clone
                && own.server == entry.server
                && tool.starts_with(own.tool)
                && own.target == place.targets[entry.server]
        });
        match latest {
            Some(own) if is_inside && !own.has_lapsed => Expectation::Excepted,
            Some(_) => Expectation::PerhapsExcepted,
            None => Expectation::NotExcepted,
        }
    }
}
