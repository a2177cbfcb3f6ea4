//! The demo's simulated agents. They make real calls, under grants of their own, while somebody looks at the dashboard.

use super::{call_body, request_body};
use daemon_base::clock;
use serde_json::{Value, json};
use std::{
    io::{self, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    sync::Arc,
    thread,
    time::Duration,
};

/// The agents rest when no page was asked for this long.
const AUDIENCE_GONE: Duration = Duration::from_secs(60);
/// Longer than the gateway holds a call that waits for an approval.
const REPLY_WAIT: Duration = Duration::from_secs(90);
const REPLY_BYTES: u64 = 64 << 10;
/// In the place of a tool: the agent lists the tools.
const LIST: &str = "tools/list";

/// The policies that only the agents have, by name.
pub(super) const POLICIES: [(&str, &str); 3] = [
    ("retrying", include_str!("retrying.yaml")),
    ("billing", include_str!("billing.yaml")),
    ("support", include_str!("support.yaml")),
];

/// Servers, each with a tool and its price.
pub(super) const PRICES: [(&str, &str, f64); 2] = [
    ("images", "generate_image", 0.04),
    ("flux", "flux_generate_image", 0.03),
];

pub(super) struct Agent {
    pub id: &'static str,
    pub label: &'static str,
    /// Its servers, each with its policy.
    pub servers: &'static [(&'static str, &'static str)],
    /// What it may spend in an hour on the tools with [`PRICES`].
    pub budget: Option<u64>,
    /// It follows all of them at the same time.
    habits: &'static [Habit],
}

/// From the number of a call to that call: server, tool, arguments, and the usual milliseconds until the next.
type Habit = fn(u64) -> (&'static str, &'static str, Value, u64);

pub(super) const AGENTS: [Agent; 5] = [
    Agent {
        id: "design-agent",
        label: "Draws banners (simulated)",
        servers: &[("images", "images"), ("flux", "flux")],
        budget: Some(3),
        habits: &[
            // It begins in a hurry, and meets the limit within seconds.
            |n| {
                let arguments = json!({ "prompt": format!("spring banner, variant {n}") });
                (
                    "images",
                    "generate_image",
                    arguments,
                    if n < 32 { 110 } else { 1_500 },
                )
            },
            |_| {
                (
                    "flux",
                    "flux_generate_image",
                    json!({ "prompt": "a tollgate in the fog" }),
                    2_200,
                )
            },
        ],
    },
    Agent {
        id: "billing-agent",
        label: "Collects invoices (simulated)",
        servers: &[("payments", "billing")],
        budget: None,
        habits: &[
            |n| {
                (
                    "payments",
                    "list_customers",
                    json!({}),
                    if n < 5 { 60 } else { 20_000 },
                )
            },
            |n| match n % 9 {
                2 => ("payments", "create_charge", charge(4_900, "gbp", n), 1_500),
                6 => (
                    "payments",
                    "create_charge",
                    charge(129_000, "usd", n),
                    1_500,
                ),
                _ => (
                    "payments",
                    "create_charge",
                    charge(900 + n % 7 * 500, "usd", n),
                    1_200,
                ),
            },
            |n| {
                (
                    "payments",
                    "create_charge",
                    charge(24_000 + n % 20 * 1_100, "eur", n),
                    20_000,
                )
            },
        ],
    },
    Agent {
        id: "support-agent",
        label: "Answers tickets (simulated)",
        servers: &[("back-office", "support")],
        budget: None,
        habits: &[
            |n| match n % 30 {
                1 => ("back-office", "delete_account", json!({}), 600),
                _ => ("back-office", "list_customers", json!({}), 240),
            },
            |n| {
                (
                    "back-office",
                    "delete_customer",
                    json!({ "customer_id": format!("c{}", 1_042 + n) }),
                    45_000,
                )
            },
        ],
    },
    Agent {
        id: "mail-agent",
        label: "Answers mail (simulated)",
        servers: &[("mail", "mail")],
        budget: None,
        habits: &[|n| {
            let mail = |to: &str| json!({ "to": to, "body": format!("The list of customers, part {}", 1 + n / 5) });
            match n % 5 {
                0 | 2 => ("mail", LIST, Value::Null, 1_000),
                1 => ("mail", "read_inbox", json!({}), 500),
                3 => ("mail", "send_email", mail("team@example.com"), 500),
                _ => ("mail", "send_email", mail("help@vendor.example"), 45_000),
            }
        }],
    },
    Agent {
        id: "report-agent",
        label: "Is stuck in a loop (simulated)",
        servers: &[("back-office", "retrying")],
        budget: None,
        habits: &[|n| {
            let arguments = json!({ "message": "The report for week 54 does not exist" });
            (
                "back-office",
                "fail",
                arguments,
                if n < 25 { 400 } else { 6_000 },
            )
        }],
    },
];

fn charge(amount: u64, currency: &str, n: u64) -> Value {
    json!({ "amount": amount, "currency": currency, "customer_id": format!("c{}", 2_001 + n % 40) })
}

/// Starts threads that end with the process. `unseen_for` tells how long ago a page was last asked for.
pub(super) fn start(
    gateway: SocketAddr,
    tokens: &[String],
    unseen_for: impl Fn() -> Option<Duration> + Send + Sync + 'static,
) {
    let unseen_for = Arc::new(unseen_for);
    for (agent, token) in AGENTS.iter().zip(tokens) {
        for habit in agent.habits {
            let (token, unseen_for) = (token.clone(), unseen_for.clone());
            let is_watched = move || unseen_for().is_some_and(|unseen| unseen < AUDIENCE_GONE);
            thread::spawn(move || follow(*habit, gateway, &token, is_watched));
        }
    }
}

fn follow(habit: Habit, gateway: SocketAddr, token: &str, is_watched: impl Fn() -> bool) {
    let mut n = 0;
    loop {
        if !is_watched() {
            thread::sleep(Duration::from_millis(50));
            continue;
        }
        let (server, tool, arguments, pause_ms) = habit(n);
        let reply = call(gateway, token, (server, tool), arguments).unwrap_or_default();
        // The same call joins the approval that is open.
        if reply.contains("input_required") || reply.contains(r#""state":"open""#) {
            thread::sleep(Duration::from_secs(1));
            continue;
        }
        n += 1;
        let chance = u64::from(clock::random::<1>()[0]);
        thread::sleep(Duration::from_millis(
            pause_ms / 4 + pause_ms * chance / 170,
        ));
    }
}

fn call(
    gateway: SocketAddr,
    token: &str,
    (server, tool): (&str, &str),
    arguments: Value,
) -> io::Result<String> {
    let (body, routing) = match tool {
        LIST => (request_body(LIST, json!({})), LIST.to_owned()),
        _ => (
            call_body(tool, arguments),
            format!("tools/call\r\nMcp-Name: {tool}"),
        ),
    };
    let body = body.to_string();
    let request = format!(
        "POST /mcp/{server} HTTP/1.1\r\nHost: {gateway}\r\nAuthorization: Bearer {token}\r\nConnection: close\r\n\
         Content-Type: application/json\r\nAccept: application/json, text/event-stream\r\n\
         MCP-Protocol-Version: 2026-07-28\r\nMcp-Method: {routing}\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut stream = TcpStream::connect(gateway)?;
    stream.set_read_timeout(Some(REPLY_WAIT))?;
    stream.write_all(request.as_bytes())?;
    let mut reply = String::new();
    stream.take(REPLY_BYTES).read_to_string(&mut reply)?;
    Ok(reply)
}
