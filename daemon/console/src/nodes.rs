//! Cluster: the nodes, how far each lags, and who holds which leases.

use super::{
    Page, Reply, Section, Visit, limits,
    ui::{
        self, Confirm, Icon, Tone,
        field::hidden,
        list::{Listing, ROWS, table},
        words::{self, count},
    },
};
use axum::{
    Router,
    routing::{get, post},
};
use maud::{Markup, html};
use proto::admin::{
    Counter, GetLimits, GetStatus, Limits, Reload, Status,
    members::{
        AcceptClock, CancelRemoval, Cluster, Forget, GetCluster, Member, NewToken, OpenWindows,
        Remove, Snapshot,
    },
    troubles::{self, Trouble},
};
use proto_ledger::command::Role;
use serde::Deserialize;

/// How long a join token is valid, seconds.
const TOKEN_S: u64 = 3_600;
/// Holders of one counter that are named.
const HOLDERS_MAX: usize = 4;
/// Most notices about other nodes.
const PROBLEMS_MAX: usize = 10;

pub(super) fn router() -> Router {
    Router::new()
        .route("/cluster", get(show))
        .route("/cluster/reload", post(reload))
        .route("/cluster/backup", post(backup))
        .route("/cluster/token", post(token))
        .route("/cluster/remove", post(remove))
        .route("/cluster/cancel-removal", post(cancel_removal))
        .route("/cluster/forget", post(forget))
        .route("/cluster/accept-clock", post(accept_clock))
}

async fn show(visit: Visit) -> Reply {
    let listing: Listing = visit.query()?;
    let fullest = GetLimits {
        filter: listing.text(),
        top: Some(ROWS / 2),
    };
    let (state, status, limits) = tokio::join!(
        visit.call(GetCluster {}),
        visit.call(GetStatus {}),
        visit.call(fullest)
    );
    let (state, status) = (state?, status?);
    let body = html! {
        (problems(&visit, &state, &status))
        @if !status.node.is_alone {
            (figures(&state, &status))
            (members(&visit, &state, &listing))
        }
        (ui::card("Limits", listing.search("Search limits and grants", html! {}), match &limits {
            Ok(limits) => leases(&visit, limits),
            Err(failure) => failure.part(),
        }))
    };
    let actions = html! {
        @if visit.may::<Reload>() { (visit.button("cluster/reload", html! { (Icon::Refresh) "Reload files" })) }
        @if visit.may::<Snapshot>() { (visit.button("cluster/backup", html! { (Icon::Download) "Back up" })) }
    };
    let about = html! { "Tollgate " (status.version) " on " (ui::text(&state.name)) ", up for " (words::span(status.uptime_s * 1_000)) };
    Ok(Page::new(
        Section::Cluster,
        if status.node.is_alone {
            "Status"
        } else {
            "Cluster"
        },
        body,
    )
    .about(about)
    .actions(actions)
    .live(3_000)
    .into())
}

fn problems(visit: &Visit, state: &Cluster, status: &Status) -> Markup {
    // This node's own troubles have notices of their own, and so have the voters that are not heard.
    let members = state.led.iter().flat_map(|led| &led.members);
    let offline: Vec<_> = members
        .filter(|own| is_unheard(own) && own.role == Role::Voter)
        .collect();
    let mut others = state.fleet.clone().unwrap_or_default();
    others.nodes.retain(|node| node.node != state.node);
    (others.unheard).retain(|node| offline.iter().all(|own| own.name != node.node));
    let is_trouble = |warning: &&String| {
        status
            .troubles
            .iter()
            .any(|own| warning.contains(&own.text))
    };
    html! {
        @for trouble in &status.troubles {
            @match status.reload_error.as_ref().filter(|_| trouble.is(troubles::RELOAD)) {
                Some(all_errors) => (notice(&troubles::RELOAD.with(all_errors))),
                None => (notice(trouble)),
            }
            @if trouble.is(troubles::CLOCK_WAITS) && visit.may::<AcceptClock>() {
                div { (Confirm {
                    id: "accept-clock",
                    verb: "Accept the time",
                    question: "Go on with the present time?",
                    consequence: "Limits then deny all calls until their present windows end, or until you open them on this page.",
                    action: &visit.url("cluster/accept-clock"),
                    fields: html! { (visit.token()) (visit.return_here()) },
                }) }
            }
            @if trouble.is(troubles::USED_UP) && visit.may::<OpenWindows>() {
                div { (Confirm {
                    id: "open-windows",
                    verb: "Open them",
                    question: "Let these limits admit calls again?",
                    consequence: "The cluster does not know how much of them was used, so calls may exceed them.",
                    action: &visit.url("limits/open"),
                    fields: html! { (visit.token()) (visit.return_here()) },
                }) }
            }
        }
        @for what in state.led.iter().flat_map(|led| &led.members).filter_map(Member::pending_removal).take(PROBLEMS_MAX) {
            (ui::notice(Tone::Warn, html! { b { "A removal is pending: " } (ui::message(&what)) }))
        }
        @for stray in state.led.iter().flat_map(|led| &led.strays).take(PROBLEMS_MAX).filter(|_| visit.may::<Forget>()) {
            div { (Confirm {
                id: &format!("forget-{}", stray.node),
                verb: &format!("Forget {}", stray.name),
                question: &format!("Has {} stopped for good?", stray.name),
                consequence: "The warning goes. If the node still runs, it can serve the grants in its files, and no stop reaches it.",
                action: &visit.url("cluster/forget"),
                fields: html! { (visit.token()) (visit.return_here()) (hidden("node", &stray.node)) },
            }) }
        }
        @for (title, sentence) in others.problems().iter().take(PROBLEMS_MAX) {
            (ui::notice(Tone::Warn, html! { b { (title) ": " } (ui::message(sentence)) }))
        }
        @for warning in status.warnings.iter().filter(|own| !is_trouble(own)).take(5) {
            (ui::notice(Tone::Warn, ui::message(warning)))
        }
    }
}

pub(super) fn notice(trouble: &Trouble) -> Markup {
    let tone = if trouble.fails_strict() {
        Tone::Bad
    } else {
        Tone::Warn
    };
    ui::notice(
        tone,
        html! { b { (trouble.title()) ": " } (ui::message(&trouble.text)) },
    )
}

fn figures(state: &Cluster, status: &Status) -> Markup {
    let members = state.led.as_ref().map_or(&[][..], |led| &led.members);
    let leader = members.iter().find(|member| member.leader);
    let voters = state.known.iter().filter(|member| member.votes).count();
    let clients = state
        .known
        .iter()
        .filter(|member| member.role == Role::Client)
        .count();
    html! {
        dl.card.figures #figures {
            div { dt { "Leader" } dd { b.clip { (ui::text(leader.map_or("None", |leader| &leader.name))) } "term " (state.term) } }
            div { dt { "Nodes" } dd { b { (count(state.known.len() as u64)) } (words::counted(voters, "voter")) ", " (words::counted(clients, "lease client")) } }
            div { dt { "Counters" } dd {
                @match &state.led {
                    Some(led) => { b { (count(led.counters)) } "of " (words::counted(led.limits as usize, "limit")) }
                    None => { b { (count(status.node.counters as u64)) } "on this node" }
                }
            } }
            div { dt { "Changes" } dd {
                b { (count(status.control.as_ref().map_or(0, |control| control.version))) }
                @match state.fresh_age_ms {
                    Some(ms) => { "confirmed " (words::latency(ms * 1_000)) " ago" }
                    None => "never confirmed",
                }
            } }
        }
    }
}

fn members(visit: &Visit, state: &Cluster, listing: &Listing) -> Markup {
    let columns = [
        ("Node", ""),
        ("State", ""),
        ("Role", "wide"),
        ("Address", "wide"),
        ("Lag", "num"),
        ("Clock", "num wide"),
        ("", ""),
    ];
    let all = state.led.as_ref().map_or(&[][..], |led| &led.members);
    let newest = all.iter().map(|member| member.matched).max().unwrap_or(0);
    let rows = html! {
        @for member in listing.rows(all) {
            tr id={ "node-" (member.node) } {
                td { b { (ui::text(&member.name)) } @if member.node == state.node { " " (ui::badge(Tone::Plain, "this node")) } }
                @let report = state.fleet.iter().flat_map(|fleet| &fleet.nodes).find(|own| own.node == member.node);
                td {
                    (member_state(member))
                    @if report.is_some_and(|own| own.unready.is_some()) { " " (ui::badge(Tone::Bad, "not ready")) }
                    @else if member.has_failing_disk { " " (ui::badge(Tone::Bad, "disk fails")) }
                    @else if report.is_some_and(|own| !own.troubles.is_empty()) { " " (ui::badge(Tone::Warn, "in trouble")) }
                }
                td.wide { (role(member.role)) @if let Some(own) = report { span.muted { ", " (ui::text(&own.release)) } } }
                td.wide.mono.muted { (ui::text(&member.address)) }
                td.num { @if member.role == Role::Voter && !is_unheard(member) { (count(if member.leader { 0 } else { newest - member.matched })) } }
                td.num.wide { @if let Some(ms) = member.clock_offset_ms { (format!("{ms:+} ms")) } }
                td.num {
                    @if member.leaving { @if visit.may::<CancelRemoval>() { (cancellation(visit, member)) } }
                    @else if visit.may::<Remove>() && all.len() > 1 { (removal(visit, member)) }
                }
            }
        }
        // Without a leader, only what this node sees is known.
        @for member in state.known.iter().filter(|_| all.is_empty()).take(ROWS) {
            tr {
                td { b { (ui::text(&member.name)) } }
                td { @match member.reachable {
                    _ if member.node == state.node => (ui::state(Tone::Plain, "this node")),
                    Some(true) => (ui::state(Tone::Good, "reachable")),
                    Some(false) => (ui::state(Tone::Bad, "not heard")),
                    None => {}
                } }
                td.wide { (role(member.role)) }
                td.wide.mono.muted { (ui::text(&member.address)) }
                td {} td.wide {} td {}
            }
        }
    };
    let add = html! {
        @if visit.may::<NewToken>() {
            form.row method="post" action=(visit.url("cluster/token")) {
                (visit.token()) (visit.return_here())
                button.button.small name="role" value="voter" { (Icon::Plus) "Voter" }
                button.button.small name="role" value="client" { (Icon::Plus) "Lease client" }
            }
        }
    };
    ui::card(
        "Nodes",
        add,
        html! { (table(&columns, rows)) (listing.pager(visit, all.len())) },
    )
}

fn is_unheard(member: &Member) -> bool {
    !member.reachable && !member.leader
}

fn member_state(member: &Member) -> Markup {
    match member {
        Member { leaving: true, .. } => ui::state(Tone::Warn, "leaving"),
        Member { leader: true, .. } => ui::state(Tone::Good, "leads"),
        Member {
            reachable: false, ..
        } => ui::state(Tone::Bad, "not heard"),
        Member { learner: true, .. } => ui::state(Tone::Warn, "learns"),
        Member {
            role: Role::Client, ..
        } => ui::state(Tone::Good, "leases"),
        _ => ui::state(Tone::Good, "follows"),
    }
}

fn role(role: Role) -> &'static str {
    match role {
        Role::Voter => "voter",
        Role::Client => "lease client",
    }
}

fn removal(visit: &Visit, member: &Member) -> Markup {
    html! { (Confirm {
        id: &format!("remove-{}", member.node),
        verb: "Remove",
        question: &format!("Remove {} from the cluster?", member.name),
        consequence: "It stops serving, and can only come back as a new node.",
        action: &visit.url("cluster/remove"),
        fields: html! { (visit.token()) (visit.return_here()) (hidden("node", &member.node)) },
    }) }
}

fn cancellation(visit: &Visit, member: &Member) -> Markup {
    html! {
        form method="post" action=(visit.url("cluster/cancel-removal")) {
            (visit.token()) (visit.return_here()) (hidden("node", &member.node))
            button.button.small { "Cancel removal" span.unseen { " of " (ui::text(&member.name)) } }
        }
    }
}

fn leases(visit: &Visit, limits: &Limits) -> Markup {
    let holders = |counter: &Counter| {
        html! {
            div.holders.wide.small.muted {
                @for holder in counter.holders.iter().take(HOLDERS_MAX).filter(|_| !visit.api.is_alone()) {
                    span.clip { (ui::text(&holder.node)) " spent " (words::amount(&holder.spent)) " of " (words::amount(&holder.leased)) }
                }
                @if counter.holders.len() > HOLDERS_MAX { "and " (counter.holders.len() - HOLDERS_MAX) " more" }
            }
            (limits::actions(visit, counter))
        }
    };
    html! {
        @if limits.counters.is_empty() {
            (ui::nothing("No counter is in use. One appears when a call meets a limit."))
        } @else {
            (limits::items(visit, &limits.counters.iter().collect::<Vec<_>>(), holders))
        }
        @if limits.total > limits.counters.len() {
            footer.pager { "The fullest " (limits.counters.len()) " of " (count(limits.total as u64)) ". Search for others." }
        }
    }
}

async fn reload(visit: Visit) -> Reply {
    let done = visit.call(Reload {}).await;
    visit.go_back(done.map(|done| {
        format!(
            "The files were read again: revision {} is active.",
            done.revision
        )
    }))
}

async fn backup(visit: Visit) -> Reply {
    let path = match visit.call(Snapshot::default()).await {
        Ok(done) => done.path,
        Err(failure) => return visit.go_back(Err(failure)),
    };
    let body = html! {
        div.stack.narrow.wider-form {
            (ui::code("path", "Its file on the gateway's machine", &path))
            p.muted { "Copy the file to another machine, so that it outlasts this one." }
            div { (ui::primary_link(&visit.url("cluster"), Icon::Check, "Done")) }
        }
    };
    Ok(Page::new(Section::Cluster, "The backup is made", body).into())
}

async fn accept_clock(visit: Visit) -> Reply {
    let done = visit.call(AcceptClock {}).await;
    visit.go_back(done.map(|_| "The cluster goes on with the present time.".to_owned()))
}

#[derive(Deserialize)]
struct ChosenNode {
    node: String,
}

async fn forget(visit: Visit) -> Reply {
    let nodes = vec![visit.form::<ChosenNode>()?.node];
    let done = visit.call(Forget { nodes }).await;
    visit.go_back(done.map(|_| "The node is forgotten.".to_owned()))
}

async fn remove(visit: Visit) -> Reply {
    let nodes = vec![visit.form::<ChosenNode>()?.node];
    let done = visit.call(Remove { nodes }).await;
    visit.go_back(done.map(|_| "The node is removed.".to_owned()))
}

async fn cancel_removal(visit: Visit) -> Reply {
    let nodes = vec![visit.form::<ChosenNode>()?.node];
    let done = visit.call(CancelRemoval { nodes }).await;
    visit.go_back(done.map(|_| "The node stays in the cluster.".to_owned()))
}

async fn token(visit: Visit) -> Reply {
    #[derive(Deserialize)]
    struct Chosen {
        role: String,
    }
    let word = visit.form::<Chosen>()?.role;
    let (word, wanted) = match word.as_str() {
        "voter" => ("voter", Role::Voter),
        _ => ("client", Role::Client),
    };
    let made = match visit
        .call(NewToken {
            role: wanted,
            ttl_s: TOKEN_S,
        })
        .await
    {
        Ok(made) => made,
        Err(failure) => return visit.go_back(Err(failure)),
    };
    let peers = serde_json::json!(made.peers);
    let listen = if wanted == Role::Voter {
        "  listen: ADDRESS:PORT\n"
    } else {
        ""
    };
    let section = format!(
        "cluster:\n  role: {word}\n{listen}  join:\n    peers: {peers}\n    token: {{ file: secrets/join }}"
    );
    let body = html! {
        div.stack.narrow {
            @if let Some(why) = &made.obstacle { (ui::notice(Tone::Warn, ui::message(why))) }
            (ui::code("join-token", "secrets/join on the new node", &made.token))
            (ui::code("join-section", "Its configuration", &section))
        }
    };
    let page = Page::new(Section::Cluster, &format!("Add a {}", role(wanted)), body);
    let about = html! { "The token admits one node within an hour. It is shown only now." };
    Ok(page
        .about(about)
        .back(visit.url("cluster"), "Cluster")
        .into())
}
