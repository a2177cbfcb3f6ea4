//! The `Mcp-Param-*` headers of 2026-07-28. A tool's schema says which arguments they repeat, and neither a Legacy client
//! nor one on standard input sends them.

use crate::upstream::messages::add_header;
use proto::{
    http1::Fields,
    mcp::repeats,
    scan::{Envelope, Value, value::Type},
};
use std::collections::HashMap;

/// Most memory for what is remembered, bytes, and what a text takes beside its characters.
const BYTES_MAX: usize = 4 << 20;
const TEXT_BYTES: usize = 64;
/// Most headers of one tool, and the longest key on the way to one.
const HEADERS_MAX: usize = 32;
const KEY_BYTES_MAX: usize = 256;

/// By tool, as last listed.
#[derive(Default)]
pub struct ParamHeaders {
    tools: HashMap<String, Vec<ParamHeader>>,
    bytes: usize,
}

struct ParamHeader {
    name: String,
    /// The keys that lead to its argument.
    path: Vec<String>,
}

impl ParamHeaders {
    /// Notes the reply to `tools/list`.
    pub fn note(&mut self, reply: &Envelope<'_>) {
        for tool in reply
            .result_member("tools")
            .iter()
            .flat_map(Value::elements)
        {
            if let Some(name) = tool.get("name").and_then(|name| name.as_str())
                && let Some(schema) = tool.get("inputSchema")
            {
                if let Some(before) = self.tools.remove(&*name) {
                    self.bytes -= bytes(&name, &before);
                }
                let headers = declared(schema);
                let total = self.bytes + bytes(&name, &headers);
                if total <= BYTES_MAX {
                    self.bytes = total;
                    self.tools.insert(name.into_owned(), headers);
                }
            }
        }
    }

    pub fn knows(&self, call: &Envelope<'_>) -> bool {
        call.name
            .as_deref()
            .is_some_and(|tool| self.tools.contains_key(tool))
    }

    /// The headers of a call, each with the argument that it repeats.
    fn of<'m>(&self, call: &Envelope<'m>) -> impl Iterator<Item = (&str, Value<'m>)> {
        let params = call.name.as_deref().and_then(|tool| self.tools.get(tool));
        params
            .into_iter()
            .flatten()
            .filter_map(|ParamHeader { name, path }| {
                let value = path
                    .iter()
                    .try_fold(Value::new(call.arguments?), |value, key| value.get(key))?;
                matches!(value.kind(), Type::String | Type::Number | Type::Bool)
                    .then_some((&**name, value))
            })
    }

    pub fn add(&self, call: &Envelope<'_>, headers: &mut Fields) {
        for (name, value) in self.of(call) {
            let text = value
                .as_str()
                .unwrap_or_else(|| String::from_utf8_lossy(value.raw()));
            add_header(headers, name, &text);
        }
    }

    /// The first that is missing or differs from its argument.
    pub fn wrong(&self, call: &Envelope<'_>, headers: &Fields) -> Option<&str> {
        let is_right = |name: &str, value: &Value<'_>| Some(repeats(headers.named(name)?, value));
        self.of(call)
            .find(|(name, value)| is_right(name, value) != Some(true))
            .map(|(name, _)| name)
    }
}

fn bytes(tool: &str, headers: &[ParamHeader]) -> usize {
    let texts = headers
        .iter()
        .flat_map(|header| header.path.iter().chain([&header.name]));
    texts
        .map(String::as_str)
        .chain([tool])
        .map(|text| text.len() + TEXT_BYTES)
        .sum()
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
        let room = if key.len() > KEY_BYTES_MAX {
            0
        } else {
            HEADERS_MAX - headers.len()
        };
        for mut header in declared(property).into_iter().take(room) {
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
        let (mut params, mut headers) = (ParamHeaders::default(), Fields::default());
        params.note(&read(list, Sender::Server));
        params.add(&read(call, Sender::Client), &mut headers);
        assert_eq!(
            headers.as_str(),
            "mcp-param-city: =?base64?w7w=?=\r\nmcp-param-zone: 3\r\n"
        );
    }
}
