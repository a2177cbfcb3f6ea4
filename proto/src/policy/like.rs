//! The patterns of `like` and `not_like`. A pattern's form says what it describes: an address, a URL, or any text.

mod site;

use self::site::SitePattern;
use super::uri;
use crate::names::Glob;

/// Whether a text fits a pattern. Of several patterns, the last of these counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Likeness {
    No,
    /// A server may read the text in more than one way, for example as a list.
    Ambiguous,
    Yes,
}

#[derive(Clone, Debug)]
pub struct LikePattern {
    written: String,
    form: Form,
}

#[derive(Clone, Debug)]
enum Form {
    /// In lower case.
    Address(Glob),
    /// As written, and reduced.
    Url(Glob, Glob),
    Text(Glob, Option<SitePattern>),
}

impl LikePattern {
    /// An error says why the pattern would not do what it seems to.
    pub fn new(written: &str) -> Result<Self, String> {
        if written.is_empty() || written.trim() != written {
            return Err("a pattern is empty or has spaces around it".into());
        }
        if written.contains(is_separator) {
            return Err("a text with a comma, a semicolon or a line end is never like a pattern: give several patterns as a list, [a, b]".into());
        }
        let form = if written.contains("://") {
            let decoded = uri::decoded(written)
                .map_err(|why| format!("this URL {why}, so no URL would be like it"))?;
            let host = decoded.split('/').nth(2).unwrap_or_default();
            uri::overreach(host).map_or(Ok(()), Err)?;
            Form::Url(Glob::new(&decoded), Glob::new(&uri::reduced(&decoded)))
        } else if written.contains('@') {
            if written.starts_with('@') || !is_address(&written.replace('*', "a")) {
                return Err(
                    "a pattern with `@` describes one e-mail address: write *@example.com".into(),
                );
            }
            let domain = written
                .rsplit('@')
                .next()
                .filter(|domain| !domain.ends_with('*'));
            domain.and_then(uri::overreach).map_or(Ok(()), Err)?;
            Form::Address(Glob::new(&written.to_ascii_lowercase()))
        } else {
            Form::Text(Glob::new(written), SitePattern::of(written))
        };
        Ok(Self {
            written: written.to_owned(),
            form,
        })
    }

    pub fn as_str(&self) -> &str {
        &self.written
    }

    /// The site that a pattern for text names.
    pub(super) fn site(&self) -> Option<&SitePattern> {
        match &self.form {
            Form::Text(_, site) => site.as_ref(),
            Form::Address(_) | Form::Url(..) => None,
        }
    }

    /// Why it probably does not cover what its author means. `lets_pass`: a call with a text like
    /// it passes.
    pub(super) fn doubt(&self, lets_pass: bool) -> Option<&'static str> {
        let has_open_host = || {
            let first = self.written.split_once('/').map_or("", |(first, _)| first);
            let is_domain = first.matches('.').count() > 1 || has_usual_ending(first);
            first.starts_with('*') && is_domain
        };
        let is_open_ending = self.written.starts_with('*')
            && !self.written.contains('/')
            && has_usual_ending(&self.written);
        match self.form {
            Form::Text(..) if lets_pass && has_open_host() => Some(
                "this is matched as text, so a URL of any host is like it if it has this name in its path or query: \
                 write the scheme, as in https://*.example.com/*",
            ),
            Form::Text(..) if is_open_ending => Some(
                "any text that ends so is like this, also a URL of another host: write *@example.com for addresses, \
                 and https://*.example.com/* for URLs",
            ),
            Form::Url(..) if !lets_pass && uri::is_bare_site(&self.written) => Some(uri::BARE_SITE),
            Form::Text(..) | Form::Url(..) | Form::Address(_) => None,
        }
    }

    pub(super) fn compare(&self, text: &str) -> Likeness {
        let verdict = |matches: bool| if matches { Likeness::Yes } else { Likeness::No };
        match &self.form {
            _ if text.contains(is_separator) => Likeness::Ambiguous,
            _ if text.is_empty() && self.written != "*" => Likeness::No,
            Form::Address(glob) if is_address(text) => {
                verdict(glob.matches(&text.to_ascii_lowercase()))
            }
            Form::Address(_) if text.is_ascii() && !text.contains(['@', '%', '=']) => Likeness::No,
            Form::Address(_) => Likeness::Ambiguous,
            Form::Url(written, reduced) => {
                let Some(url) = uri::decoded(text)
                    .ok()
                    .filter(|_| !text.contains(char::is_whitespace))
                else {
                    return Likeness::Ambiguous;
                };
                let short = uri::reduced(&url);
                match (written.matches(&url), reduced.matches(&short)) {
                    (true, true) => verdict(uri::is_host_matched(reduced.as_str(), &short)),
                    (false, false) => Likeness::No,
                    (true, false) | (false, true) => Likeness::Ambiguous,
                }
            }
            Form::Text(..)
                if text.trim() != text || text.split(['/', '\\']).any(|name| name == "..") =>
            {
                Likeness::Ambiguous
            }
            Form::Text(glob, site) => {
                let is_like = glob.matches(text);
                if site.iter().any(|site| site.contradicts(text, is_like)) {
                    return Likeness::Ambiguous;
                }
                verdict(is_like)
            }
        }
    }
}

/// Why a text is neither like these patterns nor unlike them, as the end of a sentence.
pub(super) fn ambiguity(patterns: &[LikePattern], text: &str) -> Option<&'static str> {
    let likeness = patterns.iter().map(|pattern| pattern.compare(text)).max();
    (likeness == Some(Likeness::Ambiguous)).then(|| {
        if text.contains(is_separator) {
            "has a comma, a semicolon or a line end, so it may be several values and cannot be compared with a pattern: \
             send it without"
        } else {
            "can be read in more than one way, so it cannot be compared with a pattern: send one plain value, without a \
             display name, spaces around it, needless escapes or `..`"
        }
    })
}

pub(super) fn has_usual_ending(domain: &str) -> bool {
    [".com", ".org", ".net", ".io", ".dev"]
        .iter()
        .any(|ending| domain.ends_with(ending))
}

fn is_separator(c: char) -> bool {
    matches!(c, ',' | ';' | '\u{2028}' | '\u{2029}') || c.is_control()
}

/// One address without a name, a comment, quotes or a route.
fn is_address(text: &str) -> bool {
    let consists_of = |part: &str, marks: &str| {
        !part.is_empty()
            && part
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || marks.contains(c))
    };
    text.split_once('@').is_some_and(|(local, domain)| {
        consists_of(local, "._+-'") && consists_of(domain, ".-_") && !domain.ends_with('.')
    })
}

impl serde::Serialize for LikePattern {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.written)
    }
}

#[cfg(test)]
mod tests {
    use super::{Likeness::*, *};

    #[test]
    fn only_one_plain_value_is_like_a_pattern() {
        for (pattern, text, likeness) in [
            ("*@example.com", "Ana@Example.com", Yes),
            ("*@example.com", "a@evil.example", No),
            ("*@example.com", "a@notexample.com", No),
            ("*@example.com", "", No),
            ("*@example.com", "a@evil.example,b@example.com", Ambiguous),
            ("*@example.com", "a@evil.example b@example.com", Ambiguous),
            (
                "*@example.com",
                "\"x@example.com\" <a@evil.example>",
                Ambiguous,
            ),
            ("*@example.com", "a%evil.example@example.com", Ambiguous),
            (
                "*@example.com",
                "a@example.com\nBcc: b@example.com",
                Ambiguous,
            ),
            ("https://example.com/*", "https://example.com/a?b=c", Yes),
            (
                "https://example.com/*",
                "https://example.com.evil.example/",
                No,
            ),
            (
                "https://example.com/*",
                "https://example.com@evil.example/",
                Ambiguous,
            ),
            (
                "https://example.com/*",
                "https://example.com/ https://evil.example/",
                Ambiguous,
            ),
            ("https://example.com/*", "https://EXAMPLE.com/", Ambiguous),
            ("https://example.com/*", "example.com/a", Ambiguous),
            (
                "https://example.com/a/*",
                "https://example.com/a/../b",
                Ambiguous,
            ),
            (
                "https://*.example.com/*",
                "https://evil.example/.example.com/",
                No,
            ),
            (
                "https://*.example.com/*",
                "https://evil.example?.example.com/",
                Ambiguous,
            ),
            ("feature/*", "feature/a b", Yes),
            ("feature/*", "main", No),
            ("feature/*", "feature/a,main", Ambiguous),
            ("feature/*", "feature/../main", Ambiguous),
        ] {
            assert_eq!(
                LikePattern::new(pattern).unwrap().compare(text),
                likeness,
                "{pattern} {text}"
            );
        }
    }

    #[test]
    fn a_pattern_that_misleads_is_refused() {
        for pattern in [
            "",
            "a ",
            "*@a.example, *@b.example",
            "@example.com",
            "https://example.com*",
            "https://*example.com/*",
            "*@*example.com",
        ] {
            assert!(LikePattern::new(pattern).is_err(), "{pattern}");
        }
    }
}
