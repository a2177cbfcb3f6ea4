//! What a server says in `WWW-Authenticate` (RFC 6750 §3, RFC 9728 §5.1).

use proto::http1::{FieldName, Fields};

/// Most scopes that are asked for, and the longest one in bytes.
const SCOPES_MAX: usize = 128;
const SCOPE_BYTES_MAX: usize = 256;

/// The challenge of the scheme `Bearer`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Challenge {
    /// The URL of the server's metadata.
    pub metadata: Option<String>,
    pub scopes: Vec<String>,
    /// The token is good, but not for this request.
    pub lacks_scopes: bool,
}

impl Challenge {
    pub fn of(headers: &Fields) -> Option<Self> {
        headers
            .all(FieldName::WwwAuthenticate)
            .find_map(Self::parse)
    }

    /// A header may have the challenges of several schemes.
    pub fn parse(header: &str) -> Option<Self> {
        let (mut found, mut is_bearer, mut rest) = (None::<Self>, false, header);
        loop {
            rest = rest.trim_start_matches([' ', '\t', ',', '=']);
            if rest.is_empty() {
                return found;
            }
            let (word, after) =
                rest.split_at(rest.find([' ', '\t', ',', '=']).unwrap_or(rest.len()));
            let Some(after) = after.trim_start().strip_prefix('=') else {
                (is_bearer, rest) = (word.eq_ignore_ascii_case("bearer"), after);
                found = found.or(is_bearer.then(Self::default));
                continue;
            };
            let (value, after) = value(after.trim_start());
            rest = after;
            let Some(challenge) = found.as_mut().filter(|_| is_bearer) else {
                continue;
            };
            match &*word.to_ascii_lowercase() {
                "resource_metadata" => challenge.metadata = Some(value),
                "scope" => challenge.scopes = union(value.split(' '), []),
                "error" => challenge.lacks_scopes = value == "insufficient_scope",
                _ => {}
            }
        }
    }
}

/// A token or a quoted string, and what follows it.
fn value(text: &str) -> (String, &str) {
    let Some(quoted) = text.strip_prefix('"') else {
        let (value, rest) = text.split_at(text.find([' ', ',']).unwrap_or(text.len()));
        return (value.to_owned(), rest);
    };
    let (mut value, mut chars) = (String::new(), quoted.chars());
    while let Some(c) = chars.next() {
        match c {
            '"' => break,
            '\\' => value.extend(chars.next()),
            c => value.push(c),
        }
    }
    (value, chars.as_str())
}

/// Each well-formed scope once, in their order.
pub(super) fn union<S: AsRef<str>>(
    first: impl IntoIterator<Item = S>,
    second: impl IntoIterator<Item = S>,
) -> Vec<String> {
    let mut all = Vec::<String>::new();
    for scope in first.into_iter().chain(second) {
        let scope = scope.as_ref();
        if all.len() < SCOPES_MAX
            && (1..=SCOPE_BYTES_MAX).contains(&scope.len())
            && scope.bytes().all(|byte| byte.is_ascii_graphic())
            && !all.iter().any(|known| known == scope)
        {
            all.push(scope.to_owned());
        }
    }
    all
}
