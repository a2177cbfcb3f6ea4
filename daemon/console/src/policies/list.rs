//! The list of policies, and deleting one.

use crate::{
    Page, Reply, Section, Visit,
    ui::{
        self, Icon, Tone,
        list::{Listing, table},
        words,
    },
};
use maud::{Markup, html};
use proto::admin::{
    control::Delete,
    editor::{GetPolicies, PolicyUse},
};
use proto_ledger::control::Kind;
use serde::Deserialize;

/// Most servers or grants that are named in a row.
const NAMED_MAX: usize = 3;

pub(super) async fn show(visit: Visit) -> Reply {
    let listing: Listing = visit.query()?;
    let mut policies = visit.call(GetPolicies {}).await?.policies;
    let new = html! {
        @if visit.may_add() { (ui::primary_link(&visit.url("policies/new"), Icon::Plus, "New policy")) }
    };
    if policies.is_empty() {
        let advice = "A policy says which tools of a server an agent may call, how often, and which calls need a person's approval.";
        let body = html! { div.card { (ui::empty(Icon::Policy, "No policies yet", advice, new)) } };
        return Ok(Page::new(Section::Policies, "Policies", body).into());
    }
    policies.retain(|policy| {
        let mut texts = policy.servers.iter().chain([&policy.name]);
        texts.any(|text| listing.finds(&[text]))
    });
    let columns = [
        ("Policy", ""),
        ("Servers", "wide"),
        ("Used by", ""),
        ("Changed", "wide"),
    ];
    let rows = html! { @for policy in listing.rows(&policies) { (row(&visit, policy)) } };
    let body = html! {
        (listing.search("Search policies", html! {}))
        div.card {
            @if policies.is_empty() { (ui::nothing("No policy has this in its name, or in that of a server.")) }
            @else { (table(&columns, rows)) (listing.pager(&visit, policies.len())) }
        }
    };
    Ok(Page::new(Section::Policies, "Policies", body)
        .actions(new)
        .into())
}

fn row(visit: &Visit, policy: &PolicyUse) -> Markup {
    html! {
        tr {
            td { div.row {
                a.name href=(visit.url_with("policies/edit", &[("name", &policy.name)])) { (ui::text(&policy.name)) }
                (ui::origin(&policy.origin))
                @if !policy.why.is_empty() { (ui::badge(Tone::Bad, "not active")) }
            } }
            td.wide { (names(visit, "servers", &policy.servers, policy.servers.len())) }
            td {
                @if policy.grants_total == 0 { span.muted { "no grant" } }
                (names(visit, "grants", &policy.grants, policy.grants_total))
            }
            td.wide.muted { (changed(policy)) }
        }
    }
}

/// The first of some servers or grants, as links into their list.
pub(super) fn names(visit: &Visit, list: &str, names: &[String], total: usize) -> Markup {
    let named = names.len().min(NAMED_MAX);
    html! {
        @for (at, name) in names[..named].iter().enumerate() {
            @if at > 0 { ", " }
            @if list == "grants" && !visit.api.has_gateway() { (ui::text(name)) }
            @else { a.plain href=(visit.url_with(list, &[("q", name)])) { (ui::text(name)) } }
        }
        @if total > named { span.muted { " and " (words::count((total - named) as u64)) " more" } }
    }
}

pub(super) fn changed(policy: &PolicyUse) -> Markup {
    html! {
        @if let Some(changed) = &policy.changed { (words::relative_text(changed)) }
        @if let Some(by) = &policy.by { " by " (ui::author(by)) }
    }
}

#[derive(Deserialize)]
struct Deletion {
    name: String,
    version: u64,
}

pub(super) async fn delete(visit: Visit) -> Reply {
    visit.require::<Delete>()?;
    let Deletion { name, version } = visit.form()?;
    let deletion = Delete {
        kind: Kind::Policy,
        name: name.clone(),
        if_version: Some(version),
    };
    match visit.call(deletion).await {
        Ok(_) => visit.done(
            &visit.url("policies"),
            format!("The policy `{name}` is deleted."),
        ),
        Err(failure) => {
            let url = visit.url_with("policies/edit", &[("name", &name)]);
            visit.redirect(&url, Tone::Bad, format!("Not deleted: {failure}"))
        }
    }
}
