//! Patterns for text that name a site, as `*.example.com` does.
//!
//! Such a pattern is right for the name of a host, and wrong for a URL. A URL of any host may have
//! that name in its path, and a URL of this host need not end with it.

use crate::names::Glob;

/// The common endings of domains that are no codes of countries.
const DOMAIN_ENDINGS: [&str; 19] = [
    "app", "biz", "cloud", "com", "corp", "dev", "edu", "example", "gov", "info", "int",
    "internal", "lan", "local", "net", "onion", "org", "test", "xyz",
];
/// Two letters that more often end the name of a file, as in `*.tar.gz` and `*.test.py`.
const FILE_ENDINGS: [&str; 14] = [
    "cc", "cs", "db", "go", "gz", "js", "md", "py", "rb", "rs", "sh", "so", "ts", "xz",
];

#[derive(Clone, Debug)]
pub struct SitePattern {
    /// In lower case.
    host: Glob,
    /// Each is empty, or begins with its delimiter.
    port: String,
    path: String,
}

impl SitePattern {
    pub(super) fn of(pattern: &str) -> Option<Self> {
        let (authority, path) = pattern.split_at(pattern.find('/').unwrap_or(pattern.len()));
        let (host, port) = authority.split_at(authority.find(':').unwrap_or(authority.len()));
        let host = host.to_ascii_lowercase();
        // In `http*.example.com`, the star also stands for the end of the scheme.
        let host = match host.split_once('*')? {
            ("http" | "https", rest) => format!("*{rest}"),
            _ => host,
        };
        let (_, ending) = host.trim_end_matches('*').rsplit_once('.')?;
        let is_country = ending.len() == 2
            && ending.bytes().all(|byte| byte.is_ascii_alphabetic())
            && !FILE_ENDINGS.contains(&ending);
        (is_country || DOMAIN_ENDINGS.contains(&ending)).then(|| Self {
            host: Glob::new(&host),
            port: port.to_owned(),
            path: path.to_owned(),
        })
    }

    /// Whether `text` is a URL whose host gives another answer than the whole text, which is like
    /// the pattern if `is_like`.
    pub(super) fn contradicts(&self, text: &str, is_like: bool) -> bool {
        let url = text.split_once("://");
        let Some((_, rest)) = url.filter(|(scheme, _)| *scheme != "file") else {
            return false;
        };
        let authority = rest.split(['/', '\\', '?', '#']).next().unwrap_or_default();
        let with_port = authority.rsplit('@').next().unwrap_or_default();
        let host = with_port.split(':').next().unwrap_or_default();
        let is_of_site = (self.host).matches(&host.trim_end_matches('.').to_ascii_lowercase());
        if is_like {
            !is_of_site
        } else {
            is_of_site && self.path.is_empty()
        }
    }

    /// The name without the stars and dots around it.
    pub fn domain(&self) -> &str {
        self.host.as_str().trim_matches(['*', '.'])
    }

    /// Whether it covers the hosts below its [domain](Self::domain).
    pub fn has_subdomains(&self) -> bool {
        self.host.as_str().starts_with('*')
    }

    /// The patterns for its URLs, as a policy writes them. `lets_pass`: a call with such a URL
    /// passes. A rule that stops calls needs every scheme and every port.
    pub fn for_urls(&self, lets_pass: bool) -> String {
        let (domain, Self { port, path, .. }) = (self.domain(), self);
        let place = format!("{port}{}", if path.is_empty() { "/*" } else { path });
        let below = self.has_subdomains().then(|| format!("*.{domain}"));
        if lets_pass {
            return format!("https://{}{place}", below.as_deref().unwrap_or(domain));
        }
        let mut patterns = Vec::new();
        for host in [domain].into_iter().chain(below.as_deref()) {
            patterns.push(format!("\"*://{host}{place}\""));
            if port.is_empty() {
                patterns.push(format!("\"*://{host}:*{path}\""));
            }
        }
        format!("[{}]", patterns.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::super::{LikePattern, Likeness::*};

    #[test]
    fn a_url_is_ambiguous_if_its_host_and_its_text_give_different_answers() {
        for (pattern, text, likeness) in [
            ("*.example.de", "https://other.test/x.example.de", Ambiguous),
            ("*.example.de", "https://a.example.de/x", Ambiguous),
            ("*.EXAMPLE.de", "https://u@A.example.de.:8443/", Ambiguous),
            ("*.example.de:443", "https://b/.example.de:443", Ambiguous),
            ("http*.example.de/*", "https://b/x.example.de/y", Ambiguous),
            ("http*.example.de/*", "https://a.example.de/y", Yes),
            ("*.example.de/docs/*", "https://a.example.de/blog", No),
            ("*.example.de", "https://other.test/", No),
            ("*.example.de", "db.example.de", Yes),
            ("*.env.dev", "app/.env.dev", Yes),
            ("*.tar.gz", "https://other.test/a.tar.gz", Yes),
            ("*.thumb.png", "https://other.test/a.thumb.png", Yes),
            ("*.env.dev", "file:///app/.env.dev", Yes),
            ("*.onion", "http://a.onion/", Ambiguous),
        ] {
            let found = LikePattern::new(pattern).unwrap().compare(text);
            assert_eq!(found, likeness, "{pattern} {text}");
        }
    }
}
