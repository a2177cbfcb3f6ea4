//! The log level and the subscriptions of a session at a server, and their form in the ledger.

use proto::mcp::bridge::LogLevel;
use proto_ledger::location::LOCATION_BYTES_MAX;
use serde::{Deserialize, Serialize};

/// Most subscriptions that are remembered, and most bytes of their URIs together.
pub(super) const SUBSCRIPTIONS_MAX: usize = 128;
pub(super) const SUBSCRIPTION_BYTES_MAX: usize = 8 << 10;
/// The first byte in the ledger. JSON follows.
const FORMAT: u8 = 1;

/// Applying a change twice in a row has the effect of applying it once.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum SettingChange {
    Level(LogLevel),
    Subscribe(String),
    Unsubscribe(String),
    /// A change could not be remembered.
    Forgotten,
}

impl SettingChange {
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Subscribe(uri) | Self::Unsubscribe(uri) => uri.len(),
            Self::Level(_) | Self::Forgotten => 0,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct SessionSettings {
    pub(super) level: Option<String>,
    pub(super) uris: Vec<String>,
    /// The client may have set more than this.
    pub(super) is_partial: bool,
}

impl SessionSettings {
    pub(super) fn unknown() -> Self {
        Self {
            is_partial: true,
            ..Self::default()
        }
    }

    pub(super) fn apply(&mut self, change: &SettingChange) {
        match change {
            SettingChange::Level(level) => self.level = Some(level.name().into()),
            SettingChange::Subscribe(uri) if self.uris.contains(uri) => {}
            SettingChange::Subscribe(uri) if self.has_room_for(uri) => self.uris.push(uri.clone()),
            SettingChange::Subscribe(_) | SettingChange::Forgotten => self.is_partial = true,
            SettingChange::Unsubscribe(uri) => self.uris.retain(|known| known != uri),
        }
    }

    fn has_room_for(&self, uri: &str) -> bool {
        let bytes = uri.len() + self.uris.iter().map(String::len).sum::<usize>();
        self.uris.len() < SUBSCRIPTIONS_MAX && bytes <= SUBSCRIPTION_BYTES_MAX
    }

    /// Adds what one node remembers, if these are partial.
    pub(super) fn fill_from(&mut self, local: &Self) {
        if self.is_partial {
            self.level = self.level.take().or_else(|| local.level.clone());
            for uri in &local.uris {
                self.apply(&SettingChange::Subscribe(uri.clone()));
            }
        }
    }

    /// Leaves out the newest subscriptions if the ledger would not take them all.
    pub(super) fn encode(mut self) -> Vec<u8> {
        loop {
            let json = serde_json::to_vec(&self).unwrap_or_default();
            if json.len() < LOCATION_BYTES_MAX || self.uris.pop().is_none() {
                return [&[FORMAT], &json[..]].concat();
            }
            self.is_partial = true;
        }
    }

    pub(super) fn decode(bytes: &[u8]) -> Self {
        let json = bytes.strip_prefix(&[FORMAT]).unwrap_or_default();
        serde_json::from_slice(json).unwrap_or_else(|_| Self::unknown())
    }
}

#[cfg(test)]
mod tests {
    use super::{SettingChange::*, *};

    #[test]
    fn settings_keep_their_bytes_and_a_later_format_reads_as_unknown() {
        let stored = b"\x01{\"level\":\"info\",\"uris\":[\"a:b\"],\"is_partial\":false}";
        let mut settings = SessionSettings::default();
        for uri in ["a:b", "a:c", "a:b"] {
            settings.apply(&Subscribe(uri.into()));
        }
        settings.apply(&Unsubscribe("a:c".into()));
        settings.apply(&Level(LogLevel::INFO));
        assert_eq!(SessionSettings::decode(stored), settings);
        assert_eq!(settings.encode(), stored);
        assert!(SessionSettings::decode(b"\x02{}").is_partial);
    }

    #[test]
    fn what_does_not_fit_is_known_to_be_missing_and_comes_from_the_node() {
        let mut local = SessionSettings::default();
        (0..SUBSCRIPTIONS_MAX)
            .for_each(|number| local.apply(&Subscribe(format!("a:{number:040}"))));
        let stored = local.clone().encode();
        assert!(stored.len() <= LOCATION_BYTES_MAX && !local.is_partial);
        let mut read = SessionSettings::decode(&stored);
        assert!(read.is_partial && read.uris.len() < SUBSCRIPTIONS_MAX);
        read.fill_from(&local);
        assert_eq!(read.uris, local.uris);
        local.apply(&Subscribe("a:more".into()));
        assert!(local.is_partial);
    }
}
