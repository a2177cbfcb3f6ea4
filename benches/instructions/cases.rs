//! What is counted: a name, how many bytes one call reads, and the call.

use benches::{
    bodies::{alike, bounds, names, sample},
    policies::{self, Unused, of_conditions, of_tools},
};
use proto::{
    mcp::Era,
    policy::{Policy, ToolCall, Verdict},
    scan::{self, Sender},
    tool_risk::ToolDefinition,
};
use std::{
    cell::{Cell, RefCell},
    hint::black_box,
    net::SocketAddr,
    time::Duration,
};

use crate::inside::{
    CALL_BYTES, Decider, Ends, Gateway, SMALL, TOKEN,
    fleet::{self, Fleet},
};

/// Calls before the counted ones.
const WARM_CALLS: usize = 300;
/// Lists and visits before the counted ones.
const WARM_LISTS: usize = 3;
/// Tools of one policy that are called in turn.
const NAMES_MAX: usize = 400;
/// Before a decision without quota is made again.
const LEASE_PAUSE: Duration = Duration::from_millis(2);
/// What a gateway does on its runtime: reading, deciding, the upstream's connection, answering.
const TASKS: &str = "tokio::runtime::task::raw::poll";

/// Not the seed of any bench: what is counted was not tuned on.
const SEED: u64 = 0x51f3;

/// A case is made when it is run: the making takes longer than the work.
pub struct Case {
    pub name: String,
    pub make: Box<dyn Fn() -> Work>,
    /// Only what runs inside of functions with this in their name is counted: a gateway's other threads keep time.
    pub within: Option<&'static str>,
}

/// What is run, and how many bytes one call reads.
pub struct Work {
    pub bytes: usize,
    pub call: Box<dyn Fn()>,
}

/// Every case, in the baseline's order.
pub fn all() -> Vec<Case> {
    let mut cases: Vec<Case> = names().filter(counted).map(scan).collect();
    cases.push(case("1,024 keys with equal ends", || {
        read(alike(1_024).0, Sender::Client)
    }));
    cases.push(case("1,024 keys", || read(alike(1_024).1, Sender::Client)));
    for tools in [10, 10_000] {
        let name = format!("policy of {tools} tools, conditions and limits");
        let make = move || evaluation(of_tools(tools), conditioned(tools));
        cases.push(Case {
            name,
            make: Box::new(make),
            within: None,
        });
    }
    for conditions in [1, 50] {
        let name = format!("policy of {conditions} conditions");
        let make = move || evaluation(of_conditions(conditions), vec!["conditional".into()]);
        cases.push(Case {
            name,
            make: Box::new(make),
            within: None,
        });
    }
    cases.push(Case {
        name: "policy of 50 conditions, 300 nested members".into(),
        make: Box::new(|| members(50, 300)),
        within: None,
    });
    cases.push(Case {
        name: "decision, a call of 500 bytes".into(),
        make: Box::new(decide),
        within: Some("::decides_known"),
    });
    for (name, connect) in [
        (
            "request through the gateway",
            Ends::connect as fn(SocketAddr) -> Ends,
        ),
        ("request in a session", Ends::in_session),
        ("request at /mcp", Ends::merged),
        ("request of a person", Ends::as_person),
        ("request of a person at /mcp", Ends::merged_as_person),
    ] {
        cases.push(Case {
            name: name.into(),
            make: Box::new(move || request(Gateway::start(), connect)),
            within: Some(TASKS),
        });
    }
    for (name, era) in [
        ("request in a session at /mcp", Era::Legacy),
        (
            "request in a session at /mcp, to a Modern server",
            Era::Modern,
        ),
    ] {
        cases.push(Case {
            name: name.into(),
            make: Box::new(move || request(Gateway::start_before(era), Ends::merged_in_session)),
            within: Some(TASKS),
        });
    }
    cases.push(Case {
        name: "request with dashboard and spans".into(),
        make: Box::new(|| request(Gateway::start_unsampled(), Ends::connect)),
        within: Some(TASKS),
    });
    cases.push(Case {
        name: "request with the gateway's own token".into(),
        make: Box::new(|| request(Gateway::start_with_own_tokens(), Ends::with_own_token)),
        within: Some(TASKS),
    });
    cases.push(Case {
        name: "request with a price and a budget".into(),
        make: Box::new(|| request(Gateway::start_priced(), Ends::answered)),
        within: Some(TASKS),
    });
    cases.push(Case {
        name: "request with masks".into(),
        make: Box::new(|| request(Gateway::start_masking(), Ends::connect)),
        within: Some(TASKS),
    });
    cases.push(Case {
        name: "request under a posture".into(),
        make: Box::new(|| request(Gateway::start_asking(), Ends::answered)),
        within: Some(TASKS),
    });
    for (name, connect) in [
        (
            "request to a name",
            Ends::answered as fn(SocketAddr) -> Ends,
        ),
        ("request in a session to a name", Ends::in_session),
    ] {
        cases.push(Case {
            name: name.into(),
            make: Box::new(move || request(Gateway::start_by_name(), connect)),
            within: Some(TASKS),
        });
    }
    for (name, make) in [
        ("list of 384 tools again", list as fn() -> Work),
        ("visit to eight servers", visit),
        ("request of a fleet's only agent", || among(1)),
        ("request among 100 agents", || among(fleet::AGENTS)),
    ] {
        cases.push(Case {
            name: name.into(),
            make: Box::new(make),
            within: Some(TASKS),
        });
    }
    cases.push(case("tool definition, simd-json", || {
        definition(|json| daemon_core::servers::catalog::read_definition(json).ok())
    }));
    cases.push(case("tool definition, serde_json", || {
        definition(|json| serde_json::from_slice(json).ok())
    }));
    cases.push(case("tool definition, sonic-rs", || {
        definition(|json| sonic_rs::from_slice(json).ok())
    }));
    cases
}

/// A tool with eight arguments, each described in a sentence.
fn definition(read: fn(&[u8]) -> Option<ToolDefinition>) -> Work {
    let sentence = "Says in some dozen words what this is for, and which values are accepted. ";
    let argument = serde_json::json!({ "type": "string", "description": sentence });
    let properties =
        serde_json::Value::from_iter((0..8).map(|n| (format!("argument_{n}"), argument.clone())));
    let schema = serde_json::json!({ "type": "object", "properties": properties });
    let json = serde_json::json!({ "name": "tool", "description": sentence.repeat(5), "inputSchema": schema }).to_string();
    Work {
        bytes: json.len(),
        call: Box::new(move || assert!(black_box(read(json.as_bytes())).is_some())),
    }
}

fn decide() -> Work {
    let decider = Decider::new(SMALL);
    Work {
        bytes: CALL_BYTES,
        call: Box::new(move || {
            // Uncounted: after it there is quota in hand. A decision that waits for a lease would be counted over and over.
            while !decider.decides_token(TOKEN) {
                std::thread::sleep(LEASE_PAUSE);
            }
            while !decider.decides_known() {
                std::thread::sleep(LEASE_PAUSE);
            }
        }),
    }
}

fn request(gateway: Gateway, connect: fn(SocketAddr) -> Ends) -> Work {
    let ends = RefCell::new(connect(gateway.address));
    // The first leases are small.
    for _ in 0..WARM_CALLS {
        ends.borrow_mut().call();
    }
    Work {
        bytes: CALL_BYTES,
        call: Box::new(move || {
            let _running = &gateway;
            ends.borrow_mut().call();
        }),
    }
}

fn list() -> Work {
    let mut fleet = Fleet::start();
    let first = fleet.open(0);
    (0..WARM_LISTS).for_each(|_| fleet.list(&first));
    // Lists are reused only in a session's first seconds, which the first list takes under valgrind.
    let agent = fleet.open(0);
    let fleet = RefCell::new(fleet);
    Work {
        bytes: fleet::SERVERS * fleet::LIST.len(),
        call: Box::new(move || fleet.borrow_mut().list(&agent)),
    }
}

/// Each visit is that of an agent whom the gateway has not seen.
fn visit() -> Work {
    let mut fleet = Fleet::start();
    (0..WARM_LISTS).for_each(|agent| fleet.visit(agent));
    let (fleet, next) = (RefCell::new(fleet), Cell::new(WARM_LISTS));
    Work {
        bytes: fleet::SERVERS * fleet::LIST.len(),
        call: Box::new(move || fleet.borrow_mut().visit(next.replace(next.get() + 1))),
    }
}

/// So many agents take turns on one connection.
fn among(count: usize) -> Work {
    let mut fleet = Fleet::start();
    let agents = Vec::from_iter((0..count).map(|agent| fleet.open(agent)));
    let turns = RefCell::new((fleet, 0));
    let call = move || {
        let (fleet, turn) = &mut *turns.borrow_mut();
        fleet.call(&agents[*turn % count]);
        *turn += 1;
    };
    (0..WARM_CALLS + 20 * count).for_each(|_| call());
    Work {
        bytes: CALL_BYTES,
        call: Box::new(call),
    }
}

fn case(name: &str, make: impl Fn() -> Work + 'static) -> Case {
    Case {
        name: format!("scan {name}"),
        make: Box::new(make),
        within: None,
    }
}

/// Small ones of every shape, and of the large ones those whose bytes pass in vectors.
fn counted(&(shape, size): &(&str, &str)) -> bool {
    let vectors = matches!(shape, "base64" | "CJK");
    match size {
        "200 B" => shape == "ordinary",
        "1 KB" => true,
        "16 KB" => !vectors,
        _ => vectors,
    }
}

fn scan((shape, size): (&'static str, &'static str)) -> Case {
    case(&format!("{shape} {size}"), move || {
        let Some(sample) = sample(SEED, shape, size) else {
            unreachable!("invariant: the names are those of samples");
        };
        let work = read(sample.bytes, sample.from);
        match shape {
            "tools/list reply" => as_first_reading(work),
            _ => work,
        }
    })
}

/// The scanner only compares a list that it knows. It forgets one that was not used in two rounds.
fn as_first_reading(Work { bytes, call }: Work) -> Work {
    let call = Box::new(move || {
        call();
        (0..2).for_each(|_| scan::KnownList::forget_unused());
    });
    Work { bytes, call }
}

fn read(body: Vec<u8>, from: Sender) -> Work {
    let bounds = bounds();
    Work {
        bytes: body.len(),
        call: Box::new(move || {
            let read = scan::read(black_box(&body), &bounds, from);
            assert!(
                black_box(read).is_ok(),
                "invariant: the bench's bodies are well-formed"
            );
        }),
    }
}

/// Tools with conditions and limits. One after the other is called, or how lucky the seed of the table's hash is with one
/// name would be counted over and over.
fn conditioned(tools: usize) -> Vec<String> {
    let count = tools.div_ceil(3).min(NAMES_MAX);
    (0..count).map(|n| format!("full_{n}")).collect()
}

/// Arguments so large that reading them again for each condition would show.
fn members(conditions: usize, count: usize) -> Work {
    let policy = policies::of_members(conditions, true);
    let arguments = policies::members(count, true);
    Work {
        bytes: arguments.len(),
        call: Box::new(move || {
            let call = ToolCall {
                arguments: Some(&arguments),
                ..policies::call("large")
            };
            let verdict = black_box(policy.evaluate(&call, &Unused));
            assert!(
                matches!(verdict, Verdict::Admit { .. }),
                "invariant: the call is admitted"
            );
        }),
    }
}

fn evaluation(policy: Policy, tools: Vec<String>) -> Work {
    let next = Cell::new(0);
    Work {
        bytes: policies::ARGUMENTS.len(),
        call: Box::new(move || {
            let tool = &tools[next.get() % tools.len()];
            next.set(next.get() + 1);
            let verdict = black_box(policy.evaluate(&policies::call(tool), &Unused));
            assert!(
                matches!(verdict, Verdict::Admit { .. }),
                "invariant: the call is admitted"
            );
        }),
    }
}
