//! The approvals of all wraps as one list.

use super::{Entry, Wraps, refusal};
use crate::protect::wraps::directory;
use anyhow::{Context as _, bail, ensure};
use daemon_api::local::ExceptionScope;
use http::StatusCode;
use proto::{
    admin::{
        approvals::{AnswerApproval, Approval, Approvals, GetApprovals},
        sentences::is_of_baseline_posture,
    },
    policy::{
        Dispatch, KnownTools as _, NamedTool,
        outlook::{ExceptedCall, Exemption, RuleChange},
    },
    scan::Object,
    tool_risk::GuessedTools,
};
use proto_ledger::approval::ApprovalId;
use std::path::{Path, PathBuf};

/// The pages know a server and its policy by the title of their entry.
fn named(wraps: &Wraps, directory: &Path, mut approval: Approval) -> Approval {
    if let Some(entry) = wraps.entry_in(directory) {
        approval.server.clone_from(&entry.title);
        approval.policy.clone_from(&entry.title);
    }
    approval
}

pub(super) fn list(wraps: &Wraps, request: GetApprovals) -> anyhow::Result<Approvals> {
    let mut all = Vec::new();
    let mut open = 0;
    let mut failure = None;
    for path in directory::all() {
        match directory::list(&path, request.closed).with_context(|| path.display().to_string()) {
            Ok(listed) => {
                open += listed.open;
                all.extend(
                    listed
                        .approvals
                        .into_iter()
                        .map(|approval| named(wraps, &path, approval)),
                );
            }
            Err(error) => failure = Some(error),
        }
    }
    // One damaged file must neither hide the calls of other servers, nor pass for an empty list.
    if let Some(error) = failure.filter(|_| all.is_empty()) {
        return Err(error);
    }
    all.sort_by(|one, other| one.asked.cmp(&other.asked));
    if request.closed {
        all.reverse();
    }
    let total = u32::try_from(all.len())?;
    let page = all.into_iter().skip(request.skip as usize);
    Ok(Approvals {
        approvals: page
            .take(request.limit.unwrap_or(u32::MAX) as usize)
            .collect(),
        total,
        open,
    })
}

fn find(id: &str) -> anyhow::Result<(PathBuf, ApprovalId, Approval)> {
    let found = id.parse().ok().and_then(|id| {
        let mut directories = directory::all().into_iter();
        directories.find_map(|path| {
            directory::get(&path, id)
                .ok()
                .map(|approval| (path, id, approval))
        })
    });
    found.ok_or_else(|| {
        refusal((
            StatusCode::NOT_FOUND,
            "There is no such approval.".to_owned(),
        ))
    })
}

pub(super) fn get(wraps: &Wraps, id: &str) -> anyhow::Result<Approval> {
    let (path, _, approval) = find(id)?;
    Ok(named(wraps, &path, approval))
}

pub(super) fn answer(wraps: &Wraps, request: &AnswerApproval) -> anyhow::Result<Approval> {
    let (path, id, asked) = find(&request.id)?;
    ensure!(
        !(request.yes && asked.is_excerpt && asked.state == "open"),
        "its arguments cannot be read whole, so it cannot be approved: they come back when the agent repeats its call"
    );
    let answered = directory::answer(&path, id, request.yes, &request.note)?;
    Ok(named(wraps, &path, answered))
}

pub(super) fn except(wraps: &Wraps, id: &str, scope: ExceptionScope) -> anyhow::Result<()> {
    let (path, id, approval) = find(id)?;
    let is_of_posture = is_of_baseline_posture(&approval);
    let entry = wraps.entry_in(&path).filter(|_| is_of_posture);
    let entry = entry.context("only the baseline's posture has exceptions")?;
    let server = &entry.server;
    let label = directory::label(&path, id)?;
    let mut setups = server.setups.iter();
    let setup = setups.find(|own| label.starts_with(&server.name_with(own))).context(
        "it is not certain which entry has started this server: start its client in its project",
    )?;
    let exemptions = match scope {
        ExceptionScope::Call => {
            let arguments = approval.arguments.as_deref().unwrap_or_default();
            let call = ExceptedCall::of(&approval.tool, &proto::held::without_extras(arguments));
            vec![Exemption::Call(call.context(
                "its arguments are too long to be kept, or have a secret",
            )?)]
        }
        ExceptionScope::Tool | ExceptionScope::AnyCode => called_tools(entry, &approval)?
            .into_iter()
            .map(Exemption::Tool)
            .collect(),
    };
    for exemption in exemptions {
        server.rules_with(setup)?.change(
            &RuleChange::Except(exemption),
            scope == ExceptionScope::AnyCode,
        )?;
    }
    Ok(())
}

pub(super) fn frees_any_code(wraps: &Wraps, id: &str) -> anyhow::Result<bool> {
    let approval = get(wraps, id)?;
    let entry = wraps.entry(&approval.server)?;
    let called = called_tools(entry, &approval)?;
    let server = &entry.server;
    let listed = server.tools().unwrap_or_default();
    let tools = server.outlook_under(server.restrictions()?, &listed)?.tools;
    Ok(tools
        .iter()
        .any(|tool| tool.runs_any_code && called.contains(&tool.name)))
}

/// The exception for a tool that calls others covers none of those, so such a call needs two.
fn called_tools(entry: &Entry, approval: &Approval) -> anyhow::Result<Vec<String>> {
    let tools = GuessedTools::of_shown(&entry.server.tools().unwrap_or_default());
    let arguments = approval.arguments.as_deref().map(str::as_bytes);
    let arguments = arguments.filter(|json| Object::read(json).is_some());
    let mut called = vec![approval.tool.clone()];
    if let Dispatch::By {
        name_key, is_sure, ..
    } = tools.dispatch(&approval.tool, arguments)
    {
        match NamedTool::under(&name_key, arguments) {
            NamedTool::Name(name) if is_sure || tools.is_listed(&name) => {
                called.insert(0, name.into())
            }
            NamedTool::Missing | NamedTool::Unclear if is_sure => {
                bail!(
                    "it is not clear which tool it calls: name that in `tollgate protect --allow`"
                )
            }
            _ => {}
        }
    }
    Ok(called)
}
