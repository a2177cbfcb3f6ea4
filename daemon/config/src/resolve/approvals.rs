//! How long calls are held for a person's yes, and the webhooks that are told of them.

use super::{Resolver, servers::is_loopback};
use crate::{raw, units::HumanDuration};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use daemon_base::view::{ApprovalSettings, HttpTarget, Webhook, WebhookEvent, WebhookFormat};
use proto_ledger::approval::WEBHOOKS_MAX;
use std::{ops::RangeInclusive, sync::Arc, time::Duration};

/// What Standard Webhooks asks of a key.
const KEY_BYTES: RangeInclusive<usize> = 24..=64;
const NEW_KEY: &str = "`echo whsec_$(openssl rand -base64 32)` makes one";

impl Resolver<'_> {
    pub(super) fn approvals(&mut self, raw: &raw::Approvals) -> ApprovalSettings {
        let hold = self.hold("hold", &raw.hold);
        if let Some(beyond) = raw.notify.get(WEBHOOKS_MAX) {
            self.error(beyond.url.at, format!("at most {WEBHOOKS_MAX} webhooks"));
        }
        let dashboard = raw.dashboard.as_ref().and_then(|url| self.url(url));
        let webhooks = raw.notify.iter().filter_map(|raw| self.webhook(raw));
        ApprovalSettings {
            hold: hold.unwrap_or(ApprovalSettings::default().hold),
            dashboard: dashboard.map(|url| url.to_string().trim_end_matches('/').to_owned()),
            webhooks: webhooks.collect(),
        }
    }

    pub(super) fn hold(
        &mut self,
        key: &str,
        written: &Option<proto::doc::Spanned<HumanDuration>>,
    ) -> Option<Duration> {
        let least = HumanDuration(Duration::ZERO);
        let hold = self.in_range(key, written, least, HumanDuration(crate::units::HOLD_MAX));
        hold.map(|hold| hold.0)
    }

    fn webhook(&mut self, raw: &raw::Webhook) -> Option<Webhook> {
        let key = self.signing_key(raw);
        if let Some(events) = raw.events.as_ref().filter(|events| events.is_empty()) {
            self.error(
                events.at,
                "this webhook would be told of nothing: name one or more of approvals, definitions, budgets and failures",
            );
        }
        let ca_file = raw.ca_file.as_ref().map(|file| {
            self.authorities(file);
            self.path(file)
        });
        let url = self.url(&raw.url)?;
        if url.scheme_str() == Some("http") && !url.host().is_some_and(is_loopback) {
            self.error(raw.url.at, "others could read the messages: use https");
        }
        let target = HttpTarget::new(url, Vec::new(), ca_file);
        let mut target = target.map_err(|why| self.error(raw.url.at, why)).ok()?;
        self.proxy(raw.proxy.as_ref(), Arc::make_mut(&mut target.pool));
        Some(Webhook {
            target,
            key,
            format: raw.format,
            arguments: raw.arguments,
            events: raw
                .events
                .as_ref()
                .map_or(vec![WebhookEvent::Approvals], |events| events.value.clone()),
        })
    }

    fn signing_key(&mut self, raw: &raw::Webhook) -> Option<Vec<u8>> {
        let Some(secret) = &raw.secret else {
            if raw.format == WebhookFormat::Standard {
                let message = format!(
                    "a webhook needs `secret: {{ env: NAME }}` or `{{ file: PATH }}`, unless it has `format: slack`; {NEW_KEY}"
                );
                self.error(raw.url.at, message);
            }
            return None;
        };
        let text = self.reference(&secret.value, secret.at)?;
        let text = text.trim_start_matches('\u{feff}').trim();
        let key = STANDARD.decode(text.strip_prefix("whsec_").unwrap_or(text));
        let key = key.ok().filter(|key| KEY_BYTES.contains(&key.len()));
        if key.is_none() {
            let message =
                format!("the secret is not `whsec_` and 24 to 64 bytes in base64; {NEW_KEY}");
            self.error(secret.at, message);
        }
        key
    }
}
