//! How much harm a tool could do: its class gives a level, and what it acts on may raise that. Like
//! the class it is a guess.

use super::{Signs, ToolClass, ToolClass::*, ToolDefinition, choices::risk_of, words::is_in};
use proto::policy::{Rating, Risk};

/// What holds many things, or means many.
const WHOLES: &str = "all bulk batch many everything database db table schema bucket cluster namespace repository repo \
                      project account organization workspace directory folder volume collection index";
const SECRETS: &str = "secret password credential apikey env cookie kubeconfig";
/// Before `key`, `token` or `string`, these make it a credential.
const KINDS_OF_KEY: &str = "api access private secret auth ssh signing bearer refresh connection";
const ACCESS: &str = "permission role acl grant collaborator policy firewall secret password credential \
                      token access iam rbac allowlist whitelist ownership";
/// Verbs that reach other people.
const SENDS: &str = "send publish post reply forward share invite tweet notify broadcast";
/// What is posted within a tool that its readers visit, as an ordinary edit.
const NOTES: &str = "comment note review draft discussion";
/// Removing one of these loses no content.
const LINKS: &str = "reaction assignee reviewer watcher dependency relationship sub";
/// Verbs that change what runs, whatever they act on.
const OPERATES: &str = "deploy redeploy scale restart reboot rollback promote provision upgrade migrate teardown \
                        rotate merge failover drain cordon";
/// Verbs that change something, and say no more than that.
const CHANGES: &str = "manage pause resume suspend enable disable configure build attach detach apply activate \
                       deactivate verify replay retry rerun generate duplicate compose";
/// What runs or is billed, so that any change to it is one to production.
const SYSTEMS: &str = "cluster instance server deployment domain dns webhook automation container pod dyno addon \
                       app service bucket network volume migration lambda stack release maintenance config \
                       configuration env environment kubernetes";

pub(super) const UNREADABLE: Rating = Rating {
    risk: Risk::High,
    only_reads: false,
    reason: "its definition cannot be read",
};

pub(super) const ANY_REQUEST: Rating = Rating {
    reason: "it sends any request",
    ..UNREADABLE
};

/// What is guessed about a tool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Assessment {
    /// `None`: its definition cannot be read.
    pub class: Option<ToolClass>,
    pub risk: Risk,
    pub reason: &'static str,
}

impl Assessment {
    /// The word for a tool without a class.
    pub const UNKNOWN: &str = "unknown";

    pub fn of(tool: &ToolDefinition) -> Self {
        let Rating { risk, reason, .. } = risk_of(tool).worst();
        Self {
            class: Signs::of(tool).map(|signs| signs.class()),
            risk,
            reason,
        }
    }

    pub fn class_word(&self) -> &'static str {
        self.class.map_or(Self::UNKNOWN, ToolClass::as_str)
    }
}

fn has(words: &[String], list: &str) -> bool {
    words.iter().any(|word| is_in(word, list))
}

fn names_credential(words: &[String]) -> bool {
    let is_key = |pair: &[String]| {
        is_in(&pair[0], KINDS_OF_KEY) && is_in(&pair[1], "key token string")
            || is_in(&pair[0], "environment config ci") && is_in(&pair[1], "variable var")
    };
    has(words, SECRETS)
        || matches!(words, [_, last] if last == "token")
        || words.windows(2).any(is_key)
}

impl Signs<'_> {
    /// By all that the tool says of itself.
    pub(super) fn rating(&self, class: ToolClass) -> Rating {
        let takes = |list| {
            let mut last_words = self
                .arguments
                .iter()
                .filter_map(|argument| argument.name.0.last());
            last_words.any(|word| is_in(word, list))
        };
        let by_arguments = || self.by_arguments(self.by_name());
        let by_name = self.rating_of_action(&self.name.0, class);
        let is_unclear = || self.by_name().is_none() && self.by_description(None).is_none();
        let (risk, reason) = match class {
            Destructive if takes("sql query statement") && by_arguments() == Some(Destructive) => {
                (Risk::Critical, "it runs any statement")
            }
            Destructive if takes("recursive") => (Risk::Critical, "it deletes much at once"),
            Destructive
                if by_name.risk == Risk::High
                    && self
                        .about
                        .has("permanently irreversible irreversibly undone") =>
            {
                (Risk::Critical, "it deletes for good")
            }
            Execute if self.runs_only_reading_statements() => {
                return Rating {
                    risk: Risk::Medium,
                    only_reads: true,
                    reason: "it says that its statements only read",
                };
            }
            Execute if self.is_dispatcher() => (Risk::Critical, "it runs any of its commands"),
            Execute if !self.about.has("sql") && by_arguments() == Some(Execute) => {
                (Risk::Critical, "it runs any code")
            }
            Write
                if names_credential(&self.name.0)
                    && self.first_verb().is_some_and(|verb| is_in(&verb, "rename")) =>
            {
                (Risk::Medium, "it changes data")
            }
            _ if by_name.risk >= Risk::High => return by_name,
            Write if self.takes_any_request() => return ANY_REQUEST,
            Write
                if self.hints["destructiveHint"] == true && self.first_sentence().has(SYSTEMS) =>
            {
                (Risk::High, "it changes what runs or is billed")
            }
            Write
                if self
                    .first_verb()
                    .is_some_and(|verb| is_in(&verb, "send publish deploy"))
                    && !self.name.has(NOTES) =>
            {
                (Risk::High, "what it sends reaches others")
            }
            Write if is_unclear() => (Risk::Medium, "it does not say that it only reads"),
            Read if names_credential(&self.first_sentence().0) => {
                (Risk::High, "it can read secrets")
            }
            Read if takes("url") => (Risk::Medium, "a URL can carry data out"),
            _ => return by_name,
        };
        Rating {
            risk,
            only_reads: class == Read,
            reason,
        }
    }

    /// By the words of a name, or of a value that selects an action.
    pub(super) fn rating_of_action(&self, words: &[String], class: ToolClass) -> Rating {
        let verb = self.verb(words).map_or("", String::as_str);
        // `delete_project_label` deletes a label.
        let deletes_whole =
            words.last().is_some_and(|word| is_in(word, WHOLES)) || has(words, "all bulk batch");
        let is_link = has(words, LINKS) || has(words, "from") && has(words, "label tag segment");
        let is_message = is_in(verb, SENDS) && (is_in(verb, "send publish") || !has(words, NOTES));
        let (risk, reason) = match class {
            Financial => (Risk::Critical, "it can move money"),
            Destructive if verb == "remove" && is_link && !deletes_whole => {
                (Risk::Medium, "it changes data")
            }
            Destructive if deletes_whole => (Risk::Critical, "it deletes much at once"),
            Destructive => (Risk::High, "it deletes or ends something"),
            Execute => (Risk::High, "it runs something"),
            Write if has(words, ACCESS) || names_credential(words) => {
                (Risk::High, "it changes who has access")
            }
            Write if has(words, "user member") && is_in(verb, "create add") => {
                (Risk::High, "it changes who has access")
            }
            Write if is_message || verb == "push" && !has(words, "file") => {
                (Risk::High, "what it sends reaches others")
            }
            Write if is_in(verb, OPERATES) || !verb.is_empty() && has(words, SYSTEMS) => {
                (Risk::High, "it changes what runs or is billed")
            }
            Write => (Risk::Medium, "it changes data"),
            Read if names_credential(words) => (Risk::High, "it can read secrets"),
            Read => (Risk::Low, "it only reads"),
        };
        Rating {
            risk,
            only_reads: class == Read,
            reason,
        }
    }

    /// The first word that names an action. Later ones may be nouns, as in `create_merge_request`.
    fn verb<'w>(&self, words: &'w [String]) -> Option<&'w String> {
        words.iter().find(|word| {
            self.vocabulary
                .class(word)
                .is_some_and(|class| class != Read)
                || [SENDS, OPERATES, CHANGES]
                    .iter()
                    .any(|list| is_in(word, list))
        })
    }

    pub(super) fn acts(&self, words: &[String]) -> bool {
        self.verb(words).is_some()
    }

    fn runs_only_reading_statements(&self) -> bool {
        let sentence = self.first_sentence();
        let mut programs = self
            .arguments
            .iter()
            .filter(|argument| self.of_argument(argument).is_some());
        sentence.has("readonly")
            && sentence.has("sql cypher")
            && !self.about.has("insert update create delete drop write")
            && programs.all(|argument| argument.name.has("sql query queries statement"))
    }

    /// Whether the agent chooses both the method and the place of a request.
    fn takes_any_request(&self) -> bool {
        let takes = |list: &str| {
            let mut free = self
                .arguments
                .iter()
                .filter(|argument| argument.takes_any_text);
            free.any(|argument| argument.name.0.last().is_some_and(|last| is_in(last, list)))
        };
        takes("method") && takes("url path endpoint service")
    }
}
