//! URIs as rules read them. Servers resolve a URI before they use it, each in its own way, so a rule judges only a URI that all
//! of them read alike.

mod drives;

use crate::names::{Glob, Names};
use drives::DrivePatterns;
use percent_encoding::percent_decode_str;
use std::borrow::Cow;

/// Longest URI that is judged, bytes.
const URI_BYTES_MAX: usize = 8 << 10;
/// Why two readings of a URI get different rules.
const SPELLING: &str =
    "differs from the policy's only in its spelling, such as case, port, query or fragment";

struct Parts<'u> {
    scheme: &'u str,
    /// `None`: no `//` follows the scheme.
    authority: Option<&'u str>,
    path: &'u str,
}

impl<'u> Parts<'u> {
    fn of(uri: &'u str) -> Self {
        let uri = uri.split(['?', '#']).next().unwrap_or_default();
        let (scheme, rest) = uri.split_once(':').unwrap_or(("", uri));
        let Some(rest) = rest.strip_prefix("//") else {
            return Self {
                scheme,
                authority: None,
                path: rest,
            };
        };
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        Self {
            scheme,
            authority: Some(authority),
            path,
        }
    }
}

/// The URI with its percent escapes decoded. An error is the end of a sentence that says why servers may read it differently.
pub(super) fn decoded(uri: &str) -> Result<Cow<'_, str>, &'static str> {
    if uri.len() > URI_BYTES_MAX {
        return Err("is longer than 8 KiB");
    }
    let Parts {
        scheme,
        authority,
        path,
    } = Parts::of(uri);
    let is_in_scheme = |c: char| c.is_ascii_alphanumeric() || "+-.*".contains(c);
    if scheme.is_empty() || !scheme.chars().all(is_in_scheme) {
        return Err("does not begin with a scheme, such as `file:`");
    }
    if authority.is_some_and(|authority| authority.contains('@')) {
        return Err("has a user's name before its host");
    }
    let is_web = ["http", "https", "ws", "wss", "ftp"]
        .iter()
        .any(|web| scheme.eq_ignore_ascii_case(web));
    if is_web && authority.is_none_or(|host| host.is_empty() || !host.is_ascii()) {
        return Err("has no host in ASCII behind `//`");
    }
    let before_query = uri[..uri.find(['?', '#']).unwrap_or(uri.len())].to_ascii_lowercase();
    if ["%2e", "%2f", "%5c", "%25", "%3f", "%23", "%40"]
        .iter()
        .any(|escape| before_query.contains(escape) && (*escape != "%40" || !path.contains(escape)))
    {
        return Err("has a dot, a slash or another delimiter as a percent escape");
    }
    let decoded = percent_decode_str(uri)
        .decode_utf8()
        .map_err(|_| "has percent escapes that are no UTF-8")?;
    if decoded.contains(|c: char| c == '\\' || c.is_control()) || decoded.trim() != decoded {
        return Err("has a backslash, a control character, or a space at its end");
    }
    // Servers that cut off the scheme and open the rest know neither hosts nor queries.
    let is_step = |segment: &str| {
        let name = segment.split([';', '?', '#']).next().unwrap_or_default();
        name.starts_with('.') && name.trim_matches(['.', ' ']).is_empty()
    };
    if decoded[scheme.len() + 1..].split('/').any(is_step) {
        return Err("has `.` or `..` in its path");
    }
    Ok(decoded)
}

/// The most that any server leaves out of a [`decoded`] URI or a pattern: case, query, fragment, default port and repeated slashes.
pub(super) fn reduced(uri: &str) -> String {
    let uri = uri.to_lowercase();
    let Parts {
        scheme,
        authority,
        path,
    } = Parts::of(&uri);
    if scheme.is_empty() {
        return uri;
    }
    let (host, port) = authority
        .and_then(|authority| authority.rsplit_once(':'))
        .unwrap_or((authority.unwrap_or_default(), ""));
    let mut out = match (scheme, port.trim_start_matches('0')) {
        // Most servers of files ignore the host.
        ("file", _) if path.starts_with('/') => "file://".to_owned(),
        ("file", _) if authority.is_none() => "file:///".to_owned(),
        _ if authority.is_none() => format!("{scheme}:"),
        (_, "") | ("http" | "ws", "80") | ("https" | "wss", "443") => {
            format!("{scheme}://{}", host.trim_end_matches('.'))
        }
        (_, port) => format!("{scheme}://{}:{port}", host.trim_end_matches('.')),
    };
    for (index, segment) in path.split('/').enumerate() {
        if index > 0 && !(index > 1 && out.ends_with('/')) {
            out.push('/');
        }
        // Windows drops dots and spaces at the end of a name.
        out.push_str(segment.trim_end_matches(['.', ' ']));
    }
    if path.is_empty() && scheme.starts_with("http") && !out.ends_with('*') {
        out.push('/');
    }
    out
}

/// Whether a URI has no spelling that servers undo: an escaped letter or digit, a repeated slash, a fragment, capitals in a
/// host on the web, or anything but a path in that of a file.
pub(super) fn is_plainly_spelled(uri: &str) -> bool {
    let Parts {
        scheme,
        authority,
        path,
    } = Parts::of(uri);
    let mut escaped = uri
        .split('%')
        .skip(1)
        .filter_map(|rest| u8::from_str_radix(rest.get(..2)?, 16).ok());
    let has_capital = |text: &str| text.bytes().any(|byte| byte.is_ascii_uppercase());
    let fits_scheme = match scheme {
        "file" => authority == Some("") && !uri.contains('?') && !uri.ends_with('/'),
        "http" | "https" => !authority.is_some_and(has_capital),
        other => !has_capital(other),
    };
    fits_scheme
        && !uri.contains('#')
        && !path.contains("//")
        && !escaped.any(|byte| byte.is_ascii_alphanumeric() || b"-_~".contains(&byte))
}

/// Whether a star in the pattern's host stays in the URI's host. A pattern that ends with such a star covers paths too.
pub(super) fn is_host_matched(pattern: &str, uri: &str) -> bool {
    let Parts {
        authority, path, ..
    } = Parts::of(pattern);
    match authority.filter(|host| Glob::is_glob(host) && !(path.is_empty() && host.ends_with('*')))
    {
        Some(host) => Glob::new(host).matches(Parts::of(uri).authority.unwrap_or_default()),
        None => true,
    }
}

/// Why a star in a host or a domain matches more than it seems to.
pub(super) fn overreach(host: &str) -> Option<String> {
    if host.len() > 1 && host.ends_with('*') && !host.ends_with(":*") {
        return Some(format!(
            "`{host}` also matches other hosts that begin like it: write a slash before the star"
        ));
    }
    let domain = host.strip_prefix('*').filter(|domain| {
        domain.starts_with(char::is_alphanumeric) && domain.matches('.').count() == 1
    })?;
    Some(format!(
        "`{host}` also matches other domains that end like it: write `{domain}` and `*.{domain}`"
    ))
}

/// A template of RFC 6570 as a glob: each expression becomes a star.
pub(super) fn template_as_glob(template: &str) -> String {
    let mut parts = template.split('{');
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |glob, part| {
        glob + "*" + part.split_once('}').map_or("", |(_, after)| after)
    })
}

/// The patterns of a policy's `resources`, in both readings.
#[derive(Debug)]
pub(super) struct UriPatterns {
    /// Each with its reduced form.
    written: Names<String>,
    reduced: Names<String>,
    drives: Option<DrivePatterns>,
}

impl UriPatterns {
    pub(super) fn new<'p>(patterns: impl Iterator<Item = &'p str>) -> Self {
        let patterns: Vec<_> = patterns
            .map(|pattern| (pattern, reduced(pattern)))
            .collect();
        Self {
            written: Names::new(patterns.iter().cloned()),
            reduced: Names::new(
                patterns
                    .iter()
                    .map(|(_, reduced)| (&**reduced, reduced.clone())),
            ),
            drives: DrivePatterns::new(patterns.iter().map(|(_, reduced)| &**reduced)),
        }
    }

    /// The text by which the rules of this URI are found. It is an error if another reading would find other rules.
    pub(super) fn read<'u>(&self, uri: &'u str) -> Result<Cow<'u, str>, &'static str> {
        let uri = decoded(uri)?;
        let short = reduced(&uri);
        let patterns = |names: &'_ Names<String>, text: &str| {
            std::collections::BTreeSet::from_iter(names.matching(text).cloned())
        };
        let (as_written, mut as_reduced) = (
            patterns(&self.written, &uri),
            patterns(&self.reduced, &short),
        );
        as_reduced.extend(self.reduced.exact(short.trim_end_matches('/')).cloned());
        if as_written != as_reduced {
            return Err(SPELLING);
        }
        if let Some(drives) = &self.drives {
            drives.check(&uri, &short)?;
        }
        match as_written
            .iter()
            .all(|pattern| is_host_matched(pattern, &short))
        {
            true => Ok(uri),
            false => Err("has in its path what the policy's pattern has in the host"),
        }
    }
}

pub(super) const BARE_SITE: &str =
    "this covers the site's own address and none of its pages: end it with `/*`";

/// Whether a pattern is a site on the web without a path.
pub(super) fn is_bare_site(pattern: &str) -> bool {
    let site = pattern
        .strip_prefix("https://")
        .or(pattern.strip_prefix("http://"));
    site.is_some_and(|site| !site.contains('/') && !site.ends_with('*'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_uri_that_can_be_read_in_two_ways_is_refused() {
        let patterns = [
            "file:///srv/docs/*",
            "file:///srv/key",
            "https://example.com/*",
            "https://*.example.org/*",
            "memo://Notes",
        ];
        let patterns = UriPatterns::new(patterns.into_iter());
        for uri in [
            "file:///srv/docs/../key",
            "file:///srv/docs/%2e%2e/key",
            "file:///srv/docs/a%2Fb",
            "file:///srv/docs/a?/../../key",
            "file:///srv/docs/..;/key",
            "file:///srv/docs\\a",
            "file:///srv/docs/%252e",
            "file:///srv/key#",
            "file:///srv/key/",
            "file:///srv//key",
            "file:///SRV/key",
            "file://localhost/srv/key",
            "file:/srv/key",
            "file:srv/key",
            " file:///srv/key",
            "file:///srv/k\tey",
            "/srv/key",
            "https://EXAMPLE.com/a",
            "https://example.com:443/a",
            "https://example.com./a",
            "https://example.com",
            "https:example.com/a",
            "https://example.com@evil.example/a",
            "https://evil.example/.example.org/",
            "memo://notes",
        ] {
            assert!(patterns.read(uri).is_err(), "{uri}");
        }
        for (uri, read) in [
            ("file:///srv/docs/A%20b.md", "file:///srv/docs/A b.md"),
            ("file:///srv/%6bey", "file:///srv/key"),
            (
                "https://example.com/a?b=c%2Fd",
                "https://example.com/a?b=c/d",
            ),
            ("https://a.example.org/", "https://a.example.org/"),
            ("memo://Notes", "memo://Notes"),
            ("urn:Other", "urn:Other"),
        ] {
            assert_eq!(patterns.read(uri).as_deref(), Ok(read));
        }
    }

    #[test]
    fn the_expressions_of_a_template_become_stars() {
        assert_eq!(template_as_glob("db://{table}/rows{?page}"), "db://*/rows*");
    }
}
