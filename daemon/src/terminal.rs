//! Lines for a terminal, from commands and from the modules below them.

/// Prints one line to standard error. Names in it may come from a file or a server, so they cannot drive the terminal.
macro_rules! remark {
    ($($format:tt)*) => { eprintln!("{}", proto::printable::line(&format!($($format)*))) };
}

/// The same to standard output. A reader that has left, as `head` does, must not end the command
/// before its work is done.
macro_rules! report {
    ($($format:tt)*) => {{
        let line = proto::printable::line(&format!($($format)*)).into_owned() + "\n";
        let _ = std::io::Write::write_all(&mut std::io::stdout(), line.as_bytes());
    }};
}
