//! Patterns for text that name a site, as `*.example.com` does.
//!
//! Such a pattern is right for the name of a host, and wrong for a URL. A URL of any host may have
//! that name in its path, and a URL of this host need not end with it.

use crate::names::Glob;

/// Endings that make `*.tar.gz` or `*.d.ts` the name of a file. No domain ends so.
const FILE_ENDINGS: [&str; 18] = [
    "bz2", "css", "csv", "gz", "html", "js", "json", "jsonl", "pdf", "tgz", "toml", "ts", "txt",
    "xml", "xz", "yaml", "yml", "zst",
];

#[derive(Clone, Debug)]
pub struct SitePattern {
    /// In lower case, and without a port.
    host: Glob,
    has_path: bool,
}

impl SitePattern {
    pub(super) fn of(pattern: &str) -> Option<Self> {
        let host = pattern.split(['/', ':']).next()?.to_ascii_lowercase();
        // In `http*.example.com`, the star also stands for the end of the scheme.
        let host = match host.split_once('*')? {
            ("http" | "https", rest) => format!("*{rest}"),
            _ => host,
        };
        let (_, ending) = host.trim_matches(['*', '.']).rsplit_once('.')?;
        let is_domain = ending.len() > 1
            && ending.bytes().all(|byte| byte.is_ascii_alphabetic())
            && !FILE_ENDINGS.contains(&ending);
        is_domain.then(|| Self {
            host: Glob::new(&host),
            has_path: pattern.contains('/'),
        })
    }

    /// Whether `text` is a URL whose host gives another answer than the whole text, which is like
    /// the pattern if `is_like`.
    pub(super) fn contradicts(&self, text: &str, is_like: bool) -> bool {
        let Some((_, rest)) = text.split_once("://") else {
            return false;
        };
        let authority = rest.split(['/', '\\', '?', '#']).next().unwrap_or_default();
        let with_port = authority.rsplit('@').next().unwrap_or_default();
        let host = with_port.split(':').next().unwrap_or_default();
        let is_of_site = (self.host).matches(&host.trim_end_matches('.').to_ascii_lowercase());
        if is_like {
            !is_of_site
        } else {
            is_of_site && !self.has_path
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
            ("*.pdf", "https://other.test/a.pdf", Yes),
        ] {
            let found = LikePattern::new(pattern).unwrap().compare(text);
            assert_eq!(found, likeness, "{pattern} {text}");
        }
    }
}
