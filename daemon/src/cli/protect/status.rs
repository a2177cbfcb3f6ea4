//! The texts of `tollgate status` and `tollgate tools` for protected servers.

use crate::cli::table::{plain, table};
use daemon_laptop::protect::{Guarded, ServerRow, State, described, overview::Protection, shown};
use proto::{policy::outlook::ServerOutlook, printable};

pub(in crate::cli) fn protection_text(status: &Protection) -> String {
    let clients = status.coverage.clients.iter();
    let lines = clients.flat_map(|own| own.lines());
    let clients: String = lines.map(|line| plain(&line) + "\n").collect();
    let mut parts = vec![clients, protected_text(status), unprotected_text(status)];
    parts.retain(|part| !part.is_empty());
    if !status.exceptions.is_empty() {
        parts.push(exceptions_text(status));
    } else if status.is_fine() {
        parts.push("There are no exceptions.\n".to_owned());
    }
    parts.extend(status.coverage.warnings.iter().map(|own| plain(own) + "\n"));
    let outdated = status.coverage.outdated.iter();
    parts.extend(outdated.map(|own| format!("warning: {}\n", plain(own))));
    let problems = status.problems.iter();
    parts.extend(problems.map(|why| format!("ERROR: {}\n", printable::lines(why))));
    parts.join("\n")
}

fn protected_text(status: &Protection) -> String {
    let all: Vec<_> = status
        .coverage
        .protected
        .iter()
        .chain(&status.coverage.hooked)
        .collect();
    if all.is_empty() {
        let is_hooked = status
            .coverage
            .clients
            .iter()
            .any(|own| own.guarded == Guarded::All);
        return if is_hooked {
            ""
        } else {
            "No server is protected.\n"
        }
        .to_owned();
    }
    let rows = all.iter().map(|row| {
        let note = if row.state == State::Hooked {
            " (by the hook)"
        } else {
            ""
        };
        let project = row.project.as_deref().map_or("all".to_owned(), shown);
        [
            row.title() + note,
            row.client.to_owned(),
            project,
            shown(&row.file),
        ]
    });
    let posture = status
        .posture
        .map(|own| format!(", with the posture `{own}`"));
    format!(
        "Protected{}:\n{}",
        posture.unwrap_or_default(),
        table(&["SERVER", "CLIENT", "PROJECT", "FILE"], &[], rows)
    )
}

fn unprotected_text(status: &Protection) -> String {
    let rows = status.coverage.unprotected.iter();
    let lines: String = rows
        .map(|row| plain(&unprotected_line(row)) + "\n")
        .collect();
    lines + status.coverage.unseen + "\n"
}

pub(super) fn unprotected_line(row: &ServerRow) -> String {
    let place = shown(row.project.as_ref().unwrap_or(&row.file));
    let why = row.why.as_deref().unwrap_or_default();
    format!(
        "Not protected: {} ({}, {place}): {why}",
        row.title(),
        row.client
    )
}

fn exceptions_text(status: &Protection) -> String {
    let rows = status.exceptions.iter().map(|own| {
        let exception = &own.exception;
        let everywhere = exception
            .client
            .as_ref()
            .map(|_| "in every project".to_owned());
        [
            own.server.clone(),
            exception.what.to_string(),
            exception.state.as_str().to_owned(),
            exception.clients.join(", "),
            exception.project.clone().or(everywhere).unwrap_or_default(),
        ]
    });
    let heading = ["SERVER", "EXCEPTION", "STATE", "CLIENT", "PROJECT"];
    format!(
        "Exceptions (`tollgate protect --revoke SERVER/TOOL` removes one in all folders):\n{}",
        table(&heading, &[], rows)
    )
}

/// What will happen to each tool of a server.
pub(in crate::cli) fn outlook_text(outlook: &ServerOutlook) -> String {
    let rows = outlook.tools.iter().map(|tool| {
        let mut why = vec![tool.reason.clone()];
        why.extend(
            tool.excepted_calls
                .iter()
                .map(|call| format!("{call} passes")),
        );
        if tool.varies && tool.excepted_calls.is_empty() {
            why.push("a single call may fare differently".to_owned());
        }
        [
            tool.name.clone(),
            tool.outcome.as_str().to_owned(),
            why.join("; "),
        ]
    });
    let mut text = table(&["TOOL", "OUTCOME", "BECAUSE"], &[], rows);
    text += &format!("\nIts rules are in {}.\n", plain(&outlook.files.join(", ")));
    for target in &outlook.targets {
        let which = plain(&described(target));
        text += &if outlook.target.as_ref() == Some(target) {
            format!("This is for {which}.\n")
        } else {
            format!("The dashboard also shows it for {which}.\n")
        };
    }
    text
}
