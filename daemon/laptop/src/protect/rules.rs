//! The rules of a protected server: the user's baseline, the policies that apply, and its exceptions.

use super::{
    exceptions::StoredException,
    guarded,
    located::Candidates,
    policy_folder::{has_rules, is_without_rules},
    registry::{Applicable, Registry},
    running::{Presence, RunningWrap},
    server::{CONFIG_FOLDER, ProtectedArgs, ProtectedServer, STATE_FOLDER, Scope, home},
    server_file::ServerFile,
    shown,
    wraps::{
        policy::{PolicyInUse, compile_loaded},
        rule_files::{self, RuleFiles},
    },
};
use anyhow::{Context as _, anyhow, ensure};
use daemon_base::{remark, state_file};
use daemon_config::client_files::read;
use proto::{
    doc::{self, Severity},
    policy::{
        Baseline, Exception, Loaded, MaskException, Policy, Posture, SetConflict,
        dialect::load_baseline, outlook::Exemption, report::problems_text,
    },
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
            path: daemon_config::client_files::origin::joined(&home, CONFIG_FOLDER)
                .join("baseline.yaml"),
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
            baseline.excepted_servers().next().is_none(),
            "{file} has `except`, but an exception belongs to one entry: use `tollgate protect --allow SERVER/TOOL` or `--unmask`"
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

/// Among the texts of a server's rules, the baseline comes first, and its own file next.
pub(super) const OWN_POLICY: usize = 1;

pub(super) struct CompiledRules {
    pub policy: Policy,
    /// It has the exceptions that are in force.
    pub baseline: Baseline,
    pub sources: Vec<Loaded>,
    warnings: String,
}

impl ProtectedServer {
    /// `command` is the fingerprint of the server's command or URL.
    pub fn start(args: &ProtectedArgs, command: &str) -> anyhow::Result<PolicyInUse> {
        let identity = args.clone().checked()?;
        let mut presence = Presence::begin();
        let registry = Registry::load()?;
        let candidates = Candidates::find(&identity, &registry.locations_of(&identity.name));
        let rules = registry.update(|registry| registry.start(&identity, &candidates, command));
        if rules.entry_hash.is_none() {
            remark!(
                "tollgate: warning: it is not certain which entry has started this server, so no exception holds"
            );
        }
        let policies = rules.policy_paths();
        if policies.len() > 1 {
            remark!(
                "tollgate: all of these policies apply: {}",
                policies.join(", ")
            );
        }
        let near = candidates.entries.first().filter(|_| candidates.are_near);
        let project = near.and_then(|entry| entry.location.project.clone());
        let project = project.or_else(|| env::current_dir().ok());
        let origin = (
            identity.client.client().name.to_owned(),
            project.unwrap_or_default().display().to_string(),
        );
        let own = &rules.servers[0];
        let state = own.state();
        let mut names: Vec<_> = candidates
            .entries
            .iter()
            .map(|entry| entry.key.clone())
            .collect();
        // The file may have changed since the client has read it.
        if names.is_empty() {
            names.push(identity.name.clone());
        }
        if let Some(presence) = &mut presence {
            presence.describe(&RunningWrap::new(identity.client, names.clone()));
        }
        let client = daemon_config::client_files::hooks::HookClient::of(identity.client);
        let receipts = client.map(|client| super::hook::receipts_for(client, names));
        let name_in_approvals = rules.setup.as_ref().map(|setup| own.name_with(setup));
        let (policy, later_policies) = rule_files::follow(rules)?;
        Ok(PolicyInUse {
            policy,
            state,
            server: identity.name,
            name_in_approvals,
            origin: Some(origin),
            later_policies: Some(later_policies),
            presence,
            receipts,
        })
    }

    pub(crate) fn present_policy(&self) -> anyhow::Result<Policy> {
        let mut rules = self.present_rules()?;
        let texts = rules.texts()?;
        Ok(rules.compiled(&texts)?.policy)
    }

    /// A warning for each rule of its own policy that has an error.
    pub(super) fn void_rules(&self) -> anyhow::Result<Vec<String>> {
        let path = self.policy();
        let Some(text) = read(&path)? else {
            return Ok(Vec::new());
        };
        let file = ServerFile::parse(&text, &path)?;
        let warnings = file.loaded.errors().map(|error| {
            format!(
                "warning: {}, line {}: {}. Until then, {}",
                super::shown(&path),
                error.at.line,
                error.message,
                proto::policy::dialect::effect_of(error)
            )
        });
        Ok(warnings.collect())
    }

    pub(super) fn present_baseline(&self) -> anyhow::Result<Baseline> {
        self.present_rules()?.present_baseline()
    }
}

impl RuleFiles for Applicable {
    fn read(&mut self) -> Vec<anyhow::Result<String>> {
        let mut texts = vec![read_baseline()];
        for server in &mut self.servers {
            texts.push(read_policy(server));
            texts.push(read(&server.first_exceptions()).map(Option::unwrap_or_default));
        }
        texts
    }

    fn compile(&self, texts: &[String]) -> anyhow::Result<Policy> {
        let compiled = self.compiled(texts)?;
        for line in compiled.warnings.lines() {
            remark!("tollgate: {line}");
        }
        Ok(compiled.policy)
    }
}

impl Applicable {
    pub(super) fn texts(&mut self) -> anyhow::Result<Vec<String>> {
        self.read().into_iter().collect()
    }

    /// The files of its servers, each with the index of its text.
    pub(super) fn files(&self) -> impl Iterator<Item = (usize, &ProtectedServer, PathBuf)> {
        let all = self
            .servers
            .iter()
            .flat_map(|own| own.files().map(|path| (own, path)));
        all.zip(OWN_POLICY..)
            .map(|((server, path), at)| (at, server, path))
    }

    pub(super) fn policy_paths(&self) -> Vec<String> {
        self.policies().iter().map(|path| shown(path)).collect()
    }

    /// The user's own policy applies to every project's server of its name, and is worth a mention
    /// there only if it has rules.
    pub(super) fn policies(&self) -> Vec<PathBuf> {
        let others = self.servers[1..].iter();
        let others = others.filter(|own| own.scope != Scope::User || has_rules(&own.policy()));
        self.servers[..1]
            .iter()
            .chain(others)
            .map(ProtectedServer::policy)
            .collect()
    }

    /// A file with a mistake has no exceptions here, so that its correction can be tried.
    pub(super) fn present_baseline(&self) -> anyhow::Result<Baseline> {
        let mut baseline = self.baseline(&read_baseline()?)?;
        for server in &self.servers {
            self.lift(
                &mut baseline,
                server,
                &server.stored_exceptions().unwrap_or_default(),
            );
        }
        Ok(baseline)
    }

    pub(super) fn compiled(&self, texts: &[String]) -> anyhow::Result<CompiledRules> {
        let mut baseline = self.baseline(&texts[0])?;
        let mut sources = Vec::new();
        for (server, [own, first]) in self
            .servers
            .iter()
            .zip(texts[OWN_POLICY..].as_chunks::<2>().0)
        {
            let mut file = ServerFile::parse(own, &server.policy())?;
            file.exceptions
                .extend(server.exceptions_in(&server.first_exceptions(), first)?);
            self.lift(&mut baseline, server, &file.exceptions);
            sources.push(file.loaded);
        }
        let mut warnings = String::new();
        let mut policies = Vec::new();
        for (server, loaded) in self.servers.iter().zip(&mut sources) {
            // Beside any policy that is enforced, one in shadow mode would not even record.
            if !policies.is_empty() && server.scope == Scope::User && is_without_rules(loaded) {
                continue;
            }
            let name = server.policy().display().to_string();
            loaded
                .remarks
                .retain(|remark| remark.severity != Severity::Note);
            warnings += &problems_text(&loaded.remarks, &name);
            let mut policy = compile_loaded(&loaded.policy, &name, &baseline)?;
            policy.counted_in = Some(server.state().into());
            policies.push(policy);
        }
        // Only for an entry that is known is the first policy surely its own.
        let conflict = if self.entry_hash.is_some() {
            SetConflict::FirstWins
        } else {
            SetConflict::Deny
        };
        let policy = policies
            .into_iter()
            .reduce(|all, own| all.and(own, conflict));
        Ok(CompiledRules {
            policy: policy.context("the server has no policy")?,
            baseline,
            sources,
            warnings,
        })
    }

    fn baseline(&self, text: &str) -> anyhow::Result<Baseline> {
        let file = BaselineFile::new()?;
        let mut baseline = file.parse(text)?;
        // A list that was damaged after the start must not keep a stricter rule from acting.
        let mut servers = ProtectedServer::all().unwrap_or_else(|_| self.listed.clone());
        servers.extend_from_slice(&self.servers);
        baseline.guarded_files = guarded::parts_of_paths(&servers, &file.path);
        Ok(baseline)
    }

    /// Gives the baseline those of a server's exceptions that hold for this target.
    fn lift(
        &self,
        baseline: &mut Baseline,
        owner: &ProtectedServer,
        exceptions: &[StoredException],
    ) {
        for own in exceptions.iter().filter(|own| own.holds_for(owner, self)) {
            let server = daemon_base::view::WRAP_NAME.to_owned();
            match own.what() {
                // Whoever was asked has only agreed not to be asked again.
                Exemption::Tool(_) | Exemption::Call(_) if baseline.posture != Posture::Ask => {}
                Exemption::Tool(tool) => baseline.except.push(Exception { server, tool }),
                Exemption::Call(call) => baseline.except_calls.push(call),
                Exemption::Mask => baseline.unmask.push(MaskException {
                    server,
                    field: None,
                }),
                Exemption::MaskOfField(field) => baseline.unmask.push(MaskException {
                    server,
                    field: Some(field),
                }),
            }
        }
    }
}

/// Also notes that there is a baseline, so that it is missed if it vanishes.
fn read_baseline() -> anyhow::Result<String> {
    let baseline = BaselineFile::new()?;
    if !baseline.marker.exists() && baseline.path.exists() {
        let _ = baseline.marker.parent().map(state_file::make_private);
        let _ = fs::write(&baseline.marker, "");
    }
    baseline.text()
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
