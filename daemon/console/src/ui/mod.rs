//! The components that screens are made of. `assets/console.css` has their looks.
//!
//! Text from a server, a client or a file goes through [`text`] or [`lines`]: maud escapes markup, and these spell out
//! what would hide or reorder the text around it.

pub mod chart;
pub mod field;
mod icon;
pub mod list;
pub mod words;

pub use icon::Icon;

use maud::{Markup, html};
use proto::{admin::Unheard, printable};
use std::borrow::Cow;

/// What a state means to the reader. A word always goes with the colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    Plain,
    Accent,
    Good,
    Warn,
    Bad,
}

impl Tone {
    pub fn class(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Accent => "accent",
            Self::Good => "good",
            Self::Warn => "warn",
            Self::Bad => "bad",
        }
    }

    pub fn icon(self) -> Icon {
        match self {
            Self::Plain | Self::Accent => Icon::Info,
            Self::Good => Icon::Check,
            Self::Warn | Self::Bad => Icon::Alert,
        }
    }
}

/// A stranger's text on one line.
pub fn text(text: &str) -> Cow<'_, str> {
    printable::line(text)
}

/// A stranger's text with its line breaks.
pub fn lines(text: &str) -> Cow<'_, str> {
    printable::lines(text)
}

/// A message of the gateway, with what it has in backticks as code.
pub fn message(message: &str) -> Markup {
    let message = lines(message);
    let is_paired = message.matches('`').count().is_multiple_of(2);
    html! {
        @if is_paired {
            @for (index, part) in message.split('`').enumerate() {
                @if index % 2 == 1 { code { (part) } } @else { (part) }
            }
        } @else { (message) }
    }
}

/// The beginning of a tool's description, which opens to all that a model reads of the tool.
pub fn description(tool: &proto::admin::servers::Tool, brief: &str) -> Markup {
    let whole = format!(
        "{}\n\n{:#}",
        tool.description
            .replace("\r\n", "\n")
            .replace('\t', "    ")
            .trim(),
        tool.input_schema
    );
    let shown = lines(whole.trim_start());
    html! {
        details.description {
            summary.muted.small {
                @if shown.len() > whole.trim_start().len() { (badge(Tone::Warn, "invisible characters")) " " }
                @if brief.trim().is_empty() { "No description" } @else { (text(brief)) }
            }
            pre { (shown) }
        }
    }
}

/// Who has changed something. The admin socket knows only a user id, which says little to a reader.
pub(super) fn author(name: &str) -> Markup {
    html! { @if name.starts_with("uid:") { span title=(text(name)) { "a local admin" } } @else { (text(name)) } }
}

pub fn badge(tone: Tone, word: &str) -> Markup {
    html! { span.badge.(tone.class()) { (text(word)) } }
}

/// A coloured dot and a word: quieter than a badge, for a column that is mostly well.
pub fn state(tone: Tone, word: &str) -> Markup {
    html! { span.state.(tone.class()) { (text(word)) } }
}

/// Marks what is defined in a file, and so cannot be changed here.
pub fn origin(origin: &str) -> Markup {
    html! { @if origin == "file" { span.badge { (Icon::Lock) "file" } } }
}

pub fn notice(tone: Tone, content: Markup) -> Markup {
    html! {
        div.notice.(tone.class()) role=[(tone == Tone::Bad).then_some("alert")] { (tone.icon()) div { (content) } }
    }
}

/// The first few of these nodes.
pub fn names(unheard: &[Unheard]) -> String {
    let mut names: Vec<_> = unheard
        .iter()
        .take(5)
        .map(|node| node.node.clone())
        .collect();
    if unheard.len() > names.len() {
        names.push(format!("and {} more", unheard.len() - names.len()));
    }
    names.join(", ")
}

/// Says what is missing from an answer of all nodes.
pub fn gaps(unheard: &[Unheard], remarks: &[String]) -> Markup {
    html! {
        @if let Some(first) = unheard.first() {
            (notice(Tone::Warn, html! { b { "Not heard: " (text(&names(unheard))) ". " } "Their part is missing here (" (message(&first.why)) ")." }))
        }
        @if !remarks.is_empty() { (notice(Tone::Plain, message(&remarks[..remarks.len().min(5)].join("\n")))) }
    }
}

/// A box with a title, and links or buttons beside the title. A body that is no table or list wants `div.pad`.
pub fn card(title: &str, beside: Markup, body: Markup) -> Markup {
    html! { section.card { header { h2 { (text(title)) } (beside) } (body) } }
}

/// What stands in the place of a list that has nothing yet.
pub fn empty(icon: Icon, title: &str, advice: &str, action: Markup) -> Markup {
    html! { div.empty { (icon) h2 { (title) } p { (message(advice)) } (action) } }
}

/// The same in one line, for a small card.
pub fn nothing(sentence: &str) -> Markup {
    html! { p.nothing { (message(sentence)) } }
}

/// A link that looks like a button.
pub fn link_button(href: &str, icon: Icon, label: &str) -> Markup {
    html! { a.button href=(href) { (icon) (label) } }
}

/// The same for the main thing to do on a page.
pub fn primary_link(href: &str, icon: Icon, label: &str) -> Markup {
    html! { a.button.primary href=(href) { (icon) (label) } }
}

/// Text to paste somewhere, with a button that copies it. `id` is unique in the page.
pub fn code(id: &str, caption: &str, content: &str) -> Markup {
    html! {
        figure.code {
            figcaption { span.clip { (text(caption)) } (copy_button(id)) }
            pre id=(id) { (lines(content)) }
        }
    }
}

/// Copies the text of the element with this id.
pub fn copy_button(id: &str) -> Markup {
    html! { button.button.small.quiet.needs-script type="button" data-copy=(id) { (Icon::Copy) span aria-live="polite" { "Copy" } } }
}

/// A bar that is filled to so many tenths of a percent.
pub fn meter(permille: u64) -> Markup {
    let tone = match permille {
        1_000.. => Tone::Bad,
        800.. => Tone::Warn,
        _ => Tone::Plain,
    };
    html! {
        svg.meter.(tone.class()) role="img" aria-label={ (permille / 10) "% used" } {
            rect height="6" rx="3" width={ (permille.min(1_000).div_ceil(10)) "%" } {}
        }
    }
}

/// A button that asks before it submits a form. It needs no script.
pub struct Confirm<'a> {
    /// Unique in the page.
    pub id: &'a str,
    /// The label of both buttons.
    pub verb: &'a str,
    pub question: &'a str,
    pub consequence: &'a str,
    pub action: &'a str,
    /// The form's token and hidden fields.
    pub fields: Markup,
}

impl maud::Render for Confirm<'_> {
    fn render(&self) -> Markup {
        html! {
            button.button.danger type="button" popovertarget=(self.id) { (self.verb) }
            div.dialog id=(self.id) popover role="dialog" aria-label=(text(self.question)) {
                form.stack.tight method="post" action=(self.action) data-in-place {
                    (self.fields)
                    h2 { (text(self.question)) }
                    p.muted { (message(self.consequence)) }
                    div.row {
                        button.button type="button" popovertarget=(self.id) popovertargetaction="hide" { "Cancel" }
                        button.button.danger.primary { (self.verb) }
                    }
                }
            }
        }
    }
}
