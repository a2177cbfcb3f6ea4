//! Which of a person's many groups matter to the grants of a view.

use super::View;
use crate::hash::fingerprint;
use proto::identity::Whos;
use serde_json::Value;
use std::collections::HashSet;

impl Whos for View {
    fn fingerprint(&self) -> String {
        let lines = self.with_who().filter_map(|grant| {
            let is_loose = grant.revoked || grant.terms.restricts;
            Some(format!("{is_loose} {}", grant.who.as_ref()?.to_value()))
        });
        let mut lines: Vec<_> = lines.collect();
        lines.sort_unstable();
        fingerprint(&lines.join("\n"))
    }

    fn named(&self, claim: &str, values: &[Value]) -> Vec<Value> {
        let (loose, exact): (Vec<_>, Vec<_>) = self
            .with_who()
            .partition(|grant| grant.revoked || grant.terms.restricts);
        let exact = exact.iter().flat_map(|grant| &grant.who);
        let exact: HashSet<_> = exact.flat_map(|who| who.texts_in(claim)).collect();
        let is_named = |value: &&Value| {
            let text = value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned);
            let mut whos = loose.iter().flat_map(|grant| &grant.who);
            exact.contains(&*text) || whos.any(|who| who.may_look_for(claim, &text))
        };
        values.iter().filter(is_named).cloned().collect()
    }
}
