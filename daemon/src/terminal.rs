//! Lines for a terminal, from commands and from the modules below them.

/// Prints one line to standard error. Names in it may come from a file or a server, so they cannot drive the terminal.
macro_rules! remark {
    ($($format:tt)*) => { eprintln!("{}", proto::printable::line(&format!($($format)*))) };
}

/// The same to standard output.
macro_rules! report {
    ($($format:tt)*) => { println!("{}", proto::printable::line(&format!($($format)*))) };
}
