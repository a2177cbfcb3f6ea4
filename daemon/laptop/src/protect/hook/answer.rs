//! What the hook prints. It never tells Claude Code "allow", which would skip its own question.

use daemon_config::client_files::hooks::{HookClient, Phase, ResultForm};
use daemon_core::front::wrap::hook::Admission;
use proto::printable;
use serde_json::{Value, json};

/// Codex takes a replaced result for a failure, and its agent might repeat the call.
const HAS_RUN: &str = "The call has run. Tollgate has masked or cut its result, which follows.";
const NO_TEXT: &str = "[Tollgate has left out a part of this result that is not text.]";

pub struct Answer {
    pub json: Value,
    /// This text on standard error, with exit status 2, means the same to the client.
    pub objection: Option<String>,
}

pub(super) fn admitting(client: HookClient, admission: Admission) -> Option<Answer> {
    let mut json = match (&admission.question, &admission.arguments) {
        (None, None) => return None,
        (Some(question), _) => decision("ask", question),
        (None, Some(_)) if client.habits().needs_allow_for_input => {
            decision("allow", "Tollgate has changed the arguments")
        }
        (None, Some(_)) => json!({ "hookSpecificOutput": { "hookEventName": "PreToolUse" } }),
    };
    if let Some(arguments) = admission.arguments {
        json["hookSpecificOutput"]["updatedInput"] = arguments;
    }
    Some(Answer {
        json,
        objection: None,
    })
}

pub(super) fn denial(why: &str) -> Answer {
    Answer {
        json: decision("deny", why),
        objection: Some(printable::lines(why).to_string()),
    }
}

fn decision(word: &str, reason: &str) -> Value {
    json!({ "hookSpecificOutput": {
        "hookEventName": "PreToolUse",
        "permissionDecision": word,
        "permissionDecisionReason": printable::lines(reason),
    } })
}

/// Gives the agent this result in the place of its server's.
pub(super) fn replacing(client: HookClient, result: &Value) -> Answer {
    match client.habits().result_form {
        ResultForm::Content => Answer {
            json: json!({ "hookSpecificOutput": {
                "hookEventName": "PostToolUse",
                "updatedToolOutput": result["content"],
            } }),
            objection: None,
        },
        ResultForm::WholeOrFailure => {
            let blocks = result["content"].as_array().into_iter().flatten();
            let texts = blocks.map(|own| own["text"].as_str().or(own["resource"]["text"].as_str()));
            let mut parts: Vec<_> = texts.map(|own| own.unwrap_or(NO_TEXT).to_owned()).collect();
            parts.extend(
                result
                    .get("structuredContent")
                    .filter(|own| !own.is_null())
                    .map(Value::to_string),
            );
            if result["isError"] != true {
                parts.insert(0, HAS_RUN.to_owned());
            }
            let reason = parts.join("\n");
            Answer {
                json: json!({ "decision": "block", "reason": reason }),
                objection: Some(reason),
            }
        }
    }
}

/// Denies a call that could not be judged, or withholds a result that could not be searched.
pub fn refusal(client: HookClient, phase: Phase, why: &str) -> Answer {
    let why = proto::grant::without_tokens(why);
    match phase {
        Phase::Before => denial(&format!(
            "Tollgate cannot judge this call, so it is denied: {why}"
        )),
        Phase::After => {
            let text = format!(
                "The call has run, but Tollgate cannot search its result, and withholds it: {why}"
            );
            replacing(
                client,
                &json!({ "content": [{ "type": "text", "text": text }], "isError": true }),
            )
        }
    }
}
