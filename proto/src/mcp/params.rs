//! The `Mcp-Param-*` headers of 2026-07-28.
//!
//! A tool's input schema marks arguments with `x-mcp-header`, and a call over HTTP repeats each of them in a header.
//! [`declared`] reads these marks. Neither a Legacy client nor one on standard input sends the headers, so [`add`] makes them
//! for a Modern server. A Legacy server does not check them, so [`first_wrong`] does that for a Modern client.
//! What is behind the gateway may route by a header, while the policy has read the body, so
//! [`add_checked`] passes on only those that agree with the body.

use super::{encode_header, names_argument, repeats};
use crate::{
    http1::{Field, Fields},
    scan::{Envelope, Value, value::Type},
};

const PREFIX: &str = "mcp-param-";
/// Most headers of one tool.
const HEADERS_MAX: usize = 32;
/// The longest key on the way to a marked argument.
const KEY_BYTES_MAX: usize = 256;

/// A header in which the calls of a tool repeat one argument.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ParamHeader {
    name: String,
    /// The keys that lead to the argument.
    path: Vec<String>,
}

impl ParamHeader {
    /// The memory that this declaration takes, in bytes.
    pub fn bytes(&self) -> usize {
        let texts = self.path.iter().chain([&self.name]);
        texts.map(|text| size_of::<String>() + text.len()).sum()
    }

    /// The argument that this header repeats, if the call has one of a type that a header can hold.
    fn argument<'m>(&self, call: &Envelope<'m>) -> Option<Value<'m>> {
        let arguments = Value::new(call.arguments?);
        let mut keys = self.path.iter();
        let value = keys.try_fold(arguments, |value, key| value.get(key))?;
        matches!(value.kind(), Type::String | Type::Number | Type::Bool).then_some(value)
    }
}

/// The headers that an input schema declares. The schema must have been scanned, which bounds its depth.
/// MCP allows a mark only where `properties` alone lead, so no reference is followed.
pub fn declared(schema: Value<'_>) -> Vec<ParamHeader> {
    let own = schema.get("x-mcp-header").and_then(|name| name.as_str());
    let mut headers = Vec::from_iter(own.map(|name| ParamHeader {
        name: format!("{PREFIX}{name}"),
        path: Vec::new(),
    }));
    for (key, property) in schema.get("properties").iter().flat_map(Value::members) {
        if key.len() > KEY_BYTES_MAX {
            continue;
        }
        let room = HEADERS_MAX - headers.len();
        for mut header in declared(property).into_iter().take(room) {
            header.path.insert(0, key.to_string());
            headers.push(header);
        }
    }
    headers
}

/// Adds the declared headers of a call. One whose name no header can have is left out.
pub fn add(declared: &[ParamHeader], call: &Envelope<'_>, headers: &mut Fields) {
    for header in declared {
        if let Some(argument) = header.argument(call) {
            let text = argument.as_str();
            let text = text.unwrap_or_else(|| String::from_utf8_lossy(argument.raw()));
            headers.insert_named(&header.name, &encode_header(&text));
        }
    }
}

/// The `Mcp-Param-*` headers of a request.
#[inline]
pub fn sent(headers: &Fields) -> impl Iterator<Item = Field<'_>> {
    (headers.iter()).filter(|field| field.known().is_none() && field.name().starts_with(PREFIX))
}

/// Whether a header repeats the argument that it is declared for. `None`: it is not declared.
pub fn agrees(declared: &[ParamHeader], call: &Envelope<'_>, field: Field<'_>) -> Option<bool> {
    let header = (declared.iter()).find(|own| own.name.eq_ignore_ascii_case(field.name()))?;
    let argument = header.argument(call);
    Some(argument.is_some_and(|argument| repeats(field.value(), &argument)))
}

/// Adds the client's headers that repeat their arguments. One that is not declared belongs to the
/// argument of its name.
pub fn add_checked(
    declared: &[ParamHeader],
    call: &Envelope<'_>,
    client: &Fields,
    headers: &mut Fields,
) {
    for field in sent(client) {
        let by_name = || {
            (Value::new(call.arguments?).members())
                .filter(|(key, _)| names_argument(&field.name()[PREFIX.len()..], key))
                .map(|(_, argument)| repeats(field.value(), &argument))
                .reduce(|all, one| all && one)
        };
        if agrees(declared, call, field).or_else(by_name) == Some(true) {
            headers.append(field);
        }
    }
}

/// The name of the first declared header that a call lacks, or that differs from its argument.
pub fn first_wrong<'d>(
    declared: &'d [ParamHeader],
    call: &Envelope<'_>,
    headers: &Fields,
) -> Option<&'d str> {
    let is_wrong = |header: &&ParamHeader| {
        let sent = headers.named(&header.name);
        let argument = header.argument(call);
        argument.is_some_and(|argument| !sent.is_some_and(|sent| repeats(sent, &argument)))
    };
    declared.iter().find(is_wrong).map(|header| &*header.name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scan::{self, Body, Sender};

    const SCHEMA: &[u8] = br#"{"properties":{
        "city":{"x-mcp-header":"City"}, "absent":{"x-mcp-header":"Absent"}, "list":{"x-mcp-header":"List"},
        "at":{"properties":{"zone":{"x-mcp-header":"Zone"}}}}}"#;

    fn call() -> Envelope<'static> {
        let text = r#"{"jsonrpc":"2.0","id":2,"method":"tools/call","params":{"name":"t",
            "arguments":{"city":"ü","list":[1],"other":2,"at":{"zone":3}}}}"#;
        match scan::read(text.as_bytes(), &Default::default(), Sender::Client) {
            Ok(Body::One(message)) => message,
            other => panic!("{other:?}"),
        }
    }

    fn added(schema: &[u8]) -> Fields {
        let mut headers = Fields::default();
        add(&declared(Value::new(schema)), &call(), &mut headers);
        headers
    }

    #[test]
    fn headers_repeat_the_arguments_that_the_schema_marks() {
        let expected = "mcp-param-city: =?base64?w7w=?=\r\nmcp-param-zone: 3\r\n";
        assert_eq!(added(SCHEMA).as_str(), expected);
    }

    #[test]
    fn a_name_that_no_header_can_have_is_left_out() {
        let schema = br#"{"properties":{"other":{"x-mcp-header":"a\r\nb"}}}"#;
        assert_eq!(added(schema).as_str(), "");
    }

    #[test]
    fn the_first_header_that_is_missing_or_differs_is_named() {
        let declared = declared(Value::new(SCHEMA));
        let wrong = |headers: &Fields| first_wrong(&declared, &call(), headers);
        assert_eq!(wrong(&Fields::default()), Some("mcp-param-City"));
        let mut headers = added(SCHEMA);
        assert_eq!(wrong(&headers), None);
        headers.insert_named("mcp-param-zone", "4");
        assert_eq!(wrong(&headers), Some("mcp-param-Zone"));
    }

    #[test]
    fn a_header_passes_only_if_it_repeats_its_argument() {
        let declared = declared(Value::new(SCHEMA));
        for (name, value, passes) in [
            ("mcp-param-zone", "3", true),
            ("mcp-param-zone", "2", false),
            ("mcp-param-absent", "2", false),
            ("mcp-param-other", "2", true),
            ("mcp-param-other", "3", false),
            ("mcp-param-at", "3", false),
            ("mcp-param-unknown", "2", false),
        ] {
            let client = Fields::from_iter([(name, value)]);
            let mut headers = Fields::default();
            add_checked(&declared, &call(), &client, &mut headers);
            assert_eq!(headers.named(name).is_some(), passes, "{name}: {value}");
        }
    }

    #[test]
    fn a_schema_declares_a_bounded_number_of_headers() {
        let marked =
            (0..100).map(|number| format!(r#""a{number}":{{"x-mcp-header":"A{number}"}}"#));
        let marked = marked.collect::<Vec<_>>().join(",");
        let schema = format!(r#"{{"properties":{{{marked}}}}}"#);
        assert_eq!(declared(Value::new(schema.as_bytes())).len(), HEADERS_MAX);
    }
}
