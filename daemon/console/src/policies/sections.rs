//! The editor's cards for the posture, `all_tools`, resources and prompts, and the choice of a
//! section's default.

use super::{fields::default_field, row, work::Work};
use crate::ui::{
    self, Icon,
    field::{hidden, segments},
};
use daemon_base::terminal::capital;
use daemon_config::policy_form::PolicySection;
use maud::{Markup, html};
use proto::policy::Posture;

/// The rows of a section, followed by `more`.
pub(super) fn rows(work: &Work, section: PolicySection, label: &str, more: Markup) -> Markup {
    let is_foreign = work.form.as_ref().is_ok_and(|form| !form.is_native());
    html! {
        // Fields that are disabled are not sent, and inert ones are.
        fieldset.rows id={ "rows-" (section.key()) } aria-label=(label) disabled[is_foreign] inert[work.form.is_err()] {
            @for shown in work.rows_of(section) { (row::show(work, shown)) }
            (more)
        }
    }
}

/// Allow or Deny for what a section does not name.
pub(super) fn default(work: &Work, section: PolicySection) -> Markup {
    let name = default_field(section);
    let title = format!("Every other {}", section.key().trim_end_matches('s'));
    html! {
        @if let Ok(form) = &work.form {
            @let form = form.in_section(section);
            @let word = if form.allows_others() { "allow" } else { "deny" };
            @let is_inherited = section != PolicySection::Tools && !form.has_section();
            @let chosen = if is_inherited { "" } else { word };
            div.tool.others id=(name) {
                div { h3 { (title) } p.muted {
                    (capital(section.key())) " without a rule, and those that the server adds later."
                    @if is_inherited { " Until you choose, they are " b { @if form.allows_others() { "allowed" } @else { "denied" } } " like every other tool." }
                } }
                (segments(name, &title, &[("allow", "Allow"), ("deny", "Deny")], chosen))
                (hidden(&format!("{name}.shown"), chosen))
            }
        }
    }
}

pub(super) fn posture(work: &Work) -> Markup {
    let options = Posture::ALL.map(|posture| {
        let label = match posture {
            Posture::Open => "Open",
            Posture::Ask => "Ask before harm",
            Posture::ReadOnly => "Read only",
        };
        (posture.as_str(), label)
    });
    html! {
        section.card #posture {
            h2.unseen { "Posture of all tools" }
            @if let Ok(form) = &work.form {
                @let chosen = form.loaded().policy.posture;
                fieldset.rows aria-label="Posture" disabled[!form.is_native()] {
                    div.tool.others {
                        div { h3 { "Posture" } p.muted { "This posture " (chosen.effect()) ". The rules below apply as well." } }
                        (segments("posture", "Posture", &options, chosen.as_str()))
                        (hidden("posture.shown", chosen.as_str()))
                    }
                }
            }
        }
    }
}

pub(super) fn all_tools(work: &Work) -> Markup {
    html! {
        section.card #all-tools {
            h2.unseen { "Rules for all tools" }
            (rows(work, PolicySection::AllTools, "Rules for all tools", html! {}))
        }
    }
}

/// The card of the resources, the prompts or the events. `typed` is in its field for a new entry.
pub(super) fn card(work: &Work, section: PolicySection, typed: &str) -> Markup {
    let key = section.key();
    let noun = key.trim_end_matches('s');
    let example = if section == PolicySection::Resources {
        "file:///srv/docs/*"
    } else {
        "Its name, or a pattern"
    };
    let total = work
        .form
        .as_ref()
        .map_or(0, |form| form.in_section(section).names().count());
    let unshown = total.saturating_sub(work.rows_of(section).count());
    let more = html! {
        @if unshown > 0 { (ui::nothing(&format!("The policy has {unshown} more. The search above finds them."))) }
        (default(work, section))
    };
    html! {
        section.card.entries id={ "card-" (key) } {
            header {
                h2 { (capital(key)) }
                input name={ (key) ".new" } value=(typed) placeholder=(example) aria-label={ "New " (noun) }
                    autocomplete="off" autocapitalize="off" spellcheck="false" data-manual data-enter={ "add-" (key) };
                button.button id={ "add-" (key) } name="do" value={ "add " (key) } { (Icon::Plus) "Add " (noun) }
            }
            (rows(work, section, &format!("A rule for each {noun}"), more))
        }
    }
}
