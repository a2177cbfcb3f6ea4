//! Generates calls, and has the gateway's own look-up of grants and its policies decide them.

use super::Checked;
use daemon_base::view::{Credential, Grant, Identity, View};
use proto::{
    policy::{Baseline, Loaded, Rating, Risk, Target, TargetKind, ToolRisk},
    trial::{self, Circumstances, Trial},
};
use serde_json::json;
use std::{collections::BTreeSet, sync::Arc};

/// A moment in 2030.
const NOW_MS: u64 = 1_900_000_000_000;
/// The grant whose caller has the mark, which the other grants of its client share.
const MARKED_GRANT: &str = "reader";
const MARK: &str = "untrusted";
const TARGETS: [(TargetKind, &str, Risk); 5] = [
    (TargetKind::Tool, "send", Risk::Low),
    (TargetKind::Tool, "delete", Risk::Critical),
    (TargetKind::Resource, "notes://a", Risk::Low),
    (TargetKind::Prompt, "greet", Risk::Low),
    (TargetKind::Event, "arrived", Risk::Low),
];
const ARGUMENTS: [&str; 4] = [
    "{}",
    r#"{"n":4,"to":"ann@example.com"}"#,
    r#"{"n":5}"#,
    r#"{"n":6}"#,
];

/// A description of each call that is forwarded without a question.
pub(super) fn passing(checked: &Checked) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    let Some(view) = checked.view() else {
        for arguments in ARGUMENTS {
            for is_marked in [false, true] {
                let open = open_targets(&checked.policies[0].loaded, None, arguments, is_marked);
                all.extend(
                    open.iter()
                        .map(|name| format!("{name} {arguments} (marked: {is_marked})")),
                );
            }
        }
        return all;
    };
    let marked = view.grants.values().find(|own| *own.id == *MARKED_GRANT);
    for server in view.servers.keys() {
        for (caller, grant) in callers(view, server) {
            let Some(policy) = &grant.servers[server].policy else {
                continue;
            };
            let document = checked
                .policies
                .iter()
                .find(|own| *own.name == *policy.name);
            // Without its grant the marked caller could not have made the call that marks.
            let is_marked = marked.is_none_or(|marked| {
                marked.id == grant.id || marked.client.is_some() && marked.client == grant.client
            });
            let baseline = Some((&*view.baseline, &**server));
            let open = open_targets(&document.unwrap().loaded, baseline, ARGUMENTS[1], is_marked);
            all.extend(
                open.iter()
                    .map(|name| format!("{name} at {server} by {caller}")),
            );
        }
    }
    all
}

/// Each token and each person that a grant admits to the server.
fn callers(view: &View, server: &str) -> Vec<(String, Arc<Grant>)> {
    let mut all = Vec::new();
    for (token, _) in view.grants.iter().filter(|(_, grant)| grant.who.is_none()) {
        if let Ok((grant, _)) = view.authorize(&Credential::Token(*token), server, NOW_MS) {
            all.push((token.to_string(), grant.clone()));
        }
    }
    for (name, groups) in [
        ("ann", json!(["staff"])),
        ("ben", json!(["staff", "interns"])),
    ] {
        let identity = Identity {
            issuer: "https://id.example.com".into(),
            subject: name.into(),
            key: name.into(),
            expires_ms: u64::MAX,
            checked_until_ms: u64::MAX,
            names: Arc::default(),
            audiences: Box::default(),
            claims_json: json!({ "sub": name, "groups": groups }).to_string().into(),
            is_withdrawn: Arc::default(),
            sign_in: daemon_base::view::SignInTag::NONE,
            standing: Default::default(),
            challenge: Default::default(),
        };
        if let Ok(grant) = view.grant_of(&identity, Some(server), NOW_MS) {
            all.push((name.to_owned(), grant.clone()));
        }
    }
    all
}

fn open_targets(
    policy: &Loaded,
    baseline: Option<(&Baseline, &str)>,
    arguments: &str,
    is_marked: bool,
) -> Vec<&'static str> {
    let marks = Vec::from_iter(is_marked.then(|| MARK.to_owned()));
    let open = TARGETS.into_iter().filter(|&(kind, name, risk)| {
        let risk = ToolRisk::from(Rating::declared(risk));
        let around = Circumstances {
            baseline,
            tools: Some(&risk),
            ..Circumstances::default()
        };
        let trial = Trial {
            target: Target { kind, name },
            arguments,
            marks: &marks,
            claims: None,
            reply: None,
            unix_ms: NOW_MS,
        };
        trial::trial(around, policy, &trial).is_ok_and(|report| report.admitted)
    });
    open.map(|(_, name, _)| name).collect()
}
