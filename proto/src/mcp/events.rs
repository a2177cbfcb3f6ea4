//! The Events extension (docs/src/events.md): its capability, and its requests for webhooks.
//!
//! A client polls for events, has them pushed on a stream, or names a webhook. The server posts to
//! a webhook by itself, so the gateway can only decide where that goes and how long it lasts.

use super::{Method, bridge::with_params};
use crate::{
    names::fold,
    scan::{Envelope, Object, Value, splice::spelled_like},
};
use proto_ledger::time::parse_rfc3339;
use url::Url;

pub const EXTENSION: &str = "io.modelcontextprotocol/events";
/// The capability of the extension's draft, which ChatGPT reads.
pub const OLDER_CAPABILITY: &str = "events";
/// The longest life of a webhook that is not renewed.
pub const WEBHOOK_LIFE_MS: u64 = 3_600_000;
/// How far a server's clock may be ahead. Receivers of webhooks allow the same.
const CLOCK_TOLERANCE_MS: u64 = 300_000;

/// Whether a server with these capabilities has events.
pub fn are_declared(capabilities: &serde_json::Value) -> bool {
    capabilities["extensions"][EXTENSION].is_object() || capabilities[OLDER_CAPABILITY].is_object()
}

/// Adds both forms of the capability.
pub fn declare(capabilities: &mut serde_json::Value) {
    capabilities["extensions"][EXTENSION] = serde_json::json!({});
    capabilities[OLDER_CAPABILITY] = serde_json::json!({});
}

/// The name of an event among those of other servers. It keeps its dots, because it is not given
/// to a model's API as the name of a function.
pub fn shown_name(prefix: &str, own: &str) -> String {
    if prefix.is_empty() {
        own.to_owned()
    } else {
        format!("{prefix}_{own}")
    }
}

/// Whether a notification belongs on the reply to `events/stream`.
pub fn is_pushed(method: &str) -> bool {
    let kind = method.strip_prefix("notifications/events/");
    kind.is_some_and(|kind| kind != "list_changed")
}

/// The same for a whole message.
pub fn is_push(message: &[u8]) -> bool {
    let method = Object::read(message).and_then(|message| message.text("method"));
    method.is_some_and(|method| is_pushed(&method))
}

/// The origin of an HTTP URL, in the form in which origins are compared.
fn origin_of(url: &str) -> Option<String> {
    let url = Url::parse(url).ok()?;
    matches!(url.scheme(), "http" | "https").then(|| url.origin().ascii_serialization())
}

/// Reads an entry of `webhook_origins`. An error says how to write it.
pub fn listed_origin(written: &str) -> Result<String, String> {
    match origin_of(written).filter(|origin| !origin.contains(['*', ','])) {
        Some(origin) if origin == written => Ok(origin),
        Some(origin) => Err(format!("write the origin alone, as {origin}")),
        None => Err("expected one origin without `*`, such as https://hooks.example.com".into()),
    }
}

/// The origin of the webhook that a request names. `None`: it names none, or a server could read
/// another one in it. Parsers disagree about user names and backslashes, so the URL must begin with
/// its plain origin.
pub fn webhook_origin(request: &Envelope<'_>) -> Option<String> {
    fn only<'v>(object: Value<'v>, key: &'v str) -> Option<Value<'v>> {
        object
            .get(key)
            .filter(|_| spelled_like(object, key).count() == 1)
    }
    let url = only(only(Value::new(request.params?), "delivery")?, "url")?.as_str()?;
    let origin = origin_of(&url)?;
    let rest = url.strip_prefix(&origin)?;
    (rest.is_empty() || rest.starts_with(['/', '?'])).then_some(origin)
}

/// A subscription that asks for at most [`WEBHOOK_LIFE_MS`]. Without `ttlMs` the server would
/// choose, and `null` asks for no end.
pub fn with_capped_life(subscription: &Envelope<'_>) -> Vec<u8> {
    let asked = subscription.param("ttlMs");
    let asked_ms = asked.and_then(|asked| serde_json::from_slice::<u64>(asked.raw()).ok());
    let life_ms = asked_ms.unwrap_or(u64::MAX).min(WEBHOOK_LIFE_MS);
    with_params(subscription.raw, |params| {
        remove_spellings(params, "ttlMs");
        params.set("ttlMs", life_ms.to_string());
    })
}

/// Whether the result of a subscription that was sent at this time keeps to [`WEBHOOK_LIFE_MS`].
pub fn ends_in_time(result: &Object<'_>, sent_ms: u64) -> bool {
    let end_ms = result
        .text("refreshBefore")
        .and_then(|end| parse_rfc3339(&end).ok());
    end_ms.is_some_and(|end_ms| end_ms <= sent_ms + WEBHOOK_LIFE_MS + CLOCK_TOLERANCE_MS)
}

/// The request that ends what this subscription has begun.
pub fn unsubscription(subscription: &[u8]) -> Vec<u8> {
    Object::edited_valid(subscription, |request| {
        request.set_text("method", Method::EventsUnsubscribe.name());
        request.edit("params", |params| {
            params.retain(|key| matches!(key, "name" | "arguments" | "delivery" | "_meta"));
            params.edit("delivery", |delivery| delivery.retain(|key| key == "url"));
        });
    })
}

/// A request's `delivery` without the secret that signs its webhooks.
pub fn without_secret(delivery: &[u8]) -> Vec<u8> {
    Object::edited_valid(delivery, |delivery| remove_spellings(delivery, "secret"))
}

fn remove_spellings(object: &mut Object<'_>, key: &str) {
    object.retain(|own| fold(own.as_bytes()) != fold(key.as_bytes()));
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn with_request<T>(params: &str, read: impl FnOnce(&Envelope<'_>) -> T) -> T {
        let raw = format!(r#"{{"id":1,"method":"events/subscribe","params":{params}}}"#);
        read(&Envelope {
            raw: raw.as_bytes(),
            params: Some(params.as_bytes()),
            ..Envelope::default()
        })
    }

    #[test]
    fn a_webhook_has_an_origin_only_if_every_parser_reads_the_same_one() {
        let origin = |delivery: serde_json::Value| {
            with_request(&json!({ "delivery": delivery }).to_string(), webhook_origin)
        };
        for url in [
            "https://a.example",
            "https://a.example/b?c",
            "https://a.example?b",
        ] {
            assert_eq!(origin(json!({ "url": url })).unwrap(), "https://a.example");
        }
        for url in [
            "https://a.example@b.example/",
            "https://a.example\\@b.example/",
            "https://a.example#@b.example/",
            " https://a.example/",
            "ftp://a.example/",
        ] {
            assert_eq!(origin(json!({ "url": url })), None, "{url}");
        }
        let twice = json!({ "url": "https://a.example/", "URL": "https://b.example/" });
        assert_eq!(origin(twice), None);
    }

    #[test]
    fn a_listed_origin_has_nothing_that_would_keep_it_from_matching() {
        assert!(listed_origin("http://127.0.0.1:9000").is_ok());
        for slip in [
            "https://a.example/",
            "https://A.example",
            "https://a.example:443",
            "https://a.example ",
            "https://*.example",
            "a.example",
        ] {
            assert!(listed_origin(slip).is_err(), "{slip}");
        }
    }

    #[test]
    fn no_way_to_ask_for_a_life_gets_more_than_an_hour() {
        for (params, life_ms) in [
            (r#"{"ttlMs":5}"#, 5),
            (r#"{"ttlMs":null}"#, WEBHOOK_LIFE_MS),
            (r#"{"ttlMs":3600001}"#, WEBHOOK_LIFE_MS),
            (r#"{"ttlMs":5,"TTLMS":1e12}"#, 5),
            ("{}", WEBHOOK_LIFE_MS),
        ] {
            let sent = with_request(params, with_capped_life);
            let sent: serde_json::Value = serde_json::from_slice(&sent).unwrap();
            assert_eq!(sent["params"], json!({ "ttlMs": life_ms }), "{params}");
        }
    }
}
