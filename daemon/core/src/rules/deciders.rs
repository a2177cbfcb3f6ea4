//! Asks an outside decision server about a call, by the evaluation API of AuthZEN 1.0 (docs/src/deciders.md).

use bytes::Bytes;
use daemon_base::{
    bounds::Bounds,
    clock,
    hash::sha256,
    net::{fetch::Request, http_client::HttpClient},
    view::{Decider, HttpTarget},
};
use dashmap::DashMap;
use http::StatusCode;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use proto::{
    decide::Answer, http1::FieldName, identity::Claims, mask::secrets_in, policy::Target,
    printable, scan::Object,
};
use proto_ledger::id::RequestId;
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Longest answer, bytes, and longest reason that an agent is told, characters.
const ANSWER_BYTES_MAX: usize = 64 << 10;
const REASON_CHARS_MAX: usize = 500;
const COMPLAINT_CHARS_MAX: usize = 200;
const OBLIGATION: &str = "it would allow it only with an obligation, which the gateway cannot meet";
/// Most answers that are kept.
const CACHED_MAX: usize = 50_000;

/// A call, as a decider is asked about it.
pub struct Question<'a> {
    pub grant: &'a str,
    /// The subject and the claims of a person's token.
    pub person: Option<(&'a str, Claims)>,
    pub method: &'a str,
    pub server: &'a str,
    pub target: Target<'a>,
    /// A JSON object.
    pub arguments: Option<&'a [u8]>,
}

/// Answers that may be used again.
#[derive(Debug, Default)]
pub struct AnswerCache(DashMap<AnswerKey, (Answer, Instant)>);

/// Who was asked what. Long and secret parts are kept as their SHA-256.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct AnswerKey {
    url: [u8; 32],
    headers: [u8; 32],
    question: [u8; 32],
    life: Duration,
}

impl AnswerKey {
    fn new(decider: &Decider, question: &[u8]) -> Self {
        let mut headers = Vec::new();
        for (name, value) in &decider.target.headers {
            headers.extend([name.as_str().as_bytes(), b":", value.as_bytes(), b"\n"]);
        }
        Self {
            url: sha256(decider.target.url.to_string().as_bytes()),
            headers: sha256(&headers.concat()),
            question: sha256(question),
            life: decider.cache,
        }
    }
}

impl Question<'_> {
    pub fn to_json(&self) -> Bytes {
        let mut subject = match &self.person {
            Some((id, claims)) => {
                json!({ "type": "person", "id": id, "properties": { "claims": serde_json::from_str::<Value>(&claims.to_json()).unwrap_or_default() } })
            }
            None => json!({ "type": "grant", "id": self.grant, "properties": {} }),
        };
        subject["properties"]["grant"] = self.grant.into();
        let mut question = Object::default();
        question.set("subject", subject.to_string());
        question.edit("action", |action| action.set_text("name", self.method));
        question.edit("resource", |resource| {
            resource.set_text("type", self.target.kind.noun());
            resource.set_text("id", self.target.name);
            resource.edit("properties", |properties| {
                properties.set_text("server", self.server);
                // As they were written, so that the decider reads the very numbers that the server will.
                properties.set("arguments", self.arguments.unwrap_or(b"{}"));
            });
        });
        question.to_json().into()
    }
}

impl AnswerCache {
    /// An error says for the operator why there is no answer.
    pub async fn ask(
        &self,
        decider: &Decider,
        question: Bytes,
        request: RequestId,
        client: &HttpClient,
        bounds: &Bounds,
    ) -> Result<Answer, String> {
        let now = clock::tokio_instant();
        let question = in_words_of(decider, question);
        let key = (!decider.cache.is_zero()).then(|| AnswerKey::new(decider, &question));
        if let Some(kept) = key
            .and_then(|key| self.0.get(&key))
            .filter(|kept| now < kept.1)
        {
            return Ok(kept.0.clone());
        }
        let deadline = now + decider.timeout;
        let answered = timeout_at(deadline, post(decider, question, request, client, bounds)).await;
        let answer = read(&answered.map_err(|_| "it did not answer in time")??)?;
        if let Some(key) = key.filter(|_| self.0.len() < CACHED_MAX) {
            self.0.insert(key, (answer.clone(), now + decider.cache));
        }
        Ok(answer)
    }

    pub fn sweep(&self) {
        let now = clock::tokio_instant();
        self.0.retain(|_, (_, until)| now < *until);
    }
}

/// The question with the words and the ids that this decider accepts.
fn in_words_of(decider: &Decider, question: Bytes) -> Bytes {
    const KEPT: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~');
    if decider.words.is_empty() && !decider.encodes_ids {
        return question;
    }
    let reword = |part: &mut Object<'_>| {
        for key in ["type", "name"] {
            if let Some(word) = part.text(key).and_then(|usual| decider.words.get(&usual)) {
                part.set_text(key, word);
            }
        }
        if let Some(id) = part.text("id").filter(|_| decider.encodes_ids) {
            part.set_text("id", &utf8_percent_encode(&id, KEPT).to_string());
        }
    };
    let reworded = Object::edited_valid(&question, |question| {
        for key in ["subject", "action", "resource"] {
            question.edit(key, reword);
        }
    });
    reworded.into()
}

/// A question to a decider or a scanner. It changes nothing there, so it may arrive twice.
pub(super) fn request_to(target: &HttpTarget, question: Bytes, wait: Duration) -> Request {
    let mut post = Request::post(target, "application/json", question, wait);
    post.is_repeatable = true;
    post.head
        .headers
        .insert(FieldName::Accept, "application/json");
    post
}

async fn post(
    decider: &Decider,
    question: Bytes,
    request: RequestId,
    client: &HttpClient,
    bounds: &Bounds,
) -> Result<Bytes, String> {
    let mut post = request_to(&decider.target, question, decider.timeout);
    post.reply_bytes_max = ANSWER_BYTES_MAX;
    post.head
        .headers
        .insert_named("x-request-id", &request.to_string());
    let reply = post
        .send(client, bounds)
        .await
        .map_err(|error| error.detail)?;
    match reply.status {
        StatusCode::OK => reply.body,
        status => Err(format!(
            "it answered {status}{}",
            complaint(&reply.body.unwrap_or_default())
        )),
    }
}

/// What a decider says about a question that it rejects. It may quote the question, so secrets are
/// left out.
pub(super) fn complaint(body: &[u8]) -> String {
    let mut text = String::from_utf8_lossy(body).trim().to_owned();
    for place in secrets_in(&text).into_iter().rev() {
        text.replace_range(place, "***");
    }
    if text.is_empty() {
        return text;
    }
    format!(": {:.COMPLAINT_CHARS_MAX$}", printable::line(&text))
}

/// Only one member `decision` that is `true` allows.
fn read(body: &[u8]) -> Result<Answer, String> {
    #[derive(Deserialize)]
    struct Evaluation {
        decision: bool,
        #[serde(default)]
        context: Value,
    }
    let evaluation = serde_json::from_slice::<Evaluation>(body)
        .ok()
        .filter(|_| body.trim_ascii_start().starts_with(b"{"));
    let Evaluation { decision, context } =
        evaluation.ok_or("its answer is no JSON object with `decision: true` or `false`")?;
    // A reason is a text, or texts by language or by code. `reason_admin` is not for the caller.
    let text = |reason: &Value| {
        let first = reason
            .get("en")
            .or_else(|| reason.as_object()?.values().next());
        let text: String = first
            .unwrap_or(reason)
            .as_str()?
            .chars()
            .take(REASON_CHARS_MAX)
            .collect();
        Some(printable::line(&text).into_owned()).filter(|text| !text.trim().is_empty())
    };
    Ok(match decision {
        true if has_obligation(&context) => Answer::Deny(Some(OBLIGATION.to_owned())),
        true => Answer::Allow,
        false => Answer::Deny(text(&context["reason_user"]).or_else(|| text(&context["reason"]))),
    })
}

fn has_obligation(context: &Value) -> bool {
    match &context["obligations"] {
        Value::Null => false,
        Value::Array(all) => !all.is_empty(),
        Value::Object(all) => !all.is_empty(),
        Value::Bool(_) | Value::Number(_) | Value::String(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_explicit_true_allows() {
        assert_eq!(read(br#"{"decision":true}"#), Ok(Answer::Allow));
        let with = |obligations: Value| {
            read(
                json!({ "decision": true, "context": { "obligations": obligations } })
                    .to_string()
                    .as_bytes(),
            )
        };
        assert_eq!(with(json!([])), Ok(Answer::Allow));
        assert!(matches!(
            with(json!([{ "type": "step-up" }])),
            Ok(Answer::Deny(_))
        ));
        for body in [
            "",
            "true",
            "[true]",
            "{}",
            r#"{"decision":"true"}"#,
            r#"{"decision":1}"#,
            r#"{"decision":false,"decision":true}"#,
            r#"{"Decision":true}"#,
        ] {
            assert!(read(body.as_bytes()).is_err(), "{body}");
        }
    }

    #[test]
    fn the_agent_gets_only_the_reason_that_is_meant_for_it() {
        for (context, reason) in [
            (json!({ "reason": "Frozen" }), Some("Frozen")),
            (
                json!({ "reason_admin": { "403": "Rule 7" }, "reason_user": { "403": "Ask Ana" } }),
                Some("Ask Ana"),
            ),
            (json!({ "reason_admin": "Rule 7" }), None),
        ] {
            let body = json!({ "decision": false, "context": context }).to_string();
            assert_eq!(
                read(body.as_bytes()),
                Ok(Answer::Deny(reason.map(str::to_owned)))
            );
        }
    }
}
