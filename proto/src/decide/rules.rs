//! The steps in which the policy judges a call.

use super::{Facts, Judge, Marked, PolicyFacts, Request, Unknown};
use crate::{
    admit::{Subject, admit},
    policy::{Code, Denial, Policy, Verdict},
};

impl<F: Facts> Judge<'_, '_, F> {
    #[inline]
    pub(super) fn rules(&mut self) -> Result<(), F::Missing> {
        let Request {
            subject,
            policy,
            caller,
            ..
        } = self.request;
        let lent = PolicyFacts::new(self.facts, subject);
        self.decision.verdict = admit(subject, *policy, caller, &lent);
        self.heed(lent)?;
        if matches!(subject, Subject::Items(_)) {
            for uri in self.request.pages() {
                self.page(&uri)?;
            }
        }
        Ok(())
    }

    /// Lets a page without an entry follow its tool.
    #[inline(never)]
    fn page(&mut self, uri: &str) -> Result<(), F::Missing> {
        let Some(policy) = self.request.policy else {
            return Ok(());
        };
        if let Verdict::Deny(_)
        | Verdict::Admit {
            shadow: Some(_), ..
        } = self.decision.verdict
        {
            return Ok(());
        }
        let denial = match policy.page_denial(uri, |policy| self.facts.page_owner(uri, policy)) {
            Ok(denial) => denial,
            Err(Unknown::PinsUnread) => {
                let message = "The tool of this page is not known, because its accepted definition cannot be read now";
                Some(Denial::for_now(
                    Code::Unreachable,
                    "(gateway)",
                    message.to_owned(),
                ))
            }
            Err(Unknown::Missing(fact)) => return Err(fact),
            Err(Unknown::ListFailed(why)) => {
                let message = format!(
                    "The tool of this page is not known, because its server's list of tools has failed: {why}"
                );
                Some(Denial::for_now(Code::Unreachable, "(gateway)", message))
            }
        };
        if let Some(mut denial) = denial {
            add_remedy(&mut denial, Some(policy), &self.request.subject);
            self.deny_by_policy(denial);
        }
        Ok(())
    }

    /// Acts on the facts that the policy has asked for in vain.
    #[inline]
    pub(super) fn heed(&mut self, lent: PolicyFacts<'_, F>) -> Result<(), F::Missing> {
        lent.missing_marks.into_inner().map_or(Ok(()), Err)?;
        if let Some(unknown) = lent.unknown_schema.into_inner() {
            self.deny_without_types(unknown)?;
        }
        if let Some(unknown) = lent.unknown.into_inner() {
            let denial = unrated(unknown)?;
            let verdict = &self.decision.verdict;
            // Otherwise another rule has decided, or the posture only records.
            if verdict.posture_reason().is_some() && !matches!(verdict, Verdict::Admit { .. }) {
                self.deny(denial);
            }
        }
        if let Some(denial) = self.decision.verdict.denial_mut() {
            add_remedy(denial, self.request.policy, lent.subject);
        }
        let doubt = match lent.marked.get() {
            Marked::No | Marked::Yes => return Ok(()),
            Marked::Presumed => Marked::PRESUMED,
            Marked::Unreadable => "The caller's marks cannot be read now, so it counts as marked",
        };
        if let Verdict::Deny(denial) = &mut self.decision.verdict {
            denial.message = format!("{}. {doubt}", denial.message.trim_end_matches('.')).into();
        }
        Ok(())
    }

    /// Keeps a call from passing only because its tool's types are outdated.
    #[inline]
    pub(super) fn types(&mut self) -> Result<(), F::Missing> {
        match self
            .request
            .subject
            .tool()
            .map(|tool| self.facts.renewed_types(tool))
        {
            Some(Err(unknown)) => self.deny_without_types(unknown),
            Some(Ok(())) | None => Ok(()),
        }
    }

    #[cold]
    fn deny_without_types(&mut self, unknown: Unknown<F::Missing>) -> Result<(), F::Missing> {
        let is_shadow = self.request.policy.is_some_and(Policy::is_shadow);
        match unknown {
            Unknown::Missing(fact) => return Err(fact),
            Unknown::ListFailed(why) if !is_shadow && !self.is_denied() => {
                let message = format!(
                    "The types of this tool's arguments are not known, because its server's list of tools has failed: {why}"
                );
                self.deny(Denial::for_now(Code::Unreachable, "(gateway)", message));
            }
            Unknown::ListFailed(_) | Unknown::PinsUnread => {}
        }
        Ok(())
    }
}

/// The denial of a call whose risk is not known, unless a fetched fact can tell.
#[cold]
fn unrated<M>(unknown: Unknown<M>) -> Result<Denial<'static>, M> {
    let why = match unknown {
        Unknown::Missing(fact) => return Err(fact),
        Unknown::ListFailed(why) => format!("its server's list of tools has failed: {why}"),
        Unknown::PinsUnread => "its accepted definition cannot be read now".to_owned(),
    };
    let message = format!("The risk of this call is not known, because {why}");
    Ok(Denial::for_now(Code::Unreachable, "(gateway)", message))
}

#[cold]
fn add_remedy(denial: &mut Denial<'_>, policy: Option<&Policy>, subject: &Subject<'_>) {
    if let (None, Some(policy), Some(target)) = (&denial.remedy, policy, subject.target()) {
        denial.remedy = policy.remedy(target, denial).map(Into::into);
    }
}
