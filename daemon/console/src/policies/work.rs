//! Writes what a form has changed into its text, and finds the rows to show.

use super::{
    buttons::press,
    diff,
    drafts::Draft,
    fields::{Sent, SentRow, State, Was},
    typed::{as_typed, tidied},
};
use crate::ui::{Tone, list::Listing};
use daemon_config::policy_form::{
    ALL_TOOLS, Action, Argument, Field, Kind, PolicyForm, PolicySection, Refusal, Row, SettingKey,
    Standing, arguments,
};
use proto::{
    admin::servers::Tool,
    doc::Problem,
    policy::{Posture, Risk},
};
use serde_json::{Value, json};
use std::{
    cell::LazyCell,
    collections::{BTreeSet, HashSet},
    ops::Deref,
};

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
    /// The baseline's posture, and how many tools that or the policy's own restricts.
    pub baseline: Posture,
    pub restricted: usize,
    /// The lines that differ from the saved text, and the one that this request is about.
    pub new_lines: BTreeSet<usize>,
    pub line: Option<usize>,
    /// What became of a button that is about the whole policy.
    pub outcome: Option<(Tone, String)>,
}

pub(super) struct ShownRow {
    pub section: PolicySection,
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
        draft: Option<&Draft>,
    ) -> Self {
        let before = sent.state.text.clone();
        let mut work = Self {
            form: PolicyForm::read(&before),
            state: sent.state,
            tools,
            rows: Vec::new(),
            found: 0,
            counts: Default::default(),
            baseline: Posture::Open,
            restricted: 0,
            new_lines: BTreeSet::new(),
            line: None,
            outcome: None,
        };
        // Whether the text was changed too is asked first: one row's edit can show in another's, through a pattern.
        let stale: Vec<bool> = sent.rows.iter().map(|row| work.is_stale(row)).collect();
        let saved_form = LazyCell::new(|| PolicyForm::read(saved).ok());
        let emptied = sent
            .rows
            .iter()
            .filter(|row| row.button == "forget")
            .map(|row| row.section);
        let mut touched: Vec<_> = emptied.collect();
        let rows = sent.rows.into_iter().zip(stale);
        let typed = rows
            .filter_map(|(row, is_stale)| work.apply(row, is_stale, &saved_form))
            .collect();
        if let Err(refusal) =
            work.apply_to_sections(&sent.button, &sent.defaults, sent.posture, &saved_form)
        {
            work.outcome = Some((Tone::Bad, refusal.message));
        }
        // Where every tool is allowed again, as it is saved, a section that says so records no choice.
        if !sent.defaults.is_empty()
            && saved_form.as_ref().is_some_and(PolicyForm::allows_others)
            && work.form.as_ref().is_ok_and(PolicyForm::allows_others)
        {
            touched.extend(PolicySection::OPTIONAL);
        }
        work.drop_idle_sections(&saved_form, &touched);
        work.apply_to_all(&sent.button, draft);
        work.list(typed);
        if let Ok(form) = &work.form {
            work.state.text = form.text().to_owned();
        }
        work.new_lines = diff::new_lines(saved, &work.state.text);
        work.line = diff::new_lines(&before, &work.state.text).first().copied();
        work
    }

    pub(super) fn tool(&self, section: PolicySection, name: &str) -> Option<&Tool> {
        let tools = self
            .tools
            .as_ref()
            .filter(|_| section == PolicySection::Tools)?;
        tools.iter().find(|tool| tool.name == name)
    }

    pub(super) fn rows_of(&self, section: PolicySection) -> impl Iterator<Item = &ShownRow> {
        self.rows.iter().filter(move |row| row.section == section)
    }

    pub(super) fn arguments(&self, section: PolicySection, tool: &str) -> Vec<Argument> {
        if section == PolicySection::Resources {
            return arguments(&json!({ "properties": { "uri": { "type": "string" } } }));
        }
        let tool = self.tool(section, tool);
        tool.map_or_else(Vec::new, |tool| arguments(&tool.input_schema))
    }

    /// Whether the text has no error, and has all that the rows show.
    pub(super) fn is_whole(&self) -> bool {
        self.form.is_ok() && self.rows.iter().all(|row| !row.was.is_pending)
    }

    fn is_stale(&self, sent: &SentRow) -> bool {
        let form = self.form.as_ref();
        form.is_ok_and(|form| {
            form.in_section(sent.section).row(&sent.tool).fingerprint() != sent.was.in_text
        })
    }

    /// Writes a row into the text. Returns it if it is to be shown as it was typed, and not as the text has it.
    fn apply(
        &mut self,
        sent: SentRow,
        is_stale: bool,
        saved: &impl Deref<Target = Option<PolicyForm>>,
    ) -> Option<ShownRow> {
        let SentRow {
            section,
            tool,
            mut row,
            was,
            is_chosen,
            button,
            argument,
        } = sent;
        let is_typed = row.fingerprint() != was.in_fields;
        let known = match is_typed || was.is_pending || !button.is_empty() || !argument.is_empty() {
            true => self.arguments(section, &tool),
            false => Vec::new(),
        };
        press(&mut row, &button, &known);
        // The click alone must not lower a risk.
        if button.strip_prefix("set ").and_then(SettingKey::named) == Some(SettingKey::Risk)
            && self
                .tool(section, &tool)
                .is_some_and(|tool| tool.risk == Risk::Critical)
        {
            row.settings
                .insert(SettingKey::Risk, Risk::Critical.as_str().to_owned());
        }
        if !argument.trim().is_empty() {
            let path = argument.trim().trim_start_matches("args.");
            press(&mut row, &format!("add args.{path}"), &known);
        }
        if button == "try" {
            (self.state.tool, self.state.arguments) = (tool.clone(), example(&known));
        }
        let is_touched = is_chosen || row.fingerprint() != was.in_fields;
        let shown = |row: Row, in_text: u64, is_pending: bool, refusal: Option<Refusal>| ShownRow {
            was: Was {
                in_text,
                in_fields: row.fingerprint(),
                is_pending,
            },
            section,
            tool: tool.clone(),
            standing: Standing::default(),
            row,
            refusal,
        };
        let Ok(form) = &self.form else {
            return Some(shown(row, was.in_text, was.is_pending || is_touched, None));
        };
        let form = form.in_section(section);
        // A switch removes rules, after which the typed ones no longer pair up with the written ones.
        let is_switch = button == "forget" || form.row(&tool).action != row.action;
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
        // A row that was held back may have had its choice in an earlier request.
        let keeps_choice = button != "forget" && (is_chosen || !is_touched);
        let changed = changed.and_then(|form| {
            if keeps_choice {
                form.with_own_entry(&tool)
            } else {
                Ok(form)
            }
        });
        match changed {
            Ok(form) => {
                let written = form.row(&tool);
                self.form = Ok(form.in_section(PolicySection::Tools));
                let in_text = written.fingerprint();
                Some(shown(
                    if is_switch {
                        written
                    } else {
                        as_typed(written, &row)
                    },
                    in_text,
                    false,
                    None,
                ))
            }
            Err(refusal) => Some(shown(
                row,
                form.row(&tool).fingerprint(),
                true,
                Some(refusal),
            )),
        }
    }

    /// Changes the posture and defaults, and adds the entry that a button asks for.
    fn apply_to_sections(
        &mut self,
        button: &str,
        defaults: &[(PolicySection, bool)],
        posture: Option<Posture>,
        saved: &impl Deref<Target = Option<PolicyForm>>,
    ) -> Result<(), Refusal> {
        let Ok(form) = &mut self.form else {
            return Ok(());
        };
        if let Some(posture) = posture {
            // A posture only restricts, so it would add nothing to a new policy that denies all.
            if self.state.is_new && form.names().next().is_none() && !posture.is_open() {
                *form = form.with_default(true)?;
            }
            *form = form.with_posture(posture)?;
        }
        // Denying every other tool leaves the resources and prompts that agents have now.
        if defaults.contains(&(PolicySection::Tools, false))
            && !self.state.is_new
            && let Some(saved) = saved.as_ref()
        {
            for section in PolicySection::OPTIONAL {
                if saved.in_section(section).allows_others() {
                    *form = form
                        .in_section(section)
                        .with_section()?
                        .in_section(PolicySection::Tools);
                }
            }
        }
        for (section, allows) in defaults {
            *form = form
                .in_section(*section)
                .with_default(*allows)?
                .in_section(PolicySection::Tools);
        }
        for (section, name) in PolicySection::OPTIONAL
            .into_iter()
            .zip(&mut self.state.new_entries)
        {
            if button.strip_prefix("add ") == Some(section.key()) && !name.trim().is_empty() {
                *form = form
                    .in_section(section)
                    .with_entry(name.trim())?
                    .in_section(PolicySection::Tools);
                name.clear();
                self.state.search.clear();
            }
        }
        Ok(())
    }

    /// Takes away a section that clicks have added and emptied again. Even an empty one denies ambiguous URIs.
    fn drop_idle_sections(
        &mut self,
        saved: &impl Deref<Target = Option<PolicyForm>>,
        touched: &[PolicySection],
    ) {
        for section in PolicySection::OPTIONAL
            .into_iter()
            .filter(|section| touched.contains(section))
        {
            if let Ok(form) = &mut self.form
                && let Some(without) = form.in_section(section).without_idle_section()
                && !saved
                    .as_ref()
                    .is_some_and(|saved| saved.in_section(section).has_section())
            {
                *form = without.in_section(PolicySection::Tools);
            }
        }
    }

    fn apply_to_all(&mut self, button: &str, draft: Option<&Draft>) {
        let Ok(form) = &self.form else {
            return;
        };
        let changed = match draft {
            Some(draft) => draft.applied_to(form),
            None if button == "convert" && !form.is_native() => form.converted().map(|form| {
                let sentence =
                    "Converted. Nothing is saved yet, and the counters keep their counts.";
                (form, Tone::Accent, sentence.to_owned())
            }),
            None => return,
        };
        self.outcome = Some(match changed {
            Ok((form, tone, sentence)) => {
                self.form = Ok(form);
                (tone, sentence)
            }
            Err(why) => (Tone::Bad, why),
        });
    }

    /// Finds the rows of the page. One that could not be written stays, whatever is searched for.
    fn list(&mut self, mut typed: Vec<ShownRow>) {
        let Ok(form) = &self.form else {
            self.rows = typed;
            self.found = self.rows_of(PolicySection::Tools).count();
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
        let page = names.into_iter().skip(self.state.page * ROWS).take(ROWS);
        let mut names: Vec<_> = page.map(|name| (PolicySection::Tools, name)).collect();
        names.push((PolicySection::AllTools, ALL_TOOLS));
        let sections = PolicySection::OPTIONAL.map(|section| (section, form.in_section(section)));
        for (section, form) in &sections {
            let found: Vec<_> = form.names().filter(|name| search.finds(&[name])).collect();
            // A new entry is the last one.
            names.extend(
                found[found.len().saturating_sub(ROWS)..]
                    .iter()
                    .map(|name| (*section, *name)),
            );
        }
        let mut rows = Vec::new();
        for (section, name) in names {
            let row = form.in_section(section).row(name);
            let in_text = row.fingerprint();
            let fits = |own: &ShownRow| {
                own.section == section
                    && own.tool == name
                    && (own.was.is_pending || own.was.in_text == in_text)
            };
            rows.push(match typed.iter().position(fits) {
                Some(at) => typed.remove(at),
                None => ShownRow {
                    section,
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
            row.standing = form.in_section(row.section).standing(&row.tool);
        }
        self.rows = typed;
    }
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
