//! The row of one tool, resource or prompt in the editor, or of `all_tools`. `fields` reads what it sends.

use super::{
    brief,
    fields::{key, source},
    settings,
    work::{ShownRow, Work},
};
use crate::ui::{
    self, Icon, Tone,
    field::{hidden, problem},
};
use daemon_config::policy_form::{
    Action, Argument, Condition, Effect, Field, Kind, Limit, PolicySection, Rule,
};
use maud::{Markup, html};
use proto::admin::servers::{Risk, Tool};

const WINDOWS: [(&str, &str); 10] = [
    ("second", "in each fixed second"),
    ("minute", "in each fixed minute"),
    ("hour", "an hour"),
    ("day", "a day"),
    ("week", "a week"),
    ("month", "a month"),
    ("rolling second", "in any second"),
    ("rolling minute", "in any minute"),
    ("rolling hour", "in any hour"),
    ("rolling day", "in any 24 hours"),
];
const SCOPES: [(&str, &str); 5] = [
    ("grant", "for each grant"),
    ("caller", "for each caller, on all servers"),
    ("session", "for each session"),
    ("server", "for the server"),
    ("all", "for the gateway"),
];
const WAITS: [(&str, &str); 4] = [
    ("", "then deny"),
    ("5s", "wait up to 5 s"),
    ("15s", "wait up to 15 s"),
    ("50s", "wait up to 50 s"),
];
const EFFECTS: [(&str, &str); 3] = [
    ("require", "Allow only if"),
    ("deny_if", "Deny if"),
    ("approve", "Ask first if"),
];
const OPERATORS: [(&str, &str); 14] = [
    ("eq", "is"),
    ("neq", "is not"),
    ("in", "is one of"),
    ("not_in", "is none of"),
    ("lt", "is less than"),
    ("lte", "is at most"),
    ("gt", "is more than"),
    ("gte", "is at least"),
    ("like", "is like"),
    ("not_like", "is not like"),
    ("contains", "contains"),
    ("regex", "matches"),
    ("within", "is within"),
    ("exists", "is given"),
];

pub(super) fn class(action: Action) -> &'static str {
    match action {
        Action::Allow => "good",
        Action::Limit => "accent",
        Action::Approve => "warn",
        Action::Deny => "bad",
        Action::Hide => "plain",
    }
}

pub(super) fn participle(action: Action) -> &'static str {
    match action {
        Action::Allow => "allowed",
        Action::Limit => "limited",
        Action::Approve => "with approval",
        Action::Deny => "denied",
        Action::Hide => "hidden",
    }
}

struct View<'a> {
    work: &'a Work,
    shown: &'a ShownRow,
    key: String,
    /// The tool's name in labels.
    name: String,
    arguments: Vec<Argument>,
}

pub(super) fn show(work: &Work, shown: &ShownRow) -> Markup {
    let section = shown.section;
    let is_for_all = section == PolicySection::AllTools;
    let view = View {
        key: key(section, &shown.tool),
        name: ui::text(if is_for_all { "All tools" } else { &shown.tool }).into_owned(),
        arguments: work.arguments(section, &shown.tool),
        work,
        shown,
    };
    let (row, key, tool) = (&shown.row, &view.key, work.tool(section, &shown.tool));
    let form = work.form.as_ref();
    // A click on a checked radio button sends nothing, so an inherited action is not checked.
    let is_inherited = !shown.was.is_pending
        && form.is_ok_and(|form| !form.in_section(section).has_own_entry(&shown.tool));
    html! {
        div.tool id=(key) role="group" aria-label=(view.name) {
            div {
                h3 { (view.name) }
                (view.about(tool))
            }
            // `all_tools` allows nothing by itself, so an action would mislead.
            @if is_for_all { (hidden(key, row.action.name())) } @else {
                div.segments role="radiogroup" aria-label={ "Action for " (view.name) } {
                    @for action in Action::ALL.into_iter().filter(|action| *action != Action::Hide || section == PolicySection::Tools) {
                        label.(class(action)).inherited[is_inherited && action == row.action] {
                            input type="radio" name=(key) value=(action.name()) checked[!is_inherited && action == row.action]; (action.name())
                        }
                    }
                }
                @if is_inherited { (hidden(&format!("{key}.inherited"), row.action.name())) }
            }
            (hidden(&format!("{key}.was"), &shown.was.value(&shown.tool)))
            div.parts {
                @for (at, limit) in row.limits.iter().enumerate() { (view.limit(at, limit)) }
                @for (at, rule) in row.rules.iter().enumerate() { (view.rule(at, rule)) }
                (settings::fields(shown, key, &view.name))
                @for note in &shown.standing.notes { p.hint { (Icon::Info) " " (ui::text(note)) } }
                @if let Some(why) = view.refusal(Field::Row) { (problem(&format!("{key}-problem"), why)) }
            }
            (view.foot(tool, is_inherited))
        }
    }
}

impl View<'_> {
    fn refusal(&self, field: Field) -> Option<&str> {
        let refusal = self.shown.refusal.as_ref()?;
        (refusal.field == field).then_some(&*refusal.message)
    }

    fn button(&self, value: &str, label: &str, content: Markup) -> Markup {
        html! { button.link name={ (self.key) ".do" } value=(value) aria-label={ (label) " " (self.name) } { (content) } }
    }

    fn about(&self, tool: Option<&Tool>) -> Markup {
        html! {
            @if let Some(tool) = tool {
                @if !tool.description.trim().is_empty() { (ui::description(tool, &brief(&tool.description, 200))) }
            } @else if self.shown.section == PolicySection::AllTools {
                p.muted { "These rules add to those of every tool. Masks and the size limit also apply to resources and prompts." }
            } @else if self.shown.tool.contains('*') {
                p.muted { "This name is a pattern. Its rules apply to all " (self.shown.section.key()) " whose names match it." }
            } @else if self.work.tools.is_some() && self.shown.section == PolicySection::Tools {
                p { (ui::badge(Tone::Warn, "not on this server")) " " span.muted { "Check the spelling: these rules apply to none of the server's tools." } }
            }
        }
    }

    /// The risk, and the buttons of the row.
    fn foot(&self, tool: Option<&Tool>, is_inherited: bool) -> Markup {
        let (row, is_pending) = (&self.shown.row, self.shown.was.is_pending);
        let section = self.shown.section;
        let is_for_all = section == PolicySection::AllTools;
        let is_open = !matches!(row.action, Action::Deny | Action::Hide);
        let conditions: usize = row.rules.iter().map(|rule| rule.conditions.len()).sum();
        html! {
            div.foot {
                @if let Some(tool) = tool {
                    @let tone = match tool.risk { Risk::Low => Tone::Good, Risk::Medium => Tone::Warn, Risk::High | Risk::Critical => Tone::Bad };
                    p.risk {
                        span.badge.(tone.class()) { (tool.risk.as_str()) " risk" }
                        span { b { (brief(&tool.class, 20)) } " · " (brief(&tool.reason, 120)) }
                    }
                }
                div.buttons {
                    @if is_inherited { span.muted { (participle(row.action)) @if self.shown.standing.line.is_none() { " by default" } @else { " by a pattern" } } }
                    @if is_pending { (self.button("undo", "Undo the change of", html! { "Undo" })) }
                    @if self.refusal(Field::Row).is_some() { (self.button("apply", "Apply the row of", html! { "Apply" })) }
                    @if is_open && tool.is_none() && self.arguments.is_empty() {
                        input name={ (self.key) ".argument" } placeholder="Argument" data-manual autocomplete="off"
                            aria-label={ "Argument for a condition of " (self.name) };
                        (self.button("apply", "Add condition to", html! { "Add condition" }))
                    } @else if is_open {
                        (self.picker(&format!("{}-{conditions}", self.key), "add", "Add condition"))
                    }
                    @if is_open { (settings::picker(self.shown, &self.key)) }
                    @if is_for_all || matches!(row.action, Action::Limit | Action::Approve) { (self.button("limit", "Add limit to", html! { "Add limit" })) }
                    @if self.shown.standing.named && !is_for_all { (self.button("forget", "Remove rules of", html! { "Remove rules" })) }
                    @if section == PolicySection::Tools { (self.button("try", "Try", html! { "Try" })) }
                }
            }
        }
    }

    /// The arguments as buttons. Another id closes it.
    fn picker(&self, id: &str, verb: &str, label: &str) -> Markup {
        html! {
            @if !self.arguments.is_empty() {
                details.picker id=(id) name="picker" {
                    summary.link { (label) }
                    div {
                        @for argument in &self.arguments {
                            button name={ (self.key) ".do" } value={ (verb) " " (argument.path) } {
                                (ui::text(short(&argument.path))) " " i { (kind_name(argument.kind)) }
                            }
                        }
                    }
                }
            }
        }
    }

    fn limit(&self, at: usize, limit: &Limit) -> Markup {
        let (name, why) = (
            format!("{}.l{at}", self.key),
            self.refusal(Field::Limit(at)),
        );
        let numbers = self
            .arguments
            .iter()
            .filter(|argument| argument.kind == Kind::Number && !argument.path.contains('*'));
        let labels: Vec<_> = numbers
            .map(|argument| {
                (
                    &*argument.path,
                    format!("of {}", ui::text(short(&argument.path))),
                )
            })
            .collect();
        let amounts: Vec<_> = [("", "calls")]
            .into_iter()
            .chain(labels.iter().map(|(path, label)| (*path, &**label)))
            .collect();
        let amount = format!("{name}.amount");
        let note = format!("{name}-problem");
        html! {
            div.part id=(name) {
                div.line {
                    (hidden(&name, &index(limit.index)))
                    span.lead { "At most" }
                    input.max name={ (name) ".max" } value=(limit.max) inputmode="decimal" autocomplete="off"
                        aria-label={ @if limit.amount.is_empty() { "Most calls of " } @else { "Budget of " } (self.name) } aria-invalid=[why.map(|_| "true")] aria-describedby=[why.map(|_| &note)];
                    @if self.arguments.is_empty() {
                        input.max name=(amount) value=(limit.amount) placeholder="calls" autocomplete="off" aria-label="Argument whose amount is counted";
                    } @else if labels.is_empty() && limit.amount.is_empty() {
                        span { "calls" }
                    } @else {
                        (select(&amount, "What is counted", &amounts, &limit.amount))
                    }
                    (select(&format!("{name}.window"), "Window", &WINDOWS, &limit.window))
                    (select(&format!("{name}.scope"), "Counted", &SCOPES, &limit.scope))
                    (select(&format!("{name}.wait"), "When it is reached", &WAITS, &limit.wait))
                    (self.button(&format!("unlimit {at}"), "Remove this limit of", html! { (Icon::Close) }))
                }
                @if let Some(why) = why { (problem(&note, why)) }
            }
        }
    }

    fn rule(&self, at: usize, rule: &Rule) -> Markup {
        let name = format!("{}.r{at}", self.key);
        let effect = format!("{name}.effect");
        let has_marks = !rule.after.trim().is_empty();
        let reader = if rule.effect == Effect::Approve {
            "Message for the approver"
        } else {
            "Message for the agent"
        };
        html! {
            div.part id=(name) {
                (hidden(&name, &source(rule)))
                @for (index, condition) in rule.conditions.iter().enumerate() {
                    @let lead = html! {
                        @if index == 0 { (select(&effect, "Effect", &EFFECTS, rule.effect.key())) } @else { span.lead { "and" } }
                    };
                    (self.condition((at, index), lead, rule.effect, condition))
                }
                div.line.more id={ (name) "-more" } {
                    @if rule.conditions.is_empty() {
                        (hidden(&effect, rule.effect.key()))
                        span { (match rule.effect {
                            Effect::Require => "Requires nothing.",
                            Effect::Deny if has_marks => "Denied",
                            Effect::Approve if has_marks => "Waits for approval",
                            Effect::Deny => "Every call is denied.",
                            Effect::Approve => "Every call waits for approval.",
                        }) }
                    } @else {
                        (self.picker(&format!("{name}-{}", rule.conditions.len()), &format!("and {at}"), "and…"))
                    }
                    label.after id={ (name) "-after" } {
                        span.unseen[!has_marks] { "while the caller is marked" }
                        input.message name={ (name) ".after" } value=(rule.after) placeholder="Mark (optional)" autocomplete="off" autocapitalize="off";
                    }
                    @if rule.effect == Effect::Approve {
                        label.after id={ (name) "-by" } {
                            span.unseen[rule.by.is_empty()] { "approved by" }
                            input.message name={ (name) ".by" } value=(rule.by) placeholder="Any approver" autocomplete="off" autocapitalize="off";
                        }
                    }
                    input.message name={ (name) ".message" } value=(rule.message) placeholder=(reader) aria-label=(reader) autocomplete="off";
                    @if rule.conditions.is_empty() && (has_marks || self.shown.section == PolicySection::AllTools) {
                        (self.button(&format!("unrule {at}"), "Remove this rule of", html! { (Icon::Close) }))
                    }
                }
            }
        }
    }

    fn condition(
        &self,
        (rule, at): (usize, usize),
        lead: Markup,
        effect: Effect,
        condition: &Condition,
    ) -> Markup {
        let (name, path) = (format!("{}.r{rule}.{at}", self.key), short(&condition.path));
        let (value, note, list) = (
            format!("{name}.value"),
            format!("{name}-problem"),
            format!("{name}-choices"),
        );
        let argument = self.arguments.iter().find(|one| one.path == condition.path);
        let (kind, choices) =
            argument.map_or((Kind::Unknown, &[][..]), |one| (one.kind, &one.choices[..]));
        let mut operators = OPERATORS.to_vec();
        operators.retain(|(op, _)| *op == condition.op || kind.operators(effect).contains(op));
        let why = self.refusal(Field::Condition(rule, at));
        // A field that is still empty is unfinished, not wrong.
        let is_empty = condition.value.trim().is_empty();
        let label = format!("Value for {path}");
        html! {
            div.line.condition id=(name) {
                (hidden(&name, &index(condition.index)))
                (hidden(&format!("{name}.path"), &condition.path))
                (lead)
                code title=(ui::text(&condition.path)) { (ui::text(path)) }
                (select(&format!("{name}.op"), &format!("Test of {path}"), &operators, &condition.op))
                @if condition.op == "exists" { (select(&value, &label, &[("true", "yes"), ("false", "no")], &condition.value)) }
                @else if kind == Kind::Boolean { (select(&value, &label, &[("true", "true"), ("false", "false")], &condition.value)) }
                @else {
                    input.value name=(value) value=(condition.value) placeholder=(example(&condition.op)) aria-label=(ui::text(&label))
                        autocomplete="off" spellcheck="false" list=[choices.first().map(|_| &list)] data-focus[why.is_some()]
                        aria-invalid=[why.filter(|_| !is_empty).map(|_| "true")] aria-describedby=[why.map(|_| &note)];
                    @if !choices.is_empty() { datalist id=(list) { @for choice in choices { option value=(choice) {} } } }
                }
                (self.button(&format!("drop {rule} {at}"), "Remove this condition of", html! { (Icon::Close) }))
            }
            @match why {
                Some(_) if is_empty => { p.hint id=(note) { "Enter a value to add this condition to the policy." } }
                Some(why) => { (problem(&note, why)) }
                None => {}
            }
        }
    }
}

/// A choice that also has the document's own value, whatever that is.
fn select(name: &str, label: &str, options: &[(&str, &str)], chosen: &str) -> Markup {
    html! {
        select name=(name) aria-label=(ui::text(label)) {
            @if options.iter().all(|(value, _)| *value != chosen) { option value=(chosen) selected { (ui::text(chosen)) } }
            @for (value, label) in options { option value=(value) selected[*value == chosen] { (label) } }
        }
    }
}

fn index(index: Option<usize>) -> String {
    index.map(|at| at.to_string()).unwrap_or_default()
}

fn short(path: &str) -> &str {
    path.strip_prefix("args.").unwrap_or(path)
}

fn kind_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Text => "text",
        Kind::File => "path",
        Kind::Number => "number",
        Kind::Boolean => "boolean",
        Kind::List => "list",
        Kind::Object => "object",
        Kind::Unknown => "any",
    }
}

fn example(op: &str) -> &'static str {
    match op {
        "in" | "not_in" => "one, another",
        "lt" | "lte" | "gt" | "gte" => "a number",
        "eq" | "neq" => "a value, or { claim: sub }",
        "like" | "not_like" => "*@example.com",
        "regex" => "^a pattern$",
        "within" => "/a/directory",
        _ => "a value",
    }
}
