//! Judges the call of an unused approval again, under rules that may have changed. An approval
//! whose call is denied must end, or it would count again after a rollback. In doubt it stays,
//! since an approved call is judged before it is forwarded anyway.

use super::{AskedCall, Withdrawals};
use daemon_base::{
    clock,
    view::{Binding, Grant, View, split_grant_id},
};
use proto::{
    admit::target_of,
    held::RebuiltRequest,
    policy::{Code, Policy},
    scan::{self, Body, Sender},
    trial::{Circumstances, Trial, sure_denial},
};
use proto_ledger::{approval::Approval, id::GrantId};

impl Withdrawals {
    /// Whether this view denies the call of an approval. `grant` and `binding` are the view's.
    pub(super) async fn denies(
        &self,
        view: &View,
        (grant, binding): (&Grant, &Binding),
        approval: &Approval,
        asked: Option<AskedCall>,
    ) -> bool {
        let question = &approval.question;
        let person = asked.as_ref().and_then(|asked| asked.person.as_deref());
        let restricted = person.and_then(|person| {
            // The agent will repeat the call with a renewed token.
            let at_ms = clock::now().unix_ms.min(person.expires_ms - 1);
            view.binding_of(person, &question.server, at_ms).ok()
        });
        let binding = restricted.map_or(binding, |(_, binding)| binding);
        let Some(policy) = binding.policy.as_deref() else {
            return true;
        };

        let rebuilt;
        let (request, is_exact) = match asked.as_ref().and_then(|asked| asked.request.as_deref()) {
            Some(request) => (request, true),
            None => {
                rebuilt = RebuiltRequest::of(approval);
                let Some(rebuilt) = &rebuilt else {
                    return false;
                };
                (rebuilt.json.as_bytes(), rebuilt.is_exact)
            }
        };
        let Ok(Body::One(message)) = scan::read(request, &view.bounds.scan(), Sender::Client)
        else {
            return false;
        };
        let lacks_claims =
            policy.uses.reads_claims && question.person.is_some() && person.is_none();
        let Some(target) = target_of(&message) else {
            return false;
        };
        let marks = self.marks_of(view, grant, approval, policy).await;
        let tools = self.catalog.tools(&binding.server.name);
        let claims = person.map(|person| person.claims());
        let around = Circumstances {
            tools: tools.as_deref().map(|tools| tools as _),
            prices: binding.server.rules.prices.as_deref(),
            server_limits: &binding.server.rules.limits,
            budgets: &[binding.budget.as_deref()],
            ..Circumstances::default()
        };
        let trial = Trial {
            target,
            arguments: &String::from_utf8_lossy(message.arguments.unwrap_or(b"{}")),
            marks: &marks,
            claims: claims.as_ref(),
            reply: None,
            unix_ms: clock::now().unix_ms,
        };
        // If a rule may have read a wrong value, only a denial of the call's name counts.
        sure_denial(around, policy, &trial).is_some_and(|code| {
            is_exact && !lacks_claims || matches!(code, Code::Hidden | Code::Default)
        })
    }

    /// The marks that the policy reads and the caller surely has.
    async fn marks_of(
        &self,
        view: &View,
        grant: &Grant,
        approval: &Approval,
        policy: &Policy,
    ) -> Vec<String> {
        if policy.uses.marks_read.is_empty() {
            return Vec::new();
        }
        let (_, key) = split_grant_id(&approval.question.grant);
        let person = key.map(|key| GrantId::new(&format!("person/{key}")));
        let owner = person.as_ref().or(grant.client.as_ref());
        let owners = self.marks.owners(view, grant, owner.unwrap_or(&grant.id));
        let page = self.marks.read(&owners).await;
        let has = |name: &&String| {
            (page.as_ref()).is_ok_and(|page| {
                page.has_all(std::slice::from_ref(name), policy.uses.marks_last_ms)
            })
        };
        policy.uses.marks_read.iter().filter(has).cloned().collect()
    }
}
