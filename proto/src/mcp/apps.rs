//! MCP Apps: tools that name a page, which the client shows in a frame and no model reads.

use crate::scan::{Object, Value};
use std::borrow::Cow;

/// Besides `ui.resourceUri`, a tool's `_meta` can name a page by the extension's older key and by
/// OpenAI's.
pub const OTHER_KEYS: [&str; 2] = ["ui/resourceUri", "openai/outputTemplate"];

/// At an endpoint for several servers, this parameter says whose page a URI means.
const SERVER_PARAMETER: &str = "dev.tollgate.server=";

pub fn is_page(uri: &str) -> bool {
    uri.starts_with("ui://")
}

/// Like [`is_page`], for every spelling that a server may accept.
pub fn may_be_page(uri: &str) -> bool {
    let scheme = uri.trim_start().get(..3);
    scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case("ui:"))
}

/// The URIs that a tool's definition names as its page, the preferred one first.
pub fn pages_of(tool: Value<'_>) -> impl Iterator<Item = Cow<'_, str>> {
    let meta = tool.get("_meta");
    let own = meta.and_then(|meta| meta.get("ui")?.get("resourceUri"));
    let others = OTHER_KEYS.map(|key| meta?.get(key));
    own.into_iter()
        .chain(others.into_iter().flatten())
        .filter_map(|uri| uri.as_str())
}

/// Whether only the tool's page may call it, and not the model.
pub fn is_for_page_alone(tool: Value<'_>) -> bool {
    let visibility = tool
        .get("_meta")
        .and_then(|meta| meta.get("ui")?.get("visibility"));
    let is_model = |who: Value<'_>| who.as_str().as_deref() == Some("model");
    visibility.is_some_and(|all| all.raw() != b"null" && !all.elements().any(is_model))
}

/// A tool's definition in which its page has the server's name.
pub fn with_page_of(tool: &[u8], page: &str, server: &str) -> Vec<u8> {
    let separator = if page.contains('?') { '&' } else { '?' };
    let uri = format!("{page}{separator}{SERVER_PARAMETER}{server}");
    Object::edited(tool, |tool| {
        tool.edit("_meta", |meta| {
            if meta.child("ui").get("resourceUri").is_some() {
                meta.edit("ui", |ui| ui.set_text("resourceUri", &uri));
            }
            for key in OTHER_KEYS {
                let named = meta.get(key).and_then(|named| Value::new(named).as_str());
                if named.as_deref() == Some(page) {
                    meta.set_text(key, &uri);
                }
            }
        });
    })
}

/// The server's own URI and the server's name, from a URI that [`with_page_of`] has written.
pub fn split_page(uri: &str) -> Option<(&str, &str)> {
    let (page, server) = uri.rsplit_once(SERVER_PARAMETER).filter(|_| is_page(uri))?;
    Some((page.strip_suffix(['?', '&'])?, server))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_page_with_its_servers_name_leads_back_to_both() {
        for page in ["ui://app/view.html", "ui://app/view?theme=dark"] {
            let meta = json!({ "ui": { "resourceUri": page }, "ui/resourceUri": page, "openai/outputTemplate": page });
            let tool = json!({ "_meta": meta });
            let tool = with_page_of(tool.to_string().as_bytes(), page, "shop");
            let meta = &serde_json::from_slice::<serde_json::Value>(&tool).unwrap()["_meta"];
            for key in OTHER_KEYS {
                assert_eq!(meta["ui"]["resourceUri"], meta[key]);
            }
            assert_eq!(
                split_page(meta["ui/resourceUri"].as_str().unwrap()),
                Some((page, "shop"))
            );
            assert_eq!(split_page(page), None);
        }
    }

    #[test]
    fn a_tool_is_for_the_model_unless_its_visibility_leaves_that_out() {
        for (ui, is_private) in [
            (json!({}), false),
            (json!({ "visibility": null }), false),
            (json!({ "visibility": ["app", "model"] }), false),
            (json!({ "visibility": ["app"] }), true),
        ] {
            let tool = json!({ "_meta": { "ui": ui } }).to_string();
            assert_eq!(
                is_for_page_alone(Value::new(tool.as_bytes())),
                is_private,
                "{tool}"
            );
        }
    }
}
