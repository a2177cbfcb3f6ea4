//! The intended differences from a direct connection. `docs/src/differences.md` has the same list.
//!
//! Each entry changes the two transcripts of a step just enough that its difference disappears.

use super::{
    case::{Case, Framing, ODD_VALUES, Outcome, Script},
    client::{Transcript, is_about_lists},
    server::is_request,
    ways::Way,
};
use serde_json::{Value, json};

/// One step at one server, taken directly and through Tollgate.
pub struct Comparison<'a> {
    pub case: &'a Case,
    pub way: Way,
    pub server: &'a str,
    pub method: &'a str,
    pub script: Script,
    pub direct: Transcript,
    pub through: Transcript,
}

type Allowance = fn(&mut Comparison<'_>);

/// By their names in the book.
pub const EVERYWHERE: [(&str, Allowance); 8] = [
    ("Ids of requests", request_ids),
    ("Roots", roots),
    ("Large messages", large_messages),
    ("Rejected credentials", rejected_credentials),
    ("Statuses and event ids", statuses_and_event_ids),
    ("A command's streams", streams_of_a_command),
    ("A command's odd lines", odd_lines),
    // The servers here have `state: grant`, and their clients one era.
    ("A command of both eras", |_| {}),
];

pub const AT_MCP: [(&str, Allowance); 6] = [
    // The client adds the prefix, and the server must receive the name without it.
    ("Names", |_| {}),
    ("Lists", lists),
    // Only `server_side` compares sessions.
    ("Sessions", |_| {}),
    ("Ids of tasks", task_ids),
    ("Elicitations", elicitations),
    ("Ids of events and questions", opaque_ids),
];

impl Comparison<'_> {
    pub fn allow_intended_differences(&mut self) {
        let at_mcp = AT_MCP.iter().filter(|_| self.way.is_merged());
        let allowances: Vec<_> = EVERYWHERE.iter().chain(at_mcp).collect();
        allowances.iter().for_each(|(_, allow)| allow(self));
    }

    fn both(&mut self, change: impl Fn(&mut Transcript)) {
        change(&mut self.direct);
        change(&mut self.through);
    }

    /// Accepts any error, or a reply that is cut before its first byte, in the place of the server's response.
    fn expect_error(&mut self) {
        let is_error =
            |response: &&mut Value| response["error"].is_object() || response["unreadable"] == "";
        let wanted = self.direct.received.last_mut();
        if let (Some(wanted), Some(found)) =
            (wanted, self.through.received.last_mut().filter(is_error))
        {
            *found = json!({ "error": "any" });
            *wanted = found.clone();
        } else if let Some(wanted) = self.direct.received.last_mut() {
            *wanted = json!({ "error": "any" });
        }
    }
}

fn messages(transcript: &mut Transcript) -> impl Iterator<Item = &mut Value> {
    transcript
        .received
        .iter_mut()
        .chain(&mut transcript.announced)
}

/// Changes the value of this key wherever it occurs.
fn each(value: &mut Value, key: &str, change: &mut impl FnMut(&mut Value)) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| each(item, key, change)),
        Value::Object(members) => {
            for (name, member) in members {
                match name == key {
                    true => change(member),
                    false => each(member, key, change),
                }
            }
        }
        _ => {}
    }
}

fn remove(message: &mut Value, key: &str) {
    message.as_object_mut().unwrap().shift_remove(key);
}

fn request_ids(step: &mut Comparison<'_>) {
    step.both(|transcript| {
        for request in transcript
            .executed
            .iter_mut()
            .filter(|entry| is_request(entry))
        {
            remove(request, "id");
            each(request, "progressToken", &mut |token| *token = "any".into());
        }
    });
}

fn roots(step: &mut Comparison<'_>) {
    if !step.case.hears_roots && step.way != Way::Wrap {
        for entry in &mut step.direct.executed {
            each(entry, "roots", &mut |roots| {
                roots.as_array_mut().map(Vec::clear).unwrap_or_default()
            });
        }
        // A session that has listed for several clients was begun without roots.
        if step.case.is_command || step.way.is_merged() {
            step.both(|transcript| {
                for entry in &mut transcript.executed {
                    if let Some(roots) = entry.pointer_mut("/session/capabilities/2") {
                        *roots = "any".into();
                    }
                }
            });
        }
    }
}

fn large_messages(step: &mut Comparison<'_>) {
    let is_event = matches!(
        step.script.framing,
        Framing::Events | Framing::NumberedEvents
    );
    let is_sse = matches!(step.way, Way::Sse | Way::MergedSse);
    let is_held_whole = step.case.is_command || is_event || is_sse || step.script.is_id_last;
    if is_held_whole && step.script.bytes > step.case.reply_bytes && step.way != Way::Wrap {
        step.expect_error();
    }
}

fn rejected_credentials(step: &mut Comparison<'_>) {
    if let Outcome::Status(401) | Outcome::BareStatus(401) = step.script.outcome {
        step.expect_error();
    }
}

fn statuses_and_event_ids(step: &mut Comparison<'_>) {
    if step.way.is_streamable_http() && !step.case.is_command {
        return;
    }
    if let Outcome::BareStatus(_) = step.script.outcome {
        step.expect_error();
    }
    step.both(|transcript| {
        for message in messages(transcript) {
            remove(message, "status");
            remove(message, "event");
        }
    });
}

fn streams_of_a_command(step: &mut Comparison<'_>) {
    if !step.case.is_command || step.way == Way::Wrap {
        return;
    }
    let is_shared = step.case.is_modern;
    step.both(|transcript| {
        let has_no_call = |message: &mut Value| {
            let subscription =
                &message["params"]["_meta"]["io.modelcontextprotocol/subscriptionId"];
            message["method"].is_string()
                && message["method"] != "notifications/progress"
                && subscription.is_null()
        };
        let mut others: Vec<_> = transcript.received.extract_if(.., has_no_call).collect();
        others.append(&mut transcript.announced);
        transcript.announced = if is_shared { Vec::new() } else { others };
    });
}

fn odd_lines(step: &mut Comparison<'_>) {
    if step.case.is_command
        && step
            .script
            .odd_value
            .is_some_and(|at| ODD_VALUES[at] == "NaN")
    {
        step.expect_error();
    }
}

fn lists(step: &mut Comparison<'_>) {
    let is_own = matches!(step.method, "initialize" | "server/discover" | "tools/list");
    let server = step.server;
    step.both(|transcript| {
        transcript
            .received
            .retain(|message| !is_about_lists(&message["method"]));
        transcript
            .announced
            .retain(|message| !is_about_lists(&message["method"]));
        for message in &mut transcript.received {
            if let Some(result) = message.get_mut("result").filter(|_| is_own) {
                *result = "any".into();
            }
            if let Some(Value::Array(tasks)) = message.pointer_mut("/result/tasks") {
                tasks.retain(|task| task["statusMessage"] == server);
            }
        }
    });
}

fn task_ids(step: &mut Comparison<'_>) {
    let server = step.server;
    for message in messages(&mut step.direct) {
        each(message, "taskId", &mut |id| {
            *id = format!("{server}:{}", id.as_str().unwrap()).into()
        });
    }
}

fn elicitations(step: &mut Comparison<'_>) {
    let server = step.server;
    for message in messages(&mut step.direct) {
        each(message, "message", &mut |text| {
            if text == "Name?" {
                *text = format!("{server}: Name?").into();
            }
        });
    }
}

/// A question's id becomes its number in the step, so that a cancellation must still name the right one.
fn opaque_ids(step: &mut Comparison<'_>) {
    step.both(|transcript| {
        let mut questions = Vec::new();
        for message in messages(transcript) {
            if message["event"].is_string() {
                message["event"] = "any".into();
            }
            if is_request(message) {
                questions.push(message["id"].clone());
                message["id"] = questions.len().into();
                each(message, "progressToken", &mut |token| *token = "any".into());
            }
            each(message, "requestId", &mut |id| {
                *id = json!(
                    questions
                        .iter()
                        .rposition(|asked| asked == id)
                        .map(|at| at + 1)
                );
            });
        }
    });
}
