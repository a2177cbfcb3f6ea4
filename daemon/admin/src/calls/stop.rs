//! Stops, and their end. Each change is answered with the nodes on which it is in force.

use crate::{
    AdminState,
    control::{
        WriteError,
        stops::{self, STOPS_MAX},
    },
    documents::{control, lists},
    nodes::{ended, fleet, quorum},
    operate::{ChangeError, ChangeResult, audited},
    people::directory,
};
use ::cluster::{handle::Error, wire::Operate};
use daemon_api::{
    caller::Caller,
    error::{AdminError, bad, conflict},
    stops::check_stop,
};
use daemon_base::{
    clock,
    tasks::spawn_local,
    view::{Stop, StopTarget, is_name},
};
use daemon_core::{auth::identity::person_key, servers::catalog::shown_name};
use futures_util::future::OptionFuture;
use http::StatusCode;
use proto::{
    admin::{
        Unheard,
        control::Show,
        members::Done,
        sentences::{STORING, is_storing},
        stop::{self as api, AwaitStops, Confirmed, PutStop, Resume, StopScope},
    },
    doc::suggest,
    policy::Glob,
};
use proto_ledger::{
    control::{Change, Kind, Refusal},
    time::{rfc3339, span},
};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::timeout;

/// How long the nodes may take to confirm.
const CONFIRM_WAIT: Duration = Duration::from_millis(900);
/// A node answers after this time, so that its reason arrives before it counts as silent.
const OWN_WAIT: Duration = Duration::from_millis(750);
/// How often a node is asked again while its disk is storing the change.
const STORING_ROUNDS: usize = 6;
/// How long they may take to say whether they have a name in their files.
const NAME_WAIT: Duration = Duration::from_millis(500);
const TOOLS_BYTES_MAX: usize = 256;
/// Stops that have ended by themselves are deleted by later ones, so many by each.
const DELETED_AT_ONCE: usize = 16;

/// Those in force on this node, oldest first.
pub(crate) fn list(state: &AdminState) -> Vec<api::Stop> {
    let stops = state.views.load().and_then(|view| view.stops.clone());
    let at_ms = now_ms(state);
    let mut stops: Vec<&Stop> = stops.iter().flat_map(|all| all.in_force(at_ms)).collect();
    stops.sort_by_key(|stop| stop.since_ms);
    stops.into_iter().map(shown).collect()
}

pub(crate) async fn stop(
    state: &AdminState,
    caller: &Caller,
    request: PutStop,
) -> Result<Confirmed, AdminError> {
    let target = target(request.scope, &request.target)?;
    let reason = &check_stop(&request).map_err(bad)?;
    let change = quorum::change(&state.cluster, async {
        let remarks = check(state, &target).await.map_err(ChangeError::refused)?;
        let (target, issuer) = with_issuer(state, &target)
            .await
            .map_err(ChangeError::refused)?;
        let stop = Stop {
            target: target.clone(),
            issuer,
            reason: reason.to_owned(),
            by: String::new(),
            since_ms: 0,
            until_ms: request.for_ms.map(|ms| now_ms(state).saturating_add(ms)),
            cuts: request.cut,
        };
        let writer = control::writer(state, caller);
        let change = Change {
            kind: Kind::Stop,
            name: stops::name(&target, stop.issuer.as_deref()),
            body: Some(stops::document(&stop)),
            expect: None,
            by: writer.by.clone(),
        };
        let version = writer.commit(change).await;
        let version = version.map_err(|error| failed(&target, error))?;
        let lasts = request
            .for_ms
            .map(|ms| format!("; for {}", span(ms / 1_000)));
        let cuts = if request.cut { "; cut" } else { "" };
        Ok::<_, ChangeError>(ChangeResult {
            reply: (version, remarks),
            version: Some(version),
            detail: Some(format!("{reason}{}{cuts}", lasts.unwrap_or_default())),
        })
    });
    let name = target.to_string();
    let (version, mut remarks) = audited(state, caller, "stop", Some(&name), change).await?;
    // A removed node may serve what is stopped. Whether it resumes is of no concern.
    let (mut confirmed, strays) = tokio::join!(
        confirm(state, version),
        crate::nodes::departures::unconfirmed(state)
    );
    confirmed.unheard.extend(strays);
    remarks.append(&mut confirmed.remarks);
    remarks.extend(webhooks_remark(state, &target));
    if request.cut {
        confirmed
            .unheard
            .extend(crate::nodes::departures::draining(state).await);
        remarks.extend(super::uncancelled::remarks(state, &confirmed.confirmed).await);
    }
    delete_ended(state, caller);
    Ok(Confirmed {
        remarks,
        ..confirmed
    })
}

/// Says for how long events can get past a stop. The gateway keeps no list of webhooks.
fn webhooks_remark(state: &AdminState, target: &StopTarget) -> Option<String> {
    let view = state.views.load()?;
    let is_covered = |server: &str| match target {
        StopTarget::All | StopTarget::Grant(_) | StopTarget::Person(_) => true,
        StopTarget::Server(stopped) => **stopped == *server,
        StopTarget::Tool(..) => false,
    };
    let posting = (view.servers.values())
        .filter(|server| !server.rules.webhook_origins.is_empty() && is_covered(&server.name));
    let names = Vec::from_iter(posting.map(|server| &*server.name));
    (!names.is_empty()).then(|| {
        format!(
            "webhooks for events of {} can go on for up to {} minutes, because servers post them \
             directly; none can be renewed",
            names.join(", "),
            proto::mcp::events::WEBHOOK_LIFE_MS / 60_000
        )
    })
}

pub(crate) async fn resume(
    state: &AdminState,
    caller: &Caller,
    request: Resume,
) -> Result<Confirmed, AdminError> {
    let target = target(request.scope, &request.target)?;
    let change = quorum::change(&state.cluster, async {
        let known = state.cluster.control().borrow().clone();
        // Those that cannot be read count as `all`, under other names.
        let same =
            stops::all(&known).filter(|(_, stop)| stop.target == target || has_key(stop, &target));
        let (mut names, issuers): (Vec<_>, BTreeSet<_>) = same
            .map(|(resource, stop)| (resource.name.clone(), stop.issuer))
            .unzip();
        if issuers.iter().flatten().count() > 1 {
            let why = "people of several issuers have this subject: give the key in `tollgate auth people`";
            return Err(ChangeError::refused(conflict(why)));
        }
        names.extend(names.is_empty().then(|| stops::name(&target, None)));
        let writer = control::writer(state, caller);
        let changes = names.into_iter().map(|name| Change {
            kind: Kind::Stop,
            name,
            body: None,
            expect: None,
            by: writer.by.clone(),
        });
        let version = writer.commit_all(changes.collect()).await;
        let version = version.map_err(|error| failed(&target, error))?;
        Ok::<_, ChangeError>(ChangeResult {
            version: Some(version),
            ..ChangeResult::plain(version)
        })
    });
    let version = audited(state, caller, "resume", Some(&target.to_string()), change).await?;
    Ok(confirm(state, version).await)
}

/// Waits until the stops of a version of the control plane are in force on this node, and on its disk.
pub(crate) async fn wait(state: &AdminState, version: u64) -> Result<Done, AdminError> {
    let mut stored = state.views.stored_stops.subscribe();
    let is_stored = |stored: &Result<u64, String>| stored.as_ref().is_ok_and(|own| *own >= version);
    let is_in_force = || *state.views.stops_version().borrow() >= version;
    // A failure is told at once, because the node that asks does not wait much longer.
    let is_decided =
        |stored: &Result<u64, String>| is_stored(stored) || stored.is_err() && is_in_force();
    let _ = timeout(OWN_WAIT, stored.wait_for(is_decided)).await;
    let is_in_force = is_in_force();
    let why = match &*stored.borrow() {
        stored if is_stored(stored) => return Ok(Done {}),
        _ if !is_in_force => "it has not heard of the change yet".to_owned(),
        Ok(_) => STORING.to_owned(),
        Err(error) => format!(
            "it follows the change, but cannot store it, and would lose it in a restart without a leader: {error}"
        ),
    };
    Err((StatusCode::SERVICE_UNAVAILABLE, why))
}

pub(crate) async fn confirm(state: &AdminState, version: u64) -> Confirmed {
    let mut confirmed = ask(state, version, |_| true).await;
    for _ in 0..STORING_ROUNDS {
        let storing = confirmed
            .unheard
            .extract_if(.., |node| is_storing(&node.why));
        let storing = Vec::from_iter(storing.map(|unheard| unheard.node));
        if storing.is_empty() {
            break;
        }
        let again = ask(state, version, |name| storing.iter().any(|own| own == name)).await;
        confirmed.confirmed.extend(again.confirmed);
        confirmed.unheard.extend(again.unheard);
    }
    confirmed.remarks = ended::excuse(state, &mut confirmed.unheard).await;
    confirmed.confirmed.sort();
    confirmed
}

/// Asks the nodes whose names `is_asked` accepts, this one included.
async fn ask(state: &AdminState, version: u64, is_asked: impl Fn(&str) -> bool) -> Confirmed {
    let node = state.cluster.name().to_owned();
    let request = AwaitStops { version };
    let (own, others) = tokio::join!(
        OptionFuture::from(is_asked(&node).then(|| wait(state, version))),
        fleet::ask_among(state, &is_asked, &request, CONFIRM_WAIT),
    );
    let mut confirmed = Confirmed {
        confirmed: others.replies.into_iter().map(|(node, _)| node).collect(),
        unheard: others.unheard,
        remarks: Vec::new(),
    };
    match own {
        Some(Ok(_)) => confirmed.confirmed.push(node),
        Some(Err((_, why))) => confirmed.unheard.push(Unheard { node, why }),
        None => {}
    }
    confirmed
}

fn target(scope: StopScope, name: &str) -> Result<StopTarget, AdminError> {
    let (owner, rest) = match name.split_once('/') {
        Some((owner, rest)) => (owner, Some(rest)),
        None => (name, None),
    };
    let fits = |rest: &str| {
        (1..=TOOLS_BYTES_MAX).contains(&rest.len()) && !rest.contains(char::is_control)
    };
    let is_key =
        |key: &str| key.len() == 32 && key.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
    let is_well_formed = is_name(owner) && rest.is_none_or(fits);
    match (scope, rest) {
        (StopScope::All, _) if name.is_empty() => Ok(StopTarget::All),
        (StopScope::All, _) => Err(bad("a stop of all calls has no target")),
        (StopScope::Person, _) if fits(name) => Ok(StopTarget::Person(name.to_owned())),
        (StopScope::Person, _) => Err(bad(
            "name one person by the subject, which `tollgate auth people` shows",
        )),
        (StopScope::Grant, Some(key)) if !is_key(key) => Err(bad(
            "nothing was stopped: a grant's id alone covers all its people. One person's copy is the grant's id, a slash and the key in `tollgate auth people`. \
             `tollgate stop person` pauses a person under all grants, and `tollgate grant revoke --who` ends their access",
        )),
        (StopScope::Grant, _) if is_well_formed => Ok(StopTarget::Grant(name.to_owned())),
        (StopScope::Server, None) if is_well_formed => Ok(StopTarget::Server(name.to_owned())),
        (StopScope::Tool, Some(tools)) if is_well_formed => {
            Ok(StopTarget::Tool(owner.to_owned(), tools.to_owned()))
        }
        (StopScope::Tool, _) => Err(bad(
            "name tools with their server, as SERVER/TOOL, without the prefix that they have at /mcp; `*` matches any characters, as in 'billing/delete_*'",
        )),
        (StopScope::Grant, _) => Err(bad(
            "name one grant by its id, which `tollgate grant list` shows",
        )),
        (StopScope::Server, _) => Err(bad(
            "a name is 1 to 64 of A-Z a-z 0-9 _ . -; only tools can be named with `*`",
        )),
    }
}

/// A stop with a mistyped name would look like one that works. Returns remarks.
async fn check(state: &AdminState, target: &StopTarget) -> Result<Vec<String>, AdminError> {
    // `all` is never refused, and replaces many.
    if *target != StopTarget::All && list(state).len() >= STOPS_MAX {
        return Err(conflict(format!(
            "{STOPS_MAX} stops are in force: resume some, or revoke the grants that are to stay stopped"
        )));
    }
    match target {
        StopTarget::All | StopTarget::Person(_) => {}
        StopTarget::Grant(id) => {
            let grant = id.split_once('/').map_or(id.as_str(), |(grant, _)| grant);
            must_exist(state, Kind::Grant, grant).await?;
            let view = state.views.load();
            if view.is_some_and(|view| view.restrictions().any(|own| *own.id == *grant)) {
                return Err(conflict(format!(
                    "nothing was stopped: `{grant}` is a restriction, and serves no calls. Stop its people's grants, or each person"
                )));
            }
        }
        StopTarget::Server(name) => must_exist(state, Kind::Server, name).await?,
        StopTarget::Tool(server, tools) => {
            must_exist(state, Kind::Server, server).await?;
            let renamed = check_renamed(state, server, tools)?;
            return Ok([renamed, check_tools(state, server, tools)?].concat());
        }
    }
    Ok(Vec::new())
}

/// Whether a stop is of the person whom a target names by their key.
fn has_key(stop: &Stop, target: &StopTarget) -> bool {
    match (&stop.target, &stop.issuer, target) {
        (StopTarget::Person(subject), Some(issuer), StopTarget::Person(key)) => {
            person_key(issuer, subject) == *key
        }
        _ => false,
    }
}

/// The target as it is stored. A person is named by their subject, with their issuer beside it.
async fn with_issuer(
    state: &AdminState,
    target: &StopTarget,
) -> Result<(StopTarget, Option<String>), AdminError> {
    let StopTarget::Person(subject) = target else {
        return Ok((target.clone(), None));
    };
    let refused = |(status, why): AdminError| (status, format!("nothing was stopped: {why}"));
    let view = state
        .views
        .load()
        .ok_or_else(|| bad("the configuration is not active yet"))?;
    let (listed, _) = directory::find(state, &view, subject)
        .await
        .map_err(refused)?;
    if listed.subject == *subject || listed.key() == *subject {
        return Ok((StopTarget::Person(listed.subject), Some(listed.issuer)));
    }
    let described = listed.names.long(&listed.subject);
    Err(refused(bad(format!(
        "that is {described}: if this is the person, give the subject"
    ))))
}

/// Other nodes may have other files.
async fn must_exist(state: &AdminState, kind: Kind, name: &str) -> Result<(), AdminError> {
    let Some(unknown) = lists::unknown(state, kind, name) else {
        return Ok(());
    };
    let name = name.to_owned();
    let others = fleet::ask(state, &Show { kind, name }, NAME_WAIT).await;
    match others.replies.is_empty() {
        true => Err((
            StatusCode::NOT_FOUND,
            format!("nothing was stopped: {unknown}"),
        )),
        false => Ok(()),
    }
}

/// A stop names a tool by its own name, and operators see the name of its override in their clients.
fn check_renamed(state: &AdminState, server: &str, tools: &str) -> Result<Vec<String>, AdminError> {
    let (view, glob) = (state.views.load(), Glob::new(tools));
    let known = view.as_ref().and_then(|view| view.servers.get(server));
    let renamed = known
        .into_iter()
        .flat_map(|server| &server.rules.overrides)
        .flat_map(|overrides| overrides.renamed());
    let missed: Vec<String> = renamed.filter(|(own, shown)| glob.matches(shown) && !glob.matches(own))
        .map(|(own, shown)| format!("the tool that agents see as `{shown}` is stopped only by its own name, `{server}/{own}`")).collect();
    match missed.first().filter(|_| !Glob::is_glob(tools)) {
        Some(why) => Err((StatusCode::NOT_FOUND, format!("nothing was stopped: {why}"))),
        None => Ok(missed),
    }
}

/// A server may have tools that it did not list, so only a name that is near a listed one, or is one at `/mcp`, is refused.
fn check_tools(state: &AdminState, server: &str, tools: &str) -> Result<Vec<String>, AdminError> {
    let listed = state.catalog.names().remove(server);
    let assessed = || {
        let list = state
            .catalog
            .last_assessed(&proto_ledger::id::ServerName::new(server))?;
        Some(list.tools.iter().map(|tool| tool.name.clone()).collect())
    };
    let Some(listed) = listed.or_else(assessed) else {
        return Ok(vec![format!(
            "this node has not seen the tools of `{server}`, so `{tools}` was not checked: `tollgate server test {server}` reads them"
        )]);
    };
    let glob = Glob::new(tools);
    if listed.iter().any(|tool| glob.matches(tool)) {
        return Ok(Vec::new());
    }
    let none = format!("the server `{server}` lists no tool that matches `{tools}`");
    let view = state.views.load();
    let known = view.as_ref().and_then(|view| view.servers.get(server));
    let prefix = known.map_or(server, |server| &server.prefix);
    let shown = listed
        .iter()
        .find(|tool| glob.matches(&shown_name(prefix, tool)));
    if let Some(own) = shown {
        let why = format!(
            "nothing was stopped: {none}; agents see its tools with the prefix `{prefix}_`, and a stop names them without, as in `{server}/{own}`"
        );
        return Err((StatusCode::NOT_FOUND, why));
    }
    match suggest(tools, listed.iter().map(String::as_str)) {
        Some(near) if !Glob::is_glob(tools) => Err((
            StatusCode::NOT_FOUND,
            format!("nothing was stopped: {none}; did you mean `{near}`?"),
        )),
        _ => Ok(vec![none]),
    }
}

fn delete_ended(state: &AdminState, caller: &Caller) {
    let (known, at_ms) = (state.cluster.control().borrow().clone(), now_ms(state));
    let by = control::writer(state, caller).by;
    let ended = stops::all(&known).filter(|(_, stop)| !stop.is_in_force(at_ms));
    let changes = ended.take(DELETED_AT_ONCE).map(|(resource, _)| Change {
        kind: Kind::Stop,
        name: resource.name.clone(),
        body: None,
        expect: Some(resource.version),
        by: by.clone(),
    });
    let (changes, cluster): (Vec<_>, _) = (changes.collect(), state.cluster.clone());
    spawn_local(async move {
        for change in changes {
            // One that stays is not in force, and the next stop tries again.
            let _ = cluster.operate(Operate::Control(change)).await;
        }
    });
}

fn failed(target: &StopTarget, error: WriteError) -> ChangeError {
    match error {
        WriteError::Cluster(Error::Control(Refusal::Unknown)) => ChangeError::refused((
            StatusCode::NOT_FOUND,
            format!("there is no stop of `{target}`: `tollgate stop list` shows those in force"),
        )),
        error => control::failed(Kind::Stop, &target.to_string(), error),
    }
}

fn shown(stop: &Stop) -> api::Stop {
    let (scope, target) = match &stop.target {
        StopTarget::All => (StopScope::All, String::new()),
        StopTarget::Grant(id) => (StopScope::Grant, id.clone()),
        StopTarget::Person(subject) => (StopScope::Person, subject.clone()),
        StopTarget::Server(name) => (StopScope::Server, name.clone()),
        StopTarget::Tool(server, tools) => (StopScope::Tool, format!("{server}/{tools}")),
    };
    api::Stop {
        scope,
        target,
        issuer: stop.issuer.clone(),
        reason: stop.reason.clone(),
        by: stop.by.clone(),
        since: rfc3339(stop.since_ms),
        until: stop.until_ms.map(rfc3339),
        cut: stop.cuts,
    }
}

fn now_ms(state: &AdminState) -> u64 {
    state.cluster.ledger_ms(clock::now())
}
