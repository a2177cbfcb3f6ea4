//! The dry run of a policy where there is no gateway, or no right to store it.

use super::{compare, shadow};
use crate::error::AdminError;
use daemon_config::{FileProblem, resource::place};
use http::StatusCode;
use proto::{
    admin::{policies::Compared, sentences::UNUSABLE_DOCUMENT},
    doc,
    policy::report,
};
use proto_ledger::control::Kind;
use std::sync::Arc;
use tokio::task::spawn_blocking;

/// Most problems of a document that are told.
const PROBLEMS_MAX: usize = 100;

/// Compares two documents. `version` is that of the old document.
pub async fn compare_alone(
    name: &str,
    version: u64,
    [old, new]: [&[u8]; 2],
) -> Result<Compared, AdminError> {
    let remarks = check_alone(name, new.into()).await?;
    let texts = [old, new].map(|text| Some(text.into()));
    let compared = compare::compare(None, name, Some(version), texts).await;
    let ends_enforcement = replaces_enforced(old.into(), new.into()).await;
    Ok(Compared {
        ends_enforcement,
        remarks,
        ..compared
    })
}

pub async fn replaces_enforced(old: Arc<[u8]>, new: Arc<[u8]>) -> bool {
    let compared = spawn_blocking(move || shadow::replaces_enforced(&old, &new));
    compared.await.unwrap_or(true)
}

pub async fn check_alone(name: &str, document: Arc<[u8]>) -> Result<Vec<String>, AdminError> {
    let checked = spawn_blocking(move || match doc::decode_stored(&document) {
        Ok(text) => {
            let report = report::check(&text, 1);
            (report.is_usable(), report.problems)
        }
        Err(problem) => (false, vec![problem]),
    });
    let (is_usable, problems) = checked.await.unwrap_or_default();
    let line = |problem| {
        let file = place(Kind::Policy, name);
        FileProblem { file, problem }.to_string()
    };
    let lines: Vec<_> = problems.into_iter().take(PROBLEMS_MAX).map(line).collect();
    match is_usable {
        true => Ok(lines),
        false => Err((
            StatusCode::UNPROCESSABLE_ENTITY,
            format!("{UNUSABLE_DOCUMENT}\n{}", lines.join("\n")),
        )),
    }
}
