//! A request of the mix: how its bytes are made, and what its reply must be.

use super::{template::Arguments, text};
use crate::result::MixEntry;
use loadtest_server::Rng;
use proto::mcp;
use std::{io::Write as _, ops::Range};

/// The protocol that requests are written in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// Stateless: every request contains its version.
    Modern,
    /// Sessions of this version.
    Legacy(String),
}

impl Protocol {
    /// The newest version that has sessions.
    pub fn with_sessions() -> Self {
        Self::Legacy(loadtest_server::LEGACY[0].into())
    }

    pub fn version(&self) -> &str {
        match self {
            Protocol::Modern => loadtest_server::MODERN,
            Protocol::Legacy(version) => version,
        }
    }
}

#[derive(Clone, Debug)]
pub struct Call {
    pub method: String,
    pub tool: Option<String>,
    pub weight: u32,
    arguments: Arguments,
    written: String,
    /// The test server's reply to fixed arguments.
    fixed_text: Option<String>,
}

#[derive(Debug)]
pub struct Made {
    pub body: Vec<u8>,
    /// Where in it the arguments are.
    pub arguments: Range<usize>,
}

impl Call {
    /// Reads `NAME[*WEIGHT] [ARGUMENTS]`; a name with a slash is a method.
    ///
    /// # Errors
    /// A sentence that says what is wrong.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (name, weight, written) = text::call(text)?;
        let is_method = name.contains('/') || name == "ping";
        let call = Self::new(&name, is_method, weight, &written)?;
        if is_method && mcp::sent_as(&name) != Some(mcp::Sent::Request) {
            return Err(format!(
                "`{name}` is no request of MCP; tools are named without a slash"
            ));
        }
        Ok(call)
    }

    /// A call of a tool.
    ///
    /// # Errors
    /// The arguments cannot be read.
    pub fn tool(name: &str, arguments: &str) -> Result<Self, String> {
        Self::new(name, false, 1, arguments)
    }

    /// A request whose only parameter is a server's cursor, in which no placeholder is filled in.
    pub fn page(method: &str, cursor: Option<&str>) -> Self {
        let written = match cursor {
            Some(cursor) => serde_json::json!({"cursor": cursor}).to_string(),
            None => "{}".to_owned(),
        };
        Self::fixed(method, written)
    }

    /// The request for a stream of the changes of tools.
    pub fn listen() -> Self {
        let written = r#"{"notifications":{"toolsListChanged":true}}"#;
        Self::fixed("subscriptions/listen", written.to_owned())
    }

    fn fixed(method: &str, written: String) -> Self {
        Self {
            method: method.to_owned(),
            tool: None,
            weight: 1,
            arguments: Arguments::Fixed(written.clone().into_bytes()),
            written,
            fixed_text: None,
        }
    }

    fn new(name: &str, is_method: bool, weight: u32, written: &str) -> Result<Self, String> {
        let arguments = Arguments::parse(written)?;
        let fixed_text = match &arguments {
            Arguments::Fixed(bytes) if !is_method => serde_json::from_slice(bytes)
                .ok()
                .and_then(|value| loadtest_server::expected_text(name, &value)),
            _ => None,
        };
        Ok(Self {
            method: if is_method { name } else { "tools/call" }.to_owned(),
            tool: (!is_method).then(|| name.to_owned()),
            weight,
            arguments,
            written: written.to_owned(),
            fixed_text,
        })
    }

    /// As a result shows it.
    pub fn entry(&self) -> MixEntry {
        MixEntry {
            method: self.method.clone(),
            tool: self.tool.clone(),
            weight: self.weight,
            arguments: self.written.clone(),
        }
    }

    /// Makes the body of request `id`. `extra` are further members of the arguments as JSON text, e.g. `"a":1`.
    pub fn make(
        &self,
        protocol: &Protocol,
        id: u64,
        extra: &str,
        progress: bool,
        rng: &mut Rng,
    ) -> Made {
        let mut body = Vec::with_capacity(384);
        // Writing to a vector cannot fail.
        let _ = write!(
            body,
            r#"{{"jsonrpc":"2.0","id":{id},"method":"{}","params":{{"#,
            self.method
        );
        let mut arguments = 0..0;
        if let Some(tool) = &self.tool {
            let _ = write!(body, r#""name":"{tool}","arguments":"#);
            let from = body.len();
            self.arguments.render(id, rng, &mut body);
            insert(&mut body, from, extra);
            arguments = from..body.len();
        } else {
            let from = body.len();
            self.arguments.render(id, rng, &mut body);
            // The members alone: `params` is the object here.
            body.pop();
            body.remove(from);
        }
        let before = body.last() != Some(&b'{');
        let comma = if before { "," } else { "" };
        let modern = *protocol == Protocol::Modern;
        if modern {
            let _ = write!(
                body,
                r#"{comma}"_meta":{{"{}":"{}","{}":{{}}"#,
                mcp::META_VERSION,
                protocol.version(),
                mcp::META_CAPABILITIES
            );
        }
        match (modern, progress) {
            (true, true) => drop(write!(body, r#","progressToken":{id}}}"#)),
            (true, false) => body.push(b'}'),
            (false, true) => drop(write!(body, r#"{comma}"_meta":{{"progressToken":{id}}}"#)),
            (false, false) => {}
        }
        body.extend_from_slice(b"}}");
        Made { body, arguments }
    }

    /// The text with which the test server replies to these arguments, where that is known.
    pub fn expected<'a>(&'a self, arguments: &'a [u8]) -> Option<std::borrow::Cow<'a, str>> {
        use std::borrow::Cow;
        match (self.tool.as_deref()?, &self.fixed_text) {
            ("echo", _) => std::str::from_utf8(arguments).ok().map(Cow::Borrowed),
            (_, Some(fixed_text)) => Some(Cow::Borrowed(fixed_text)),
            (tool, None) => {
                let value = serde_json::from_slice(arguments).ok()?;
                loadtest_server::expected_text(tool, &value).map(Cow::Owned)
            }
        }
    }
}

/// Puts members at the front of the object that begins at `from`.
fn insert(body: &mut Vec<u8>, from: usize, extra: &str) {
    if extra.is_empty() {
        return;
    }
    let rest = body.split_off(from + 1);
    body.extend_from_slice(extra.as_bytes());
    if rest.first() != Some(&b'}') {
        body.push(b',');
    }
    body.extend_from_slice(&rest);
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::scan::{Body, Bounds, Sender, read};

    #[test]
    fn bodies_are_what_a_strict_reader_takes_in_every_era() {
        let legacy = Protocol::Legacy("2025-11-25".into());
        for (text, extra) in [
            ("echo", ""),
            ("echo", r#""call_id":"x""#),
            (r#"echo {"a":"{{text:5}}"}"#, r#""call_id":"x""#),
            ("tools/list", ""),
            (r#"prompts/get {"name":"greet"}"#, ""),
        ] {
            let call = Call::parse(text).unwrap();
            for protocol in [&Protocol::Modern, &legacy] {
                for progress in [false, true] {
                    let made = call.make(protocol, 7, extra, progress, &mut Rng::new(1));
                    let read = read(&made.body, &Bounds::default(), Sender::Client);
                    let Ok(Body::One(message)) = read else {
                        panic!("{}", String::from_utf8_lossy(&made.body));
                    };
                    assert_eq!(message.id, Some(b"7".as_slice()));
                    assert_eq!(message.method, call.method);
                    assert_eq!(
                        message.meta_version.is_some(),
                        *protocol == Protocol::Modern
                    );
                    assert_eq!(message.progress_token.is_some(), progress);
                    if call.tool.is_some() {
                        assert_eq!(message.arguments, made.body.get(made.arguments.clone()));
                        let arguments: serde_json::Value =
                            serde_json::from_slice(&made.body[made.arguments]).unwrap();
                        assert_eq!(arguments.get("call_id").is_some(), !extra.is_empty());
                    }
                }
            }
        }
        assert!(Call::parse("no/method").unwrap_err().contains("no request"));
    }
}
