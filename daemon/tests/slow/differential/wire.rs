//! How the scripted server writes its messages: as JSON, as events or as lines, and in pieces.

use super::case::{Framing, ODD_VALUES, Script, Spelling};
use daemon_tests_support::pause;
use serde_json::{Value, json};
use std::{
    io::Write,
    net::TcpStream,
    sync::{Arc, Mutex},
    time::Duration,
};

/// Stands in a message for the script's long text, which is too slow to build as a `Value`.
pub const LONG_TEXT: &str = "<long text>";
/// Stands in a message for the script's odd value, which a `Value` cannot hold.
pub const ODD_VALUE: &str = "<odd value>";

/// Where the messages of one request go. Errors of writing are ignored: the client's transcript shows what is missing.
pub enum Outlet {
    Http {
        stream: TcpStream,
        /// Lines for the head, until that is written.
        head: Option<String>,
    },
    Lines(Arc<Mutex<TcpStream>>),
}

impl Outlet {
    pub fn http(stream: &TcpStream, headers: &str) -> Self {
        Self::Http {
            stream: stream.try_clone().unwrap(),
            head: Some(headers.to_owned()),
        }
    }

    /// Writes a whole HTTP reply.
    pub fn reply(&mut self, status: u16, kind: &str, body: &str, script: &Script) {
        let Self::Http { stream, head } = self else {
            return;
        };
        let is_chunked = script.framing == Framing::ChunkedJson;
        let length = match is_chunked {
            true => "transfer-encoding: chunked".to_owned(),
            false => format!("content-length: {}", body.len()),
        };
        let more = head.take().unwrap_or_default();
        let head = format!("HTTP/1.1 {status} S\r\ncontent-type: {kind}\r\n{more}{length}\r\n\r\n");
        if is_chunked {
            let _ = stream.write_all(head.as_bytes());
            write_pieces(stream, body, script.cuts, true);
            let _ = stream.write_all(b"0\r\n\r\n");
        } else {
            write_pieces(stream, &(head + body), script.cuts, false);
        }
    }

    /// Writes a part of an event stream, and begins the stream if it is the first.
    pub fn event(&mut self, text: &str, cuts: usize) {
        let Self::Http { stream, head } = self else {
            return;
        };
        if let Some(more) = head.take() {
            let kind = "content-type: text/event-stream\r\ntransfer-encoding: chunked";
            let _ = stream.write_all(format!("HTTP/1.1 200 OK\r\n{more}{kind}\r\n\r\n").as_bytes());
        }
        write_pieces(stream, text, cuts, true);
    }

    pub fn end_events(&mut self) {
        if let Self::Http { stream, .. } = self {
            let _ = stream.write_all(b"0\r\n\r\n");
        }
    }

    /// Writes a message as an event or as a line.
    pub fn message(&mut self, message: &Value, event_id: Option<&str>, script: &Script) {
        let text = spell(message, script);
        if let Self::Lines(stream) = self {
            let line = match script.spelling {
                Spelling::Spaced => text.replace('\n', "\t") + "\n",
                Spelling::Decorated => text + "\r\n",
                _ => text + "\n",
            };
            return write_pieces(&mut stream.lock().unwrap(), &line, script.cuts, false);
        }
        let id = event_id.map(|id| format!("id: {id}\n")).unwrap_or_default();
        let event = match script.spelling {
            Spelling::Spaced => format!("{id}data: {}\n\n", text.replace('\n', "\ndata: ")),
            Spelling::Decorated => {
                let id = id.replace('\n', "\r\n");
                format!(": hello\r\n\r\nevent: ping\r\ndata: 1\r\n\r\ndata:{text}\r\n{id}\r\n")
            }
            _ => format!("event: message\n{id}data: {text}\n\n"),
        };
        self.event(&event, script.cuts);
    }

    /// Writes the last message of a request.
    pub fn response(&mut self, status: u16, body: &Value, event_id: Option<&str>, script: &Script) {
        let is_json =
            status != 200 || matches!(script.framing, Framing::Json | Framing::ChunkedJson);
        if is_json && matches!(self, Self::Http { .. }) {
            let mut text = spell(body, script);
            if script.spelling == Spelling::Decorated {
                text.insert(0, '\u{feff}');
            }
            self.reply(status, "application/json", &text, script);
        } else {
            self.message(body, event_id, script);
            self.end_events();
        }
    }
}

fn spell(message: &Value, script: &Script) -> String {
    let mut members = message.as_object().unwrap().clone();
    if script.is_id_last
        && let Some(id) = members.shift_remove("id")
    {
        members.insert("id".into(), id);
    }
    let message = Value::Object(members);
    let mut text = match script.spelling {
        Spelling::Spaced => format!(" {message:#} "),
        Spelling::Escaped => message.to_string().replace(r#""id":"#, r#""\u0069d":"#),
        _ => message.to_string(),
    };
    if let Some(odd) = script.odd_value {
        text = text.replace(&json!(ODD_VALUE).to_string(), &odd_text(odd));
    }
    // Cuts fall inside of these characters and escapes. The rest is plain, which a debug build reads faster.
    let varied = r"é😀\n\\ data:".repeat(script.bytes.min(20_000) / 16);
    let plain = "x".repeat(script.bytes - varied.len());
    text.replace(LONG_TEXT, &(varied + &plain))
}

/// An odd value as it is sent, between marks by which the client finds it.
pub fn odd_text(index: usize) -> String {
    format!(r#"["odd",{},"odd"]"#, ODD_VALUES[index])
}

/// The cuts depend on the length alone. Most are near an end of the text, where a reader has most to decide.
fn write_pieces(stream: &mut TcpStream, text: &str, cuts: usize, is_chunked: bool) {
    let mut rng = loadtest_server::Rng::new(text.len() as u64);
    let mut ends = vec![text.len()];
    for cut in 0..cuts {
        let near = rng.below(text.len().min(160) as u64) as usize;
        let anywhere = rng.below(text.len() as u64) as usize;
        ends.push([anywhere, near, text.len() - near / 8][cut % 3]);
    }
    ends.sort_unstable();
    let mut start = 0;
    for end in ends {
        let piece = &text.as_bytes()[start..end];
        if piece.is_empty() {
            continue;
        }
        if start > 0 {
            pause(Duration::from_millis(1));
        }
        let size = format!("{:x}\r\n", piece.len());
        let _ = match is_chunked {
            true => stream.write_all(&[size.as_bytes(), piece, b"\r\n"].concat()),
            false => stream.write_all(piece),
        };
        start = end;
    }
}
