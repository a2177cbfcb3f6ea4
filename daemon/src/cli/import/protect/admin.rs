//! Answers the dashboard's calls from the directories of a user's wraps.
//!
//! A protected entry stands for both a server and its policy. A wrap that its user has written has
//! only its trail and its approvals here.

mod approvals;
mod policies;
mod servers;
mod trail;

use super::server::ProtectedServer;
use crate::{
    admin::{AdminError, LocalAdmin},
    cli::{import::names, wrap::all_states},
};
use http::StatusCode;
use proto::admin::{
    AdminCall,
    approvals::{AnswerApproval, GetApproval, GetApprovals},
    control::{List, Put, Search, Show},
    editor::{DraftPolicy, GetPolicies, GetPolicy, TryCall},
    pins::{AcceptChanges, GetChanges, SettleTool},
    policies::ComparePolicy,
    servers::{GetHealth, GetTools},
    trail::{GetAudit, GetUsage},
};
use proto::policy::Baseline;
use serde_json::Value;
use std::{
    fs,
    path::{Path, PathBuf},
};

/// It keeps nothing, so each call sees the files as they are.
pub(in crate::cli) struct WrapAdmin;

impl WrapAdmin {
    pub(in crate::cli) fn has_wraps() -> bool {
        !Wraps::find().directories.is_empty()
    }
}

struct Wraps {
    directories: Vec<PathBuf>,
    /// By their titles.
    entries: Vec<Entry>,
}

struct Entry {
    /// Its name, with that of its project if another server has the same.
    title: String,
    server: ProtectedServer,
}

/// An error with a status of its own. Any other is the fault of a file.
#[derive(Debug, thiserror::Error)]
#[error("{1}")]
struct Refusal(StatusCode, String);

fn refusal((status, why): AdminError) -> anyhow::Error {
    Refusal(status, why).into()
}

fn with_status(error: anyhow::Error) -> AdminError {
    let own = error.downcast_ref().map(|Refusal(status, _)| *status);
    (own.unwrap_or(StatusCode::CONFLICT), format!("{error:#}"))
}

impl Wraps {
    fn find() -> Self {
        let found = all_states().into_iter().flat_map(fs::read_dir).flatten();
        let mut directories = Vec::from_iter(found.flatten().map(|entry| entry.path()));
        directories.retain(|path| path.is_dir());
        directories.sort();
        let servers = ProtectedServer::all();
        let mut entries = Vec::<Entry>::new();
        for server in &servers {
            let title = if servers.iter().filter(|own| own.name == server.name).count() == 1 {
                server.name.clone()
            } else if server.first_target.is_none() {
                server.label.clone()
            } else {
                names::unused(&server.qualified_name(), |title| {
                    servers.iter().any(|own| own.label == title)
                        || entries.iter().any(|own| own.title == title)
                })
            };
            let server = server.clone();
            entries.push(Entry { title, server });
        }
        entries.sort_by(|one, other| one.title.cmp(&other.title));
        Self {
            directories,
            entries,
        }
    }

    fn entry(&self, title: &str) -> anyhow::Result<&Entry> {
        let all = || self.entries.iter();
        let found = all().find(|entry| entry.title == title);
        let found = found.or_else(|| all().find(|entry| entry.server.label == title));
        found.ok_or_else(|| {
            let why = format!("`tollgate protect` has wrapped no server `{title}`");
            refusal((StatusCode::NOT_FOUND, why))
        })
    }

    fn entry_in(&self, directory: &Path) -> Option<&Entry> {
        self.entries
            .iter()
            .find(|entry| entry.server.state() == directory)
    }
}

/// Makes `PATHS` and `answer` from one list of the calls.
macro_rules! calls {
    ($wraps:ident, $document:ident; $($request:ty as $name:pat => $reply:expr;)+) => {
        const PATHS: &[&str] = &[$(<$request>::PATH),+];

        fn answer(path: &str, request: Value, $document: &[u8]) -> anyhow::Result<Value> {
            match path {
                $(<$request>::PATH => {
                    let $wraps = Wraps::find();
                    let $name = serde_json::from_value::<$request>(request)?;
                    let reply: <$request as AdminCall>::Reply = $reply;
                    Ok(serde_json::to_value(reply)?)
                })+
                _ => Err(refusal((StatusCode::NOT_FOUND, "Only a gateway has this.".to_owned()))),
            }
        }
    };
}

calls! { wraps, document;
    GetAudit as request => trail::find(&wraps, request)?;
    GetUsage as request => trail::usage(&wraps, request)?;

    GetApprovals as request => approvals::list(&wraps, request)?;
    GetApproval as request => approvals::get(&wraps, &request.id)?;
    AnswerApproval as request => approvals::answer(&wraps, &request)?;

    List as request => servers::list(&wraps, request.kind)?;
    Search as request => servers::search(&wraps, &request)?;
    Show as request => servers::show(&wraps, &request)?;
    GetHealth as request => servers::health(&wraps, &request)?;
    GetTools as request => crate::admin::page_of_tools(&wraps.entry(&request.server)?.tools()?, &request);
    GetChanges as request => wraps.entry(&request.server)?.changes()?;
    AcceptChanges as request => wraps.entry(&request.server)?.accept(document)?;
    SettleTool as request => wraps.entry(&request.server)?.settle(&request)?;

    GetPolicies as _ => policies::list(&wraps);
    GetPolicy as request => wraps.entry(&request.name)?.policy()?;
    DraftPolicy as request => wraps.entry(&request.server)?.draft()?;
    TryCall as request => policies::try_call(&wraps, &request, document)?;
    ComparePolicy as request => wraps.entry(&request.name)?.compare(document)?;
    Put as request => policies::save(&wraps, &request, document)?;
}

impl LocalAdmin for WrapAdmin {
    fn offers(&self, path: &str) -> bool {
        PATHS.contains(&path)
    }

    fn call(&self, path: &str, request: Value, document: &[u8]) -> Result<Value, AdminError> {
        answer(path, request, document).map_err(with_status)
    }

    fn always_allow(&self, approval: &str) -> Result<(), AdminError> {
        approvals::always_allow(&Wraps::find(), approval).map_err(with_status)
    }

    fn baseline(&self, server: &str) -> Option<Baseline> {
        Wraps::find()
            .entry(server)
            .ok()?
            .server
            .present_baseline()
            .ok()
    }
}
