//! How much harm a tool could do: its class gives a level, and what it acts on may raise that. Like
//! the class it is a guess.

use super::{
    DELETES, Signs, ToolClass,
    ToolClass::*,
    reason::guessed,
    words::{entry, find, is_in},
};
use crate::policy::{
    Rating,
    Risk::{self, *},
};

/// What holds many things, or means many.
const WHOLES: &str = "all bulk batch many everything database db table schema bucket cluster namespace repository repo \
                      project account organization workspace directory folder volume collection index";
const FOR_GOOD: &str = "permanently irreversible irreversibly undone";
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

/// The names of the arguments that can give a tool its class.
const ARGUMENTS: &str = "sql query queries statement command cmd script javascript js code \
                         expression function source action operation op method";

const UNCLEAR: &str = "it does not say that it only reads";
pub(super) const ONLY_READS: Rating = Rating {
    risk: Low,
    only_reads: true,
    reason: "it only reads",
};

fn has(words: &[String], list: &str) -> bool {
    words.iter().any(|word| is_in(word, list))
}

/// The word that names a credential.
fn credential(words: &[String]) -> Option<&'static str> {
    let key = |pair: &[String]| {
        let key = entry(&pair[0], KINDS_OF_KEY).and(entry(&pair[1], "key token string"));
        key.or(entry(&pair[0], "environment config ci").and(entry(&pair[1], "variable var")))
    };
    find(words, SECRETS)
        .or(matches!(words, [_, last] if last == "token").then_some("token"))
        .or_else(|| words.windows(2).find_map(key))
}

/// The rating of a call that does more than read.
fn acting(risk: Risk, clause: &'static str, word: Option<&'static str>) -> Rating {
    Rating {
        risk,
        only_reads: false,
        reason: guessed(clause, word),
    }
}

fn reading(risk: Risk, clause: &'static str, word: Option<&'static str>) -> Rating {
    Rating {
        only_reads: true,
        ..acting(risk, clause, word)
    }
}

pub(super) fn any_request(word: Option<&'static str>) -> Rating {
    acting(High, "it sends any request", word)
}

pub(super) fn not_sure(word: Option<&'static str>) -> Rating {
    acting(High, "it may do harm, but that is not sure", word)
}

impl Signs<'_> {
    /// By all that the tool says of itself.
    pub(super) fn rating(&self, class: ToolClass) -> Rating {
        let takes = |list| {
            let mut names = self.arguments.iter().map(|argument| &argument.name.0);
            names.find_map(|name| entry(name.last()?, list))
        };
        let is_by_arguments = || self.by_arguments(self.by_name()) == Some(class);
        let argument = self.word_of_arguments(class);
        let written = self.writing_word().filter(|_| class == Write);
        let word = argument
            .or(written)
            .or_else(|| self.vocabulary.find(&self.about.0, class));
        let word = word.or(takes("amount").filter(|_| class == Financial));
        let by_name = self.rating_of_action(&self.name.0, class, word);
        let verb = self.first_verb.as_deref().unwrap_or_default();
        let sentence = &self.first_sentence;
        match class {
            Destructive if takes("sql query statement").is_some() && is_by_arguments() => {
                acting(Critical, "it runs any statement", argument)
            }
            Destructive if let word @ Some(_) = takes("recursive") => {
                acting(Critical, "it deletes much at once", word)
            }
            Destructive if by_name.risk == High && self.about.has(FOR_GOOD) => acting(
                Critical,
                "it deletes for good",
                find(&self.about.0, FOR_GOOD),
            ),
            Execute if self.runs_only_reading_statements() => {
                reading(Medium, "it says that its statements only read", argument)
            }
            Execute if self.is_dispatcher() => {
                acting(Critical, "it runs any of its commands", argument)
            }
            Execute if !self.about.has("sql") && is_by_arguments() => {
                acting(Critical, "it runs any code", argument)
            }
            Write if self.learned == Some(Write) => acting(Medium, UNCLEAR, None),
            _ if by_name.risk >= High => by_name,
            Write if self.takes_any_request() => any_request(Some("method")),
            Write
                if let word @ Some(_) = entry(verb, "send publish deploy")
                    && !self.name.has(NOTES) =>
            {
                acting(High, "what it sends reaches others", word)
            }
            Write if self.class_by_words() < Some(Write) => acting(Medium, UNCLEAR, None),
            Read if let word @ Some(_) = credential(&sentence.0) => {
                reading(High, "it can read secrets", word)
            }
            Read if let word @ Some(_) = takes("url") => {
                reading(Medium, "a URL can carry data out", word)
            }
            _ => by_name,
        }
    }

    /// The word in the name of an argument that gives the tool this class.
    fn word_of_arguments(&self, class: ToolClass) -> Option<&'static str> {
        let mut arguments = self.arguments.iter();
        let name = &arguments
            .find(|own| self.of_argument(own) == Some(class))?
            .name
            .0;
        self.vocabulary.find(name, class).or(find(name, ARGUMENTS))
    }

    /// By the words of a name, or of a value that selects an action. `word` is what gave the class,
    /// in case that none of `words` did.
    pub(super) fn rating_of_action(
        &self,
        words: &[String],
        class: ToolClass,
        word: Option<&'static str>,
    ) -> Rating {
        let word = self.vocabulary.find(words, class).or(word);
        let verb = self.verb(words).map_or("", String::as_str);
        // `delete_project_label` deletes a label.
        let deletes_whole =
            words.last().is_some_and(|word| is_in(word, WHOLES)) || has(words, "all bulk batch");
        let is_link = has(words, LINKS) || has(words, "from") && has(words, "label tag segment");
        let person = find(words, "user member").filter(|_| is_in(verb, "create add"));
        let secret = credential(words);
        let access = find(words, ACCESS).or(secret).or(person);
        let sends =
            entry(verb, SENDS).filter(|_| is_in(verb, "send publish") || !has(words, NOTES));
        let sends = sends.or(entry(verb, "push").filter(|_| !has(words, "file")));
        let system = entry(verb, OPERATES).or(find(words, SYSTEMS).filter(|_| !verb.is_empty()));
        match class {
            // `delete_orders` is as grave as a payment, but is none.
            Financial if let word @ Some(_) = entry(verb, DELETES) => {
                acting(Critical, "it deletes or ends something", word)
            }
            Financial => acting(Critical, "it can move money", word),
            Destructive if deletes_whole => acting(Critical, "it deletes much at once", word),
            Destructive if verb == "remove" && is_link => acting(Medium, "it changes data", word),
            Destructive => acting(High, "it deletes or ends something", word),
            Execute => acting(High, "it runs something", word),
            Write if access.is_some() => acting(High, "it changes who has access", access),
            Write if sends.is_some() => acting(High, "what it sends reaches others", sends),
            Write if system.is_some() => acting(High, "it changes what runs or is billed", system),
            Write => acting(Medium, "it changes data", word),
            Read if secret.is_some() => reading(High, "it can read secrets", secret),
            Read => ONLY_READS,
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

    /// Whether the name has a verb that is grave although it gives no class, such as `reboot`.
    pub(super) fn sends_or_operates(&self) -> bool {
        let mut words = self
            .name
            .0
            .iter()
            .filter(|word| self.vocabulary.class(word).is_none());
        words.any(|word| is_in(word, SENDS) || is_in(word, OPERATES))
    }

    fn runs_only_reading_statements(&self) -> bool {
        let sentence = &self.first_sentence;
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
