//! The editor's page: the rows, the text beside them, and a call to try.

use super::{
    brief, drafts,
    editor::Surroundings,
    fields::State,
    list, row, sections,
    work::{ROWS, Work},
};
use crate::{
    Failure, Page, Section, Visit, servers,
    ui::{
        self, Confirm, Icon, Tone,
        field::{Field, Problems, hidden, problem},
        words,
    },
};
use daemon_config::policy_form::{Action, PolicyForm, PolicySection};
use maud::{Markup, html};
use proto::{
    admin::{
        control::{Delete, Put},
        editor::{PolicyUse, Tried},
    },
    doc::{Problem, Severity},
    policy::{Dialect, report::UNDETERMINED},
};

/// Most errors and warnings that are listed below the text, and most changed lines that are marked beside it.
const PROBLEMS_MAX: usize = 20;
const MARKS_MAX: usize = 500;

pub(super) fn action(visit: &Visit, state: &State) -> String {
    match state.is_new {
        true => visit.url("policies/new"),
        false => visit.url_with("policies/edit", &[("name", &state.name)]),
    }
}

/// The hidden fields that the editor and the review both have.
pub(super) fn carried(visit: &Visit, state: &State) -> Markup {
    html! {
        div #carried hidden {
            (visit.token())
            (hidden("new", if state.is_new { "true" } else { "" }))
            (hidden("version", &state.version.to_string()))
            (hidden("page", &state.page.to_string()))
            (hidden("q.shown", &state.search))
            (hidden("server.shown", &state.server))
            (hidden("unreached", &state.unreached))
        }
    }
}

fn form(visit: &Visit, work: &Work, around: &Surroundings, panes: Markup) -> Markup {
    let state = &work.state;
    let is_unsaved = match state.is_new {
        true => state.text != daemon_config::policy_form::EMPTY,
        false => state.text != around.saved_text(),
    };
    html! {
        form.stack #editor method="post" action=(action(visit, state)) data-auto="update" data-unsaved[is_unsaved || !work.is_whole()] {
            // The first button is the one that Enter presses.
            button.unseen #update name="do" value="update" tabindex="-1" aria-hidden="true" { "Apply" }
            (carried(visit, state))
            (bar(visit, work, around, is_unsaved))
            div.stack.tight #notices { (notices(visit, work, around)) }
            div.editor #panes { (panes) }
        }
    }
}

/// The editor of a protected server. It has no rows, since those show one policy alone, and the
/// server's page has the controls for all rules together.
pub(super) fn as_text(visit: &Visit, work: &Work, around: &Surroundings, in_force: Markup) -> Page {
    let name = &work.state.name;
    let panes = html! { div.stack { (text(work)) (trial(work, around)) } (in_force) };
    Page::new(
        Section::Policies,
        &format!("Policy of {name}"),
        form(visit, work, around, panes),
    )
    .about(html! { "Limits, conditions and further masks, in " (around.file()) "." })
    .back(servers::url(visit, name), name)
}

pub(super) fn show(visit: &Visit, work: &Work, around: &Surroundings) -> Page {
    let state = &work.state;
    let panes = html! {
        div.stack #sections {
            (sections::posture(work))
            (sections::all_tools(work))
            (tools(work))
            @for (section, typed) in PolicySection::OPTIONAL.into_iter().zip(&state.new_entries) { (sections::card(work, section, typed)) }
        }
        div.stack.beside { (text(work)) (trial(work, around)) }
    };
    let body = form(visit, work, around, panes);
    let title = if state.is_new {
        "New policy"
    } else {
        state.name.as_str()
    };
    let page = Page::new(Section::Policies, title, body).back(visit.url("policies"), "Policies");
    match &around.saved {
        Some(saved) => {
            page.about(about(visit, &saved.policy))
                .actions(actions(visit, &saved.policy, state))
        }
        None => {
            page.about(html! { "Choose what agents may do with each tool, or paste a policy." })
        }
    }
}

fn about(visit: &Visit, policy: &PolicyUse) -> Markup {
    html! {
        @if policy.grants_total == 0 { "No grant has it yet." }
        @else { "Used by " (list::names(visit, "grants", &policy.grants, policy.grants_total)) "." }
        @if policy.changed.is_some() { " Saved " (list::changed(policy)) "." }
    }
}

fn actions(visit: &Visit, policy: &PolicyUse, state: &State) -> Markup {
    let name = &*policy.name;
    let grant = visit.url_with("grants/new", &[("server", &state.server), ("policy", name)]);
    html! {
        @if policy.grants_total == 0 && visit.may::<Put>() { (ui::link_button(&grant, Icon::Key, "Create a grant")) }
        @if let Some(version) = policy.version {
            (ui::link_button(&visit.url_with("policies/history", &[("name", name)]), Icon::History, "History"))
            @if visit.may::<Delete>() && policy.grants_total == 0 {
                (Confirm {
                    id: "delete",
                    verb: "Delete",
                    question: &format!("Delete the policy {name}?"),
                    consequence: "No grant has it, so no call is affected.",
                    action: &visit.url("policies/delete"),
                    fields: html! { (visit.token()) (hidden("name", name)) (hidden("version", &version.to_string())) },
                })
            }
        }
    }
}

fn bar(visit: &Visit, work: &Work, around: &Surroundings, is_unsaved: bool) -> Markup {
    let state = &work.state;
    let mut problems = Problems::default();
    if let Some(why) = &around.name_problem {
        problems.add("name", why);
    }
    let none = state.server.is_empty().then_some(("", "Choose a server"));
    let servers = around.servers.iter().map(|server| (&**server, &**server));
    let servers: Vec<_> = none.into_iter().chain(servers).collect();
    let can_save = !around.is_from_file() && visit.may::<Put>();
    html! {
        div.row.bar #bar {
            @if state.is_new { div data-manual { (Field::new("name", "Name", &state.name).problems(&problems)) } }
            @else { (hidden("name", &state.name)) }
            @if visit.api.has_gateway() { (Field::new("server", "Tools of", &state.server).select(&servers)) }
            @else { (hidden("server", &state.server)) p.muted { "A policy only adds to what your baseline restricts." } }
            div.row.push #saving {
                span role="status" { @if is_unsaved { (ui::state(Tone::Warn, "Not saved")) } }
                @if is_unsaved && !state.is_new {
                    a.button.quiet #discard href=(visit.url_with("policies/edit", &[("name", &state.name), ("server", &state.server)])) { "Discard" }
                }
                button.button.no-script name="do" value="update" { (Icon::Refresh) "Apply" }
                button.button.primary #to-review name="do" value="review" {
                    @if can_save { "Review and save" } @else { "Review changes" }
                }
            }
        }
    }
}

fn notices(visit: &Visit, work: &Work, around: &Surroundings) -> Markup {
    let (state, form) = (&work.state, work.form.as_ref().ok());
    let saved = around.saved.as_ref().map(|saved| &saved.policy);
    let with_button = |sentence: Markup, value: &str, label: &str| {
        html! { div.row { p { (sentence) } button.button.small name="do" value=(value) { (label) } } }
    };
    html! {
        @if around.is_held_back { (ui::notice(Tone::Bad, html! { "Nothing is saved: correct what is marked first." })) }
        @if let Some((tone, sentence)) = &work.outcome { (ui::notice(*tone, ui::message(sentence))) }
        @if around.is_from_file() {
            (ui::notice(Tone::Plain, html! {
                "This policy is from the gateway's files, and cannot be saved here. Try changes, then copy the text into " (around.file()) "."
            }))
        } @else if !visit.may::<Put>() {
            (ui::notice(Tone::Plain, html! { "You can try changes here. Saving them needs the role admin." }))
        }
        @if let Some(saved) = saved {
            @if saved.version.unwrap_or(0) != state.version {
                (ui::notice(Tone::Warn, html! {
                    "This policy was changed " (list::changed(saved)) ". Your changes are kept, and the review compares the two."
                }))
            }
            @if !saved.why.is_empty() { (ui::notice(Tone::Bad, ui::message(&format!("Not active: {}", saved.why.join("\n"))))) }
        }
        @if !state.unreached.is_empty() {
            @let why = format!("Only the tools that the policy names are shown: {}", brief(&state.unreached, 400));
            (ui::notice(Tone::Warn, with_button(ui::message(&why), "retry", "Ask again")))
        }
        @if !work.baseline.is_open() && visit.api.has_gateway() {
            (ui::notice(Tone::Plain, html! { "The gateway's baseline applies in addition to this policy. It " (work.baseline.effect()) "." }))
        }
        @if let Some(form) = form {
            @if !form.is_native() {
                @let sentence = html! {
                    "This policy is in " (format_name(form)) ". Change it in the text, or convert it to use the rows. Converting drops its comments."
                };
                (ui::notice(Tone::Accent, with_button(sentence, "convert", "Convert to the native format")))
            }
            @for note in form.notes() { (ui::notice(Tone::Plain, ui::message(&note))) }
        }
    }
}

fn format_name(form: &PolicyForm) -> &'static str {
    match form.loaded().dialect {
        Dialect::Native => "the native format",
        Dialect::Intercept => "Intercept's format",
        Dialect::Catalogue => "the catalogue's format",
    }
}

fn tools(work: &Work) -> Markup {
    let (state, form) = (&work.state, work.form.as_ref().ok());
    let is_native = form.is_some_and(PolicyForm::is_native);
    let (first, end) = (state.page * ROWS, work.found.min((state.page + 1) * ROWS));
    html! {
        section.card.tools #tools aria-labelledby="tools-title" {
            header {
                h2.unseen #tools-title { "Tools" }
                div.search role="search" {
                    (Icon::Search)
                    input type="search" name="q" value=(state.search) aria-label="Search tools" autocomplete="off"
                        placeholder=(if work.tools.is_some() { "Search tools" } else { "Search, or name a tool" });
                    kbd.needs-script aria-hidden="true" { "/" }
                }
                @if is_native && work.tools.is_some() {
                    button.button.push name="do" value="draft" title="Gives each tool without a rule one that fits its risk" {
                        (Icon::Policy) "Draft from risk"
                    }
                }
                @if is_native && !state.server.is_empty() { (drafts::picker()) }
            }
            p.tally #tally {
                @if form.is_none() { "Correct the errors in the text to use these rows." }
                @else if let Some(tools) = &work.tools {
                    b { (words::counted(tools.len(), "tool")) }
                    @for (action, count) in Action::ALL.into_iter().zip(work.counts).filter(|(_, count)| *count > 0) {
                        span.state.(row::class(action)) { (words::count(count as u64)) " " (row::participle(action)) }
                    }
                    @if work.restricted > 0 { span #restricted { "A posture holds or denies " (words::count(work.restricted as u64)) " of them." } }
                } @else { "The tools that the policy names" }
            }
            (sections::rows(work, PolicySection::Tools, "A rule for each tool", html! {
                @if work.rows_of(PolicySection::Tools).next().is_none() && form.is_some() {
                    (ui::nothing(match (state.search.is_empty(), state.server.is_empty()) {
                        (false, _) => "No tool has this in its name, description or risk.",
                        (true, true) => "Choose a server to see its tools, or paste a policy into the text.",
                        (true, false) => "There are no tools to show.",
                    }))
                }
                (sections::default(work, PolicySection::Tools))
            }))
            @if work.found > ROWS {
                footer.pager #pager {
                    span { (words::count(first as u64 + 1)) "–" (words::count(end as u64)) " of " (words::count(work.found as u64)) }
                    span.push {}
                    @if first > 0 { button.button.small #previous name="do" value={ "page " (state.page - 1) } { (Icon::Back) "Previous" } }
                    @if end < work.found { button.button.small #next name="do" value={ "page " (state.page + 1) } { "Next" (Icon::Forward) } }
                }
            }
        }
    }
}

fn text(work: &Work) -> Markup {
    let problems: &[Problem] = match &work.form {
        Ok(form) => &form.loaded().remarks,
        Err(problems) => problems,
    };
    let mut problems: Vec<&Problem> = problems.iter().collect();
    problems.sort_by_key(|problem| problem.severity);
    let (listed, lines) = (
        &problems[..problems.len().min(PROBLEMS_MAX)],
        work.state.text.split('\n').count(),
    );
    let marks_changes = !work.state.is_new && work.new_lines.len() <= MARKS_MAX;
    let class = |line: usize| match listed
        .iter()
        .find(|problem| problem.at.line as usize == line)
    {
        Some(problem) => Some(tone(problem).class()),
        None => (work.line == Some(line) || marks_changes && work.new_lines.contains(&line))
            .then_some("changed"),
    };
    let beside = html! {
        @if let Ok(form) = &work.form { (ui::badge(Tone::Plain, form.loaded().dialect.name())) }
        @else { (ui::badge(Tone::Bad, "has errors")) }
        (ui::copy_button("text"))
    };
    let body = html! {
        div.source #source data-reveal=[work.line] {
            pre aria-hidden="true" {
                @for line in 1..=lines {
                    @if let Some(class) = class(line) { mark class=(class) { (line) } } @else { (line) }
                    "\n"
                }
            }
            // A parser drops one line break at the beginning of a text area.
            textarea #text name="text" rows=(lines + 1) wrap="off" spellcheck="false" autocapitalize="off" aria-label="Policy text"
                aria-invalid=[work.form.is_err().then_some("true")] aria-describedby="remarks" { "\n" (work.state.text) }
        }
        div #remarks aria-live="polite" {
            @if !listed.is_empty() {
                ul.remarks {
                    @for problem in listed {
                        li.(tone(problem).class()) {
                            a href="#text" data-line=(problem.at.line) { (tone(problem).icon()) "Line " (problem.at.line) }
                            span { (ui::message(&brief(&problem.message, 400))) }
                        }
                    }
                    @if problems.len() > listed.len() { li.muted { "And " (problems.len() - listed.len()) " more." } }
                }
            }
        }
    };
    ui::card("Text", beside, body)
}

fn tone(problem: &Problem) -> Tone {
    match problem.severity {
        Severity::Error => Tone::Bad,
        Severity::Warning => Tone::Warn,
        Severity::Note => Tone::Plain,
    }
}

fn trial(work: &Work, around: &Surroundings) -> Markup {
    let state = &work.state;
    let body = html! {
        div.pad.stack.tight {
            (Field::new("tool", "Tool", &state.tool).suggest("tool-names").placeholder("Its name"))
            datalist #tool-names { @for shown in work.rows_of(PolicySection::Tools) { option value=(shown.tool) {} } }
            div.field {
                label for="arguments" { "Arguments" }
                textarea #arguments name="arguments" rows=(state.arguments.lines().count().clamp(2, 8)) placeholder="{ \"amount\": 250 }"
                    spellcheck="false" aria-describedby="verdict" data-focus[around.shows_trial] { "\n" (state.arguments) }
            }
            div #verdict role="status" {
                @match &around.tried {
                    Some(tried) => { (verdict(tried)) p.hint { "The trial assumes a caller without earlier calls and without a sign-in, and asks no decision server." } }
                    None => { p.hint { "The policy above decides this call, even before you save. Nothing is sent to the server." } }
                }
            }
        }
    };
    let button =
        html! { button.button.small.no-script name="do" value="update" { (Icon::Play) "Try" } };
    ui::card("Try a call", button, body)
}

fn verdict(tried: &Result<Tried, Failure>) -> Markup {
    let tried = match tried {
        Ok(tried) => tried,
        Err(failure) => return problem("verdict-problem", &failure.message),
    };
    let (tone, word) = match (tried.admitted, &*tried.code) {
        (true, "admit") => (Tone::Good, "Allowed"),
        (true, _) => (Tone::Warn, "Allowed only by shadow mode"),
        (false, "approval") => (Tone::Warn, "Needs approval"),
        (false, UNDETERMINED) => (Tone::Plain, "Choose a server to see what is decided"),
        (false, _) => (Tone::Bad, "Denied"),
    };
    html! {
        div.notice.(tone.class()) { (tone.icon()) div {
            b { (word) }
            @if let Some(line) = tried.line { " by " a href="#text" data-line=(line) { "line " (line) } }
            @for sentence in tried.message.iter().chain(&tried.details) { p { (brief(sentence, 400)) } }
        } }
    }
}
