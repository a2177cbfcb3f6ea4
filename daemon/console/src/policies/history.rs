//! The versions of a policy, and the way back to one.

use super::{aside, diff, review};
use crate::{
    Page, Reply, Section, Visit,
    ui::{self, Confirm, Icon, Tone, field::hidden, words},
};
use daemon_config::policy_form::readable;
use maud::{Markup, html};
use proto::admin::policies::{ComparePolicy, GetHistory, PolicyMode, PolicyVersion, Rollback};
use serde::Deserialize;

#[derive(Deserialize)]
struct Wanted {
    name: String,
    version: Option<u64>,
    /// The present version, as the page knew it.
    present: Option<u64>,
    #[serde(default)]
    allow_shadow: bool,
}

/// The text of one version of a policy, if it is still kept.
pub(super) async fn text(visit: &Visit, name: &str, version: u64) -> Option<String> {
    let (name, version) = (name.to_owned(), Some(version));
    visit
        .call(GetHistory { name, version })
        .await
        .ok()?
        .document
        .map(|text| readable(&text))
}

/// What a version is called. Its number counts the changes of the whole cluster, and so would skip.
fn title(versions: &[PolicyVersion], version: &PolicyVersion) -> String {
    let newer = versions.iter().filter(|one| one.version > version.version);
    match newer.count() {
        0 => "Latest version".to_owned(),
        newer => format!("{} earlier", words::counted(newer, "version")),
    }
}

pub(super) async fn show(visit: Visit) -> Reply {
    let Wanted { name, version, .. } = visit.query()?;
    let history = visit.call(GetHistory {
        name: name.clone(),
        version,
    });
    let versions = history.await?.versions;
    let present = versions
        .iter()
        .find(|one| one.is_present)
        .map(|one| one.version);
    // Whoever comes here mostly wants the last enforced version before the present one.
    let chosen = match version {
        Some(version) => versions.iter().find(|one| one.version == version),
        None => versions
            .iter()
            .find(|one| one.is_fallback())
            .or(versions.first()),
    };
    let shown = match chosen {
        Some(chosen) => Box::pin(version_of(&visit, &name, chosen, present)).await,
        None => html! { div.card { (ui::nothing("No version of this policy is kept.")) } },
    };
    let body = html! {
        div.history {
            nav.card aria-label="Versions" { ol.items {
                @for one in &versions {
                    li { div {
                        a.name href=(visit.here_with("version", &one.version.to_string()))
                            aria-current=[(Some(one) == chosen).then_some("true")] { (title(&versions, one)) }
                        span.clip.muted.small { @if one.mode == Some(PolicyMode::Enforce) { "Enforced, " } (words::relative_text(&one.changed)) " by " (ui::author(&one.by)) }
                    }
                    @if one.is_shadow() { (ui::badge(Tone::Warn, "shadow")) }
                    @if one.is_present { (ui::badge(Tone::Good, "present")) } }
                }
            } }
            div.stack { (shown) }
        }
    };
    let page = Page::new(Section::Policies, &format!("History of {name}"), body);
    let page = page.about(
        html! { "A rollback stores an earlier version as the newest, so it can be undone too." },
    );
    Ok(match present {
        Some(_) => page.back(visit.url_with("policies/edit", &[("name", &name)]), &name),
        None => page.back(visit.url("policies"), "Policies"),
    }
    .into())
}

async fn version_of(
    visit: &Visit,
    name: &str,
    chosen: &PolicyVersion,
    present: Option<u64>,
) -> Markup {
    let title = format!("Text (number {} on the command line)", chosen.version);
    let Some(document) = text(visit, name, chosen.version).await else {
        return ui::card(&title, html! {}, ui::nothing("Its text is no longer kept."));
    };
    let whole = ui::code("version-text", &title, &document);
    if chosen.is_present {
        return whole;
    }
    let compared = visit.call_with(
        ComparePolicy {
            name: name.to_owned(),
        },
        document.clone(),
    );
    let compared = compared.await;
    let now = match present {
        Some(present) => text(visit, name, present).await.unwrap_or_default(),
        None => String::new(),
    };
    let difference = aside(move || diff::show(&now, &document)).await;
    let version = chosen.version.to_string();
    let allows_more = matches!(&compared, Ok(compared) if !compared.allowing_more.is_empty());
    let roll_back = Confirm {
        id: "roll-back",
        verb: "Roll back",
        question: &format!("Roll {name} back to this version?"),
        consequence: if allows_more {
            "This allows more, from the next call of every grant that has this policy."
        } else {
            "It applies to the next call of every grant that has this policy."
        },
        action: &visit.url("policies/rollback"),
        fields: html! {
            (visit.token()) (hidden("name", name)) (hidden("version", &version))
            (hidden("present", &present.unwrap_or(0).to_string()))
            @if chosen.is_shadow() { (review::shadow_consent()) }
        },
    };
    let actions = html! {
        @if present.is_some() {
            a.button href=(visit.url_with("policies/edit", &[("name", name), ("from", &version)])) { (Icon::Edit) "Open in the editor" }
        }
        @if visit.may::<Rollback>() { (roll_back) }
    };
    let changes = html! {
        @match &compared {
            Ok(compared) => { (review::meaning(visit, compared)) }
            Err(failure) => { (failure.part()) }
        }
        (difference.unwrap_or_default())
    };
    html! { (ui::card("What going back to this version changes", actions, changes)) (whole) }
}

pub(super) async fn roll_back(visit: Visit) -> Reply {
    visit.require::<Rollback>()?;
    let Wanted {
        name,
        version,
        present,
        allow_shadow,
    } = visit.form()?;
    let rollback = Rollback {
        name: name.clone(),
        version,
        if_version: present,
        allow_shadow,
    };
    let url = |page| visit.url_with(page, &[("name", &name)]);
    match visit.call(rollback).await {
        Ok(_) => visit.done(
            &url("policies/edit"),
            format!("The policy `{name}` is rolled back."),
        ),
        Err(failure) => visit.redirect(
            &url("policies/history"),
            Tone::Bad,
            format!("Not rolled back: {failure}"),
        ),
    }
}
