//! The difference before a policy is saved, a change that somebody else has made meanwhile, and the saving.

mod rows;

use super::{
    aside, diff,
    editor::{self, Surroundings},
    fields::State,
    history, list, page, tool_of,
};
use crate::{
    Page, Reply, Section, Visit, servers,
    ui::{
        self, Icon, Tone,
        field::{checkbox, hidden},
        words,
    },
};
use daemon_config::policy_form::merge;
use maud::{Markup, html};
use proto::{
    admin::{
        control::Put,
        policies::{ComparePolicy, Compared},
        sentences::problem_line,
    },
    doc::Severity,
    policy::{
        self,
        report::{PolicyChange, PolicyPart},
    },
};
use proto_ledger::control::{Kind, NAME_BYTES_MAX};

/// Most differences in meaning, and most warnings, that are listed.
const DIFFERENCES_MAX: usize = 200;
const WARNINGS_MAX: usize = 5;
const OPEN_POLICY: &str = "version: \"1\"\ndefault: allow\n";

/// Why a new policy cannot have this name.
pub(super) async fn name_problem(visit: &Visit, name: &str) -> Option<String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_.-".contains(c);
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.chars().all(is_plain) {
        return Some(format!(
            "A name is 1 to {NAME_BYTES_MAX} letters, digits, `_`, `.` or `-`."
        ));
    }
    let taken = editor::saved(visit, name).await.ok().flatten();
    taken.map(|_| "A policy has this name already: choose another.".to_owned())
}

/// Saves the text, or shows what that would change.
pub(super) async fn answer(
    visit: &Visit,
    mut state: State,
    mut around: Surroundings,
    saves: bool,
) -> Reply {
    let present = |around: &Surroundings| {
        around
            .saved
            .as_ref()
            .and_then(|s| s.policy.version)
            .unwrap_or(0)
    };
    let url = visit.url_with(
        "policies/edit",
        &[("name", &state.name), ("server", &state.server)],
    );
    let mut refused = None;
    if saves && state.version == present(&around) {
        let has_problem = (around.saved.iter()).any(|saved| !saved.policy.why.is_empty());
        if state.text == around.saved_text() && !has_problem {
            return visit.done(&url, "Nothing has changed.");
        }
        let put = Put {
            kind: Kind::Policy,
            name: state.name.clone(),
            if_version: Some(state.version),
            allow_shadow: state.allows_shadow,
        };
        let line_end = if around.has_returns { "\r\n" } else { "\n" };
        match visit
            .call_with(put, state.text.replace('\n', line_end))
            .await
        {
            Ok(written) if written.active => {
                return visit.done(&url, format!("The policy `{}` is saved.", state.name));
            }
            Ok(_) => {
                return visit.redirect(
                    &url,
                    Tone::Warn,
                    "The policy is saved, but not yet active on this node.",
                );
            }
            Err(failure) => refused = Some(failure),
        }
        if !state.is_new {
            around = editor::surroundings(visit, editor::saved(visit, &state.name).await?).await?;
        }
    }
    let mut overtaken = None;
    if state.version != present(&around) {
        overtaken = Some(catch_up(visit, &mut state, &around).await);
        (state.version, refused) = (present(&around), None);
    }

    let name = state.name.clone();
    let mut compared = visit
        .call_with(ComparePolicy { name }, state.text.clone())
        .await;
    if let Ok(compared) = &mut compared
        && around.saved.is_none()
    {
        let text = state.text.clone();
        let changes = aside(move || restrictions(&text)).await?;
        compared.changes = changes.iter().map(Into::into).collect();
        compared.differences = changes.iter().map(ToString::to_string).collect();
    }
    let (old, new) = (around.saved_text().to_owned(), state.text.clone());
    let is_same = old == new;
    let difference = aside(move || diff::show(&old, &new)).await?;
    let remarks = compared.iter().flat_map(|compared| &compared.remarks);
    let warnings =
        remarks.filter(|remark| matches!(problem_line(remark), Some((Severity::Warning, _))));
    let may_save = !around.is_from_file() && visit.may::<Put>();
    let needs_consent = may_save && matches!(&compared, Ok(compared) if compared.ends_enforcement);
    let body = html! {
        form.stack #review method="post" action=(page::action(visit, &state)) data-in-place data-unsaved[!is_same] {
            (page::carried(visit, &state))
            @for (name, value) in [("name", &state.name), ("server", &state.server), ("q", &state.search), ("tool", &state.tool), ("arguments", &state.arguments)] {
                (hidden(name, value))
            }
            @if let Some(failure) = &refused { (ui::notice(Tone::Bad, ui::message(&format!("Not saved: {failure}")))) }
            @if let Some(notice) = &overtaken { (notice) }
            @if needs_consent { (ui::notice(Tone::Warn, shadow_consent())) }
            div.row.bar {
                button.button name="do" value="update" { (Icon::Back) "Back to the editor" }
                span.push {}
                @if around.is_from_file() {
                    span.muted { "Copy the text into " (around.file()) "." }
                    (ui::copy_button("changed-text"))
                } @else if visit.may::<Put>() {
                    button.button.primary name="do" value="save" { (Icon::Check) "Save policy" }
                } @else {
                    span.muted { "Saving needs the role admin." }
                    (ui::copy_button("changed-text"))
                }
            }
            section.card #changes tabindex="-1" data-focus aria-labelledby="changes-title" {
                header { h2 #changes-title { "What changes" } }
                @match &compared {
                    Ok(compared) => { (meaning(visit, compared)) }
                    Err(failure) => { (failure.part()) }
                }
            }
            @for warning in warnings.take(WARNINGS_MAX) { (ui::notice(Tone::Warn, ui::message(warning))) }
            @if !is_same { details.more { summary { "Show the change in the policy's text" } div.card { (difference) } } }
            textarea #changed-text name="text" rows="16" readonly hidden[may_save] aria-label="The changed text" { "\n" (state.text) }
        }
    };
    let is_refused = saves && (refused.is_some() || overtaken.is_some());
    let page = Page::new(Section::Policies, &format!("Review {}", state.name), body);
    let page = page.about(html! { "Nothing is saved yet." });
    let page = if visit.api.has_gateway() {
        page.back(visit.url("policies"), "Policies")
    } else {
        page.back(servers::url(visit, &state.name), &state.name)
    };
    Ok(page.refused_if(is_refused).into())
}

/// The box that a form needs to store a policy in shadow mode on purpose.
pub(super) fn shadow_consent() -> Markup {
    let label = "Stop enforcing this policy: in shadow mode, the calls that it denies will run.";
    checkbox("allow_shadow", label, false)
}

/// What a new policy does, as its differences from one that allows every call.
fn restrictions(text: &str) -> Vec<policy::report::Change> {
    let (Ok(open), Ok(new)) = (policy::load(OPEN_POLICY), policy::load(text)) else {
        return Vec::new();
    };
    policy::report::compare(&open, &new)
}

/// Brings somebody else's change into the text where the two do not touch, and says what has happened.
async fn catch_up(visit: &Visit, state: &mut State, around: &Surroundings) -> Markup {
    let Some(saved) = &around.saved else {
        return ui::notice(
            Tone::Warn,
            html! { "Somebody has deleted this policy meanwhile. Saving creates it again." },
        );
    };
    let base = history::text(visit, &state.name, state.version).await;
    let (theirs, ours) = (saved.document.clone(), state.text.clone());
    let merged = aside(move || merge(&base?, &theirs, &ours));
    let outcome = match merged.await.ok().flatten() {
        Some(merged) => {
            state.text = merged;
            "Your text has that change too now. Below is what yours adds to it."
        }
        None if !visit.api.has_gateway() => {
            "Below is what saving would do to that version, of which no copy is kept."
        }
        None => {
            "The two changes cannot be joined. Below is what saving would do to that version, which stays in the history."
        }
    };
    ui::notice(
        Tone::Warn,
        html! {
            b { "This policy was changed while you were editing" } ", " (list::changed(&saved.policy)) ". " (outcome)
        },
    )
}

fn change_row(change: &PolicyChange) -> Markup {
    let limited = tool_of(&change.name).filter(|_| change.part == PolicyPart::Limit);
    let subject = match &limited {
        Some(tool) => tool.clone(),
        None if change.part == PolicyPart::Tool => change.name.clone(),
        None => change.subject(),
    };
    html! {
        code { (ui::text(&subject)) } " " span {
            @if change.allows_more { (ui::badge(Tone::Warn, "allows more")) " " }
            @if limited.is_some() { span.badge.accent { "limit" } " " }
            (ui::message(&change.what))
        }
    }
}

/// What would be decided otherwise, and for whom.
pub(super) fn meaning(visit: &Visit, compared: &Compared) -> Markup {
    let differences = &compared.differences;
    html! {
        @if differences.is_empty() {
            (ui::nothing(match compared.old_revision {
                Some(_) => "Every call is decided as before.",
                None => "This is a new policy.",
            }))
        } @else {
            @if compared.old_revision.is_none() { p.pad.muted { "This is a new policy. It differs in these points from one that allows every call." } }
            ul.differences {
                @for change in rows::joined(compared.changes.iter().take(DIFFERENCES_MAX)) { li { (change_row(&change)) } }
                @for difference in differences.iter().take(DIFFERENCES_MAX).skip(compared.changes.len()) {
                    li { span { (ui::message(difference)) } }
                }
                @if differences.len() > DIFFERENCES_MAX { li.muted { "And " (differences.len() - DIFFERENCES_MAX) " more." } }
            }
        }
        p.affected {
            (Icon::Key)
            @if compared.grants_total == 0 { span { "No grant has this policy yet." } }
            @else { span {
                b { (words::counted(compared.grants_total, if visit.api.has_gateway() { "grant" } else { "client" })) " affected: " }
                (list::names(visit, "grants", &compared.grants, compared.grants_total))
            } }
        }
    }
}
