//! `tollgate check --call`, `--resource`, `--prompt` and `--event`: what policies make of one
//! request.

use super::{dispatchers::inner_calls, findings::Findings, live::Definitions};
use crate::cli::tools::RatedTools;
use anyhow::{Context as _, anyhow, ensure};
use daemon_base::{
    clock, file,
    view::{PinMode, View},
};
use daemon_config::PolicyDocument;
use proto::{
    identity::Claims,
    policy::{
        Target, TargetKind,
        report::{CallReport, UNDETERMINED},
    },
    tool_risk::{GuessedTools, dispatch_of_call},
    trial::{self, Circumstances, Trial},
};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

/// Longest file for --reply or --definitions, bytes.
const REPLY_BYTES_MAX: u64 = 64 << 20;

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("target"))]
pub(super) struct TrialArgs {
    /// Show what each policy decides about a call of this tool
    #[arg(long, value_name = "TOOL", group = "target")]
    pub(super) call: Option<String>,
    /// Show what each policy decides about reading this resource
    #[arg(long, value_name = "URI", group = "target", conflicts_with = "args")]
    resource: Option<String>,
    /// Show what each policy decides about getting this prompt
    #[arg(long, value_name = "NAME", group = "target")]
    prompt: Option<String>,
    /// Show what each policy decides about polling for this event
    #[arg(long, value_name = "NAME", group = "target")]
    event: Option<String>,
    /// The call's arguments, a JSON object
    #[arg(long, value_name = "JSON", default_value = "{}", requires = "target")]
    args: String,
    /// Show what the agent gets of the reply in this file: a JSON-RPC response, its result, or the text of a result
    #[arg(long, value_name = "FILE", requires = "target")]
    reply: Option<PathBuf>,
    /// The server's tools, as `tollgate tools --json` prints them. A posture decides by these
    #[arg(long, value_name = "FILE", requires = "call")]
    definitions: Option<PathBuf>,
    /// The marks that the caller has
    #[arg(
        long,
        alias = "mark",
        value_name = "NAME",
        value_delimiter = ',',
        requires = "target"
    )]
    marks: Vec<String>,
    /// The claims of the caller's token, a JSON object
    #[arg(long, value_name = "JSON", requires = "target")]
    claims: Option<String>,
    /// Ask only this policy of a configuration or a folder
    #[arg(long, value_name = "NAME", requires = "target")]
    policy: Option<String>,
    /// Exit with 1 unless each policy decides so. This needs none of a configuration's secrets
    #[arg(long, value_name = "DECISION", requires = "target")]
    pub(super) expect: Option<Outcome>,
}

/// What becomes of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Outcome {
    /// It is sent to the server, also in shadow mode
    Allow,
    /// It is denied
    Deny,
    /// It waits for an approval or a confirmation
    Hold,
}

impl Outcome {
    fn of(call: &CallReport) -> Option<Self> {
        match call.code {
            _ if call.admitted => Some(Self::Allow),
            "approval" => Some(Self::Hold),
            UNDETERMINED => None,
            _ => Some(Self::Deny),
        }
    }

    fn participle(self) -> &'static str {
        match self {
            Self::Allow => "allowed",
            Self::Deny => "denied",
            Self::Hold => "held",
        }
    }
}

impl TrialArgs {
    pub(super) fn names_request(&self) -> bool {
        self.call.is_some()
            || self.resource.is_some()
            || self.prompt.is_some()
            || self.event.is_some()
    }

    /// Prints what each policy decides, if a request is named; false if that is refused before any
    /// policy, or is not decided as expected.
    pub(super) fn run(
        &self,
        out: &mut Findings,
        policies: &[Arc<PolicyDocument>],
        view: Option<&View>,
        listed: &Definitions,
    ) -> anyhow::Result<bool> {
        let named = [
            (TargetKind::Tool, &self.call),
            (TargetKind::Resource, &self.resource),
            (TargetKind::Prompt, &self.prompt),
            (TargetKind::Event, &self.event),
        ];
        let Some(target) = named.into_iter().find_map(|(kind, name)| {
            Some(Target {
                kind,
                name: name.as_deref()?,
            })
        }) else {
            return Ok(true);
        };
        let claims = self
            .claims
            .as_ref()
            .map(|json| Claims::read(json.as_bytes()))
            .transpose()
            .map_err(|what| anyhow!("--claims needs a JSON object; this is {what}"))?;
        let reply = self.reply.as_deref().map(read_text).transpose()?;
        let read = |path: &Path| {
            // A tool that calls others has their names among its arguments.
            let is_called =
                |tool: &str| tool == target.name || self.args.contains(&format!("\"{tool}\""));
            super::definitions::read(&read_text(path)?, is_called)
                .with_context(|| path.display().to_string())
        };
        let given = self.definitions.as_deref().map(read).transpose()?;
        let marks: Vec<String> = self
            .marks
            .iter()
            .map(|mark| mark.trim().to_owned())
            .collect();
        let trial = Trial {
            target,
            arguments: &self.args,
            marks: &marks,
            claims: claims.as_ref(),
            reply: reply.as_deref(),
            unix_ms: clock::now().unix_ms,
        };
        let is_asked = |name: &String| self.policy.as_ref().is_none_or(|asked| asked == name);
        let names = Vec::from_iter(policies.iter().map(|policy| &*policy.name));
        ensure!(
            self.policy.is_none() || policies.iter().any(|policy| is_asked(&policy.name)),
            "--policy names one of the policies of a configuration or a folder; here are: {}",
            Some(names.join(", "))
                .filter(|all| !all.is_empty())
                .as_deref()
                .unwrap_or("none")
        );
        if policies.is_empty() {
            ensure!(
                self.expect.is_none(),
                "there is no policy in this file, so --expect tests nothing"
            );
            out.line("there is no policy in this file: every call is denied".into());
        }
        let mut is_as_expected = true;
        for policy in policies.iter().filter(|policy| is_asked(&policy.name)) {
            super::announce(out, policy);
            if let Some(tools) = &given {
                out.problems(inner_calls(policy, tools));
            }
            let answers = match answers(policy, &trial, view, given.as_ref(), listed) {
                Ok(answers) => answers,
                Err(why) => {
                    out.line(why);
                    return Ok(false);
                }
            };
            for (servers, answer) in &answers {
                if answers.len() > 1 {
                    out.line(format!("at {}:", servers.join(", ")));
                }
                is_as_expected &= self.tell(out, policy, answer);
            }
        }
        Ok(is_as_expected)
    }

    /// Prints an answer, and returns whether it is as expected.
    fn tell(&self, out: &mut Findings, policy: &PolicyDocument, answer: &CallReport) -> bool {
        let name = if policy.name.is_empty() {
            &policy.file
        } else {
            &policy.name
        };
        out.decision(name, answer);
        out.lines(&answer.to_text(&policy.file));
        let outcome = Outcome::of(answer);
        if outcome.is_none() {
            out.line(
                "  Give the definition with --definitions FILE, or for a configuration with --live"
                    .into(),
            );
        }
        let Some(expected) = self.expect.filter(|expected| Some(*expected) != outcome) else {
            return true;
        };
        let is = outcome.map_or("undetermined", Outcome::participle);
        let expected = expected.participle();
        out.remark(
            "error",
            format!("{name}: error: the request is {is}, and should be {expected}"),
        );
        false
    }
}

/// What a policy decides at each of its servers, whose definitions and exceptions may differ. Equal
/// answers are given once, with their servers.
fn answers<'v>(
    policy: &PolicyDocument,
    trial: &Trial<'_>,
    view: Option<&'v View>,
    given: Option<&RatedTools>,
    listed: &Definitions,
) -> Result<Vec<(Vec<&'v str>, CallReport)>, String> {
    let bindings = view.iter().flat_map(|view| view.policies.keys());
    let own = bindings.filter(|(name, _)| **name == *policy.name);
    let mut servers = Vec::from_iter(own.map(|(_, server)| &**server));
    if servers.is_empty() {
        servers.push("");
    }
    let mut answers: Vec<(Vec<&str>, CallReport)> = Vec::new();
    for server in servers {
        let answer = answer_at(server, policy, *trial, view, given.or(listed.get(server)))?;
        match answers.iter_mut().find(|(_, other)| *other == answer) {
            Some((servers, _)) => servers.push(server),
            None => answers.push((vec![server], answer)),
        }
    }
    Ok(answers)
}

/// Decides a request that names its tool as this server or its agents do.
fn answer_at<'a>(
    server: &str,
    policy: &PolicyDocument,
    mut trial: Trial<'a>,
    view: Option<&'a View>,
    tools: Option<&RatedTools>,
) -> Result<CallReport, String> {
    let overrides = view.and_then(|view| view.servers.get(server)?.rules.overrides.as_ref());
    if let Some(overrides) = overrides.filter(|_| trial.target.kind == TargetKind::Tool) {
        // Policies have the server's own name, so tests of them may use it too.
        trial.target.name = overrides
            .own_name(trial.target.name)
            .unwrap_or(trial.target.name);
    }
    let tools = tools.cloned().map(GuessedTools);
    let rules = view.and_then(|view| Some(&view.servers.get(server)?.rules));
    let grants = view
        .iter()
        .flat_map(|view| view.grants.values().chain(view.grants_of_people()));
    let bindings = grants.filter_map(|grant| grant.servers.get(server));
    let bindings = bindings.filter(|binding| {
        (binding.policy.as_ref()).is_some_and(|bound| *bound.name == *policy.name)
    });
    let budgets: Vec<_> = bindings.map(|binding| binding.budget.as_deref()).collect();
    let around = Circumstances {
        prices: rules.and_then(|rules| rules.prices.as_deref()),
        server_limits: rules.map(|rules| &*rules.limits).unwrap_or_default(),
        budgets: &budgets,
        baseline: view.map(|view| (&*view.baseline, server)),
        tools: tools.as_ref().map(|tools| tools as _),
        dispatch_of_call: Some(dispatch_of_call),
        enforces_pins: rules.is_some_and(|rules| rules.pin == PinMode::Enforce),
    };
    trial::trial(around, &policy.loaded, &trial)
}

fn read_text(path: &Path) -> anyhow::Result<String> {
    let bytes = file::regular(path, REPLY_BYTES_MAX)
        .with_context(|| format!("cannot read {}", path.display()))?;
    let text = proto::doc::decode(&bytes)
        .map_err(|problem| anyhow!("{}: {}", path.display(), problem.message))?;
    Ok(text)
}
