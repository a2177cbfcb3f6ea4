//! Policies: each document is read and compiled once, and its servers share the rules.

use super::{Entry, Resolver, Unusable, collect_pointers};
use crate::{raw, yaml};
use daemon_base::{bounds::Bounds, settings::Secret};
use proto::{
    doc::{Document, Node, Pos, Problem, Severity, pointer_token, suggest},
    policy::{self, Baseline, Policy, compile::Site, dialect::Loaded},
};
use proto_ledger::{id::ServerName, limit::HashKey};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, Mutex, PoisonError},
};

/// Most memory of the patterns of all policies in a node's files, bytes; those of the cluster may take as much again.
pub const PATTERN_BYTES_MAX: usize = 128 << 20;
/// Stands for the server when a document is first compiled.
const NO_SERVER: &str = "-";

/// A policy's document as it was read.
#[derive(Debug)]
pub struct PolicyDocument {
    pub name: String,
    /// The file or the resource of the cluster that its places belong to.
    pub file: String,
    pub loaded: Loaded,
    compiled: Mutex<HashMap<ServerName, Arc<Policy>>>,
}

/// What all policies are compiled with.
#[derive(Clone)]
pub struct CompileSettings {
    pub(super) secret: HashKey,
    sessions_per_grant: u32,
    pub(super) baseline: Arc<Baseline>,
}

impl CompileSettings {
    pub(super) fn new(secret: &Secret, bounds: &Bounds) -> Self {
        Self {
            secret: secret.key.clone(),
            sessions_per_grant: u32::try_from(bounds.session_limit_factor).unwrap_or(u32::MAX),
            baseline: Arc::default(),
        }
    }
}

impl PolicyDocument {
    pub fn new(name: String, file: String, loaded: Loaded) -> Self {
        Self {
            name,
            file,
            loaded,
            compiled: Mutex::default(),
        }
    }

    /// The policy for use on a server. Whether there are problems does not depend on the server.
    pub(super) fn compile(
        &self,
        server: &ServerName,
        settings: &CompileSettings,
    ) -> Result<Arc<Policy>, Vec<Problem>> {
        let mut compiled = self.compiled.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(policy) = compiled.get(server) {
            return Ok(policy.clone());
        }
        let site = Site {
            server,
            policy: &self.name,
            secret: &settings.secret,
            sessions_per_grant: settings.sessions_per_grant,
        };
        let source = &self.loaded.policy;
        let policy = Arc::new(match compiled.get(NO_SERVER) {
            Some(first) => first.for_server(server, source, &settings.baseline),
            None => policy::compile(&settings.baseline.over(source, server), site)?,
        });
        compiled.insert(server.clone(), policy.clone());
        Ok(policy)
    }
}

impl Resolver<'_> {
    pub(super) fn baseline(&mut self, config: &raw::Config, document: &Document) -> Baseline {
        let Some(node) = document.root.field("baseline") else {
            return Baseline::default();
        };
        let (baseline, problems) = policy::dialect::load_baseline(node, &document.doubts)
            .unwrap_or_else(|problems| (Baseline::default(), problems));
        self.add_all(below("/baseline", problems));
        let known = || config.servers.iter().map(|(name, _)| name.as_str());
        let named = BTreeSet::from_iter(baseline.excepted_servers());
        for server in named
            .into_iter()
            .filter(|name| known().all(|own| own != *name))
        {
            let message =
                format!("`except` names the server `{server}`, which the files do not have");
            match suggest(server, known()) {
                Some(meant) => self.warning(node.at, format!("{message}; did you mean `{meant}`?")),
                None => self.note(
                    node.at,
                    format!("{message}, so it applies only to a stored one"),
                ),
            }
        }
        baseline
    }

    /// Also returns the text of each.
    pub(super) fn policies(
        &mut self,
        config: &raw::Config,
        document: &Document,
        settings: &CompileSettings,
    ) -> (
        BTreeMap<String, Entry<PolicyDocument>>,
        BTreeMap<String, String>,
    ) {
        let (mut policies, mut texts) = (BTreeMap::new(), BTreeMap::new());
        let (node, mut pattern_bytes) = (&document.root, 0);
        for (name, raw) in config.policies.iter() {
            self.name(name, "policy");
            let mut pointer = String::new();
            let (file, loaded) = match (&raw.file, &raw.inline) {
                _ if pattern_bytes > PATTERN_BYTES_MAX => (self.file.clone(), None),
                (Some(path), None) => {
                    let text = self.text(path);
                    let loaded = text.as_deref().map(policy::load);
                    texts.extend(text.map(|text| (name.value.clone(), text)));
                    (self.label(path), loaded)
                }
                (None, Some(written)) => {
                    texts.insert(name.value.clone(), yaml(&written.value));
                    for token in ["policies", name, "inline"] {
                        pointer_token(&mut pointer, token);
                    }
                    let inline = node
                        .field("policies")
                        .and_then(|policies| policies.child(name))
                        .and_then(|policy| policy.field("inline"));
                    let load = |inline| policy::dialect::load_inline(inline, &document.doubts);
                    (self.file.clone(), inline.map(load))
                }
                _ => {
                    let message =
                        format!("`{}` needs exactly one of `file` and `inline`", name.value);
                    self.error(name.at, message);
                    (self.file.clone(), None)
                }
            };
            if let Some(Ok(loaded)) = &loaded {
                pattern_bytes += loaded.pattern_bytes;
                if pattern_bytes > PATTERN_BYTES_MAX {
                    let message = format!(
                        "with `{}` the patterns of all policies need more than {PATTERN_BYTES_MAX} bytes: use fewer or smaller ones",
                        name.value
                    );
                    self.error(name.at, message);
                }
            }
            let document = self.in_file(file, |resolver| {
                resolver.policy(name, &pointer, loaded?, settings)
            });
            let entry = document.map(Arc::new).ok_or(Unusable::Broken);
            policies.insert(name.value.clone(), entry);
        }
        (policies, texts)
    }

    /// Reports every problem of a document; `pointer` leads to it in its file.
    pub(super) fn policy(
        &mut self,
        name: &str,
        pointer: &str,
        loaded: Result<Loaded, Vec<Problem>>,
        settings: &CompileSettings,
    ) -> Option<PolicyDocument> {
        let outcome = loaded.and_then(|loaded| {
            // The errors of a policy that loaded do not stop it: see `PolicyDocument::faults`.
            let remarks = loaded
                .remarks
                .iter()
                .filter(|p| p.severity != Severity::Error);
            self.add_all(below(pointer, remarks.cloned().collect()));
            let document = PolicyDocument::new(name.to_owned(), self.file.clone(), loaded);
            // Some problems are found only here, and a document that no grant uses is checked too.
            document.compile(&ServerName::new(NO_SERVER), settings)?;
            Ok(document)
        });
        outcome
            .map_err(|problems| self.add_all(below(pointer, problems)))
            .ok()
    }
}

/// The places inside the inline policies of a configuration.
pub(super) fn inline_places(config: &Node) -> BTreeMap<Pos, String> {
    let policies = config.field("policies").map_or(&[][..], Node::entries);
    let mut places = BTreeMap::new();
    for inline in policies
        .iter()
        .filter_map(|policy| policy.value.field("inline"))
    {
        collect_pointers(inline, &mut String::new(), &mut places);
    }
    places
}

/// Problems of an inline policy, with pointers into the whole file.
fn below(pointer: &str, mut problems: Vec<Problem>) -> Vec<Problem> {
    for problem in &mut problems {
        problem.pointer.insert_str(0, pointer);
    }
    problems
}
