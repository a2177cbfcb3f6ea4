//! A `wrap`'s word that it serves a session, for which the hook steps back.
//!
//! A `wrap` claims a session when it gets a call of it, or at its start if the client's process
//! has only one set of servers. A missing claim costs no safety and counts nothing twice: the hook judges the
//! call, and its receipt brings the claim back.
//!
//! The hook steps back only for the claim of a living `wrap` of the same client process, and only
//! while the server's entry still leads to `wrap`. If a call for which it has stepped back reaches
//! no `wrap`, the hook masks its result and ends the claim.

use super::{names::spelled, receipts::CallFile, report::Report, server::HookedServer};
use crate::protect::running::{self, Processes};
use daemon_base::{hash::fingerprint, state_file::make_private};
use daemon_config::client_files::{hooks::HookClient, origin};
use daemon_core::front::wrap::hook::ReceiptSource;
use std::{
    fs,
    path::{Path, PathBuf},
    process,
    time::SystemTime,
};

/// The one set of servers of a client's process, which all its sessions and subagents use.
const WHOLE_PROCESS: &str = "process";

/// What a claim is to. Where a process has many sessions, a subagent may have servers of its own.
pub(super) fn session_key(client: HookClient, session: &str, subagent: Option<&str>) -> String {
    if client.habits().shares_process {
        fingerprint(&format!("{session:?} {subagent:?}"))
    } else {
        WHOLE_PROCESS.to_owned()
    }
}

/// The receipts for this process, a `wrap` whose client knows its server by one of these names.
pub(in crate::protect) fn receipts_for(client: HookClient, names: Vec<String>) -> ReceiptSource {
    if !client.habits().shares_process {
        claim(WHOLE_PROCESS);
    }
    Box::new(move |call| {
        let take = |name: &String| CallFile::of_message(client, name, call)?.take();
        let note = names.iter().find_map(take)?;
        if let Some(session) = &note.session {
            claim(session);
        }
        note.receipt_for(call.arguments.unwrap_or(b"{}"))
    })
}

fn claim(session: &str) -> Option<()> {
    let folder = running::claims_of(process::id())?;
    make_private(&folder).ok()?;
    fs::write(folder.join(fingerprint(session)), "").ok()
}

/// The claims of living wraps to a call's session and server, with the ids of their processes.
fn claims(report: &Report<'_>, server: &HookedServer, tool: &str) -> Vec<(u32, PathBuf)> {
    // A name with a further separator may be that of a plugin's server, such as `crm__beta`.
    let is_entry = match &report.server {
        Some(named) => named.is_entry(),
        None => !server.is_renamed && !tool.contains("__"),
    };
    if !is_entry {
        return Vec::new();
    }
    let client = report.client;
    let is_server = |name: &String| spelled(client, name) == spelled(client, &server.name);
    let wraps = running::all().into_iter();
    wraps
        .filter_map(|(id, wrap)| {
            wrap.filter(|wrap| wrap.client == client.app() && wrap.names.iter().any(is_server))?;
            let file = running::claims_of(id)?.join(fingerprint(&report.session));
            file.exists().then_some((id, file))
        })
        .collect()
}

/// Whether a `wrap` will judge this call. `tool` is spelled as the client does.
pub(super) fn is_claimed(report: &Report<'_>, server: &HookedServer, tool: &str) -> bool {
    let mut claims = claims(report, server, tool);
    if report.client.habits().shares_process && !claims.is_empty() {
        // Such a client keeps a replaced `wrap` until its turn ends, and the entry may be back by then.
        let mut files = report.project_files();
        files.extend(origin::user_files(report.client.app()));
        let last_write = files.iter().filter_map(|file| written(file)).max();
        claims.retain(|(_, file)| written(file) >= last_write);
    }
    let Some(mut processes) = claims.first().and_then(|_| Processes::new()) else {
        return false;
    };
    // Another process of the client can resume the session with other servers.
    let client = processes.client_of(process::id());
    client.is_some()
        && claims
            .iter()
            .any(|(id, _)| processes.client_of(*id) == client)
}

fn written(file: &Path) -> Option<SystemTime> {
    file.metadata().ok()?.modified().ok()
}

/// Ends the claims to a call's session and server, until another call has reached the `wrap`.
pub(super) fn withdraw(report: &Report<'_>, server: &HookedServer, tool: &str) {
    for (_, file) in claims(report, server, tool) {
        let _ = fs::remove_file(file);
    }
}
