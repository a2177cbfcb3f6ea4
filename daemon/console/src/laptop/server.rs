//! One protected server: what will happen to each tool, its exceptions, and its masks.

use super::{OUTCOMES, client_in, outlook, reach_of_changes, tally, target_name, tone};
use crate::{
    Failure, Page, Reply, Section, Visit, activity,
    calls::other,
    resources, servers,
    ui::{
        self, Icon, Tone,
        field::{Field, hidden},
        list::Listing,
    },
};
use daemon_base::{hash::fingerprint, terminal::capital};
use maud::{Markup, html};
use proto::{
    admin::{
        servers::{GetHealth, GetTools, Tool, Tools},
        trail::{AuditLine, GetAudit},
    },
    policy::outlook::{
        ExceptedCall, ExceptionState, Exemption, ListedException, Outcome, ServerOutlook,
        ToolOutlook,
    },
};
use proto_ledger::control::Kind;

/// Most approved calls that are offered as exceptions.
const OFFERS_MAX: usize = 3;
/// Most doubts that one click settles. Each is named beside the button.
const DOUBTS_MAX: usize = 200;

pub(crate) async fn show(visit: Visit) -> Reply {
    #[derive(serde::Deserialize)]
    struct Query {
        name: String,
        entry: Option<String>,
    }
    let Query { name, entry } = visit.query()?;
    let listing: Listing = visit.query()?;
    let (server, _) = resources::one(&visit, Kind::Server, &name).await?;
    let name = &server.name;
    let (outlook, tools, health, calls, recent) = tokio::join!(
        outlook(&visit, name, entry),
        visit.call(GetTools {
            server: name.clone(),
            search: listing.text(),
            ..GetTools::default()
        }),
        visit.call(GetHealth {
            server: Some(name.clone()),
            ..GetHealth::default()
        }),
        visit.call(GetAudit {
            server: Some(name.clone()),
            tool: Some("*".to_owned()),
            ..GetAudit::default()
        }),
        activity::recent(&visit, "server", name),
    );
    let health = health.unwrap_or_default().servers.pop().unwrap_or_default();
    let body = html! {
        @for why in &server.why { (ui::notice(Tone::Bad, html! { b { (capital(&server.state)) ": " } (ui::message(why)) })) }
        (servers::changes::notice(&visit, &health))
        @match &outlook {
            Ok(outlook) => {
                @let cards = RuleCards { visit: &visit, server: name, outlook };
                @if outlook.targets.len() > 1 { (cards.targets()) }
                div.columns.aside #rules {
                    (cards.tools(&listing, &tools))
                    div.stack { (cards.exceptions(&calls.unwrap_or_default().lines)) (cards.masks()) }
                }
            }
            Err(failure) => div.card { (failure.part()) },
        }
        (recent)
    };
    let about = html! { (servers::state(&server, &health, false)) " · " (ui::text(servers::target(&server))) };
    let editor = visit.url_with("policies/edit", &[("name", name)]);
    Ok(Page::new(Section::Servers, name, body)
        .about(about)
        .back(visit.url("servers"), "Servers")
        .actions(ui::link_button(&editor, Icon::Edit, "Edit its policy"))
        .live(5_000)
        .into())
}

/// A card without controls, which stands beside the text of a server's policy.
pub(crate) async fn in_force(visit: &Visit, server: &str) -> Markup {
    let body = match outlook(visit, server, None).await {
        Ok(outlook) => html! {
            (summary(&outlook))
            ul.items {
                @for tool in outlook.tools.iter().filter(|tool| tool.outcome != Outcome::Passes) {
                    li {
                        div { code { (ui::text(&tool.name)) } span.call.muted.small { (ui::message(&capital(&tool.reason))) } }
                        (ui::badge(tone(tool.outcome), tool.outcome.as_str()))
                    }
                }
                @for own in outlook.exceptions.iter().filter(|own| own.state == ExceptionState::InForce) {
                    li { (exception(own)) (ui::badge(Tone::Accent, "exception")) }
                }
                @for mask in &outlook.masks_in_force { li { div { (ui::message(&capital(mask))) } } }
            }
        },
        Err(failure) => failure.part(),
    };
    ui::card(
        "In force now",
        html! { a href=(servers::url(visit, server)) { "Change" } },
        body,
    )
}

fn summary(outlook: &ServerOutlook) -> Markup {
    html! {
        p.tally {
            (tally(outlook))
            @if let Some(target) = &outlook.target { span.push title=(ui::text(&target.file)) { "For " (target_name(target)) } }
        }
    }
}

fn exception(listed: &ListedException) -> Markup {
    html! {
        div {
            span.call { @match &listed.what {
                Exemption::Tool(tool) => { "Every call of " code { (ui::text(tool)) } }
                Exemption::Call(call) => code { (ui::text(&call.to_string())) },
                Exemption::Mask => "The baseline masks nothing",
                Exemption::MaskOfField(field) => { "No mask for " code { (ui::text(field)) } }
            } }
            @if !listed.clients.is_empty() {
                span.call.muted.small {
                    (client_in(&listed.clients.join(", "), listed.project.as_deref()))
                    @if listed.project.is_none() { " in every project" }
                }
            }
            @match listed.state {
                ExceptionState::InForce => {}
                ExceptionState::Lapsed => span.call.small.lapsed { "Lapsed, until its entry has those values again." },
                ExceptionState::Suspended => span.call.small.lapsed { "Suspended while only reading is allowed." },
            }
        }
    }
}

struct RuleCards<'a> {
    visit: &'a Visit,
    server: &'a str,
    outlook: &'a ServerOutlook,
}

impl RuleCards<'_> {
    fn form(&self, path: &str, fields: Markup) -> Markup {
        let visit = self.visit;
        html! {
            form method="post" action=(visit.url(path)) data-in-place data-steady {
                (visit.token()) (visit.return_here()) (hidden("name", self.server)) (fields)
                @if let Some(target) = &self.outlook.target { (hidden("target", &target.id)) }
            }
        }
    }

    fn targets(&self) -> Markup {
        html! {
            nav.segments #entries aria-label="Entries of this server" {
                @for target in &self.outlook.targets {
                    @let url = self.visit.url_with("servers/show", &[("name", self.server), ("entry", &target.key)]);
                    @let is_chosen = self.outlook.target.as_ref() == Some(target);
                    a title=(ui::text(&target.file)) href=(url) aria-current=[is_chosen.then_some("true")] { (target_name(target)) }
                }
            }
        }
    }

    fn tools(&self, listing: &Listing, tools: &Result<Tools, Failure>) -> Markup {
        let outlook = self.outlook;
        let body = match tools {
            Ok(found) => html! {
                (summary(outlook))
                @if let Some(reach) = reach_of_changes(outlook) { p.tally { (reach) } }
                @let rows = self.sorted(&found.tools);
                (self.doubts(&rows))
                @if rows.is_empty() { (ui::nothing("No tool is found.")) }
                ul.items.next-calls {
                    @for (tool, own) in listing.rows(&rows) { (self.tool(tool, own)) }
                }
                (listing.pager(self.visit, rows.len()))
            },
            Err(failure) => ui::empty(
                Icon::Server,
                "Its tools are not known yet",
                &failure.message,
                html! {},
            ),
        };
        let kept = html! {
            (hidden("name", self.server))
            @if let Some(target) = &outlook.target { (hidden("entry", &target.key)) }
        };
        let search = listing.search("Search tools", kept);
        ui::card(
            "What happens to the next call",
            search,
            html! { (body) (self.sources()) },
        )
    }

    /// The tools that ask come first, and among them those of which the guess is sure.
    fn sorted<'t>(&'t self, tools: &'t [Tool]) -> Vec<(&'t Tool, &'t ToolOutlook)> {
        let outlook = |tool: &Tool| self.outlook.tools.iter().find(|own| own.name == tool.name);
        let mut rows: Vec<_> = tools
            .iter()
            .filter_map(|tool| Some((tool, outlook(tool)?)))
            .collect();
        rows.sort_by_key(|(_, own)| (own.outcome != Outcome::Asks, own.doubt.is_some()));
        rows
    }

    /// One answer for all the tools that ask only because of a doubt.
    fn doubts(&self, rows: &[(&Tool, &ToolOutlook)]) -> Markup {
        let doubted = rows
            .iter()
            .filter_map(|(_, own)| Some((&own.name, own.doubt.as_ref()?)));
        let doubted: Vec<_> = doubted.take(DOUBTS_MAX).collect();
        let button = html! {
            @for (_, digest) in &doubted { (hidden("digest", digest)) }
            button.button.small { "Let these " (doubted.len()) " pass" }
        };
        html! {
            @if doubted.len() > 1 {
                div.doubts #doubts {
                    p {
                        "These ask only because Tollgate is not sure of them: "
                        @for (at, (name, _)) in doubted.iter().enumerate() { @if at > 0 { ", " } code { (ui::text(name)) } }
                        ". If they are harmless, they can pass until their definitions change."
                    }
                    (self.form("servers/settle-all", button))
                }
            }
        }
    }

    fn tool(&self, tool: &Tool, outlook: &ToolOutlook) -> Markup {
        let name = ui::text(&tool.name);
        let choice = html! {
            (hidden("tool", &tool.name))
            div.segments role="group" aria-label={ "What happens to " (name) } {
                @for outcome in OUTCOMES {
                    @let is_in_force = outcome == outlook.outcome;
                    // A click on what is in force must not write a rule.
                    button.(tone(outcome).class()) type=(if is_in_force { "button" } else { "submit" })
                        name="outcome" value=(outcome.as_str()) aria-pressed=(is_in_force) { (capital(outcome.as_str())) }
                }
            }
        };
        html! {
            li id={ "tool-" (fingerprint(&tool.name)) } data-tool=(name) data-outcome=(outlook.outcome.as_str()) {
                div {
                    div.row { b.mono { (name) } @if outlook.varies { (ui::badge(Tone::Plain, "depends on the call")) } }
                    (ui::description(tool, &capital(&outlook.reason)))
                    @for call in &outlook.excepted_calls {
                        p.call.small.excepted { (Icon::Check) " Passes: " code { (ui::text(&call.to_string())) } }
                    }
                }
                (self.form("servers/outcome", choice))
            }
        }
    }

    /// The approved calls that would ask again. A question inside a client has no card under
    /// Approvals, so its narrow exception is offered here. A command must have been approved
    /// twice, since most are meant to run once.
    fn offers(&self, lines: &[AuditLine]) -> Vec<ExceptedCall> {
        let approved = lines
            .iter()
            .filter(|line| other(line, "consent") == Some("approved"));
        let calls = approved
            .filter_map(|line| ExceptedCall::of(line.tool.as_deref()?, other(line, "arguments")?));
        let calls: Vec<_> = calls.collect();
        let mut offers = Vec::new();
        for call in &calls {
            let is_repeated = calls.iter().filter(|own| *own == call).count() > 1;
            let asks = self.outlook.tools.iter().any(|own| {
                own.name == call.tool
                    && own.outcome == Outcome::Asks
                    && !own.excepted_calls.contains(call)
                    && (is_repeated || !own.runs_any_code)
            });
            if asks && offers.len() < OFFERS_MAX && !offers.contains(call) {
                offers.push(call.clone());
            }
        }
        offers
    }

    fn exceptions(&self, lines: &[AuditLine]) -> Markup {
        let offers = self.offers(lines);
        let all = &self.outlook.exceptions;
        let body = html! {
            @if all.is_empty() { p.pad.muted { "None. A call that you have approved can be allowed for good here." } }
            ul.items {
                @for own in all {
                    li id={ "exception-" (own.id) } {
                        (exception(own))
                        (self.form("servers/remove-exception", html! {
                            button.button.small name="id" value=(own.id) { "Remove" span.unseen { " " (ui::text(&own.what.to_string())) } }
                        }))
                    }
                }
            }
            @if !offers.is_empty() { p.tally { "Approved lately, and will ask again" } }
            ul.items {
                @for call in &offers {
                    @let shown = call.to_string();
                    li id={ "offer-" (fingerprint(&shown)) } {
                        div { code { (ui::text(&shown)) } }
                        (self.form("servers/allow-call", html! {
                            (hidden("tool", &call.tool)) (hidden("arguments", &serde_json::to_string(&call.arguments).unwrap_or_default()))
                            button.button.small { "Always allow" span.unseen { " " (ui::text(&shown)) } }
                        }))
                    }
                }
            }
        };
        ui::card("Exceptions", html! {}, body)
    }

    fn masks(&self) -> Markup {
        let masks = &self.outlook.masks_in_force;
        let lift = html! {
            div.stack.tight {
                (Field::new("field", "Only for the field", "").placeholder("preview_token").hint("Leave it empty, and the model reads every secret of this server."))
                div { button.button.small.danger { "Lift the mask" } }
            }
        };
        let body = html! {
            div.pad.stack.tight {
                @if masks.is_empty() { p { (ui::state(Tone::Warn, "Nothing is masked")) } }
                @for mask in masks { p.call { (Icon::Lock) " " (ui::message(&capital(mask))) } }
                @if self.outlook.masks && !masks.is_empty() {
                    details.more { summary { "Lift the baseline's mask" } (self.form("servers/unmask", lift)) }
                }
            }
        };
        ui::card("Masks", html! {}, body)
    }

    fn sources(&self) -> Markup {
        html! {
            footer.muted.small { p {
                "Your baseline for all servers is " b { (self.outlook.posture.as_str()) } "."
                @for (index, file) in self.outlook.files.iter().enumerate() {
                    br;
                    @if index == 0 { "Changes are kept in " } @else { "It is also restricted by " }
                    code { (ui::text(file)) } "."
                }
            } }
        }
    }
}
