//! Shows the calls that wait for a person's yes, and takes the answers.

use crate::{
    AdminState,
    callers::approvers,
    nodes::{fleet, quorum},
    operate::{ChangeError, ChangeResult, audited},
};
use daemon_api::{
    caller::Caller,
    error::{AdminError, bad},
};
use daemon_base::{hash::hash_token, view::View};
use daemon_core::rules::approvals::ApprovalError;
use futures_util::future::join_all;
use http::StatusCode;
use proto::{
    admin::{
        approvals::{
            AnswerApproval, Approval, Approvals, Arguments, GetApproval, GetApprovals, GetArguments,
        },
        people::AdminRole,
    },
    grant::TokenHash,
};
use proto_ledger::approval::{self, ApprovalId, Refusal, State};

/// How long another node may take to send large arguments.
const ARGUMENTS_WAIT: std::time::Duration = std::time::Duration::from_secs(10);

pub(crate) async fn list(
    state: &AdminState,
    caller: &Caller,
    request: GetApprovals,
) -> Result<Approvals, AdminError> {
    let page = state.approvals.read(request.query()).await;
    let page = page.map_err(|error| failed("approvals", error).error)?;
    let mut shown = Approvals::new(&page, caller.sees_arguments());
    name_callers(state, &mut shown.approvals).await;
    Ok(shown)
}

async fn name_callers(state: &AdminState, approvals: &mut [Approval]) {
    let Some(view) = state.views.load().filter(|_| !approvals.is_empty()) else {
        return;
    };
    for approval in &mut *approvals {
        let client = view
            .grants
            .named(&approval.grant)
            .find_map(|grant| grant.client_name());
        approval.client = client.map(str::to_owned);
    }
    let directory = &state.identities.directory;
    let naming = approvals.iter_mut();
    join_all(naming.map(|approval| directory.name_asker(&view.auth, approval))).await;
}

pub async fn show(
    state: &AdminState,
    caller: &Caller,
    request: GetApproval,
) -> Result<Approval, AdminError> {
    let approval = state.approvals.get(request.id.parse().map_err(bad)?).await;
    let approval = approval.map_err(|error| failed(&request.id, error).error)?;
    let mut shown = Approval::new(&approval, caller.sees_arguments());
    name_callers(state, std::slice::from_mut(&mut shown)).await;
    if shown.is_excerpt
        && caller.sees_arguments()
        && let Some(whole) = whole_arguments(state, caller, &approval).await
    {
        (shown.arguments, shown.is_excerpt) = (Some(whole), false);
    }
    Ok(shown)
}

/// The large arguments that this node keeps. Voters fetch them for their approvers.
pub(crate) fn arguments(
    state: &AdminState,
    caller: &Caller,
    request: &GetArguments,
) -> Result<Arguments, AdminError> {
    // A voter of 0.4.0 states no right, and checks its reader's role itself.
    if !caller.is_node() {
        caller.require(AdminRole::Approver)?;
    }
    let kept = state
        .approvals
        .arguments(TokenHash::parse(&request.sha256).map_err(|_| bad("`sha256` is no hash"))?);
    let kept = kept.ok_or((
        StatusCode::NOT_FOUND,
        "this node does not keep these arguments".to_owned(),
    ))?;
    Ok(Arguments {
        arguments: kept.to_string(),
    })
}

/// The arguments of an approval that has only an excerpt, from any node that keeps them.
async fn whole_arguments(
    state: &AdminState,
    caller: &Caller,
    approval: &approval::Approval,
) -> Option<String> {
    let sha256 = TokenHash(approval.details.terms.as_ref()?.whole_arguments?.sha256);
    if let Some(kept) = state.approvals.arguments(sha256) {
        return Some(kept.to_string());
    }
    let request = GetArguments {
        sha256: sha256.to_string(),
    };
    let is_right = |reply: &Arguments| hash_token(reply.arguments.as_bytes()) == sha256;
    Some(
        fleet::first(
            state,
            &daemon_api::reader::Question::new(caller, request),
            ARGUMENTS_WAIT,
            is_right,
        )
        .await?
        .arguments,
    )
}

pub(crate) async fn answer(
    state: &AdminState,
    caller: &Caller,
    view: &View,
    request: AnswerApproval,
) -> Result<Approval, AdminError> {
    let id = request.id.parse().map_err(bad)?;
    let change = quorum::change(&state.cluster, async {
        let approver = approvers::approver(state, view, caller).map_err(ChangeError::refused)?;
        if request.yes {
            let asked = state
                .approvals
                .get(id)
                .await
                .map_err(|error| failed(&request.id, error))?;
            let others = of_other_rules(state, &asked)
                .await
                .map_err(|error| failed(&request.id, error))?;
            if let Some(why) =
                approvers::objection(state, view, (&caller.name, &approver), &asked, &others)
            {
                let why = format!("{id}: {why}");
                return Err(ChangeError::refused((StatusCode::CONFLICT, why)));
            }
            if asked.state == State::Open
                && !asked.is_whole()
                && whole_arguments(state, caller, &asked).await.is_none()
            {
                let why = format!(
                    "approval {id}: its arguments cannot be read whole at the moment, so it cannot be approved. The node that was \
         asked is away or has restarted: they come back when the agent repeats its call"
                );
                return Err(ChangeError::refused((StatusCode::CONFLICT, why)));
            }
        }
        let answered =
            state
                .approvals
                .answer_as(id, (&caller.name, approver), request.yes, &request.note);
        let approval = match answered.await {
            Err(ApprovalError::Refused(Refusal::NotNamed)) => {
                return Err(not_named(state, caller, id).await);
            }
            answered => answered.map_err(|error| failed(&request.id, error))?,
        };
        if !request.yes && approval.state == State::Used {
            let why = format!(
                "approval {id}: it is used: the call is on its way or has run. If it cannot be sent, your refusal holds"
            );
            return Err(ChangeError::refused((StatusCode::CONFLICT, why)));
        }
        let question = &approval.question;
        let call = format!(
            "{}/{} for {}",
            question.server, question.tool, question.grant
        );
        Ok(ChangeResult {
            reply: Approval::new(&approval, true),
            version: None,
            detail: Some(match request.note.is_empty() {
                true => call,
                false => format!("{call}: {}", request.note),
            }),
        })
    });
    let action = match request.yes {
        true => "approval.approve",
        false => "approval.refuse",
    };
    Box::pin(audited(
        state,
        caller,
        action,
        Some(&id.to_string()),
        change,
    ))
    .await
}

/// A call has one approval for each of its rules, and an account must not be another person for each.
async fn of_other_rules(
    state: &AdminState,
    asked: &approval::Approval,
) -> Result<Vec<approval::Approval>, ApprovalError> {
    let Some(terms) = &asked.details.terms else {
        return Ok(Vec::new());
    };
    let is_same_call = |this: &approval::Question, that: &approval::Question| {
        (
            &this.grant,
            &this.person,
            &this.server,
            &this.tool,
            &this.arguments,
        ) == (
            &that.grant,
            &that.person,
            &that.server,
            &that.tool,
            &that.arguments,
        )
    };
    let mut others = Vec::new();
    loop {
        let query = approval::Query::PendingOf {
            node: terms.node,
            skip: others.len() as u32,
        };
        let page = state.approvals.read(query).await?;
        let is_last =
            page.approvals.is_empty() || others.len() + page.approvals.len() >= page.total as usize;
        others.extend(page.approvals);
        if is_last {
            break;
        }
    }
    others.retain(|other| other.id != asked.id && is_same_call(&other.question, &asked.question));
    Ok(others)
}

async fn not_named(state: &AdminState, caller: &Caller, id: ApprovalId) -> ChangeError {
    let named = state.approvals.get(id).await;
    let named = named.map_or("other people".into(), |known| known.question.by.join(", "));
    let why = format!(
        "approval {id}: the rule names {named}, and you are {}: one of them must sign in and answer",
        caller.name
    );
    ChangeError::refused((StatusCode::FORBIDDEN, why))
}

fn failed(id: &str, error: ApprovalError) -> ChangeError {
    let status = match error {
        ApprovalError::Cluster(error) => return error.into(),
        ApprovalError::Refused(Refusal::Unknown) => StatusCode::NOT_FOUND,
        ApprovalError::Refused(Refusal::TooLarge) => StatusCode::PAYLOAD_TOO_LARGE,
        ApprovalError::Refused(_) => StatusCode::CONFLICT,
        ApprovalError::Directory(_) => StatusCode::INTERNAL_SERVER_ERROR,
    };
    ChangeError::refused((status, format!("approval {id}: {error}")))
}
