//! Changes what happens at a protected server.
//!
//! A [`Draft`] edits the texts of its files in memory, and asks the policy engine about the result.
//! The files are written only if that is what the user has asked for.

use super::{
    exceptions::StoredException,
    registry::Applicable,
    rules::OWN_POLICY,
    server::ProtectedServer,
    server_file::{self, refused},
    wraps::directory::user_name,
};
use anyhow::{Context as _, anyhow, bail, ensure};
use daemon_base::{audit::SharedFile, clock};
use daemon_config::{
    client_files::document::unreadable,
    policy_form::{PolicyForm, Refusal},
};
use proto::{
    admin::servers::Tool,
    audit::Operation,
    doc::suggest,
    held::DoubtedTool,
    policy::{
        Posture, ToolRisk,
        outlook::{ExceptedCall, Exemption, Outcome, RuleChange, ToolOutlook, UnmatchableCall},
    },
    tool_risk::{Guess, ToolDefinition},
};
use serde_json::json;

const NOT_STARTED: &str =
    "has not run under protection yet as its entry is now: start its client in its project first";

/// A change lacks only its second step. This has the tool or the call.
#[derive(Debug, thiserror::Error)]
#[error("{0} can run any code")]
pub(super) struct FreesAnyCode(String);

pub(super) struct Draft {
    rules: Applicable,
    stored: Vec<String>,
    texts: Vec<String>,
    /// The doubt that the change settles.
    settled: Option<DoubtedTool>,
}

/// The tool that a change is about.
struct ChangedTool<'t> {
    name: &'t str,
    guess: Guess,
    definition: ToolDefinition,
}

impl Applicable {
    /// Edits the file of the first server. A new exception is for the target of these rules.
    pub(super) fn change(
        &self,
        change: &RuleChange,
        any_code_confirmed: bool,
    ) -> anyhow::Result<()> {
        let _lock = self.servers[0].lock_files()?;
        let exceptions = self.servers[0].stored_exceptions().unwrap_or_default();
        let Draft {
            rules,
            stored,
            texts,
            settled,
        } = self.draft(change, any_code_confirmed)?;
        let changed = rules.files().filter(|&(at, ..)| texts[at] != stored[at]);
        server_file::save(
            changed.map(|(at, _, path)| (path, in_style_of(&stored[at], &texts[at]))),
        )?;
        let server = &self.servers[0];
        if let Some(doubt) = settled {
            server.settle(&doubt.name, &doubt.digest)?;
        }
        match change {
            _ if texts == stored => Ok(()),
            RuleChange::Set { tool, outcome } => {
                server.record("tool.set", format!("{tool} {}", outcome.as_str()))
            }
            RuleChange::Except(what) => server.record("exception.add", what.to_string()),
            RuleChange::Remove { id } => {
                let what = exceptions.iter().find(|own| own.id() == *id);
                let what = what.map_or_else(|| id.clone(), |own| own.what().to_string());
                server.record("exception.remove", what)
            }
        }
    }

    /// Fails as [`Self::change`] would, and writes nothing.
    pub(super) fn draft(
        &self,
        change: &RuleChange,
        any_code_confirmed: bool,
    ) -> anyhow::Result<Draft> {
        let mut rules = self.clone();
        let texts = rules.texts()?;
        let mut draft = Draft {
            rules,
            stored: texts.clone(),
            texts,
            settled: None,
        };
        let tools = self.as_judged(&self.servers[0].tools().unwrap_or_default());
        let find = |name| ChangedTool::find(name, &tools);
        match change {
            RuleChange::Set { tool, outcome } => {
                let mut tool = find(tool.as_str())?;
                draft.set(&mut tool, *outcome)?;
                draft.expect(&tool, *outcome, any_code_confirmed)?;
            }
            RuleChange::Except(what @ Exemption::Tool(tool)) => {
                let tool = find(tool.as_str())?;
                draft.add(what.clone())?;
                draft.expect(&tool, Outcome::Passes, any_code_confirmed)?;
            }
            RuleChange::Except(Exemption::Call(call)) => {
                draft.except_call(&find(call.tool.as_str())?, call, any_code_confirmed)?;
            }
            RuleChange::Except(what @ (Exemption::Mask | Exemption::MaskOfField(_))) => {
                if let Exemption::MaskOfField(field) = what {
                    ensure!(is_one_name(field), "name one field, without `*`");
                }
                draft.add(what.clone())?;
                let baseline = draft.rules.compiled(&draft.texts)?.baseline;
                ensure!(
                    !baseline.guards.masks.is_empty(),
                    "the baseline has no mask to lift"
                );
            }
            RuleChange::Remove { id } => {
                draft.remove(|own| own.id() == *id)?;
                ensure!(
                    draft.texts != draft.stored,
                    "this exception is no longer there"
                );
            }
        }
        Ok(draft)
    }
}

impl ProtectedServer {
    /// Writes a change of its rules into its audit trail.
    pub(super) fn record(&self, action: &'static str, what: String) -> anyhow::Result<()> {
        let mut line = Vec::new();
        let target = self.label.clone();
        let operation = Operation {
            detail: Some(what),
            ..Operation::done(clock::now().unix_ms, &user_name(), action, target)
        };
        operation.write_line(&mut line);
        let trail = SharedFile::in_directory(&self.state());
        trail.append(&line).with_context(|| {
            let path = trail.path().display();
            format!("the change is made, but not recorded: {path} cannot be written")
        })
    }
}

fn unmatchable(why: UnmatchableCall) -> anyhow::Error {
    let why = match why {
        UnmatchableCall::Missing(names) => format!(
            "the tool also requires `{}`. Add --with NAME=VALUE, or for any value --with-any {}",
            names.join("`, `"),
            names.join(" --with-any ")
        ),
        UnmatchableCall::WrongType(name, types) => format!("`{name}` must be of the type {types}"),
        UnmatchableCall::UnlistedValue(name) => {
            format!("`{name}` must have a value that `tollgate tools SERVER --json` lists")
        }
    };
    anyhow!("nothing was changed, because no valid call could match this exception: {why}")
}

/// An edited text with the line ends and the byte order mark that its file had.
fn in_style_of(stored: &str, edited: &str) -> String {
    let mut text = edited.trim_start_matches('\u{feff}').to_owned();
    if stored.contains("\r\n") {
        text = text.replace("\r\n", "\n").replace('\n', "\r\n");
    }
    if stored.starts_with('\u{feff}') {
        text.insert(0, '\u{feff}');
    }
    text
}

fn is_one_name(name: &str) -> bool {
    !name.trim().is_empty() && !name.contains('*')
}

pub(super) fn misspelt<'n>(
    what: &str,
    name: &str,
    known: impl IntoIterator<Item = &'n str>,
) -> anyhow::Error {
    match suggest(name, known) {
        Some(meant) => anyhow!("there is no {what} `{name}`; did you mean `{meant}`?"),
        None => anyhow!("there is no {what} `{name}`: `tollgate tools SERVER --json` lists them"),
    }
}

impl<'t> ChangedTool<'t> {
    /// A name cannot be checked before the first list, nor where a tool calls unlisted ones.
    fn find(name: &'t str, listed: &[Tool]) -> anyhow::Result<Self> {
        ensure!(is_one_name(name), "name one tool, without `*`");
        if let Some(tool) = listed.iter().find(|own| own.name == name) {
            return Ok(Self {
                name,
                guess: Guess::of_shown(tool),
                definition: tool.clone().into(),
            });
        }
        let calls_others = listed
            .iter()
            .any(|own| Guess::of_shown(own).dispatch.is_some());
        if !listed.is_empty() && !calls_others {
            return Err(misspelt("tool", name, listed.iter().map(|own| &*own.name)));
        }
        let definition = json!({ "name": name, "inputSchema": { "type": "object" } });
        let definition: ToolDefinition = serde_json::from_str(&definition.to_string())?;
        let mut guess = Guess::of(&definition);
        guess.settled = ToolRisk::unlisted();
        Ok(Self {
            name,
            guess,
            definition,
        })
    }
}

impl Draft {
    /// Each edit is made only if the tool does not have the wanted outcome yet.
    fn set(&mut self, tool: &mut ChangedTool<'_>, wanted: Outcome) -> anyhow::Result<()> {
        let name = tool.name;
        let whole = Exemption::Tool(name.to_owned());
        // Unlike an exception, the answer to a doubt ends when the definition changes.
        if wanted == Outcome::Passes
            && let Some(digest) = self.outlook(tool)?.doubt
        {
            let name = name.to_owned();
            self.settled = Some(DoubtedTool { name, digest });
            tool.guess.doubt = None;
        }
        if wanted != Outcome::Passes {
            self.remove(|own| own.what() == whole)?;
        }
        if wanted != Outcome::Denied && self.outlook(tool)?.outcome == Outcome::Denied {
            self.edit(|form| form.without_denial(name))?;
        }
        match (self.outlook(tool)?.outcome, wanted) {
            (Outcome::Passes | Outcome::Asks, Outcome::Denied) => {
                self.edit(|form| form.with_hidden(name))?
            }
            (Outcome::Passes, Outcome::Asks) => {
                if self.rules.compiled(&self.texts)?.baseline.posture == Posture::Ask {
                    self.edit(|form| form.with_high_risk(name))?;
                } else {
                    self.edit(|form| form.with_approval(name))?;
                }
            }
            (Outcome::Asks, Outcome::Passes) => {
                self.edit(|form| form.without_questions(name))?;
                if self.outlook(tool)?.outcome == Outcome::Asks {
                    self.add(whole)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn except_call(
        &mut self,
        tool: &ChangedTool<'_>,
        call: &ExceptedCall,
        any_code_confirmed: bool,
    ) -> anyhow::Result<()> {
        call.check_against(&tool.definition.input_schema)
            .map_err(unmatchable)?;
        self.add(Exemption::Call(call.clone()))?;
        let policy = self.rules.compiled(&self.texts)?.policy;
        let (outcome, reason) = policy.outcome_of_call(call, &tool.guess.risk());
        self.ensure_outcome(tool, outcome, Outcome::Passes, reason)?;
        // Any text can change what runs, as `args`, `env` and `stdin` do.
        let frees_code = call.any.iter().any(|name| {
            let declared = &tool.definition.input_schema["properties"][name]["type"];
            !matches!(declared.as_str(), Some("number" | "integer" | "boolean"))
        });
        if frees_code && !any_code_confirmed && self.outlook(tool)?.runs_any_code {
            bail!(FreesAnyCode(call.to_string()));
        }
        Ok(())
    }

    fn expect(
        &self,
        tool: &ChangedTool<'_>,
        wanted: Outcome,
        any_code_confirmed: bool,
    ) -> anyhow::Result<()> {
        let now = self.outlook(tool)?;
        self.ensure_outcome(tool, now.outcome, wanted, &now.reason)?;
        ensure!(
            wanted != Outcome::Passes || !now.runs_any_code || any_code_confirmed,
            FreesAnyCode(tool.name.to_owned())
        );
        Ok(())
    }

    fn ensure_outcome(
        &self,
        tool: &ChangedTool<'_>,
        now: Outcome,
        wanted: Outcome,
        reason: &str,
    ) -> anyhow::Result<()> {
        let verb = match now {
            Outcome::Passes => "pass",
            Outcome::Asks => "ask",
            Outcome::Denied => "be denied",
        };
        ensure!(
            now == wanted,
            "nothing was changed: {} would still {verb}, because {reason}. See the baseline's posture, and the rules in {}",
            tool.name,
            self.rules.policy_paths().join(", ")
        );
        Ok(())
    }

    fn outlook(&self, tool: &ChangedTool<'_>) -> anyhow::Result<ToolOutlook> {
        let policy = self.rules.compiled(&self.texts)?.policy;
        Ok(self
            .rules
            .outlook_of(&policy, &tool.definition, &tool.guess))
    }

    fn edit(
        &mut self,
        change: impl FnOnce(&PolicyForm) -> Result<PolicyForm, Refusal>,
    ) -> anyhow::Result<()> {
        let text = &mut self.texts[OWN_POLICY];
        let form = PolicyForm::read(&server_file::policy_part(text)?).map_err(unreadable)?;
        let changed = change(&form).map_err(refused)?;
        if changed.text() != form.text() {
            *text = server_file::with_policy(text, changed.text())?;
        }
        Ok(())
    }

    fn add(&mut self, what: Exemption) -> anyhow::Result<()> {
        let setup = self
            .rules
            .setup
            .as_ref()
            .with_context(|| format!("the server {NOT_STARTED}"))?;
        let new = StoredException::new(setup, what);
        self.remove(|own| *own == new)?;
        self.texts[OWN_POLICY] = server_file::with_exception(&self.texts[OWN_POLICY], &new)?;
        Ok(())
    }

    fn remove(&mut self, goes: impl Fn(&StoredException) -> bool) -> anyhow::Result<()> {
        for (at, server, path) in self.rules.files() {
            // The files of other servers also have exceptions that are none of this one's.
            let is_own = server.label == self.rules.servers[0].label;
            let holds = |own: &StoredException| own.holds_for(server, &self.rules);
            let all = server.exceptions_in(&path, &self.texts[at])?;
            let going = Vec::from_iter(all.iter().map(|own| goes(own) && (is_own || holds(own))));
            if going.contains(&true) {
                self.texts[at] =
                    server_file::without_exceptions(&self.texts[at], |item| going[item])?;
            }
        }
        Ok(())
    }
}
