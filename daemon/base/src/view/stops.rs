//! What operators have stopped, whatever grants and policies allow.

use proto::policy::Glob;
use std::fmt;

/// The requests that a stop covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopTarget {
    All,
    /// A grant, with the copies that its people have.
    Grant(String),
    /// The person with this subject, under all grants.
    Person(String),
    Server(String),
    /// Tools of a server, by a name in which `*` matches any characters.
    Tool(String, String),
}

impl StopTarget {
    /// Reads what `Display` writes. Whether the names exist is not checked.
    pub fn parse(text: &str) -> Option<Self> {
        Some(match text.split_once(' ') {
            None if text == "all" => Self::All,
            Some(("grant", id)) => Self::Grant(id.to_owned()),
            Some(("person", subject)) => Self::Person(subject.to_owned()),
            Some(("server", name)) => Self::Server(name.to_owned()),
            Some(("tool", name)) => {
                let (server, tools) = name.split_once('/')?;
                Self::Tool(server.to_owned(), tools.to_owned())
            }
            _ => return None,
        })
    }
}

impl fmt::Display for StopTarget {
    /// As the command line has it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => f.write_str("all"),
            Self::Grant(id) => write!(f, "grant {id}"),
            Self::Person(subject) => write!(f, "person {subject}"),
            Self::Server(name) => write!(f, "server {name}"),
            Self::Tool(server, tools) => write!(f, "tool {server}/{tools}"),
        }
    }
}

#[derive(Clone, Debug)]
pub struct Stop {
    pub target: StopTarget,
    /// The issuer of its person. Without one it covers that subject at every issuer.
    pub issuer: Option<String>,
    pub reason: String,
    pub by: String,
    /// Milliseconds since 1970.
    pub since_ms: u64,
    /// It ends by itself at this time.
    pub until_ms: Option<u64>,
    /// Calls and streams that are running end too.
    pub cuts: bool,
}

impl Stop {
    pub fn is_in_force(&self, at_ms: u64) -> bool {
        self.until_ms.is_none_or(|until_ms| at_ms < until_ms)
    }
}

/// What stops are compared with.
#[derive(Clone, Copy, Debug, Default)]
pub struct StopSubject<'a> {
    pub grant: Option<&'a str>,
    /// The grant to which `grant` is an exception.
    pub extended: Option<&'a str>,
    pub person: Option<&'a str>,
    pub issuer: Option<&'a str>,
    pub server: Option<&'a str>,
    pub tool: Option<&'a str>,
}

/// Stops, each with the glob of its tools.
#[derive(Debug)]
pub struct Stops(Vec<(Stop, Option<Glob>)>);

impl Stops {
    /// `None` if there are none, so that requests have nothing to compare.
    pub fn new(stops: impl IntoIterator<Item = Stop>) -> Option<Self> {
        let with_glob = |stop: Stop| {
            let glob = match &stop.target {
                StopTarget::Tool(_, tools) => Some(Glob::new(tools)),
                StopTarget::All
                | StopTarget::Grant(_)
                | StopTarget::Person(_)
                | StopTarget::Server(_) => None,
            };
            (stop, glob)
        };
        let stops: Vec<_> = stops.into_iter().map(with_glob).collect();
        (!stops.is_empty()).then_some(Self(stops))
    }

    pub fn in_force(&self, at_ms: u64) -> impl Iterator<Item = &Stop> {
        let stops = self.0.iter().map(|(stop, _)| stop);
        stops.filter(move |stop| stop.is_in_force(at_ms))
    }

    /// Those in force that cover a subject.
    pub fn covering(&self, subject: StopSubject<'_>, at_ms: u64) -> impl Iterator<Item = &Stop> {
        let covers = move |(stop, glob): &&(Stop, Option<Glob>)| match &stop.target {
            StopTarget::All => true,
            StopTarget::Grant(id) if subject.extended == Some(id.as_str()) => true,
            StopTarget::Grant(id) => (subject.grant)
                .and_then(|own| own.strip_prefix(id.as_str()))
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/')),
            StopTarget::Person(person) => {
                subject.person == Some(person.as_str())
                    && (stop.issuer.is_none() || stop.issuer.as_deref() == subject.issuer)
            }
            StopTarget::Server(name) => subject.server == Some(name.as_str()),
            StopTarget::Tool(name, _) => {
                subject.server == Some(name.as_str())
                    && (glob.as_ref().zip(subject.tool))
                        .is_some_and(|(glob, tool)| glob.matches(tool))
            }
        };
        let stops = self.0.iter().filter(covers).map(|(stop, _)| stop);
        stops.filter(move |stop| stop.is_in_force(at_ms))
    }
}
