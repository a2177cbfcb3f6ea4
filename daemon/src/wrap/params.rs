//! The `Mcp-Param-*` headers of 2026-07-28. A tool's schema says which arguments they repeat, and a client on standard
//! input cannot send them.

use crate::upstream::messages::add_header;
use http::HeaderMap;
use proto::scan::{Envelope, Value, value::Type};
use std::collections::HashMap;

/// Most tools whose headers are remembered.
const TOOLS_MAX: usize = 10_000;

/// By tool, as last listed.
#[derive(Default)]
pub(super) struct ParamHeaders(HashMap<String, Vec<ParamHeader>>);

struct ParamHeader {
    name: String,
    /// The keys that lead to its argument.
    path: Vec<String>,
}

impl ParamHeaders {
    /// Notes the reply to `tools/list`.
    pub(super) fn note(&mut self, reply: &Envelope<'_>) {
        for tool in reply
            .result_member("tools")
            .iter()
            .flat_map(Value::elements)
        {
            if let Some(name) = tool.get("name").and_then(|name| name.as_str())
                && let Some(schema) = tool.get("inputSchema")
                && (self.0.len() < TOOLS_MAX || self.0.contains_key(&*name))
            {
                self.0.insert(name.into_owned(), declared(schema));
            }
        }
    }

    pub(super) fn add(&self, call: &Envelope<'_>, headers: &mut HeaderMap) {
        let params = call.name.as_deref().and_then(|tool| self.0.get(tool));
        let (Some(params), Some(arguments)) = (params, call.arguments) else {
            return;
        };
        for ParamHeader { name, path } in params {
            let value = path
                .iter()
                .try_fold(Value::new(arguments), |value, key| value.get(key));
            let text = value.and_then(|value| match value.kind() {
                Type::String => value.as_str(),
                Type::Number | Type::Bool => Some(String::from_utf8_lossy(value.raw())),
                Type::Null | Type::Array | Type::Object => None,
            });
            if let Some(text) = text {
                add_header(headers, name, &text);
            }
        }
    }
}

/// The scanner has bounded the schema's depth.
fn declared(schema: Value<'_>) -> Vec<ParamHeader> {
    let own = schema.get("x-mcp-header").and_then(|name| name.as_str());
    let own = own.map(|name| ParamHeader {
        name: format!("mcp-param-{name}"),
        path: Vec::new(),
    });
    let mut headers = Vec::from_iter(own);
    for (key, property) in schema.get("properties").iter().flat_map(Value::members) {
        for mut header in declared(property) {
            header.path.insert(0, key.to_string());
            headers.push(header);
        }
    }
    headers
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bounds::Bounds;
    use proto::scan::{self, Body, Sender};

    #[test]
    fn headers_repeat_the_arguments_that_the_schema_marks() {
        let read = |text: &'static str, sender| match scan::read(
            text.as_bytes(),
            &Bounds::default().scan(),
            sender,
        ) {
            Ok(Body::One(message)) => message,
            other => panic!("{other:?}"),
        };
        let list = r#"{"jsonrpc":"2.0","id":1,"result":{"tools":[{"name":"t","inputSchema":{"properties":{
            "city":{"x-mcp-header":"City"}, "absent":{"x-mcp-header":"Absent"}, "bad":{"x-mcp-header":"a\r\nb"},
            "at":{"properties":{"zone":{"x-mcp-header":"Zone"}}}}}}]}}"#;
        let call = r#"{"jsonrpc":"2.0","id":2,"method":"tools/call","params":{"name":"t",
            "arguments":{"city":"ü","bad":1,"other":2,"at":{"zone":3}}}}"#;
        let (mut params, mut headers) = (ParamHeaders::default(), HeaderMap::new());
        params.note(&read(list, Sender::Server));
        params.add(&read(call, Sender::Client), &mut headers);
        assert_eq!(headers.len(), 2);
        assert_eq!(headers["mcp-param-city"], "=?base64?w7w=?=");
        assert_eq!(headers["mcp-param-zone"], "3");
    }
}
