//! `tollgate check --call`, `--resource` and `--prompt`: what policies make of one request.

use super::findings::Findings;
use crate::{clock, config::PolicyDocument, file};
use anyhow::{Context as _, anyhow, ensure};
use proto::{
    identity::Claims,
    policy::{Target, TargetKind, report::CallReport},
    trial::{self, Trial},
};
use std::{path::PathBuf, sync::Arc};

/// Longest file for --reply, bytes.
const REPLY_BYTES_MAX: u64 = 64 << 20;

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("target"))]
pub(super) struct TrialArgs {
    /// Show what each policy decides about a call of this tool
    #[arg(long, value_name = "TOOL", group = "target")]
    call: Option<String>,
    /// Show what each policy decides about reading this resource
    #[arg(long, value_name = "URI", group = "target", conflicts_with = "args")]
    resource: Option<String>,
    /// Show what each policy decides about getting this prompt
    #[arg(long, value_name = "NAME", group = "target")]
    prompt: Option<String>,
    /// The call's arguments, a JSON object
    #[arg(long, value_name = "JSON", default_value = "{}", requires = "target")]
    args: String,
    /// Show what the agent gets of the reply in this file: a JSON-RPC response, its result, or the text of a result
    #[arg(long, value_name = "FILE", requires = "target")]
    reply: Option<PathBuf>,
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
    fn of(call: &CallReport) -> Self {
        match call.code {
            _ if call.admitted => Self::Allow,
            "approval" => Self::Hold,
            _ => Self::Deny,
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
    /// Prints what each policy decides, if a request is named; false if that is refused before any
    /// policy, or is not decided as expected.
    pub(super) fn run(
        &self,
        out: &mut Findings,
        policies: &[Arc<PolicyDocument>],
    ) -> anyhow::Result<bool> {
        let named = [
            (TargetKind::Tool, &self.call),
            (TargetKind::Resource, &self.resource),
            (TargetKind::Prompt, &self.prompt),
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
        let reply = self.reply.as_ref().map(|path| {
            let bytes = file::regular(path, REPLY_BYTES_MAX)
                .with_context(|| format!("cannot read {}", path.display()))?;
            let text = proto::doc::decode(&bytes)
                .map_err(|problem| anyhow!("{}: {}", path.display(), problem.message))?;
            anyhow::Ok(text.trim_start_matches('\u{feff}').to_owned())
        });
        let reply = reply.transpose()?;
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
            match trial::trial(&policy.loaded, &trial) {
                Ok(answer) => {
                    let name = if policy.name.is_empty() {
                        &policy.file
                    } else {
                        &policy.name
                    };
                    out.decision(name, &answer);
                    out.lines(&answer.to_text(&policy.file));
                    let outcome = Outcome::of(&answer);
                    if let Some(expected) = self.expect.filter(|expected| *expected != outcome) {
                        let [is, expected] = [outcome, expected].map(Outcome::participle);
                        out.remark(
                            "error",
                            format!("{name}: error: the request is {is}, and should be {expected}"),
                        );
                        is_as_expected = false;
                    }
                }
                Err(why) => {
                    out.line(why);
                    return Ok(false);
                }
            }
        }
        Ok(is_as_expected)
    }
}
