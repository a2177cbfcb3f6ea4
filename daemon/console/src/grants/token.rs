//! New tokens. One is shown in the answer to the form that made it, and only its hash is kept.

use super::{clients, url, why_unusable};
use crate::{
    Failure, Page, Reply, Section, Visit, resources,
    ui::{
        self, Icon, Tone,
        field::{Field, Problems, hidden},
        words,
    },
};
use daemon_base::{clock, hash::mint_token};
use daemon_config::units::HumanDuration;
use http::StatusCode;
use maud::{Markup, html};
use proto::admin::{
    GetGrant, Grant,
    control::{Rotate, Written},
};
use proto_ledger::{
    control::Kind,
    time::{parse_rfc3339, rfc3339},
};
use serde::Deserialize;

/// The rows of a grant's details that name its tokens, with the end of each that was replaced.
pub(super) fn facts(grant: &Grant) -> Markup {
    let former = &grant.former_tokens;
    let has_ended = |end: &str| parse_rfc3339(end).is_ok_and(|ms| ms <= clock::now().unix_ms);
    html! {
        @for hash in grant.tokens.iter().filter(|hash| !former.contains_key(*hash)) {
            dt { "Token" } dd { code { (hash) } }
        }
        @for (hash, end) in former {
            dt { "Old token" }
            dd { code { (hash) } div.muted.small { (if has_ended(end) { "stopped working " } else { "stops working " }) (words::relative_text(end)) } }
        }
    }
}

/// What to say beside the token. An error: the gateway has certainly not taken it.
pub(super) fn outcome(written: Result<Written, Failure>) -> Result<Markup, Failure> {
    let remark = match written {
        Ok(written) => resources::remarks(&written),
        // Nobody else has the token, and after a rotation the old one would be refused.
        Err(failure) if failure.status == StatusCode::GATEWAY_TIMEOUT => Some(format!(
            "It is not known whether this was stored, so keep the token: {}",
            failure.message
        )),
        Err(failure) => return Err(failure),
    };
    Ok(html! { @if let Some(remark) = remark { (ui::notice(Tone::Warn, ui::message(&remark))) } })
}

pub(super) fn hand_over(
    visit: &Visit,
    id: &str,
    servers: &[&str],
    token: &str,
    remark: Markup,
) -> Page {
    let body = html! {
        div.stack.narrow.wider-form #token-shown data-once {
            (remark)
            (ui::notice(Tone::Accent, html! { b { "Copy the token now. " } "It is shown only this once: the gateway keeps only its hash." }))
            (ui::code("token", "Token", token))
            (ui::card("Connect a client", html! {}, clients::blocks(visit, servers, token)))
            div { (ui::primary_link(&url(visit, id), Icon::Check, "Done")) }
        }
    };
    Page::new(Section::Grants, &format!("The token of {id}"), body)
        .back(visit.url("grants"), "Grants")
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Form {
    name: String,
    overlap: String,
}

fn page(visit: &Visit, form: &Form, is_file: bool, problems: &Problems) -> Page {
    let back = url(visit, &form.name);
    let body = html! {
        form.card.narrow method="post" action=(visit.url("grants/rotate")) data-in-place {
            div.stack.pad {
                (visit.token()) (hidden("name", &form.name)) (problems.general())
                @if is_file { (resources::file_notice(Kind::Grant)) }
                (Field::new("overlap", "The old token stays valid for", &form.overlap).optional().placeholder("24h")
                    .hint("If you leave this empty, the old token stops working at once. Open sessions and the counts of limits are kept.").problems(problems))
            }
            footer.reversed { button.button.primary { "Make a new token" } a.button href=(back) { "Cancel" } }
        }
    };
    Page::new(Section::Grants, &format!("Rotate {}", form.name), body)
        .back(back, &form.name)
        .refused_if(!problems.is_empty())
}

pub(super) async fn ask(visit: Visit) -> Reply {
    visit.require::<Rotate>()?;
    let form: Form = visit.query()?;
    let (grant, _) = resources::one(&visit, Kind::Grant, &form.name).await?;
    let is_file = super::is_fixed(&grant.origin, grant.label.as_deref());
    Ok(page(&visit, &form, is_file, &Problems::default()).into())
}

pub(super) async fn rotate(visit: Visit) -> Reply {
    visit.require::<Rotate>()?;
    let form: Form = visit.form()?;
    let grant = visit
        .call(GetGrant {
            id: form.name.clone(),
        })
        .await?;
    let is_file = super::is_fixed(&grant.origin, grant.label.as_deref());
    let mut problems = Problems::default();
    // A grant that is not active on this node may be so on others.
    let has_ended = matches!(&*grant.state, "expired" | "revoked");
    if let Some(why) = why_unusable(&grant.state).filter(|_| has_ended) {
        problems.add("", format!("No new token was made. {why}"));
        return Ok(page(&visit, &form, is_file, &problems).into());
    }
    let overlap = if form.overlap.trim().is_empty() {
        "0s"
    } else {
        form.overlap.trim()
    };
    let Some(overlap) = problems.check("overlap", overlap.parse::<HumanDuration>()) else {
        return Ok(page(&visit, &form, is_file, &problems).into());
    };
    let overlap_ms = u64::try_from(overlap.0.as_millis()).unwrap_or(u64::MAX);
    let (token, hash) = mint_token();
    let token_sha256 = hash.to_string();
    let remark = match is_file {
        true => Ok(file_text(&token_sha256, overlap_ms)),
        false => outcome(
            visit
                .call(Rotate {
                    name: form.name.clone(),
                    token_sha256,
                    overlap_ms,
                })
                .await,
        ),
    };
    let servers: Vec<_> = grant
        .servers
        .iter()
        .map(|binding| binding.server.as_str())
        .collect();
    match remark {
        Ok(remark) => Ok(hand_over(&visit, &form.name, &servers, &token, remark).into()),
        Err(failure) => {
            problems.add(
                if failure.status == StatusCode::BAD_REQUEST {
                    "overlap"
                } else {
                    ""
                },
                failure.message,
            );
            Ok(page(&visit, &form, is_file, &problems).into())
        }
    }
}

fn file_text(hash: &str, overlap_ms: u64) -> Markup {
    let mut text = format!("token_sha256: {hash}");
    if overlap_ms > 0 {
        let until = rfc3339(clock::now().unix_ms.saturating_add(overlap_ms));
        text +=
            &format!("\nformer_tokens:\n  - token_sha256: THE PRESENT HASH\n    until: {until}");
    }
    ui::code(
        "text",
        "The token works once this is in the grant's file",
        &text,
    )
}
