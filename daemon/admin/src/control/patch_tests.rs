//! A view that the builder has patched equals one that a new builder makes.

use super::builder::ViewBuilder;
use daemon_base::view::{DefinedIn, Grant, View};
use daemon_config::Loaded;
use proptest::{prelude::*, sample::select};
use proto::grant::TokenHash;
use proto_ledger::control::{Change, Control, Kind};
use serde_json::{Value, json};
use std::{collections::BTreeSet, path::Path, sync::Arc};

#[derive(Clone, Debug)]
enum Step {
    Put(Kind, &'static str, Option<Value>),
    /// The files are read again, and have this many of their two grants.
    Reload(usize),
    /// The steps so far become a view.
    Build,
}

fn hash(byte: u8) -> String {
    TokenHash([byte; 32]).to_string()
}

fn files(grants: usize) -> Loaded {
    let all = [
        json!({ "id": "of-file", "token_sha256": hash(1), "servers": { "mine": "all" } }),
        json!({ "id": "a", "token_sha256": hash(2), "servers": { "mine": "all" } }),
    ];
    let text = json!({
        "auth": { "issuer": "https://id.example.com", "url": "https://gate.example.com" },
        "servers": { "mine": { "url": "http://127.0.0.1:1/mcp" } },
        "policies": { "all": { "inline": { "version": "1", "default": "allow" } } },
        "grants": all[..grants],
    });
    daemon_config::load_text(&text.to_string(), Path::new("/"), 1).unwrap()
}

/// Few names and tokens, so that grants often collide or lack what they name.
fn grant() -> impl Strategy<Value = Value> {
    let holder = prop_oneof![
        6 => (1..24_u8).prop_map(|byte| json!({ "token_sha256": hash(byte) })),
        1 => (3..24_u8, 3..24_u8).prop_map(|(new, old)| {
            let former = [json!({ "token_sha256": hash(old), "until": "2099-01-01T00:00:00Z" })];
            json!({ "token_sha256": hash(new), "former_tokens": former })
        }),
        1 => Just(json!({ "token_sha256": hash(30), "replaces": hash(2), "moved": true })),
        2 => select(vec!["x", "y"]).prop_map(|group| json!({ "who": { "groups": group } })),
    ];
    let access = select(vec![
        json!({ "servers": { "mine": "all" } }),
        json!({ "servers": { "mine": "p", "s": "p" } }),
        json!({ "servers": { "s": "q" } }),
        json!({ "access": "set" }),
        json!({ "access": "set", "servers": { "t": "all" } }),
    ]);
    let terms = select(vec![
        json!({}),
        json!({}),
        json!({}),
        json!({ "revoked": true }),
        json!({ "budget": { "max": 5 } }),
        json!({ "client": "editor" }),
        json!({ "expires": "2098-01-01T00:00:00Z" }),
        json!({ "unknown": 1 }),
    ]);
    (holder, access, terms).prop_map(|parts| {
        let keys = <[Value; 3]>::from(parts).into_iter();
        keys.flat_map(|part| part.as_object().cloned().unwrap())
            .collect()
    })
}

fn step() -> impl Strategy<Value = Step> {
    let put = |kind, names: &'static [&'static str], documents: BoxedStrategy<Value>| {
        let document = proptest::option::weighted(0.85, documents);
        (select(names), document).prop_map(move |(name, body)| Step::Put(kind, name, body))
    };
    let server = (2..4).prop_map(|port| json!({ "url": format!("http://127.0.0.1:{port}/mcp") }));
    let policy = (1..4, any::<bool>()).prop_map(|(max, needs_mark)| {
        let mut tool = json!({ "limits": [{ "counter": "n", "window": "minute", "max": max }] });
        if needs_mark {
            tool["approve"] = json!([{ "after": ["unset"] }]);
        }
        json!({ "version": "1", "default": "deny", "tools": { "work": tool } })
    });
    let set = select(vec![
        json!({ "servers": { "*": "p" } }),
        json!({ "servers": { "*": "all" }, "except": ["s"] }),
    ]);
    prop_oneof![
        8 => put(Kind::Grant, &["a", "b", "c", "d", "e", "f"], grant().boxed()),
        2 => put(Kind::Server, &["s", "t"], server.boxed()),
        2 => put(Kind::Policy, &["p", "q"], policy.boxed()),
        1 => put(Kind::Access, &["set"], set.boxed()),
        1 => (0..3_usize).prop_map(Step::Reload),
        8 => Just(Step::Build),
    ]
}

fn describe_grant(grant: &Grant) -> String {
    let bindings = grant.servers.values().map(|binding| {
        let policy = binding.policy.as_ref();
        format!(
            "{} at {} under {:?}, budget {:?}",
            binding.server.name,
            binding.server.transport.address(),
            policy.map(|policy| (&policy.name, &policy.revision)),
            binding
                .budget
                .as_ref()
                .map(|budget| budget.limits().count()),
        )
    });
    let rest = Grant {
        servers: Arc::default(),
        ..grant.clone()
    };
    format!("{rest:?} {:?}", bindings.collect::<BTreeSet<_>>())
}

/// Everything in a view that follows from its grants.
fn describe(view: &View) -> Vec<String> {
    let grants = view.grants.iter();
    let grants = grants.map(|(token, grant)| format!("{token}: {}", describe_grant(grant)));
    let policies = view.policies.iter();
    let policies = policies.map(|(key, used)| format!("{key:?}: {}", used.policy.revision));
    let limits: BTreeSet<_> = view.limits().map(|limit| limit.identity).collect();
    let mut lines: Vec<_> = grants.chain(policies).collect();
    lines.extend(view.warnings.iter().cloned());
    lines.sort();
    lines.push(format!(
        "{limits:?} {:?} {:?}",
        view.people, view.unresolved
    ));
    lines
}

/// The index, the samples and the changes tell what a walk over all grants finds.
fn check_grants(old: &View, new: &View) {
    for (token, grant) in new.grants.iter() {
        assert!(new.grants.tokens_of(&grant.id).any(|(own, _)| own == token));
        let mut samples = new.grants.samples().into_iter();
        assert!(samples.any(|sample| Arc::ptr_eq(&sample.servers, &grant.servers)));
    }
    for origin in [DefinedIn::File, DefinedIn::Cluster] {
        let grants = new.grants.values().filter(|grant| grant.origin == origin);
        let ids: BTreeSet<_> = grants.map(|grant| &grant.id).collect();
        assert_eq!(ids, new.grants.ids(origin).collect());
    }
    let mut patched = old.grants.clone();
    for change in new.grants.changes_since(&old.grants) {
        match change.new {
            Some(grant) => patched.insert(*change.token, grant.clone()),
            None => drop(patched.remove(change.token)),
        }
    }
    assert_eq!(patched.len(), new.grants.len());
    let mut all = new.grants.iter();
    assert!(all.all(|(token, grant)| Arc::ptr_eq(grant, &patched[token])));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn a_patched_view_equals_one_that_is_built_anew(
        steps in proptest::collection::vec(step(), 20..90),
    ) {
        let mut files = files(1);
        let mut control = Control::default();
        let mut builder = ViewBuilder::default();
        let mut last = builder.build(&files, &control, 0);
        for step in steps {
            match step {
                Step::Put(kind, name, document) => {
                    let change = Change {
                        kind,
                        name: name.to_owned(),
                        body: document.map(|document| document.to_string().into_bytes().into()),
                        expect: None,
                        by: "test".into(),
                    };
                    // Deleting what is not stored is refused, and changes nothing.
                    let _ = control.apply(&change, 0);
                }
                Step::Reload(grants) => {
                    files = self::files(grants);
                    builder.files_changed();
                }
                Step::Build => {
                    let mut fresh = ViewBuilder::default();
                    fresh.file_ends = builder.file_ends.clone();
                    let patched = builder.build(&files, &control, 0);
                    let anew = fresh.build(&files, &control, 0);
                    prop_assert_eq!(describe(&patched), describe(&anew));
                    check_grants(&last, &patched);
                    last = patched;
                }
            }
        }
    }
}
