//! The rules of a protected server: the user's baseline, its own policy and its exceptions.

use super::{
    discovery, exceptions,
    server::{CONFIG_FOLDER, ProtectedServer, STATE_FOLDER, home},
};
use crate::{
    cli::{
        import::read,
        wrap::{self, PolicyInUse},
    },
    state_file,
};
use anyhow::{Context as _, anyhow, ensure};
use proto::{
    doc,
    policy::{Baseline, Exception, Policy, Posture, dialect::load_baseline, report::problems_text},
};
use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
};

/// It also applies where no baseline has been written, as on a colleague's machine.
pub(super) const BASELINE: &str = "\
# These rules hold for every server that `tollgate protect` has wrapped, and no policy lifts them.
# The posture is ask, read-only or open. Running servers follow a change at once.
posture: ask
mask: [{ find: [secrets] }]
audit_args: true
";
pub(super) const POLICY: &str = "version: \"1\"\ndefault: allow\n";

/// The user's baseline, and the file that remembers that there has been one.
pub(super) struct BaselineFile {
    pub path: PathBuf,
    pub marker: PathBuf,
}

impl BaselineFile {
    pub(super) fn new() -> anyhow::Result<Self> {
        let home = home()?;
        Ok(Self {
            path: home.join(CONFIG_FOLDER).join("baseline.yaml"),
            marker: home.join(STATE_FOLDER).join("has-baseline"),
        })
    }

    pub(super) fn text(&self) -> anyhow::Result<String> {
        let written = present_or_new(&self.path, self.marker.exists())?;
        Ok(written.unwrap_or_else(|| BASELINE.to_owned()))
    }

    pub(super) fn parse(&self, text: &str) -> anyhow::Result<Baseline> {
        let file = self.path.display().to_string();
        let unusable = |problems: Vec<_>| {
            anyhow!(
                "the baseline cannot be used\n{}",
                problems_text(&problems, &file).trim_end()
            )
        };
        let document = doc::read(text).map_err(unusable)?;
        ensure!(
            document.root.field("posture").is_some(),
            "{file} has no `posture`: write `posture: ask`, `read-only` or `open`"
        );
        let (baseline, _) = load_baseline(&document.root, &document.doubts).map_err(unusable)?;
        ensure!(
            baseline.except.is_empty(),
            "{file} has `except`, but an exception belongs to one entry: use `tollgate protect --allow SERVER/TOOL`"
        );
        Ok(baseline)
    }

    /// The text with another posture, and all else as it is.
    pub(super) fn with_posture(&self, text: &str, posture: Posture) -> anyhow::Result<String> {
        let present = self.parse(text)?.posture.as_str();
        let lines = text.split_inclusive('\n').map(|line| {
            if line.trim_start_matches('\u{feff}').starts_with("posture:") {
                line.replacen(present, posture.as_str(), 1)
            } else {
                line.to_owned()
            }
        });
        let changed: String = lines.collect();
        ensure!(
            self.parse(&changed)
                .is_ok_and(|baseline| baseline.posture == posture),
            "{}: its `posture` cannot be changed safely: edit the file",
            self.path.display()
        );
        Ok(changed)
    }
}

/// The texts from which a policy is made.
#[derive(PartialEq)]
struct RuleTexts {
    baseline: String,
    policy: String,
    exceptions: Option<String>,
}

impl ProtectedServer {
    /// `command` is the fingerprint of the server's command or URL.
    pub(in crate::cli) fn start(mut self, command: String) -> anyhow::Result<PolicyInUse> {
        self.registration.command = Some(command);
        let baseline = BaselineFile::new()?;
        let texts = self.read(&baseline)?;
        let policy = self.compile(&baseline, &texts)?;
        if let Err(error) = self.save_registration() {
            remark!("tollgate: warning: {}: {error}", self.state().display());
        }
        let project = self.project.clone().or_else(|| env::current_dir().ok());
        let origin = (
            self.client.client().name.to_owned(),
            project.unwrap_or_default().display().to_string(),
        );
        let state = self.state();
        let server = self.name.clone();
        let mut last = Ok(texts);
        let later_policies = move || {
            let texts = self.read(&baseline).map_err(|error| format!("{error:#}"));
            if texts == last {
                return None;
            }
            last = texts;
            let compiled = last.as_ref().map_err(|why| anyhow!("{why}"));
            let compiled = compiled.and_then(|texts| self.compile(&baseline, texts));
            let tell = |error: &anyhow::Error| {
                remark!("tollgate: warning: the last good rules stay in force:");
                format!("{error:#}")
                    .lines()
                    .for_each(|line| remark!("tollgate: {line}"));
            };
            compiled.inspect_err(tell).ok()
        };
        Ok(PolicyInUse {
            policy,
            state,
            server,
            origin: Some(origin),
            later_policies: Some(Box::new(later_policies)),
        })
    }

    fn read(&mut self, baseline: &BaselineFile) -> anyhow::Result<RuleTexts> {
        let has_marker = baseline.marker.exists();
        let written = present_or_new(&baseline.path, has_marker)?;
        if written.is_some() && !has_marker {
            let _ = baseline.marker.parent().map(state_file::make_private);
            let _ = fs::write(&baseline.marker, "");
        }
        let policy = present_or_new(&self.policy(), self.registration.has_policy)?;
        if policy.is_some() && !std::mem::replace(&mut self.registration.has_policy, true) {
            let _ = self.save_registration();
        }
        Ok(RuleTexts {
            baseline: written.unwrap_or_else(|| BASELINE.to_owned()),
            policy: policy.unwrap_or_else(|| POLICY.to_owned()),
            exceptions: read(&self.exceptions())?,
        })
    }

    /// The baseline as it applies to this server now.
    pub(super) fn present_baseline(&self) -> anyhow::Result<Baseline> {
        let file = BaselineFile::new()?;
        let texts = RuleTexts {
            baseline: file.text()?,
            policy: String::new(),
            exceptions: read(&self.exceptions())?,
        };
        self.baseline(&file, &texts)
    }

    fn compile(&self, file: &BaselineFile, texts: &RuleTexts) -> anyhow::Result<Policy> {
        let path = self.policy().display().to_string();
        wrap::compile(&texts.policy, &path, &self.baseline(file, texts)?)
    }

    fn baseline(&self, file: &BaselineFile, texts: &RuleTexts) -> anyhow::Result<Baseline> {
        let mut baseline = file.parse(&texts.baseline)?;
        let tools = exceptions::in_force(
            texts.exceptions.as_deref(),
            self.registration.command.as_deref(),
        );
        let tools = tools.with_context(|| self.exceptions().display().to_string())?;
        baseline.except = Vec::from_iter(tools.into_iter().map(|tool| Exception {
            server: crate::wrap::NAME.to_owned(),
            tool,
        }));
        let own = [CONFIG_FOLDER, STATE_FOLDER].map(String::from);
        let all = BTreeSet::from_iter(discovery::path_endings().chain(own).chain(self.file_name()));
        baseline.guarded_files = all.into_iter().collect();
        Ok(baseline)
    }
}

/// `None`: the file has never been there. One that has vanished may have had stricter rules than the
/// default.
fn present_or_new(path: &Path, was_there: bool) -> anyhow::Result<Option<String>> {
    let text = read(path)?;
    ensure!(
        text.is_some() || !was_there && !path.is_symlink(),
        "{} has vanished: put it back, or run `tollgate protect` to write a new one",
        path.display()
    );
    Ok(text)
}
