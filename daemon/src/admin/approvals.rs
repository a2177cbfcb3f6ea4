//! Shows the calls that wait for a person's yes, and takes the answers.

use super::{
    AdminState,
    error::{AdminError, bad},
    guard::Caller,
    operate::{ChangeError, ChangeResult, audited},
    quorum,
};
use crate::approvals::ApprovalError;
use http::StatusCode;
use proto::{
    admin::{
        approvals::{AnswerApproval, Approval, Approvals, GetApproval, GetApprovals},
        people::AdminRole,
    },
    approval::{ApprovalId, Refusal},
};

pub(super) async fn list(
    state: &AdminState,
    caller: &Caller,
    request: GetApprovals,
) -> Result<Approvals, AdminError> {
    let page = state.approvals.read(request.query()).await;
    let page = page.map_err(|error| failed("approvals", error).error)?;
    Ok(Approvals::new(&page, sees_arguments(caller)))
}

pub(super) async fn show(
    state: &AdminState,
    caller: &Caller,
    request: GetApproval,
) -> Result<Approval, AdminError> {
    let approval = state.approvals.get(request.id.parse().map_err(bad)?).await;
    let approval = approval.map_err(|error| failed(&request.id, error).error)?;
    Ok(Approval::new(&approval, sees_arguments(caller)))
}

pub(super) async fn answer(
    state: &AdminState,
    caller: &Caller,
    request: AnswerApproval,
) -> Result<Approval, AdminError> {
    let id = request.id.parse().map_err(bad)?;
    let change = quorum::change(&state.cluster, async {
        let answered = state
            .approvals
            .answer(id, &caller.name, request.yes, &request.note);
        let approval = match answered.await {
            Err(ApprovalError::Refused(Refusal::NotNamed)) => {
                return Err(not_named(state, caller, id).await);
            }
            answered => answered.map_err(|error| failed(&request.id, error))?,
        };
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
    audited(state, caller, action, Some(&id.to_string()), change).await
}

async fn not_named(state: &AdminState, caller: &Caller, id: ApprovalId) -> ChangeError {
    let named = state.approvals.get(id).await;
    let named = named.map_or("other people".into(), |known| known.question.by.join(", "));
    let why = format!(
        "{id}: the rule names {named}, and you are {}: one of them answers, with their token of `admin.people`",
        caller.name
    );
    ChangeError::refused((StatusCode::FORBIDDEN, why))
}

fn sees_arguments(caller: &Caller) -> bool {
    caller.role >= AdminRole::Approver
}

fn failed(id: &str, error: ApprovalError) -> ChangeError {
    let status = match error {
        ApprovalError::Cluster(error) => return error.into(),
        ApprovalError::Refused(Refusal::Unknown) => StatusCode::NOT_FOUND,
        ApprovalError::Refused(Refusal::TooLarge) => StatusCode::PAYLOAD_TOO_LARGE,
        ApprovalError::Refused(_) => StatusCode::CONFLICT,
        ApprovalError::Directory(_) => StatusCode::INTERNAL_SERVER_ERROR,
    };
    ChangeError::refused((status, format!("{id}: {error}")))
}
