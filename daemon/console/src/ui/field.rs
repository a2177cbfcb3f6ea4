//! The fields of forms. A form that is refused is rendered again from what was sent, with its [`Problems`].

use super::{Icon, Tone, message, notice, text};
use daemon_base::terminal::capital;
use maud::{Markup, Render, html};

/// What is wrong with a form: by the name of a field, or under `""` for the whole form.
#[derive(Debug, Default)]
pub struct Problems(Vec<(String, String)>);

impl Problems {
    pub fn add(&mut self, field: &str, why: impl Into<String>) {
        self.0.push((field.to_owned(), why.into()));
    }

    /// Notes an error whose message begins in lower case, as those of commands do.
    pub fn add_error(&mut self, error: proto::admin::FieldError) {
        let sentence = format!("{}.", capital(&error.message));
        self.add(error.field, sentence);
    }

    /// The value, or `None` after the error is noted for the field.
    pub fn check<T>(&mut self, field: &str, read: Result<T, impl ToString>) -> Option<T> {
        read.map_err(|why| self.add(field, why.to_string())).ok()
    }

    pub fn of(&self, field: &str) -> Option<&str> {
        let found = self.0.iter().find(|(name, _)| name == field);
        found.map(|(_, why)| why.as_str())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// What is wrong with the form as a whole.
    pub fn general(&self) -> Markup {
        html! { @if let Some(why) = self.of("") { (notice(Tone::Bad, message(why))) } }
    }
}

#[derive(Clone, Copy)]
enum Control<'a> {
    Line(&'static str),
    Area(u8),
    Select(&'a [(&'a str, &'a str)]),
}

/// A control with its label, its hint, and its problem beside it.
#[derive(Clone, Copy)]
pub struct Field<'a> {
    name: &'a str,
    id: &'a str,
    label: &'a str,
    value: &'a str,
    control: Control<'a>,
    hint: Option<&'a str>,
    placeholder: Option<&'a str>,
    suggestions: Option<&'a str>,
    problem: Option<&'a str>,
    autocomplete: &'static str,
    is_optional: bool,
    is_label_hidden: bool,
}

impl<'a> Field<'a> {
    /// One line of text.
    pub fn new(name: &'a str, label: &'a str, value: &'a str) -> Self {
        Self {
            name,
            id: name,
            label,
            value,
            control: Control::Line("text"),
            hint: None,
            placeholder: None,
            suggestions: None,
            problem: None,
            autocomplete: "off",
            is_optional: false,
            is_label_hidden: false,
        }
    }

    pub fn password(mut self) -> Self {
        self.autocomplete = "current-password";
        self.control = Control::Line("password");
        self
    }

    /// Hidden like a password, but the browser must not fill in the one with which its user has signed in.
    pub fn secret(mut self) -> Self {
        self.autocomplete = "new-password";
        self.control = Control::Line("password");
        self
    }

    pub fn area(mut self, rows: u8) -> Self {
        self.control = Control::Area(rows);
        self
    }

    /// A choice among values, each with its label.
    pub fn select(mut self, options: &'a [(&'a str, &'a str)]) -> Self {
        self.control = Control::Select(options);
        self
    }

    /// For a name that several fields of a page have. Their problems are looked up by the id.
    pub fn id(mut self, id: &'a str) -> Self {
        self.id = id;
        self
    }

    pub fn hint(mut self, hint: &'a str) -> Self {
        self.hint = Some(hint);
        self
    }

    pub fn placeholder(mut self, example: &'a str) -> Self {
        self.placeholder = Some(example);
        self
    }

    /// Offers the values of the `datalist` with this id.
    pub fn suggest(mut self, list: &'a str) -> Self {
        self.suggestions = Some(list);
        self
    }

    pub fn optional(mut self) -> Self {
        self.is_optional = true;
        self
    }

    /// Leaves the label to screen readers.
    pub fn hide_label(mut self) -> Self {
        self.is_label_hidden = true;
        self
    }

    pub fn problems(mut self, problems: &'a Problems) -> Self {
        self.problem = problems.of(self.id);
        self
    }
}

impl Render for Field<'_> {
    fn render(&self) -> Markup {
        let id = format!("field-{}", self.id);
        let note = format!("{id}-note");
        let described = self.problem.or(self.hint).map(|_| note.as_str());
        let invalid = self.problem.map(|_| "true");
        html! {
            div.field {
                label.unseen[self.is_label_hidden] for=(id) {
                    (text(self.label))
                    @if self.is_optional { span.muted { " (optional)" } }
                }
                @match self.control {
                    Control::Line(kind) => {
                        input id=(id) type=(kind) name=(self.name) value=(self.value) placeholder=[self.placeholder]
                            list=[self.suggestions] autocomplete=(self.autocomplete)
                            autocapitalize="off" spellcheck="false" aria-invalid=[invalid] aria-describedby=[described];
                    }
                    Control::Area(rows) => {
                        // A parser drops one line break at the beginning of a text area.
                        textarea id=(id) name=(self.name) rows=(rows) placeholder=[self.placeholder] spellcheck="false"
                            aria-invalid=[invalid] aria-describedby=[described] { "\n" (self.value) }
                    }
                    Control::Select(options) => {
                        select id=(id) name=(self.name) aria-invalid=[invalid] aria-describedby=[described] {
                            @for (value, label) in options {
                                option value=(value) selected[*value == self.value] { (text(label)) }
                            }
                        }
                    }
                }
                @if let Some(why) = self.problem {
                    (problem(&note, why))
                } @else if let Some(hint) = self.hint {
                    p.hint id=(note) { (message(hint)) }
                }
            }
        }
    }
}

/// The message beside a control that is no [`Field`].
pub fn problem(id: &str, why: &str) -> Markup {
    html! { p.problem id=(id) { (Icon::Alert) span { (message(why)) } } }
}

pub fn hidden(name: &str, value: &str) -> Markup {
    html! { input type="hidden" name=(name) value=(value); }
}

/// Sends `true` when it is ticked.
pub fn checkbox(name: &str, label: &str, is_ticked: bool) -> Markup {
    html! { label.check { input type="checkbox" name=(name) value="true" checked[is_ticked]; (text(label)) } }
}

/// Radio buttons in one bar, each a value and its label.
pub fn segments(name: &str, legend: &str, options: &[(&str, &str)], chosen: &str) -> Markup {
    html! {
        div.segments role="radiogroup" aria-label=(text(legend)) {
            @for (value, label) in options {
                label { input type="radio" name=(name) value=(value) checked[*value == chosen]; (text(label)) }
            }
        }
    }
}
