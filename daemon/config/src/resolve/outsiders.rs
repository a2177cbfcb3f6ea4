//! The outside servers that rules ask: deciders and scanners.

use super::{Resolver, servers::is_loopback};
use crate::{
    raw,
    units::{ByteSize, HumanDuration, Text},
};
use daemon_base::view::{Decider, HttpTarget, Scanner, ScannerApi};
use http::Uri;
use proto::doc::{Entries, Spanned};
use proto_ledger::marks::is_mark_name;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Most deciders, and most scanners.
const NAMED_MAX: usize = 16;
const QUESTION_WORDS: [&str; 12] = [
    "person",
    "grant",
    "tools/call",
    "resources/read",
    "prompts/get",
    "events/poll",
    "events/stream",
    "events/subscribe",
    "tool",
    "resource",
    "prompt",
    "event",
];
const EVALUATION_PATH: &str = "/access/v1/evaluation";

/// The keys that say how an outside server is reached.
struct Address<'a> {
    url: &'a Spanned<String>,
    headers: &'a Entries<Spanned<Text>>,
    proxy: Option<&'a Spanned<String>>,
    ca_file: Option<&'a Spanned<String>>,
}

fn ms(ms: u64) -> HumanDuration {
    HumanDuration(Duration::from_millis(ms))
}

/// The URL with `path` at the end of its own.
fn with_path(url: Uri, path: &str) -> Uri {
    let text = url.to_string();
    let (base, query) = text.split_at(text.find('?').unwrap_or(text.len()));
    let base = base.trim_end_matches('/');
    let base = base.strip_suffix(path).unwrap_or(base);
    format!("{base}{path}{query}").parse().unwrap_or(url)
}

impl Resolver<'_> {
    pub(super) fn deciders(&mut self, raw: &Entries<raw::Decider>) -> BTreeMap<String, Decider> {
        self.outsiders("decider", raw, Self::decider)
    }

    pub(super) fn scanners(&mut self, raw: &Entries<raw::Scanner>) -> BTreeMap<String, Scanner> {
        self.outsiders("scanner", raw, Self::scanner)
    }

    fn outsiders<Raw, Resolved>(
        &mut self,
        noun: &str,
        entries: &Entries<Raw>,
        resolve: fn(&mut Self, &Raw) -> Option<Resolved>,
    ) -> BTreeMap<String, Resolved> {
        if let Some((beyond, _)) = entries.0.get(NAMED_MAX) {
            self.error(beyond.at, format!("at most {NAMED_MAX} {noun}s"));
        }
        let one = |(name, raw): (&Spanned<String>, &Raw)| {
            if !is_mark_name(name) {
                self.error(
                    name.at,
                    format!("a {noun}'s name has up to 32 of a-z 0-9 _ -"),
                );
            }
            Some((name.value.clone(), resolve(self, raw)?))
        };
        entries.iter().filter_map(one).collect()
    }

    fn decider(&mut self, raw: &raw::Decider) -> Option<Decider> {
        let timeout = self.in_range("timeout", &raw.timeout, ms(10), ms(30_000));
        let cache = self.in_range("cache", &raw.cache, ms(0), ms(3_600_000));
        let address = Address {
            url: &raw.url,
            headers: &raw.headers,
            proxy: raw.proxy.as_ref(),
            ca_file: raw.ca_file.as_ref(),
        };
        let target = self.outside_target(&address, |url| {
            if url.path() == "/" && url.query().is_none() {
                with_path(url, EVALUATION_PATH)
            } else {
                url
            }
        })?;
        Some(Decider {
            target,
            timeout: timeout.unwrap_or(ms(2_000)).0,
            cache: cache.unwrap_or(ms(0)).0,
            words: self.words(&raw.words),
            encodes_ids: raw.encode_ids,
        })
    }

    fn scanner(&mut self, raw: &raw::Scanner) -> Option<Scanner> {
        let timeout = self.in_range("timeout", &raw.timeout, ms(10), ms(300_000));
        let text_max = self.in_range(
            "text_max",
            &raw.text_max,
            ByteSize(1 << 10),
            ByteSize(64 << 20),
        );
        let path = match raw.api.value {
            ScannerApi::Nemo => "/v1/checks",
            ScannerApi::Litellm => "/beta/litellm_basic_guardrail_api",
        };
        if let Some(id) = &raw.config_id {
            if raw.api.value != ScannerApi::Nemo {
                self.error(id.at, "only `api: nemo` has a `config_id`: remove it");
            } else if id.is_empty() || id.trim() != id.value || id.len() > 256 {
                let message = "write the name of one folder among NeMo's configurations";
                self.error(id.at, message);
            }
        }
        if let Some(sentence) = &raw.objects_to
            && (sentence.trim().is_empty() || sentence.len() > 1 << 10)
        {
            let message = "write a sentence of up to 1 KiB that this scanner blocks or rewrites";
            self.error(sentence.at, message);
        }
        let address = Address {
            url: &raw.url,
            headers: &raw.headers,
            proxy: raw.proxy.as_ref(),
            ca_file: raw.ca_file.as_ref(),
        };
        Some(Scanner {
            // A scanner that only trims the sentence would seem to object to it.
            objects_to: raw.objects_to.as_ref().map(|text| text.trim().to_owned()),
            target: self.outside_target(&address, |url| with_path(url, path))?,
            api: raw.api.value,
            config_id: raw.config_id.as_ref().map(|id| id.value.clone()),
            timeout: timeout.unwrap_or(ms(30_000)).0,
            text_bytes_max: text_max.map_or(512 << 10, |size| size.0 as usize),
        })
    }

    /// `completed` adds the path of the server's API to its URL.
    fn outside_target(
        &mut self,
        address: &Address<'_>,
        completed: impl FnOnce(Uri) -> Uri,
    ) -> Option<HttpTarget> {
        let headers = self.headers(address.headers, |text| Some(text));
        let ca_file = address.ca_file.map(|file| {
            self.authorities(file);
            self.machine_path(file)
        });
        let url = completed(self.url(address.url)?);
        if url.scheme_str() == Some("http") && !url.host().is_some_and(is_loopback) {
            let message = "others on the network could read the arguments of calls and forge the \
                           answers: use https";
            self.warning(address.url.at, message);
        }
        let mut target = HttpTarget::new(url, headers, ca_file)
            .map_err(|why| self.error(address.url.at, why))
            .ok()?;
        self.proxy(address.proxy, Arc::make_mut(&mut target.pool));
        Some(target)
    }

    fn words(&mut self, raw: &Entries<Spanned<String>>) -> BTreeMap<String, String> {
        for (usual, word) in raw.iter() {
            if !QUESTION_WORDS.contains(&usual.as_str()) {
                let message = format!(
                    "a question has no such word: it has {}",
                    QUESTION_WORDS.join(", ")
                );
                self.error(usual.at, message);
            } else if !(1..=64).contains(&word.len()) {
                self.error(word.at, "a word has 1 to 64 bytes");
            }
        }
        raw.iter()
            .map(|(usual, word)| (usual.value.clone(), word.value.clone()))
            .collect()
    }
}
