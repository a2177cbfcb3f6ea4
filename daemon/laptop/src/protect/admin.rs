//! Answers the dashboard's calls from the directories of a user's wraps.
//!
//! A protected entry stands for both a server and its policy. A wrap that its user has written has
//! only its trail and its approvals here.

mod approvals;
mod policies;
mod servers;
mod trail;

use super::{Guarded, WrapChecks, coverage, server::ProtectedServer, wraps::all_states};
use daemon_api::{
    error::AdminError,
    local::{
        ExceptionScope, GuardedClient, LocalAdmin, LocalRules, Unprotected, UnprotectedServer,
    },
};
use http::StatusCode;
use proto::{
    admin::{
        AdminCall,
        approvals::{AnswerApproval, GetApproval, GetApprovals},
        control::{List, Put, Resources, Search, Show},
        editor::{DraftPolicy, GetPolicies, GetPolicy, TryCall},
        pins::{AcceptChanges, GetChanges, SettleTool},
        policies::ComparePolicy,
        servers::{GetHealth, GetTools},
        trail::{GetAudit, GetUsage},
    },
    policy::{
        Baseline,
        outlook::{RuleChange, ServerOutlook},
    },
};
use proto_ledger::control::Kind;
use serde_json::Value;
use std::{
    fs,
    path::{Path, PathBuf},
};

/// It keeps nothing, so each call sees the files as they are.
pub struct WrapAdmin(pub WrapChecks);

impl WrapAdmin {
    pub fn has_wraps() -> bool {
        !directories().is_empty()
    }
}

/// The protected servers, as the dashboard lists them.
pub(super) fn listed_servers() -> anyhow::Result<Resources> {
    servers::list(&Wraps::find()?, Kind::Server)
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

fn directories() -> Vec<PathBuf> {
    let found = all_states().into_iter().flat_map(fs::read_dir).flatten();
    let mut directories = Vec::from_iter(found.flatten().map(|entry| entry.path()));
    directories.retain(|path| path.is_dir());
    directories.sort();
    directories
}

fn with_wraps<T>(work: impl FnOnce(&Wraps) -> anyhow::Result<T>) -> Result<T, AdminError> {
    Wraps::find()
        .and_then(|wraps| work(&wraps))
        .map_err(with_status)
}

impl Wraps {
    fn find() -> anyhow::Result<Self> {
        let titled = ProtectedServer::titled()?.into_iter();
        Ok(Self {
            directories: directories(),
            entries: titled
                .map(|(title, server)| Entry { title, server })
                .collect(),
        })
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
                    let $wraps = Wraps::find()?;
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
    GetTools as request => daemon_api::tools::page_of_tools(&wraps.entry(&request.server)?.server.tools()?, &request);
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
        self.except(approval, ExceptionScope::Tool)
    }

    fn baseline(&self, server: &str) -> Option<Baseline> {
        with_wraps(|wraps| wraps.entry(server)?.server.present_baseline()).ok()
    }

    fn rules(&self) -> Option<&dyn LocalRules> {
        Some(self)
    }
}

impl LocalRules for WrapAdmin {
    fn except(&self, approval: &str, scope: ExceptionScope) -> Result<(), AdminError> {
        with_wraps(|wraps| approvals::except(wraps, approval, scope))
    }

    fn frees_any_code(&self, approval: &str) -> Result<bool, AdminError> {
        with_wraps(|wraps| approvals::frees_any_code(wraps, approval))
    }

    fn outlook(&self, server: &str, target_key: Option<&str>) -> Result<ServerOutlook, AdminError> {
        with_wraps(|wraps| wraps.entry(server)?.outlook(target_key))
    }

    fn change_rules(
        &self,
        server: &str,
        target_id: Option<&str>,
        change: &RuleChange,
        any_code_confirmed: bool,
    ) -> Result<(), AdminError> {
        with_wraps(|wraps| {
            let server = &wraps.entry(server)?.server;
            let rules = target_id.map_or_else(|| server.restrictions(), |id| server.rules_of(id));
            rules?.change(change, any_code_confirmed)
        })
    }

    fn unprotected(&self) -> Result<Unprotected, AdminError> {
        let coverage = coverage(self.0).map_err(with_status)?;
        let clients = coverage.clients.into_iter().map(|own| GuardedClient {
            client: own.client,
            is_whole: own.guarded == Guarded::All,
            extent: own.extent(),
            project: own.project.map(|path| path.display().to_string()),
            why: own.why,
            notes: own.notes,
        });
        let servers = coverage
            .unprotected
            .into_iter()
            .map(|row| UnprotectedServer {
                name: row.title(),
                client: row.client,
                project: row.project.map(|path| path.display().to_string()),
                why: row.why.unwrap_or_default(),
            });
        Ok(Unprotected {
            servers: servers.collect(),
            unseen: coverage.unseen,
            clients: clients.collect(),
            outdated: coverage.outdated,
        })
    }
}
