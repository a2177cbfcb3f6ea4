//! Who is behind an answer to an approval. The replicated rules compare accounts, so a token or a
//! certificate is given the account of its entry here, or is refused where that would matter.

use crate::AdminState;
use daemon_api::{
    caller::{Caller, CallerAccount},
    error::AdminError,
};
use daemon_base::view::{AdminPerson, View};
use daemon_core::{
    auth::identity::key_of,
    rules::approvals::{self, TrialCaller},
};
use http::StatusCode;
use proto_ledger::approval::{Account, Approval, Approver, Refusal};
use std::sync::Arc;

/// Begins what stands for the account of an admin who makes a trial call and has no known account.
const NAMED: &str = "name:";

fn entry<'v>(view: &'v View, name: &str) -> Option<&'v AdminPerson> {
    view.admin_people.iter().find(|entry| *entry.name == *name)
}

/// The account of an entry, if its `who` has one subject or exactly one account has matched it.
fn account_of_entry(state: &AdminState, view: &View, name: &str) -> Option<CallerAccount> {
    let known = state
        .views
        .accounts
        .claims_of_entry(view, entry(view, name)?);
    let mut accounts = known
        .iter()
        .filter_map(|claims| Some((key_of(claims)?, claims)));
    let (key, claims) = accounts.next()?;
    let subject = claims.text("sub")?.into();
    accounts
        .all(|(other, _)| other == key)
        .then(|| CallerAccount {
            name: None,
            subject,
            key: key.into(),
            names: claims.names().map(Arc::new),
            is_stopped: false,
        })
}

fn account(state: &AdminState, view: &View, caller: &Caller) -> Option<CallerAccount> {
    let Some(signed_in) = &caller.account else {
        return account_of_entry(state, view, &caller.name);
    };
    // The sign-in may have been at another node.
    if let Some(names) = &signed_in.names {
        state.views.accounts.note(view, names);
    }
    Some(signed_in.clone())
}

pub(crate) fn trial_caller(state: &AdminState, view: &View, caller: &Caller) -> TrialCaller {
    let name = &caller.name;
    TrialCaller {
        shown: match &caller.account {
            Some(account) => format!("{} as {name} (trial call)", account.subject),
            None => format!("{name} (trial call)"),
        },
        account: account(state, view, caller).map_or_else(
            || format!("{NAMED}{name}"),
            |account| account.key.to_string(),
        ),
    }
}

/// Who answers, as the approval keeps it.
pub(crate) fn approver(
    state: &AdminState,
    view: &View,
    caller: &Caller,
) -> Result<Approver, AdminError> {
    let name = &caller.name;
    let account = account(state, view, caller);
    let proof = match account.as_ref().and_then(|account| account.names.as_ref()) {
        Some(names) => approvals::proof_with_names(view, name, names),
        None => approvals::proof(view, name, account.is_some()),
    };
    let changed = || {
        (
            StatusCode::FORBIDDEN,
            format!("{name} may no longer approve"),
        )
    };
    Ok(Approver {
        node: state.approvals.node(),
        proof: proof.ok_or_else(changed)?,
        account: account.map(|account| Account {
            key: account.key.to_string(),
            subject: account.subject.to_string(),
        }),
    })
}

/// Why somebody's approval cannot count, where the replicated rules would not see it. `others`
/// are the approvals that the same call needs under its other rules.
pub(crate) fn objection(
    state: &AdminState,
    view: &View,
    (name, approver): (&str, &Approver),
    asked: &Approval,
    others: &[Approval],
) -> Option<String> {
    let terms = asked.details.terms.as_ref();
    let excluded = terms.and_then(|terms| terms.excluded_account.as_deref());
    let admin = excluded.and_then(|key| key.strip_prefix(NAMED));
    let of_admin = admin.and_then(|admin| entry(view, admin));
    let of_admin = of_admin.map(|entry| state.views.accounts.claims_of_entry(view, entry));
    let is_own = |key| approver.account.as_ref().is_some_and(|own| own.key == key);
    if admin == Some(name) || of_admin.iter().flatten().filter_map(key_of).any(is_own) {
        return Some(Refusal::OwnCall.to_string());
    }
    if let Some(account) = &approver.account {
        let why = "your account has approved this call under another name, and counts only once";
        let has_approved = |other: &Approval| other.has_under_another_name(account, name);
        return others.iter().any(has_approved).then(|| why.to_owned());
    }
    // An entry without `who` is a person of its own, and `check` warns of that.
    let who = entry(view, name)?.who.as_ref()?;
    let is_somebody_else = |key: &str| {
        who.person().is_some_and(|(claim, own)| {
            let known = state
                .views
                .accounts
                .find(|names| key_of(names).as_deref() == Some(key));
            let mut values = known
                .iter()
                .filter_map(|names| names.text(claim))
                .peekable();
            values.peek().is_some() && values.all(|value| !value.eq_ignore_ascii_case(own))
        })
    };
    let may_be_caller = admin.is_none() && excluded.is_some_and(|key| !is_somebody_else(key));
    (may_be_caller || asked.question.needs > 1 || !others.is_empty()).then(|| {
        format!(
            "this call's rules must tell people apart, and this node does not know the account of \
             `{name}`: approve in the dashboard with your account, or add your `sub` to the `who` \
             of your entry in `admin.people`"
        )
    })
}
