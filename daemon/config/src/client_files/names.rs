//! Names for what an import adds.

/// The text with `-` for whatever is neither a letter, a digit nor one of these, at most so long.
pub fn plain(text: &str, others: &str, most: usize) -> String {
    let fits = |c: char| c.is_ascii_alphanumeric() || others.contains(c);
    let mut name = text.replace(|c| !fits(c), "-");
    name.truncate(most);
    name
}

/// A name that the gateway takes for a server, with room for a number.
pub fn server(written: &str) -> String {
    let name = Some(plain(written, "_.-", 60));
    name.filter(|name| daemon_base::view::is_name(name))
        .unwrap_or_else(|| "server".into())
}

/// The name, or with a number behind it if it is taken.
pub fn unused(plain: &str, taken: impl Fn(&str) -> bool) -> String {
    let mut name = plain.to_owned();
    let mut n = 2;
    while taken(&name) {
        name = format!("{plain}-{n}");
        n += 1;
    }
    name
}
