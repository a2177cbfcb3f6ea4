//! Lines for a terminal, from commands and from the modules below them.

use serde::Serialize;
use std::io::{self, Write as _};

/// Prints one line to standard error. Names in it may come from a file or a server, so they cannot drive the terminal.
#[macro_export]
macro_rules! remark {
    ($($format:tt)*) => { eprintln!("{}", proto::printable::line(&format!($($format)*))) };
}

/// The same to standard output. A reader that has left, as `head` does, must not end the command
/// before its work is done.
#[macro_export]
macro_rules! report {
    ($($format:tt)*) => {{
        let line = proto::printable::line(&format!($($format)*)).into_owned() + "\n";
        let _ = std::io::Write::write_all(&mut std::io::stdout(), line.as_bytes());
    }};
}

pub fn print_json(value: &impl Serialize) -> anyhow::Result<()> {
    let text = proto::printable::json(&serde_json::to_string(value)?).into_owned() + "\n";
    Ok(print(text.as_bytes())?)
}

/// A reader that closes the pipe early (`| head`) is no error.
pub fn print(text: &[u8]) -> io::Result<()> {
    match io::stdout().write_all(text) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

/// The text with its first letter as a capital.
pub fn capital(text: &str) -> String {
    let mut rest = text.chars();
    let first = rest.next().map(|first| first.to_ascii_uppercase());
    first.into_iter().chain(rest).collect()
}
