//! The settings of a row: one field for each key, and a button for each kind of data that a mask can find.

use super::work::ShownRow;
use crate::ui::{Icon, field::problem};
use daemon_config::policy_form::{Field, PolicySection, SettingKey};
use maud::{Markup, html};
use proto::mask::DataKind;

/// The label of a key's field, and an example of its value.
fn wording(key: SettingKey) -> (&'static str, &'static str) {
    match key {
        SettingKey::Mask => ("Mask", "{ find: [secrets] }"),
        SettingKey::ResultMax => ("Cut results at", "200KiB"),
        SettingKey::Marks => ("Mark the caller", "untrusted"),
        SettingKey::MarksLast => ("Marks last", "1h"),
        SettingKey::Set => (
            "Set arguments",
            "args.repo: acme/app, args.user: { claim: sub }",
        ),
        SettingKey::Authorize => ("Ask a decider", "its name under deciders"),
        SettingKey::Scan => (
            "Ask a scanner",
            "{ with: NAME, in: result, marks: [untrusted] }",
        ),
        SettingKey::Risk => ("Risk", "high"),
        SettingKey::AuditArgs => ("Record arguments", "true"),
        SettingKey::Confirm => ("User confirms", "{ conditions: [] }"),
    }
}

/// The value with which a key is added. It is empty where no value suits most people.
pub(super) fn initial(key: SettingKey) -> &'static str {
    match key {
        SettingKey::Set | SettingKey::Authorize | SettingKey::Scan => "",
        _ => wording(key).1,
    }
}

fn kind_label(kind: DataKind) -> &'static str {
    match kind {
        DataKind::Secrets => "Secrets",
        DataKind::Card => "Cards",
        DataKind::Iban => "IBANs",
        DataKind::Ssn => "SSNs",
        DataKind::Email => "E-mail",
        DataKind::Ip => "IPs",
        DataKind::Phone => "Phones",
    }
}

/// The fields of a row. `prefix` begins their names, and `title` stands for the row in labels.
pub(super) fn fields(shown: &ShownRow, prefix: &str, title: &str) -> Markup {
    html! {
        @for key in SettingKey::ALL {
            @let value = shown.row.settings.get(&key);
            @if value.is_some() || (key, shown.section) == (SettingKey::Mask, PolicySection::AllTools) {
                div.part.setting id={ (prefix) "." (key.name()) } {
                    @if key == SettingKey::Mask { (kinds(shown, prefix, title)) }
                    @if let Some(value) = value { (field(shown, prefix, title, key, value)) }
                }
            }
        }
    }
}

fn kinds(shown: &ShownRow, prefix: &str, title: &str) -> Markup {
    let masked = shown.row.masked_kinds();
    html! {
        div.line {
            span.lead { @if shown.section == PolicySection::AllTools { "Mask in results" } @else { "Also mask here" } }
            div.kinds role="group" aria-label={ "Masked in results of " (title) } {
                @for kind in DataKind::ALL {
                    @let is_masked = masked.contains(&kind);
                    button name={ (prefix) ".do" } value={ (if is_masked { "unmask " } else { "mask " }) (kind.name()) } aria-pressed=(is_masked) {
                        @if is_masked { (Icon::Check) } (kind_label(kind))
                    }
                }
            }
        }
    }
}

fn field(shown: &ShownRow, prefix: &str, title: &str, key: SettingKey, value: &str) -> Markup {
    let (label, example) = wording(key);
    let label = if key == SettingKey::Mask {
        "All masks"
    } else {
        label
    };
    let name = format!("{prefix}.{}", key.name());
    let note = format!("{name}-problem");
    let refusal = shown
        .refusal
        .as_ref()
        .filter(|refusal| refusal.field == Field::Setting(key));
    // A field that is still empty is unfinished, not wrong.
    let is_empty = value.trim().is_empty();
    html! {
        div.line {
            span.lead { (label) }
            input.value name=(name) value=(value) placeholder=(example) aria-label={ (label) " for " (title) }
                autocomplete="off" autocapitalize="off" spellcheck="false" data-focus[refusal.is_some()]
                aria-invalid=[refusal.filter(|_| !is_empty).map(|_| "true")] aria-describedby=[refusal.map(|_| &note)];
            button.link name={ (prefix) ".do" } value={ "unset " (key.name()) } aria-label={ "Remove " (key.name()) " of " (title) } { (Icon::Close) }
        }
        @match refusal {
            Some(_) if is_empty => { p.hint id=(note) { "Enter a value, or remove this rule." } }
            Some(refusal) => { (problem(&note, &refusal.message)) }
            None => {}
        }
    }
}

/// The keys that a row can still get, as buttons.
pub(super) fn picker(shown: &ShownRow, prefix: &str) -> Markup {
    let missing = SettingKey::ALL
        .into_iter()
        .filter(|key| key.fits(shown.section) && !shown.row.settings.contains_key(key));
    let missing: Vec<_> = missing.collect();
    html! {
        @if !missing.is_empty() {
            details.picker.words name="picker" {
                summary.link { "Add rule" }
                div { @for key in missing { button name={ (prefix) ".do" } value={ "set " (key.name()) } { (wording(key).0) } } }
            }
        }
    }
}
