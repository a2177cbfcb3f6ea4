//! Writes what a form has changed into its text, and finds the rows to show.

use super::{
    diff,
    fields::{Sent, SentRow, State, Was},
};
use crate::{
    console::ui::{Tone, list::Listing, words},
    policy_form::{
        Action, Argument, Condition, Effect, Field, Kind, Limit, PolicyForm, Refusal, Row, Rule,
        Standing, arguments,
    },
};
use proto::{admin::servers::Tool, doc::Problem};
use serde_json::{Value, json};
use std::collections::{BTreeSet, HashSet};
use std::{cell::LazyCell, ops::Deref};

/// Rows of a page.
pub(super) const ROWS: usize = 25;
/// Longest name that gets a row, bytes: twice what MCP allows.
const NAME_BYTES_MAX: usize = 256;

/// The editor after a request.
pub(super) struct Work {
    pub state: State,
    pub form: Result<PolicyForm, Vec<Problem>>,
    /// None: they are unknown.
    pub tools: Option<Vec<Tool>>,
    pub rows: Vec<ShownRow>,
    /// How many rows the search finds.
    pub found: usize,
    /// How many of the server's tools have each action.
    pub counts: [usize; Action::ALL.len()],
    /// The lines that differ from the saved text, and the one that this request is about.
    pub new_lines: BTreeSet<usize>,
    pub line: Option<usize>,
    /// What became of a button that is about the whole policy.
    pub outcome: Option<(Tone, String)>,
}

pub(super) struct ShownRow {
    pub tool: String,
    pub row: Row,
    pub was: Was,
    pub standing: Standing,
    pub refusal: Option<Refusal>,
}

impl Work {
    /// `saved` is the present text, and `draft` the one that a button has asked for.
    pub(super) fn new(
        sent: Sent,
        tools: Option<Vec<Tool>>,
        saved: &str,
        draft: Option<&str>,
    ) -> Self {
        let before = sent.state.text.clone();
        let mut work = Self {
            form: PolicyForm::read(&before),
            state: sent.state,
            tools,
            rows: Vec::new(),
            found: 0,
            counts: Default::default(),
            new_lines: BTreeSet::new(),
            line: None,
            outcome: None,
        };
        // Whether the text was changed too is asked first: one row's edit can show in another's, through a pattern.
        let stale: Vec<bool> = sent.rows.iter().map(|row| work.is_stale(row)).collect();
        let saved_form = LazyCell::new(|| PolicyForm::read(saved).ok());
        let rows = sent.rows.into_iter().zip(stale);
        let typed = rows
            .filter_map(|(row, is_stale)| work.apply(row, is_stale, &saved_form))
            .collect();
        work.apply_to_all(&sent.button, sent.allows_others, draft);
        work.list(typed);
        if let Ok(form) = &work.form {
            work.state.text = form.text().to_owned();
        }
        work.new_lines = diff::new_lines(saved, &work.state.text);
        work.line = diff::new_lines(&before, &work.state.text).first().copied();
        work
    }

    pub(super) fn tool(&self, name: &str) -> Option<&Tool> {
        self.tools.as_ref()?.iter().find(|tool| tool.name == name)
    }

    pub(super) fn arguments(&self, tool: &str) -> Vec<Argument> {
        let tool = self.tool(tool);
        tool.map_or_else(Vec::new, |tool| arguments(&tool.input_schema))
    }

    /// Whether the text has no error, and has all that the rows show.
    pub(super) fn is_whole(&self) -> bool {
        self.form.is_ok() && self.rows.iter().all(|row| !row.was.is_pending)
    }

    fn is_stale(&self, sent: &SentRow) -> bool {
        let form = self.form.as_ref();
        form.is_ok_and(|form| form.row(&sent.tool).fingerprint() != sent.was.in_text)
    }

    /// Writes a row into the text. Returns it if it is to be shown as it was typed, and not as the text has it.
    fn apply(
        &mut self,
        sent: SentRow,
        is_stale: bool,
        saved: &impl Deref<Target = Option<PolicyForm>>,
    ) -> Option<ShownRow> {
        let SentRow {
            tool,
            mut row,
            was,
            button,
            argument,
        } = sent;
        let is_typed = row.fingerprint() != was.in_fields;
        let known = match is_typed || was.is_pending || !button.is_empty() || !argument.is_empty() {
            true => self.arguments(&tool),
            false => Vec::new(),
        };
        press(&mut row, &button, &known);
        if !argument.trim().is_empty() {
            let path = argument.trim().trim_start_matches("args.");
            press(&mut row, &format!("add args.{path}"), &known);
        }
        if button == "try" {
            (self.state.tool, self.state.arguments) = (tool.clone(), example(&known));
        }
        let is_touched = row.fingerprint() != was.in_fields;
        let shown = |row: Row, in_text: u64, is_pending: bool, refusal: Option<Refusal>| ShownRow {
            was: Was {
                in_text,
                in_fields: row.fingerprint(),
                is_pending,
            },
            tool: tool.clone(),
            standing: Standing::default(),
            row,
            refusal,
        };
        let Ok(form) = &self.form else {
            return Some(shown(row, was.in_text, was.is_pending || is_touched, None));
        };
        let changed = match &*button {
            "undo" => return None,
            "forget" => form.without(&tool),
            _ if !is_touched && (is_stale || !was.is_pending) => return None,
            _ if is_stale => Err(Refusal::new(
                Field::Row,
                "This tool was changed both here and in the text. Apply this row, or undo it to keep the text.",
            )),
            _ => form.with_row_since(saved.as_ref(), &tool, &tidied(row.clone()), &known),
        };
        match changed {
            Ok(form) => {
                let written = form.row(&tool);
                self.form = Ok(form);
                let in_text = written.fingerprint();
                Some(shown(as_typed(written, &row), in_text, false, None))
            }
            Err(refusal) => Some(shown(
                row,
                form.row(&tool).fingerprint(),
                true,
                Some(refusal),
            )),
        }
    }

    fn apply_to_all(&mut self, button: &str, allows_others: Option<bool>, draft: Option<&str>) {
        if let (Ok(form), Some(allows)) = (&self.form, allows_others) {
            match form.with_default(allows) {
                Ok(form) => self.form = Ok(form),
                Err(refusal) => self.outcome = Some((Tone::Bad, refusal.message)),
            }
        }
        let Ok(form) = &self.form else {
            return;
        };
        let changed = match draft.and_then(|draft| PolicyForm::read(draft).ok()) {
            Some(draft) => drafted(form, &draft),
            None if button == "convert" && !form.is_native() => form.converted().map(|form| {
                (
                    form,
                    "Converted. Nothing is saved yet, and the counters keep their counts."
                        .to_owned(),
                )
            }),
            None => return,
        };
        self.outcome = Some(match changed {
            Ok((form, sentence)) => {
                self.form = Ok(form);
                (Tone::Accent, sentence)
            }
            Err(why) => (Tone::Bad, why),
        });
    }

    /// Finds the rows of the page. One that could not be written stays, whatever is searched for.
    fn list(&mut self, mut typed: Vec<ShownRow>) {
        let Ok(form) = &self.form else {
            (self.found, self.rows) = (typed.len(), typed);
            return;
        };
        let tools = self.tools.as_deref().unwrap_or_default();
        for tool in tools {
            self.counts[form.row(&tool.name).action as usize] += 1;
        }
        let search = Listing {
            q: self.state.search.clone(),
            ..Listing::default()
        };
        let mut seen: HashSet<&str> = tools.iter().map(|tool| &*tool.name).collect();
        let mut names: Vec<&str> = form.names().filter(|name| seen.insert(*name)).collect();
        names.retain(|name| search.finds(&[name]));
        names.sort_unstable();
        seen.clear();
        let found = tools.iter().filter(|tool| {
            search.finds(&[
                &tool.name,
                &tool.description,
                &tool.class,
                tool.risk.as_str(),
            ])
        });
        names.extend(
            found
                .map(|tool| &*tool.name)
                .filter(|name| seen.insert(*name)),
        );
        // Without the server's list, searching for a name is the way to give it a rule.
        if self.tools.is_none() && !names.contains(&search.q.trim()) {
            names.push(search.q.trim());
        }
        names.retain(|name| (1..=NAME_BYTES_MAX).contains(&name.len()));
        self.found = names.len();
        self.state.page = self.state.page.min(names.len().saturating_sub(1) / ROWS);
        let mut rows = Vec::new();
        for name in names.into_iter().skip(self.state.page * ROWS).take(ROWS) {
            let row = form.row(name);
            let in_text = row.fingerprint();
            let fits = |own: &ShownRow| {
                own.tool == name && (own.was.is_pending || own.was.in_text == in_text)
            };
            rows.push(match typed.iter().position(fits) {
                Some(at) => typed.remove(at),
                None => ShownRow {
                    tool: name.to_owned(),
                    was: Was {
                        in_text,
                        in_fields: in_text,
                        is_pending: false,
                    },
                    standing: Standing::default(),
                    refusal: None,
                    row,
                },
            });
        }
        typed.retain(|row| row.was.is_pending);
        typed.extend(rows);
        for row in &mut typed {
            row.standing = form.standing(&row.tool);
        }
        self.rows = typed;
    }
}

fn drafted(form: &PolicyForm, draft: &PolicyForm) -> Result<(PolicyForm, String), String> {
    let changed = form.with_draft(draft).map_err(|refusal| refusal.message)?;
    let sentence = match changed.names().count().saturating_sub(form.names().count()) {
        0 => "Every tool has a rule already. The draft only fills in those that have none."
            .to_owned(),
        added => format!(
            "Drafted a rule for {}. The risk is a guess from what the server says, so read them before you save.",
            words::counted(added, "tool")
        ),
    };
    Ok((changed, sentence))
}

/// Does to a row what one of its buttons says.
fn press(row: &mut Row, button: &str, known: &[Argument]) -> Option<()> {
    let (verb, rest) = button.split_once(' ').unwrap_or((button, ""));
    let numbered = || {
        let (at, rest) = rest.split_once(' ').unwrap_or((rest, ""));
        Some((at.parse::<usize>().ok()?, rest))
    };
    match verb {
        "limit" if row.limits.is_empty() => row.limits.push(Limit::new(30, "minute")),
        "limit" => row.limits.push(Limit::new(1_000, "day")),
        "unlimit" => {
            let (at, _) = numbered().filter(|(at, _)| *at < row.limits.len())?;
            row.limits.remove(at);
        }
        "add" => {
            let always = |rule: &Rule| rule.effect == Effect::Approve && rule.conditions.is_empty();
            let at = row.rules.iter().position(always).unwrap_or(row.rules.len());
            if at == row.rules.len() {
                row.rules.push(Rule::new(Effect::Require, Vec::new()));
            }
            add_condition(&mut row.rules[at], rest, known);
        }
        "and" => {
            let (at, path) = numbered()?;
            add_condition(row.rules.get_mut(at)?, path, known);
        }
        "drop" => {
            let (at, condition) = numbered()?;
            let asking = row
                .rules
                .iter()
                .filter(|rule| rule.effect == Effect::Approve)
                .count();
            let rule = row.rules.get_mut(at)?;
            let condition = condition
                .parse()
                .ok()
                .filter(|at: &usize| *at < rule.conditions.len())?;
            rule.conditions.remove(condition);
            // The last rule that asks goes on asking, about every call.
            if rule.conditions.is_empty() && (rule.effect != Effect::Approve || asking > 1) {
                row.rules.remove(at);
            }
        }
        _ => {}
    }
    Some(())
}

fn add_condition(rule: &mut Rule, path: &str, known: &[Argument]) {
    let kind = Kind::at(known, path);
    let value = match (kind, rule.effect) {
        (Kind::Boolean, Effect::Require) => "false",
        (Kind::Boolean | Kind::Object, _) => "true",
        _ => "",
    };
    let op = kind.operators(rule.effect)[0];
    rule.conditions.push(Condition::new(path, op, value));
}

/// The row without what is left over from typing, or from another operator.
fn tidied(mut row: Row) -> Row {
    for rule in &mut row.rules {
        rule.message = rule.message.trim().to_owned();
        for condition in &mut rule.conditions {
            if condition.op == "exists" && condition.value != "false" {
                "true".clone_into(&mut condition.value);
            }
        }
    }
    row
}

/// A row of the text with the spelling of the typed one, so that a field does not change under the person's fingers.
fn as_typed(mut written: Row, typed: &Row) -> Row {
    if written.limits.len() == typed.limits.len() {
        for (limit, own) in written.limits.iter_mut().zip(&typed.limits) {
            limit.max.clone_from(&own.max);
        }
    }
    let tests = |rule: &Rule| {
        let conditions = rule.conditions.iter();
        (
            rule.effect,
            conditions
                .map(|c| (c.path.clone(), c.op.clone()))
                .collect::<Vec<_>>(),
        )
    };
    let mut typed: Vec<&Rule> = typed.rules.iter().collect();
    // The text has the rules that have stayed in their list first.
    typed.sort_by_key(|rule| rule.source.is_none_or(|(list, _)| list != rule.effect));
    for rule in &mut written.rules {
        let Some(at) = typed.iter().position(|own| tests(own) == tests(rule)) else {
            continue;
        };
        let own = typed.remove(at);
        rule.message.clone_from(&own.message);
        let pairs = rule.conditions.iter_mut().zip(&own.conditions);
        for (condition, own) in pairs.filter(|(condition, _)| condition.op != "exists") {
            condition.value.clone_from(&own.value);
        }
    }
    written
}

/// Arguments to begin a tried call with: the required ones.
fn example(known: &[Argument]) -> String {
    let members = known.iter().filter(|one| one.required).filter_map(|one| {
        let value = match one.kind {
            Kind::Number => json!(1),
            Kind::Boolean => json!(false),
            Kind::List => json!([]),
            Kind::Object => json!({}),
            Kind::Text | Kind::File | Kind::Unknown => json!(one.choices.first().map_or("", |s| s)),
        };
        Some((one.path.strip_prefix("args.")?.to_owned(), value))
    });
    format!("{:#}", Value::Object(members.collect()))
}
