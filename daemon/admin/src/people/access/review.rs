//! The rows of one question: the view finds each caller's binding, as it does for a call.

use super::{giving, prospects::Prospects};
use crate::people::directory;
use daemon_base::view::{Binding, Grant, Identity, Server, Stop, StopSubject, View};
use daemon_core::auth::identity::Listed;
use proto::{
    admin::access::{Access, AccessRow, CallerKind},
    identity::{Claims, Who},
    policy::{Requirements, ToolRisk},
    tool_risk::GuessedTools,
};
use proto_ledger::time::rfc3339;
use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
};

pub(super) struct Review<'a> {
    view: &'a View,
    server: &'a str,
    at_ms: u64,
    prospects: Prospects<'a>,
    /// The stops that have kept a caller or a tool out of the rows.
    stops: BTreeSet<String>,
}

impl<'a> Review<'a> {
    pub(super) fn new(
        view: &'a View,
        server: &'a Server,
        listed: Option<&'a GuessedTools>,
        tool: Option<&'a str>,
        at_ms: u64,
    ) -> Self {
        let mut review = Self {
            view,
            server: &server.name,
            at_ms,
            prospects: Prospects {
                listed,
                asked: Vec::new(),
                is_one_tool: tool.is_some(),
                at_ms,
                judged: Default::default(),
            },
            stops: BTreeSet::new(),
        };
        let guesses = listed.iter().flat_map(|tools| &tools.0);
        let mut risks: BTreeMap<_, _> = guesses
            .map(|(tool, guess)| (tool.name.as_str(), Some(guess.risk())))
            .collect();
        if let Some(tool) = tool {
            let unlisted = listed.map(|_| ToolRisk::unlisted());
            risks = [(tool, risks.remove(tool).unwrap_or(unlisted))].into();
        }
        risks.retain(|tool, _| {
            !review.is_stopped(StopSubject {
                tool: Some(tool),
                ..StopSubject::default()
            })
        });
        review.prospects.asked = risks.into_iter().collect();
        review
    }

    pub(super) fn rows(&mut self, people: &[Listed]) -> Vec<AccessRow> {
        let grants = giving(self.view, self.server, self.at_ms);
        let grants: BTreeMap<_, _> = grants.map(|grant| (&*grant.id, &**grant)).collect();
        let mut rows = Vec::new();
        rows.extend(
            people
                .iter()
                .filter_map(|listed| self.person(listed, &grants)),
        );
        rows.extend(grants.values().filter_map(|grant| self.grant(grant)));
        rows.sort_by_cached_key(|row| (row.kind, row.name().to_lowercase()));
        rows
    }

    pub(super) fn remarks(&self) -> impl Iterator<Item = String> {
        let remark =
            |stop| format!("the stop of {stop} is in force, and what it covers is left out");
        self.stops.iter().map(remark)
    }

    fn person(&mut self, listed: &Listed, grants: &BTreeMap<&str, &Grant>) -> Option<AccessRow> {
        let row = match listed.identities(&self.view.auth) {
            Some(identities) => {
                let rows = identities.iter().filter_map(|(identity, at_ms)| {
                    Some(AccessRow {
                        claims_time: Some(rfc3339(*at_ms)),
                        ..self.by_claims(listed, identity)?
                    })
                });
                rows.min_by_key(|row| row.access)?
            }
            None => self.by_last_grants(listed, grants)?,
        };
        Some(AccessRow {
            kind: CallerKind::Person,
            caller: listed.subject.clone(),
            key: Some(listed.key()),
            names: listed.names.clone(),
            ..row
        })
    }

    fn by_claims(&mut self, listed: &Listed, identity: &Identity) -> Option<AccessRow> {
        let view = self.view;
        let (grant, binding) = view.binding_of(identity, self.server, self.at_ms).ok()?;
        let claims = LazyCell::new(|| identity.claims());
        let has_claims = |needed: &Requirements| {
            needed.claims.is_empty() || needed.are_claims_met(Some(&claims))
        };
        let row = self.row(grant, binding, Some(listed), has_claims)?;
        let restrictions = view.restrictions_of(identity, Some(self.server));
        Some(AccessRow {
            restrictions: restrictions
                .iter()
                .map(|restriction| restriction.id.to_string())
                .collect(),
            ..row
        })
    }

    /// A record without claims only says which grants its person matched at their last call.
    fn by_last_grants(
        &mut self,
        listed: &Listed,
        grants: &BTreeMap<&str, &Grant>,
    ) -> Option<AccessRow> {
        let grant = listed.grants.iter().find_map(|id| grants.get(&**id))?;
        if directory::row(self.view, listed).revoked_by.is_some() {
            return None;
        }
        let binding = grant.servers.get(self.server)?;
        let row = self.row(grant, binding, Some(listed), |_| true)?;
        let mut restrictions = self.restrictions(|_| true);
        restrictions.retain(|id| listed.grants.contains(id));
        Some(AccessRow {
            access: Access::UnderConditions,
            details: vec![
                "the claims are not known; they matched this grant at the last call".into(),
            ],
            restrictions,
            ..row
        })
    }

    fn grant(&mut self, grant: &Grant) -> Option<AccessRow> {
        let binding = grant.servers.get(self.server)?;
        let Some(who) = &grant.who else {
            return self.row(grant, binding, None, |needed| needed.are_claims_met(None));
        };
        if self.is_revoked(who) {
            return None;
        }
        let row = self.row(grant, binding, None, |_| true)?;
        let may_apply = |restriction: &Grant| {
            let overlaps = restriction.who.iter().any(|other| other.may_overlap(who));
            overlaps && !grant.lifts(restriction)
        };
        Some(AccessRow {
            kind: CallerKind::Who,
            caller: who.to_string(),
            restrictions: self.restrictions(may_apply),
            ..row
        })
    }

    /// Whether a revocation covers all who match, whichever issuer they come from.
    fn is_revoked(&self, who: &Who) -> bool {
        let issuers = &self.view.auth.issuers;
        let is_revoked_at = |issuer: &str| {
            let mut claims = Claims::default();
            claims.set("iss", issuer);
            let mut common = who.common_claims();
            common.complete(claims);
            self.view.revocation(&common).is_some()
        };
        !issuers.is_empty() && issuers.iter().all(|issuer| is_revoked_at(&issuer.name))
    }

    /// The ids of the restrictions at this server that `applies` accepts.
    fn restrictions(&self, applies: impl Fn(&Grant) -> bool) -> Vec<String> {
        let all = self.view.restrictions();
        let here = all.filter(|grant| grant.servers.contains_key(self.server) && applies(grant));
        here.map(|grant| grant.id.to_string()).collect()
    }

    /// The row of a grant with tokens, from which the other kinds are made.
    fn row(
        &mut self,
        grant: &Grant,
        binding: &Binding,
        person: Option<&Listed>,
        has_claims: impl Fn(&Requirements) -> bool,
    ) -> Option<AccessRow> {
        let (access, mut details) = self.prospects.of(binding, has_claims)?;
        let extended = grant.extends().map(|id| &**id);
        details.extend(extended.map(|id| format!("an exception, while its person matches {id}")));
        let subject = StopSubject {
            grant: Some(&grant.id),
            extended,
            person: person.map(|listed| &*listed.subject),
            issuer: person.map(|listed| &*listed.issuer),
            ..StopSubject::default()
        };
        (!self.is_stopped(subject)).then(|| AccessRow {
            kind: CallerKind::Token,
            caller: grant.id.to_string(),
            key: None,
            names: Default::default(),
            access,
            grant: grant.id.to_string(),
            restrictions: Vec::new(),
            details,
            claims_time: None,
        })
    }

    /// Notes the stops that cover a subject at this server.
    fn is_stopped(&mut self, subject: StopSubject<'_>) -> bool {
        let subject = StopSubject {
            server: Some(self.server),
            ..subject
        };
        let stops = self.view.stops.iter();
        let covering: Vec<&Stop> = stops
            .flat_map(|stops| stops.covering(subject, self.at_ms))
            .collect();
        let targets = covering.iter().map(|stop| stop.target.to_string());
        self.stops.extend(targets);
        !covering.is_empty()
    }
}
