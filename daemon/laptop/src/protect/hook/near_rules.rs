//! Finds the rules that miss a tool by their spelling. No list of tools shows such a slip where
//! only the hook guards a server.

use super::{PINS, names};
use crate::protect::{ProtectedServer, outlook::tools_in, server_file::load_server_file, shown};
use daemon_config::client_files::{hooks::HookClient, read};
use daemon_core::state::pins::PinStore;
use proto::{doc::suggest, policy::Glob};
use std::{collections::BTreeSet, slice};

/// A warning for each rule that matches no tool that the hook knows, but nearly matches one.
pub(in crate::protect) fn near_rules(server: &ProtectedServer) -> anyhow::Result<Vec<String>> {
    let pins = PinStore::by_fingerprint(&server.state(), PINS, &server.name);
    let tools = tools_in(&pins).unwrap_or_default();
    let setups = server.setups.iter().filter(|own| own.is_of_hook());
    let clients: Vec<_> = setups
        .filter_map(|own| HookClient::of(own.place.as_ref()?.location.client))
        .collect();
    let mut warnings = Vec::new();
    if tools.is_empty() {
        return Ok(warnings);
    }
    for owner in server.present_rules()?.servers {
        let Ok(file) = load_server_file(&read(&owner.policy())?.unwrap_or_default()) else {
            continue;
        };
        let patterns = names::patterns(slice::from_ref(&file));
        let rules: BTreeSet<_> = patterns.map(|own| own.text).collect();
        let known = || tools.iter().map(|own| &*own.name);
        for rule in rules.iter().filter(|own| !Glob::is_glob(own)) {
            let can_mean = |tool| {
                let mut all = clients.iter();
                all.all(|&client| names::can_mean(client, &server.name, tool, rule))
            };
            let without_rule = known().filter(|own| !rules.contains(own));
            if let Some(tool) = suggest(rule, without_rule).filter(|_| !known().any(can_mean)) {
                warnings.push(format!(
                    "warning: the rule for `{rule}` in {} matches no tool of {} that the hook has \
                     seen, but `{tool}` is spelled nearly the same: correct the rule if it means that",
                    shown(&owner.policy()),
                    server.name
                ));
            }
        }
    }
    Ok(warnings)
}
