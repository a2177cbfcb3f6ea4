//! Leaves the texts that could give access out of a shown document, and puts them back into a
//! server's document that returns with them untouched.

use crate::{AdminState, nodes::show};
use daemon_api::error::AdminError;
use daemon_config::documents::respelled;
use http::StatusCode;
use proto_ledger::control::Kind;
use serde_json::Value;

/// What stands for the query of a URL.
const QUERY: &str = "?…";

pub(crate) fn mask(value: &mut Value) {
    match value {
        Value::String(text) if text.starts_with("sha256:") => *text = show::shortened(text),
        // Queries often hold keys.
        Value::String(text) if text.starts_with("http") && text.contains('?') => {
            let end = text.find('?').unwrap_or(text.len());
            text.truncate(end);
            text.push_str(QUERY);
        }
        Value::Array(items) => items.iter_mut().for_each(mask),
        Value::Object(entries) => entries.values_mut().for_each(mask),
        _ => {}
    }
}

/// A server's document with what [`mask`] has left out of the stored one.
pub(crate) fn restored(
    state: &AdminState,
    name: &str,
    document: &[u8],
) -> Result<Vec<u8>, AdminError> {
    let Some(sent) = respelled(Kind::Server, document) else {
        return Ok(document.to_vec());
    };
    let control = state.cluster.control().borrow().clone();
    let stored = control.get(Kind::Server, name);
    let stored = stored.and_then(|stored| respelled(Kind::Server, stored.body.as_deref()?));
    let mut whole = sent.clone();
    restore(&mut whole, &stored.unwrap_or_default())
        .map_err(|why| (StatusCode::UNPROCESSABLE_ENTITY, why.to_owned()))?;
    Ok(if whole == sent {
        document.to_vec()
    } else {
        whole.to_string().into_bytes()
    })
}

fn restore(sent: &mut Value, stored: &Value) -> Result<(), &'static str> {
    match sent {
        Value::String(url) if url.starts_with("http") && url.contains(QUERY) => {
            // A query may hold a key, which no other host must get.
            let origin = |url: &str| url.split(['/', '?']).take(3).collect::<Vec<_>>().join("/");
            let stored = stored
                .as_str()
                .filter(|stored| origin(stored) == origin(url));
            let (_, query) = stored.and_then(|stored| stored.split_once('?')).ok_or(
                "`?…` stands for the stored query of a URL, which is kept only for the same host: write the query in its place",
            )?;
            *url = url.replacen(QUERY, &format!("?{query}"), 1);
        }
        Value::String(text) if text.ends_with('…') && shown(stored) == **text => {
            *sent = stored.clone();
        }
        Value::String(url) if url.starts_with("http") && url.contains('…') => {
            return Err(
                "`…` stands for the stored query of a URL only right after the `?`, as in `?…&v=2`",
            );
        }
        Value::Array(items) => {
            // An argument may have moved, so it takes the first unused one that was shown alike.
            let stored = stored.as_array().map_or(&[][..], Vec::as_slice).iter();
            let mut masked: Vec<_> = stored.map(|whole| (shown(whole), whole)).collect();
            masked.retain(|(shown, whole)| shown != *whole);
            for item in items {
                match masked.iter().position(|(shown, _)| shown == item) {
                    Some(at) => *item = masked.remove(at).1.clone(),
                    None => restore(item, &Value::Null)?,
                }
            }
        }
        Value::Object(entries) => {
            for (key, value) in entries {
                restore(value, &stored[key])?;
            }
        }
        _ => {}
    }
    Ok(())
}

fn shown(stored: &Value) -> Value {
    let mut shown = stored.clone();
    mask(&mut shown);
    shown
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn what_was_left_out_returns_to_its_place_and_to_no_other_host() {
        let hash = format!("sha256:{}", "1".repeat(64));
        let stored = json!({
            "url": "http://a/mcp?k=1", "args": ["http://b?k=2", "http://b?k=3"], "env": { "H": hash },
        });
        let mut sent = shown(&stored);
        assert_eq!((restore(&mut sent, &stored), &sent), (Ok(()), &stored));

        let mut moved = json!({ "url": "http://a/v2?…&v=2", "args": ["-v", "http://b?…"] });
        restore(&mut moved, &stored).unwrap();
        assert_eq!(
            moved,
            json!({ "url": "http://a/v2?k=1&v=2", "args": ["-v", "http://b?k=2"] })
        );
        for mut elsewhere in [
            json!({ "url": "http://c/mcp?…" }),
            json!({ "url": "http://a/mcp?v=2&…" }),
            json!({ "url": "http://a:81/mcp?…" }),
            json!({ "args": ["http://a/mcp?…"] }),
        ] {
            assert!(restore(&mut elsewhere, &stored).is_err(), "{elsewhere}");
        }
    }
}
