//! What a policy would make of a call.

use crate::error::{AdminError, bad};
use daemon_base::clock;
use http::StatusCode;
use proto::{
    admin::{
        editor::{Tried, TryCall},
        servers::Tool,
    },
    doc,
    policy::{self, report},
    tool_risk::{GuessedTools, dispatch_of_call},
    trial::{Circumstances, Trial, trial},
};

/// Decides a call by a document. `listed` has the server's tools if they are known.
pub fn tried(
    request: &TryCall,
    document: &[u8],
    around: Circumstances<'_>,
    listed: Option<&[Tool]>,
) -> Result<Tried, AdminError> {
    let text = doc::decode_stored(document).map_err(|problem| vec![problem]);
    let loaded = text
        .and_then(|text| policy::load(&text))
        .map_err(|problems| {
            let why = report::problems_text(&problems, "policy");
            (StatusCode::UNPROCESSABLE_ENTITY, why.trim_end().to_owned())
        })?;
    let arguments = request.arguments.as_deref().unwrap_or("{}");
    let call = Trial::of_tool(&request.tool, arguments, clock::now().unix_ms);
    let tools = listed.map(GuessedTools::of_shown);
    let around = Circumstances {
        tools: tools.as_ref().map(|tools| tools as _),
        dispatch_of_call: Some(dispatch_of_call),
        ..around
    };
    let report = trial(around, &loaded, &call).map_err(bad)?;
    // Rules such as `(default deny)` are not written anywhere.
    let written = report
        .rule
        .as_ref()
        .filter(|(rule, _)| rule.starts_with('/'));
    Ok(Tried {
        admitted: report.admitted,
        code: report.code.to_owned(),
        line: written.map(|(_, at)| at.line),
        rule: report.rule.map(|(rule, _)| rule),
        message: report.message,
        details: [report.questions, report.charges, report.effects].concat(),
    })
}
