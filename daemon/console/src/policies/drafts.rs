//! The editor's two drafts: from the risks of a server's tools, and from its recorded calls.

use super::aside;
use crate::{
    Failure, Visit,
    ui::{Icon, Tone, words},
};
use daemon_base::{audit::read::when, clock, terminal::capital};
use daemon_config::policy_form::{ALL_TOOLS, PolicyForm, PolicySection, recorded_use::RecordedUse};
use http::StatusCode;
use jiff::tz::TimeZone;
use maud::{Markup, html};
use proto::admin::editor::DraftPolicy;
use std::time::Duration;

/// How long the audit trail is read for one draft.
const READ_WAIT: Duration = Duration::from_secs(20);
const SPANS: [(&str, &str); 4] = [
    ("1h", "The last hour"),
    ("1d", "The last day"),
    ("7d", "The last 7 days"),
    ("30d", "The last 30 days"),
];

pub(super) struct Draft {
    document: String,
    is_from_use: bool,
    gaps: Vec<String>,
}

/// The button for a draft from use, which opens to the spans.
pub(super) fn picker() -> Markup {
    html! {
        details.picker.words #spans name="picker" {
            summary.button title="Allows only what the audit trail has for this server" { (Icon::Activity) "Draft from use" }
            div { @for (span, label) in SPANS { button name="do" value={ "draft " (span) } { (label) } } }
        }
    }
}

impl Draft {
    /// The draft that a button asks for, if it does.
    pub(super) async fn fetch(
        visit: &Visit,
        server: &str,
        button: &str,
    ) -> Result<Option<Self>, Failure> {
        if button == "draft" {
            let document = visit
                .call(DraftPolicy {
                    server: server.to_owned(),
                })
                .await?
                .document;
            return Ok(Some(Self {
                document,
                is_from_use: false,
                gaps: Vec::new(),
            }));
        }
        let Some(span) = button.strip_prefix("draft ") else {
            return Ok(None);
        };
        let refused = |why: String| Failure::new(StatusCode::UNPROCESSABLE_ENTITY, why);
        let mut recorded =
            RecordedUse::new(server, when::parse(span, &TimeZone::UTC).map_err(refused)?);
        let began = clock::instant();
        while let Some(question) = recorded
            .question()
            .filter(|_| clock::since(began) < READ_WAIT)
        {
            recorded.add(visit.call(question).await?);
        }
        let draft = aside(move || recorded.draft()).await?.map_err(refused)?;
        Ok(Some(Self {
            document: draft.document,
            is_from_use: true,
            gaps: draft.gaps,
        }))
    }

    /// The policy with this draft, and a notice of what has changed. No rule of the policy is lost.
    pub(super) fn applied_to(
        &self,
        form: &PolicyForm,
    ) -> Result<(PolicyForm, Tone, String), String> {
        let draft = PolicyForm::read(&self.document)
            .map_err(|_| "The draft is no valid policy: check that of `tollgate policy draft`.")?;
        let changed = match self.is_from_use {
            true if form.is_blank() => Ok(draft),
            true => form
                .with_draft(&draft)
                .and_then(|form| form.with_default(false)),
            false => form.with_draft(&draft),
        };
        let changed = changed.map_err(|refusal| refusal.message)?;
        let added = changed.names().count().saturating_sub(form.names().count());
        let tools = words::counted(added, "tool");
        let mut notice = match (self.is_from_use, added) {
            (true, _) => format!(
                "Drafted a rule for {tools} that agents have used, wanted or not, so read them before you save. Tools without a rule are denied."
            ),
            (false, 0) => {
                "Every tool has a rule already. The draft only fills in those that have none."
                    .to_owned()
            }
            (false, _) => format!(
                "Drafted a rule for {tools}. The risk is a guess from what the server says, so read them before you save."
            ),
        };
        if self.is_from_use && !form.is_blank() {
            notice += " The earlier rules stay, also those of unused tools; a new policy gets the draft alone, with its counts.";
        }
        let masked = |form: &PolicyForm| {
            form.in_section(PolicySection::AllTools)
                .row(ALL_TOOLS)
                .masked_kinds()
        };
        if masked(form) != masked(&changed) {
            notice += " Secrets are masked.";
        }
        let closed = PolicySection::OPTIONAL.into_iter().filter(|section| {
            !form.in_section(*section).has_section() && changed.in_section(*section).has_section()
        });
        let closed: Vec<_> = closed.map(PolicySection::key).collect();
        if !closed.is_empty() {
            notice += &format!(
                " {} without a rule are denied.",
                capital(&closed.join(" and "))
            );
        }
        notice.extend(self.gaps.iter().map(|gap| format!("\nIncomplete: {gap}.")));
        Ok((
            changed,
            if self.gaps.is_empty() {
                Tone::Accent
            } else {
                Tone::Warn
            },
            notice,
        ))
    }
}
