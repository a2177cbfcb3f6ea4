//! A call has the same fate through a cluster as it has directly, whatever happens to it.
//!
//! A seed gives a [`Case`]. Two agents go through its events twice: at a server directly, and at a
//! second one through four nodes. The test compares for each call how often it began, whether it
//! was stopped, which state it saw, and whether its agent got the result. The audit trail must then
//! agree with the server about charges and causes, and no place or session may remain.
//!
//! Full queues and windows are the kernel's, so the test has real sockets and real time. All seeds
//! run side by side. `TOLLGATE_TEST_BINARY` names another release for the nodes.

mod agent;
mod case;
mod server;
mod visit;

use super::seeds;
use agent::Agent;
use case::{Callers, Case, Event};
use daemon_tests_support::{
    issuer::{Key, now_s},
    nodes::Node,
    *,
};
use serde_json::{Value, json};
use server::Server;
use std::{collections::BTreeMap, net::SocketAddr, path::Path, sync::Arc};
use visit::{Call, Visit};

const SEEDS: u64 = 30;
const ISSUER: &str = "https://login.example.com";
const SHORT_SESSIONS: &str = "bounds: { session_idle: 1s, session_life: 1s }\n";

/// A case with the server that the gateway has for it, and the tokens of its two grants.
struct Scene {
    case: Case,
    name: String,
    server: Arc<Server>,
    tokens: [Token; 2],
}

#[test]
fn every_call_has_the_same_fate_as_directly() {
    let scene = |case: Case| Scene {
        name: format!("s{}", case.seed),
        server: Server::start(case.habits),
        tokens: [new_token(), new_token()],
        case,
    };
    let scenes: Vec<_> = seeds(SEEDS).map(Case::generate).map(scene).collect();
    let key = Key::new("ES256", "k");
    let keys = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&keys, json!({ "keys": [key.jwk()] }).to_string()).unwrap();
    let nodes = nodes::four_with(&configuration(&scenes, keys.path()), |node| {
        node.config = node
            .config
            .replace("freshness_max: 1s", "freshness_max: 60s");
        if let Some(other) = std::env::var_os("TOLLGATE_TEST_BINARY") {
            node.program = other.into();
        }
    });
    let addresses: Vec<_> = nodes.iter().map(|node| node.gate().address).collect();
    for address in &addresses {
        let request = format!("GET /readyz HTTP/1.1\r\nHost: {address}\r\n\r\n");
        eventually("the node is ready", || {
            send(*address, &request).status == 200
        });
    }
    let compare = &|scene| Scene::compare(scene, &nodes, &addresses, &key);
    let mut faults: Vec<_> = std::thread::scope(|scope| {
        let start = |scene| scope.spawn(move || compare(scene));
        let threads: Vec<_> = scenes.iter().map(start).collect();
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap())
            .collect()
    });
    for node in &nodes {
        node.gate().rewrite(&(node.config.clone() + SHORT_SESSIONS));
    }
    let sessions = |scene: &Scene| scene.server.state().sessions.len();
    poll(PATIENCE, || {
        scenes
            .iter()
            .all(|scene| sessions(scene) == 0)
            .then_some(())
    });
    let mut report = String::new();
    for (scene, faults) in scenes.iter().zip(&mut faults) {
        if sessions(scene) > 0 {
            faults.push(format!("{} sessions remain", sessions(scene)));
        }
        if !faults.is_empty() {
            report += &format!("\n{:?}\n  {}\n", scene.case, faults.join("\n  "));
        }
    }
    assert!(report.is_empty(), "{report}");
}

fn configuration(scenes: &[Scene], keys: &Path) -> String {
    let mut servers = json!({});
    let mut grants = Vec::new();
    for Scene {
        case,
        name,
        server,
        tokens,
    } in scenes
    {
        servers[name] = json!({ "url": format!("http://{}/mcp", server.address) });
        if case.is_common {
            servers[name]["state"] = "none".into();
        }
        let access = json!({ name: "p" });
        grants.push(json!({ "id": name, "who": { "sub": name }, "servers": access }));
        for (at, token) in tokens.iter().enumerate() {
            let id = format!("{name}-{at}");
            grants.push(json!({ "id": id, "token_sha256": token.sha256, "servers": access }));
        }
    }
    let limits = json!([
        // A refund shows that the gateway knows a call not to have run.
        {
            "counter": "calls", "window": "366d", "max": 1_000_000, "scope": "server",
            "on_unreachable": "allow", "refund_on": ["rejected"],
        },
        { "max_in_flight": 1, "scope": "server" },
    ]);
    let policy = json!({ "version": "1", "default": "allow", "all_tools": { "limits": limits } });
    let policy = inline("p", &policy);
    let auth = json!({ "issuer": ISSUER, "jwks": keys, "audience": ["gate"] });
    let grants = Value::from(grants);
    format!("runtimes: 1\nservers: {servers}\ngrants: {grants}\nauth: {auth}\npolicies:\n{policy}")
}

impl Scene {
    fn visit<'a>(
        &'a self,
        server: &'a Server,
        addresses: &'a [SocketAddr],
        key: &'a Key,
    ) -> Visit<'a> {
        let Self { case, name, .. } = self;
        let is_direct = addresses == [server.address];
        let agent = |at: usize| Agent {
            addresses,
            path: if case.is_merged {
                "/mcp".into()
            } else {
                format!("/mcp/{name}")
            },
            prefix: if case.is_merged && !is_direct {
                format!("{name}_")
            } else {
                String::new()
            },
            token: Box::new(move || match case.callers {
                Callers::TwoGrants => self.tokens[at].text.clone(),
                Callers::OnePerson(claim) => {
                    let claims = json!({
                        "iss": ISSUER, "aud": "gate", "sub": name, "exp": now_s() + 600,
                        claim: format!("agent{at}"),
                    });
                    key.sign(&json!({}), &claims)
                }
            }),
            turn: case.seed as usize + at,
            last_id: 0,
            is_modern: false,
            session: None,
        };
        let mut visit = Visit {
            case,
            server,
            agents: [agent(0), agent(1)],
            is_direct,
            calls: Vec::new(),
            faults: Vec::new(),
        };
        visit.run();
        visit
    }

    /// Returns the faults of this scene.
    fn compare(&self, nodes: &[Node], addresses: &[SocketAddr], key: &Key) -> Vec<String> {
        let plain = Server::start(self.case.habits);
        let plain_address = [plain.address];
        let (direct, through) = std::thread::scope(|scope| {
            let direct = scope.spawn(|| self.visit(&plain, &plain_address, key).calls);
            let through = self.visit(&self.server, addresses, key);
            (direct.join().unwrap(), through)
        });
        let mut faults = through.faults;
        for (direct, through) in direct.iter().zip(&through.calls) {
            faults.extend(self.difference(&plain, direct, through));
        }
        if faults.is_empty() {
            faults = self.untrue_records(&through.calls, nodes);
        }
        faults
    }

    fn difference(&self, plain: &Server, direct: &Call, through: &Call) -> Option<String> {
        let Call { tag, event, answer } = through;
        let has_result = |call: &Call| call.answer.as_ref().map(|answer| answer.has_result);
        let mut expected = (plain.run(tag), has_result(direct));
        let fate = (self.server.run(tag), has_result(through));
        let text = answer.as_ref().map_or("", |answer| &answer.text);
        match event.map(|(_, event)| event) {
            None => assert_eq!(
                expected.1,
                Some(true),
                "{tag} fails directly: {:?}",
                self.case
            ),
            // The gateway closes a cancelled request, which stops more tools than the message does.
            Some(Event::Cancel) => expected.0.was_stopped |= fate.0.was_stopped,
            // One new session serves all agents, so only the first of them meets the loss.
            Some(Event::Restart | Event::LossInCall)
                if self.case.is_common && expected.0.began == 0 =>
            {
                if fate.0.began == 1 && fate.1 == Some(true) {
                    expected = fate.clone();
                }
            }
            Some(_) => {}
        }
        if self.case.is_common {
            expected.0.state = fate.0.state;
        }
        let is_untrue = fate.0.began > 0 && text.contains("Nothing was executed");
        (fate != expected || is_untrue).then(|| {
            format!("{tag} of {event:?}: {expected:?} directly, but {fate:?} with {text:?}")
        })
    }

    /// Compares the charge and the cause in each call's record with what the server has seen.
    fn untrue_records(&self, calls: &[Call], nodes: &[Node]) -> Vec<String> {
        let mut records = BTreeMap::new();
        poll(PATIENCE, || {
            let is_own =
                |line: &Value| line["server"] == *self.name && line["method"] == "tools/call";
            for line in nodes.iter().flat_map(|node| node.gate().audit(0, is_own)) {
                records.insert(line["tool"].as_str().unwrap().to_owned(), line);
            }
            calls
                .iter()
                .all(|call| records.contains_key(&call.tag))
                .then_some(())
        });
        let mut faults = Vec::new();
        let mut doubtful = BTreeMap::<usize, usize>::new();
        for Call { tag, event, answer } in calls {
            let record = records.remove(tag).unwrap_or_default();
            let mut limits = record["limits"].as_array().into_iter().flatten();
            let is_charged = limits.any(|limit| limit["settled"] == "charged");
            let has_begun = self.server.run(tag).began > 0;
            let is_true = match event {
                Some((at, Event::Outage(_))) if is_charged => {
                    let count = doubtful.entry(*at).or_default();
                    *count += 1;
                    *count <= nodes.len()
                }
                // Its server has refused it.
                Some((_, Event::LossInCall)) if has_begun => true,
                _ => is_charged == has_begun,
            };
            // A call that its agent has given up is no failure of the server.
            let blames_server = answer.is_none() && record["decision"] != "allow";
            if record.is_null() || !is_true || blames_server {
                faults.push(format!(
                    "{tag} of {event:?}: began: {has_begun}, but its record is {record}"
                ));
            }
        }
        faults
    }
}
