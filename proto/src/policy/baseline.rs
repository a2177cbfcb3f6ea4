//! The rules that hold for every grant on every server (docs/src/postures.md). They are folded into
//! each policy before it is compiled, so that a call still meets one policy.

use super::{
    excepted_call::ExceptedCall,
    ir::{AuditedArguments, FoldedBaseline, Guards, Policy},
    risk::Posture,
};
use crate::mask::{Mask, MaskAction};
use std::{borrow::Cow, sync::Arc};

#[derive(Clone, Debug, Default)]
pub struct Baseline {
    pub posture: Posture,
    /// Only masks, `result_max` and `audit_args`.
    pub guards: Guards,
    pub except: Vec<Exception>,
    /// Single calls to which the posture does not apply. They name no server, because only the
    /// baseline of one protected server has any.
    pub except_calls: Vec<ExceptedCall>,
    pub unmask: Vec<MaskException>,
    /// Parts of paths, or whole Windows paths, in lower case. A call that names one waits for a
    /// person under any posture.
    pub guarded_files: Vec<String>,
}

/// A tool to which the baseline's posture does not apply.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Exception {
    pub server: String,
    /// A name or a glob.
    pub tool: String,
}

/// A server, or one field of its messages, to which the baseline's masks do not apply.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MaskException {
    pub server: String,
    /// `None`: all of them.
    pub field: Option<String>,
}

impl Baseline {
    /// The server of each exception.
    pub fn excepted_servers(&self) -> impl Iterator<Item = &str> {
        let of_tools = self.except.iter().map(|own| &*own.server);
        of_tools.chain(self.unmask.iter().map(|own| &*own.server))
    }

    /// Whether an exception names this variable or header of a server, or the whole server.
    pub fn unmasks(&self, server: &str, name: &str) -> bool {
        let mut lifted = self.unmask.iter().filter(|own| own.server == server);
        lifted.any(|own| (own.field.iter()).all(|field| field.eq_ignore_ascii_case(name)))
    }

    fn guards_at(&self, server: &str) -> Guards {
        let mut guards = self.guards.clone();
        for lifted in self.unmask.iter().filter(|own| own.server == server) {
            let Some(field) = &lifted.field else {
                guards.masks.clear();
                break;
            };
            for mask in &mut guards.masks {
                *mask = Arc::new(mask.without_field(field));
            }
        }
        guards
    }

    pub fn is_empty(&self) -> bool {
        self.posture.is_open() && self.guards.is_empty() && self.guarded_files.is_empty()
    }

    /// The policy as it is enforced on a server.
    pub fn over<'p>(&self, policy: &'p Policy, server: &str) -> Cow<'p, Policy> {
        if self.is_empty() {
            return Cow::Borrowed(policy);
        }
        let mut policy = policy.clone();
        let Guards {
            masks,
            result_max,
            scans,
            marks: _,
            set: _,
            deciders: _,
            audit_args: _,
        } = &self.guards;
        let has_guards = !masks.is_empty() || result_max.is_some() || !scans.is_empty();
        if policy.shadow && has_guards {
            disarm(&mut policy);
        }
        add(&mut policy.guards, &self.guards_at(server));
        let of_server = self.except.iter().filter(|own| own.server == server);
        policy.baseline = Some(FoldedBaseline {
            posture: self.posture,
            except: of_server.map(|own| own.tool.clone()).collect(),
            except_calls: self.except_calls.clone(),
            has_guards,
            guarded_files: self.guarded_files.clone(),
        });
        Cow::Owned(policy)
    }
}

/// A message is edited by all of its guards or by none. So where the baseline's must act, those of
/// a policy in shadow mode are left with counting their finds.
fn disarm(policy: &mut Policy) {
    let of_entries = policy.tools.iter_mut().map(|entry| &mut entry.guards);
    for guards in of_entries.chain([&mut policy.guards]) {
        let Guards {
            masks,
            result_max,
            set,
            scans,
            marks: _,
            deciders: _,
            audit_args: _,
        } = guards;
        *result_max = None;
        set.clear();
        for scan in scans {
            Arc::make_mut(scan).only_records = true;
        }
        for mask in masks {
            *mask = Arc::new(Mask {
                action: MaskAction::Record,
                ..Mask::clone(mask)
            });
        }
    }
    for section in policy
        .resources
        .iter_mut()
        .chain(&mut policy.prompts)
        .chain(&mut policy.events)
    {
        disarm(section);
    }
}

pub(super) fn add(guards: &mut Guards, more: &Guards) {
    // Neither a baseline nor the guards for items have the last three.
    let Guards {
        masks,
        result_max,
        audit_args,
        scans,
        marks: _,
        set: _,
        deciders: _,
    } = more;
    guards.masks.extend(masks.iter().cloned());
    guards.scans.extend(scans.iter().cloned());
    let sizes = guards
        .result_max
        .take()
        .into_iter()
        .chain(result_max.clone());
    guards.result_max = sizes.min_by_key(|max| max.bytes);
    guards.audit_args = match (guards.audit_args.take(), audit_args.clone()) {
        (Some(AuditedArguments::Only(own)), Some(AuditedArguments::Only(more))) => {
            Some(AuditedArguments::Only([own, more].concat()))
        }
        (Some(_), Some(_)) => Some(AuditedArguments::All),
        (own, more) => own.or(more),
    };
}
