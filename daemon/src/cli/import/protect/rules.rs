//! The rules of a protected server: the user's baseline, the policies that apply, and its exceptions.

use super::{
    combine, exceptions, guarded,
    located::Candidates,
    registry::{Applicable, Registry},
    server::{CONFIG_FOLDER, ProtectedArgs, ProtectedServer, STATE_FOLDER, home},
    shown,
};
use crate::{
    cli::{
        import::read,
        wrap::{self, PolicyInUse},
    },
    state_file,
};
use anyhow::{anyhow, ensure};
use proto::{
    doc,
    policy::{Baseline, Exception, Policy, Posture, dialect::load_baseline, report::problems_text},
};
use std::{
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
            path: crate::cli::import::origin::joined(&home, CONFIG_FOLDER).join("baseline.yaml"),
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
        let (baseline, _) = load_baseline(&document.root, &document.doubts).map_err(unusable)?;
        ensure!(
            document.root.field("posture").is_some(),
            "{file} has no `posture`: write `posture: ask`, `read-only` or `open`"
        );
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
#[derive(Clone)]
struct RuleTexts {
    baseline: String,
    /// These two have one text for each server that applies.
    policies: Vec<String>,
    exceptions: Vec<String>,
}

impl RuleTexts {
    fn each(&mut self) -> Vec<&mut String> {
        let of_servers = self.policies.iter_mut().chain(&mut self.exceptions);
        [&mut self.baseline].into_iter().chain(of_servers).collect()
    }
}

impl ProtectedServer {
    /// `command` is the fingerprint of the server's command or URL.
    pub(in crate::cli) fn start(
        args: &ProtectedArgs,
        command: &str,
    ) -> anyhow::Result<PolicyInUse> {
        let identity = args.clone().checked()?;
        let registry = Registry::load()?;
        let named = registry
            .servers
            .iter()
            .filter(|own| own.name == identity.name);
        let known = Vec::from_iter(named.flat_map(|own| &own.locations));
        let candidates = Candidates::find(&identity, &known);
        let mut rules = registry.update(|registry| registry.start(&identity, &candidates, command));
        if rules.target.is_none() {
            remark!(
                "tollgate: warning: it is not certain which entry has started this server, so no exception holds"
            );
        }
        if rules.servers.len() > 1 {
            remark!(
                "tollgate: all of these policies apply: {}",
                rules.policy_paths()
            );
        }
        let baseline = BaselineFile::new()?;
        let mut good = RuleTexts {
            baseline: String::new(),
            policies: vec![String::new(); rules.servers.len()],
            exceptions: vec![String::new(); rules.servers.len()],
        };
        let mut seen = rules.read(&baseline);
        for (text, read) in good.each().into_iter().zip(seen.clone()) {
            *text = read.map_err(|why| anyhow!(why))?;
        }
        let policy = rules.compile(&baseline, &good)?;
        let near = candidates.entries.first().filter(|_| candidates.are_near);
        let project = near.and_then(|entry| entry.location.project.clone());
        let project = project.or_else(|| env::current_dir().ok());
        let origin = (
            identity.client.client().name.to_owned(),
            project.unwrap_or_default().display().to_string(),
        );
        let own = &rules.servers[0];
        let state = own.state();
        let setup = own.setups.last().filter(|_| rules.target.is_some());
        let name_in_approvals = setup.map(|setup| own.name_with(setup));
        // Each file has its own last good text, so a slip in one keeps no other from acting.
        let later_policies = move || {
            let mut newest = None;
            for (at, read) in rules.read(&baseline).into_iter().enumerate() {
                if read == seen[at] {
                    continue;
                }
                seen[at].clone_from(&read);
                let mut texts = good.clone();
                let compiled = read.map_err(|why| anyhow!(why)).and_then(|text| {
                    *texts.each()[at] = text;
                    rules.compile(&baseline, &texts)
                });
                match compiled {
                    Ok(policy) => {
                        newest = Some(policy);
                        good = texts;
                    }
                    Err(error) => {
                        remark!("tollgate: warning: the last good rules stay in force:");
                        format!("{error:#}")
                            .lines()
                            .for_each(|line| remark!("tollgate: {line}"));
                    }
                }
            }
            newest
        };
        Ok(PolicyInUse {
            policy,
            state,
            server: identity.name,
            name_in_approvals,
            origin: Some(origin),
            later_policies: Some(Box::new(later_policies)),
        })
    }

    /// The rules that it would get if it were started as it last was.
    pub(super) fn present_rules(&self) -> anyhow::Result<Applicable> {
        let mut registry = Registry::load()?;
        let last = self.setups.last().map(|setup| &setup.target);
        let entries = self
            .locations
            .iter()
            .flat_map(|own| own.entries(&self.name));
        let all = Vec::from_iter(entries.map(|entry| registry.enter(&entry)));
        let started = all
            .iter()
            .find(|own| last.is_some_and(|last| last.entry == own.entry_hash));
        let found = started.or(all.first()).into_iter();
        let others = found
            .flat_map(|found| found.own.iter().chain(&found.possible))
            .map(|&at| &registry.servers[at])
            .filter(|other| other.label != self.label);
        Ok(Applicable {
            servers: [self].into_iter().chain(others).cloned().collect(),
            target: started.and(last).cloned(),
        })
    }

    pub(super) fn present_baseline(&self) -> anyhow::Result<Baseline> {
        self.present_rules()?.present_baseline()
    }
}

impl Applicable {
    /// In the order of [`RuleTexts::each`].
    fn read(&mut self, baseline: &BaselineFile) -> Vec<Result<String, String>> {
        if !baseline.marker.exists() && baseline.path.exists() {
            let _ = baseline.marker.parent().map(state_file::make_private);
            let _ = fs::write(&baseline.marker, "");
        }
        let mut texts = vec![baseline.text()];
        texts.extend(self.servers.iter_mut().map(read_policy));
        texts.extend(self.read_exceptions());
        let texts = texts.into_iter();
        Vec::from_iter(texts.map(|text| text.map_err(|error| format!("{error:#}"))))
    }

    fn read_exceptions(&self) -> impl Iterator<Item = anyhow::Result<String>> {
        let servers = self.servers.iter();
        servers.map(|server| read(&server.exceptions()).map(Option::unwrap_or_default))
    }

    fn policy_paths(&self) -> String {
        Vec::from_iter(self.servers.iter().map(|own| shown(&own.policy()))).join(", ")
    }

    pub(super) fn present_baseline(&self) -> anyhow::Result<Baseline> {
        let file = BaselineFile::new()?;
        let texts = RuleTexts {
            baseline: file.text()?,
            policies: Vec::new(),
            exceptions: self.read_exceptions().collect::<anyhow::Result<_>>()?,
        };
        self.baseline(&file, &texts)
    }

    fn compile(&self, file: &BaselineFile, texts: &RuleTexts) -> anyhow::Result<Policy> {
        let baseline = self.baseline(file, texts)?;
        let path = |server: &ProtectedServer| server.policy().display().to_string();
        let mut others = Vec::new();
        for (server, text) in self.servers.iter().zip(&texts.policies) {
            others.push(wrap::load(text, &path(server))?);
        }
        let own = others.remove(0);
        let name = path(&self.servers[0]);
        let together = |others: &[_]| {
            let whole = combine::strictest(&own, others, baseline.posture);
            wrap::compile_loaded(&whole, &name, &baseline)
        };
        let error = match together(&others) {
            Err(error) if !others.is_empty() => error,
            outcome => return outcome,
        };
        // Two policies may `set` one argument differently. An entry that is known keeps its own.
        others.iter_mut().for_each(combine::remove_fixed_arguments);
        let with_own_values = together(&others)?;
        let why = format!(
            "The `set` of these policies cannot be combined: {}",
            self.policy_paths()
        );
        remark!("tollgate: warning: {why}: {error:#}");
        if self.target.is_some() {
            return Ok(with_own_values);
        }
        others[0].shadow = false;
        others[0].all.push(combine::denial(&why));
        together(&others)
    }

    fn baseline(&self, file: &BaselineFile, texts: &RuleTexts) -> anyhow::Result<Baseline> {
        let mut baseline = file.parse(&texts.baseline)?;
        let mut tools = Vec::new();
        for (server, text) in self.servers.iter().zip(&texts.exceptions) {
            tools.extend(exceptions::in_force(server, text, self.target.as_ref())?);
        }
        // Whoever was asked has only agreed not to be asked again.
        let tools = tools
            .into_iter()
            .filter(|_| baseline.posture == Posture::Ask);
        baseline.except = Vec::from_iter(tools.map(|tool| Exception {
            server: crate::wrap::NAME.to_owned(),
            tool,
        }));
        baseline.guarded_files = guarded::parts_of_paths(&self.servers, &file.path);
        Ok(baseline)
    }
}

/// Also notes that the server has a policy, so that it is missed if it vanishes.
fn read_policy(server: &mut ProtectedServer) -> anyhow::Result<String> {
    let text = present_or_new(&server.policy(), server.has_policy)?;
    if text.is_some() && !std::mem::replace(&mut server.has_policy, true) {
        Registry::load()?.update(|registry| {
            for listed in &mut registry.servers {
                listed.has_policy |= listed.label == server.label;
            }
        });
    }
    Ok(text.unwrap_or_else(|| POLICY.to_owned()))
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
