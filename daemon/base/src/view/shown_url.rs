//! The form in which the address of a server may be shown.

/// What is printed in the place of a secret.
pub const HIDDEN: &str = "(hidden)";

/// A URL without its query, the defaults of its variables, and the parts of its path that are not short words: hosted servers
/// have keys in all three.
pub fn without_secrets(url: &str) -> String {
    const WORD_BYTES_MAX: usize = 12;
    let mut pieces = url.split(":-");
    let mut url = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        url += piece.find('}').map_or("", |end| &piece[end..]);
    }
    let (url, query) = url
        .split_once('?')
        .map_or((&*url, false), |(url, _)| (url, true));
    let is_plain = |part: &str| {
        let word = part
            .strip_suffix(|c: char| c.is_ascii_digit())
            .unwrap_or(part);
        let is_word = word.bytes().all(|b| b.is_ascii_lowercase() || b == b'-');
        let is_variable = part.starts_with("${") && part.find('}') == Some(part.len() - 1);
        is_variable || is_word && word.len() <= WORD_BYTES_MAX
    };
    // Scheme and host, or the variable that has both.
    let before_path = if url.contains("://") { 3 } else { 1 };
    let parts = url.split('/').enumerate();
    let parts = parts.map(|(at, part)| {
        if at < before_path || is_plain(part) {
            part
        } else {
            HIDDEN
        }
    });
    let url = parts.collect::<Vec<_>>().join("/");
    match query {
        true => format!("{url}?{HIDDEN}"),
        false => url,
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_url_keeps_what_is_no_secret() {
        for (url, printed) in [
            ("http://h:1/api/v1/mcp", "http://h:1/api/v1/mcp"),
            ("https://h/s/Zm9v42/mcp", "https://h/s/(hidden)/mcp"),
            ("https://h/correcthorsebattery", "https://h/(hidden)"),
            ("https://${H:-h}/mcp?key=k", "https://${H}/mcp?(hidden)"),
            ("https://h/${KEY:-k}/mcp", "https://h/${KEY}/mcp"),
            ("${URL:-https://h/K3y}/K3y", "${URL}/(hidden)"),
        ] {
            assert_eq!(super::without_secrets(url), printed);
        }
    }
}
