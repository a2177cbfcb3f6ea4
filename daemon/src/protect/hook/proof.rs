//! Finds out whether a `wrap` will judge a call, so that the hook need not.
//!
//! A file that says "protected" proves nothing, since the client may have read it before that, or
//! another one. Only a living wrap of the same client does. In doubt, both judge the call.

use super::{
    names::{spelled, tool_at},
    report::Report,
    server::HookedServer,
};
use crate::{
    client_files::hooks::HookClient,
    pins::PinStore,
    protect::{
        running::{self, Processes, RunningWrap},
        wraps::block_on,
    },
};
use proto::scan::Object;
use std::{process, thread, time::Duration};

/// A wrap stores a list after its client has got it, so a quick call can come first.
const LIST_POLLS: usize = 50;
const LIST_POLL: Duration = Duration::from_millis(20);

pub(super) fn is_judged_by_wrap(report: &Report<'_>) -> bool {
    let described = running::all()
        .into_iter()
        .filter_map(|(id, wrap)| Some((id, wrap?)));
    let mut named: Vec<_> = described
        .filter_map(|(id, wrap)| Some((id, tool_of(&wrap, report)?, wrap)))
        .collect();
    let Some(mut processes) = named.first().and_then(|_| Processes::new()) else {
        return false;
    };
    let client = processes.client_of(process::id());
    named.retain(|(id, _, wrap)| {
        client.is_some() && processes.client_of(*id) == client && serves_folder(wrap, report)
    });
    let is_listed = || {
        named
            .iter()
            .any(|(_, tool, wrap)| lists(wrap, report.client, tool))
    };
    !named.is_empty()
        && (0..LIST_POLLS).any(|_| {
            is_listed() || {
                thread::sleep(LIST_POLL);
                false
            }
        })
}

/// The reported tool, if the call names this wrap's server.
fn tool_of<'r>(wrap: &RunningWrap, report: &'r Report<'_>) -> Option<&'r str> {
    let is_named = |name: &&String| {
        report
            .server
            .as_ref()
            .is_none_or(|own| own.is_entry() && own.name == **name)
    };
    let names = wrap
        .names
        .iter()
        .filter(|_| wrap.client == report.client.app());
    names
        .filter(is_named)
        .find_map(|name| tool_at(report.client, name, &report.name))
}

/// One process of Codex can work in several folders, and starts servers for each. An entry with a
/// `cwd` starts elsewhere, so it counts where it is the only one of its name.
fn serves_folder(wrap: &RunningWrap, report: &Report<'_>) -> bool {
    report.client == HookClient::ClaudeCode
        || wrap.folder == report.folder
        || HookedServer::of_call(report).is_ok_and(|(server, _)| server.has_only_entry(&wrap.id))
}

fn lists(wrap: &RunningWrap, client: HookClient, tool: &str) -> bool {
    let pins = PinStore::by_fingerprint(&wrap.state, &wrap.command, "");
    let Ok(Ok((document, _))) = block_on(pins.read("")) else {
        return false;
    };
    let mut names = document
        .tools()
        .flatten()
        .filter_map(|json| Object::read(json.as_bytes())?.text("name"));
    names.any(|name| spelled(client, &name) == tool)
}
