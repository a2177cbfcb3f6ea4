//! The page on which a person sees their servers, what is left of their limits, and how to set up
//! a client. It shows nothing of anybody else.

use super::Portal;
use crate::auth::{
    credentials::{Problem, person_holder, visitor::Visitor},
    html::{self, PORTAL},
};
use daemon_base::{
    client_setups::client_setups,
    clock,
    view::{AccessDenied, Binding, Grant, Identity, StopSubject, View},
};
use futures_util::future::join_all;
use maud::{Markup, html};
use proto::policy::Budget;
use proto_ledger::{
    limit::{
        CounterKey, HashKey, Kind, Limit, Scope, Window, identity::counter_key, ledger::Counters,
    },
    time::rfc3339,
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::timeout;

/// A limit is shown if its window has at least a day.
const LONG_MS: u64 = 86_400_000;
const LIMITS_MAX: usize = 20;
/// How long the page waits for the tokens of servers.
const EXCHANGE_WAIT: Duration = Duration::from_secs(5);

/// A limit that the person's calls are charged to.
struct Allowance<'a> {
    limit: &'a Limit,
    window: Window,
    title: String,
    key: CounterKey,
    is_shared: bool,
}

impl<'a> Portal<'a> {
    /// The grant that serves a person at each server, with what their restrictions leave of it. A
    /// server at which all their calls are denied is left out.
    fn servers(self, identity: &Identity) -> BTreeMap<&'a str, (&'a Grant, &'a Binding)> {
        let now_ms = clock::now().unix_ms;
        let view: &'a View = self.view;
        let servers = view.servers.keys().filter_map(|name| {
            // A client asks for a further scope when it needs one.
            let within_reach = || Some(view.within_reach(identity, Some(name), now_ms).first()?.0);
            let grant = match view.grant_of(identity, Some(name), now_ms) {
                Err(AccessDenied::Scope) => within_reach(),
                found => found.ok(),
            }?;
            let binding = view.restricted_binding(identity, grant, name).ok()?;
            binding
                .policy
                .is_some()
                .then_some((&**name, (&**grant, binding)))
        });
        servers.collect()
    }

    fn is_stopped(self, identity: &Identity, at: Option<(&str, &Grant)>) -> bool {
        let subject = StopSubject {
            grant: at.map(|(_, grant)| &*grant.id),
            extended: at.and_then(|(_, grant)| Some(&**grant.extends()?)),
            person: Some(&identity.subject),
            issuer: Some(&identity.issuer),
            server: at.map(|(server, _)| server),
            tool: None,
        };
        let mut stops = self.view.stops.iter();
        stops.any(|stops| {
            stops
                .covering(subject, clock::now().unix_ms)
                .next()
                .is_some()
        })
    }

    /// For each server that needs a person's account, whether it has one. `None`: that cannot be
    /// read now.
    pub(super) async fn accounts(self, identity: &Identity) -> BTreeMap<&'a str, Option<bool>> {
        let servers = self.servers(identity).into_iter();
        let personal = servers.filter_map(|(name, (_, binding))| {
            let target = binding.server.http()?;
            binding
                .server
                .auth()?
                .is_personal()
                .then_some((name, target))
        });
        let states = personal.map(async |(name, target)| {
            (
                name,
                self.credentials
                    .is_connected(target, &identity.key)
                    .await
                    .ok(),
            )
        });
        join_all(states).await.into_iter().collect()
    }

    /// What the page says of each server that the person's sign-in reaches by an exchange.
    async fn exchanges(self, identity: &Arc<Identity>) -> BTreeMap<&'a str, String> {
        let has_sign_ins = self.view.auth.with_own_tokens().is_some();
        let servers = self.servers(identity).into_iter();
        let exchanging = servers.filter_map(|(name, (grant, binding))| {
            let auth = binding.server.auth().filter(|_| has_sign_ins)?;
            let is_tried = auth.exchanges()
                && !auth.is_personal()
                && !self.is_stopped(identity, Some((name, grant)));
            is_tried.then_some((name, binding.server.http()?))
        });
        let states = exchanging.map(async |(name, target)| {
            let tried = timeout(
                EXCHANGE_WAIT,
                self.credentials.try_exchange(target, identity),
            );
            let state = match tried.await {
                Ok(Ok(())) => "Connected by your sign-in".to_owned(),
                Ok(Err(Problem::Refused(why) | Problem::SignInNeeded(why))) => {
                    format!("Not connected: {why}")
                }
                Ok(Err(_)) | Err(_) => "Your account cannot be checked now".to_owned(),
            };
            (name, state)
        });
        join_all(states).await.into_iter().collect()
    }

    fn allowances(self, identity: &Identity) -> Vec<Allowance<'a>> {
        let person = person_holder(&identity.key);
        let secret = self.cluster.secret();
        let view: &'a View = self.view;
        let mut all = Vec::new();
        for (server, (grant, binding)) in self.servers(identity) {
            let restrictions = view.restrictions_of(identity, Some(server));
            let grants = restrictions
                .into_iter()
                .map(|restriction| &**restriction)
                .chain([grant]);
            let policies = grants.filter_map(|grant| grant.servers.get(server)?.policy.as_ref());
            if let Some(budget) = &binding.budget {
                let limits = budget.bounds();
                all.extend(limits.filter_map(|limit| Allowance::of_budget(budget, limit, &person)));
            }
            // A policy with `denial_detail: code` keeps its limits from its callers.
            for policy in policies.filter(|policy| !policy.hides_detail()) {
                let limits = policy.limits.iter();
                all.extend(
                    limits.filter_map(|limit| Allowance::of(limit, server, &person, &secret)),
                );
            }
        }
        let mut seen = std::collections::HashSet::new();
        all.retain(|own| seen.insert(own.limit.identity));
        all.truncate(LIMITS_MAX);
        all
    }

    /// What is left of one counter. `None`: it cannot be read now.
    async fn left(self, limit: &Limit, key: CounterKey) -> Option<u64> {
        let query = Counters {
            key: Some(key),
            most: 1,
            ..Counters::default()
        };
        let (rows, ..) = self.cluster.counters(query).await.ok()?;
        let gone = rows.first().map_or(0, |row| row.spent() + row.lost);
        let gone = u64::try_from(gone).unwrap_or(u64::MAX);
        Some(limit.max.saturating_sub(gone))
    }

    async fn allowance_row(self, allowance: &Allowance<'_>) -> Markup {
        let Allowance { limit, window, .. } = *allowance;
        let left = self.left(limit, allowance.key).await;
        let end = rfc3339(window.bounds_ms(window.id(clock::now().unix_ms)).1);
        html! {
            li {
                span {
                    (allowance.title)
                    span.note {
                        @if allowance.is_shared { "Shared with others. " }
                        @if limit.is_rolling() { "Counted over a rolling " (window.name()) } @else { "Renewed on " (end.get(..10).unwrap_or_default()) }
                    }
                }
                @match left {
                    Some(left) => span { strong { (limit.scale.show(left)) } span.note { "left of " (limit.scale.show(limit.max)) } },
                    None => span.note { "not known now" },
                }
            }
        }
    }

    /// `way_back` leads to a client that waits for its code.
    pub(super) async fn overview(
        self,
        visitor: &Visitor,
        identity: Option<&Arc<Identity>>,
        way_back: Option<String>,
    ) -> String {
        let tools = match identity.filter(|identity| !self.servers(identity).is_empty()) {
            Some(identity) => self.tools(identity, way_back.as_deref()).await,
            None => {
                html! { p { "You have no access to any server yet. Ask the gateway's operator for it." } }
            }
        };
        let content = html! {
            form.visitor method="post" action=(self.url(PORTAL)) {
                p.note { "You are signed in as " (visitor.shown) "." }
                button.quiet name="leave" value="true" { "Sign out" }
            }
            (tools)
            @if identity.is_some() && way_back.is_none() {
                h2 { "Lost a device?" }
                p.note { "Signing out ends the access of all your applications, on every device, until they sign in again." }
                form method="post" action=(self.url(PORTAL)) {
                    input type="hidden" name="csrf" value=(visitor.nonce);
                    button.quiet name="sign_out" value="all" { "Sign out everywhere" }
                }
            }
        };
        html::page("Your tools", &content)
    }

    /// What the person must do comes first, so that a long list of servers does not hide it.
    async fn tools(self, identity: &Arc<Identity>, way_back: Option<&str>) -> Markup {
        let accounts = self.accounts(identity).await;
        let exchanges = self.exchanges(identity).await;
        let servers = self.servers(identity).into_iter();
        let (lacking, others): (Vec<_>, Vec<_>) =
            servers.partition(|(name, _)| accounts.get(name) == Some(&Some(false)));
        let allowances = self.allowances(identity);
        let allowances = join_all(
            allowances
                .iter()
                .map(|allowance| self.allowance_row(allowance)),
        )
        .await;
        let rows = |servers: &[(&str, (&Grant, &Binding))]| {
            html! {
                ul { @for (name, (grant, _)) in servers {
                    @match exchanges.get(name) {
                        Some(state) => li { span { (name) span.note { (state) } } },
                        None => (self.server_row(name, accounts.get(name).copied(), self.is_stopped(identity, Some((name, grant))))),
                    }
                } }
            }
        };
        html! {
            @if self.is_stopped(identity, None) { p { strong { "An operator has stopped your calls. " } "Your accounts stay connected." } }
            @if let Some(way_back) = way_back {
                @if !lacking.is_empty() { p { "Some servers need your own account. Connect them now, so that your application gets their tools." } }
                form method="post" action=(self.url(PORTAL)) {
                    input type="hidden" name="client" value=(way_back);
                    @if lacking.is_empty() { button { "Go on to your application" } } @else { button.quiet { "Go on without them" } }
                }
            }
            @if !lacking.is_empty() { h2 { "To connect" } (rows(&lacking)) }
            @if way_back.is_none() { (self.setups()) }
            @if !others.is_empty() { h2 { "Servers" } (rows(&others)) }
            @if !self.view.restrictions_of(identity, None).is_empty() {
                p.note { "Further rules restrict what you may do at some of these servers." }
            }
            @if !allowances.is_empty() { h2 { "What is left of your limits" } ul { @for row in allowances { (row) } } }
        }
    }

    fn server_row(self, name: &str, account: Option<Option<bool>>, is_stopped: bool) -> Markup {
        let url = self.url(&format!("{PORTAL}/{name}"));
        let state = |text: &'static str| {
            if is_stopped {
                "Stopped by an operator"
            } else {
                text
            }
        };
        html! {
            li {
                @match account {
                    None => { span { (name) } span.note { (state("Ready")) } }
                    Some(Some(true)) => { span { (name) span.note { (state("Connected")) } } a href=(url) aria-label={ "Change or disconnect " (name) } { "Change" } }
                    Some(Some(false)) => { span { (name) span.note { "Needs your account" } } a.button href=(url) aria-label={ "Connect " (name) } { "Connect" } }
                    Some(None) => { span { (name) span.note { "Your account cannot be checked now" } } a href=(url) { "Open" } }
                }
            }
        }
    }

    fn setups(self) -> Markup {
        let url = self.url("/mcp");
        html! {
            h2 { "Set up a client" }
            p.note { "Give your client this address. It then asks you to sign in." }
            pre { (url) }
            details {
                summary { "Steps for each client" }
                @for setup in client_setups(&url, "tollgate", None) {
                    details { summary { (setup.client) } p.note { (setup.place) } pre { (setup.content) } }
                }
            }
        }
    }
}

impl<'a> Allowance<'a> {
    fn of_budget(budget: &Budget, limit: &'a Limit, person: &str) -> Option<Self> {
        let Kind::Rate(window) = limit.kind else {
            return None;
        };
        let is_shared = limit.scope == Scope::All;
        let whose = if is_shared {
            "The budget of"
        } else {
            "Your budget in"
        };
        Some(Self {
            limit,
            window,
            title: format!("{whose} {}", Budget::grant_of(&limit.label)?),
            key: budget.key(limit, person),
            is_shared,
        })
    }

    /// `None`: the limit is short, denies nothing, or has no one counter for the person.
    fn of(limit: &'a Limit, server: &str, person: &str, secret: &HashKey) -> Option<Self> {
        let Kind::Rate(window) = limit.kind else {
            return None;
        };
        let (start_ms, end_ms) = window.bounds_ms(window.id(clock::now().unix_ms));
        if limit.counts_only || limit.has_key || end_ms - start_ms < LONG_MS {
            return None;
        }
        let (owner, place) = match limit.scope {
            Scope::Session => return None,
            Scope::Grant => (person, server),
            Scope::Caller => (person, "all servers"),
            Scope::Server => (server, server),
            Scope::All => ("*", "all servers"),
        };
        // The label is `server/policy/tool/counter`.
        let (tool, counter) = limit.label.splitn(3, '/').nth(2)?.rsplit_once('/')?;
        let is_named = !counter.starts_with(['_', '#']);
        let what = match (tool, is_named) {
            ("*", true) => counter.to_owned(),
            ("*", false) => "Calls".to_owned(),
            (tool, true) => format!("{counter} of {tool}"),
            (tool, false) => tool.to_owned(),
        };
        Some(Self {
            limit,
            window,
            title: format!("{what} at {place}"),
            is_shared: owner != person,
            key: counter_key(secret, limit.identity, owner, None),
        })
    }
}
