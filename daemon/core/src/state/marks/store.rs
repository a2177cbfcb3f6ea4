//! Where marks are kept: in the cluster, or in one file for all `wrap`s of a user.

use super::durations;
use crate::state::storage::{Operation, Storage, StorageError};
use cluster::handle::{Error, Handle};
use daemon_base::{clock, state_file::StateFile};
use proto::admin::marks::{MarkList, MarkOfCaller};
use proto_ledger::{
    marks::{CLEAR_WAIT_MS, Change, MarkedCaller, Marks, Page, Query, TableHead},
    time::rfc3339,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, io, path::Path, time::Duration};

const VERSION: u32 = 1;
/// About the most marks in one list.
const LISTED_MAX: usize = 2_000;

/// Errors are the end of a sentence.
#[derive(Clone, Debug)]
pub struct MarkStore(pub(super) Storage);

#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    head: TableHead,
    callers: Vec<MarkedCaller>,
}

impl MarkStore {
    pub fn in_cluster(handle: Handle) -> Self {
        Self(Storage::Cluster(handle))
    }

    pub fn in_directory(directory: &Path) -> Self {
        Self(Storage::Directory(directory.to_owned()))
    }

    pub async fn read(&self, query: Query) -> Result<Page, String> {
        self.0.run(query).await.map_err(explain)
    }

    pub(super) async fn change(&self, change: Change) -> Result<(), String> {
        let changed = self.0.run(change).await.map_err(explain)?;
        changed.map_err(|refusal| refusal.to_string())
    }

    /// Clears the marks of a caller, or of all. It returns once no node can take one of them for fresh. Marks that are set meanwhile
    /// stay.
    async fn clear(&self, caller: Option<String>) -> Result<(), String> {
        let write = self
            .read(Query::Of(caller.clone().unwrap_or_default()))
            .await?
            .head
            .write;
        tokio::time::sleep(Duration::from_millis(CLEAR_WAIT_MS)).await;
        self.change(Change::Clear { caller, write }).await
    }

    /// Clears the marks of a grant, if it has any.
    pub async fn clear_grant(&self, id: &str) -> Result<(), String> {
        let page = self.read(Query::Of(id.to_owned())).await?;
        if page.callers.iter().any(|caller| !caller.marks.is_empty()) {
            self.clear(Some(id.to_owned())).await?;
        }
        Ok(())
    }

    /// Clears the marks of the callers with this name, or of all, and returns those that they have afterwards. `None`: no caller of
    /// this name has any. `last_ms` is for how long after a restore everybody counts as marked.
    pub async fn clear_named(
        &self,
        name: Option<&str>,
        last_ms: u64,
    ) -> Result<Option<MarkList>, String> {
        self.clear_among(name.map(|name| [name].into()).as_ref(), last_ms)
            .await
    }

    /// Like [`Self::clear_named`], for the callers with any of these names.
    pub async fn clear_among(
        &self,
        names: Option<&BTreeSet<&str>>,
        last_ms: u64,
    ) -> Result<Option<MarkList>, String> {
        let mut callers = vec![None];
        if names.is_some() {
            callers = self
                .list_among(names, last_ms)
                .await?
                .marks
                .into_iter()
                .map(|mark| Some(mark.caller))
                .collect();
            callers.dedup();
        }
        if callers.is_empty() {
            return Ok(None);
        }
        futures_util::future::try_join_all(callers.into_iter().map(|caller| self.clear(caller)))
            .await?;
        self.list_among(names, last_ms).await.map(Some)
    }

    /// The marks of the callers with this id or subject, or of all.
    pub async fn list(&self, name: Option<&str>, last_ms: u64) -> Result<MarkList, String> {
        self.list_among(name.map(|name| [name].into()).as_ref(), last_ms)
            .await
    }

    /// Like [`Self::list`], for the callers with any of these names.
    pub async fn list_among(
        &self,
        names: Option<&BTreeSet<&str>>,
        last_ms: u64,
    ) -> Result<MarkList, String> {
        let (mut list, mut after) = (MarkList::default(), String::new());
        while !list.complete && list.marks.len() < LISTED_MAX {
            let page = self.read(Query::After(after)).await?;
            list.complete = !page.has_more;
            list.everybody_until = page
                .head
                .restored_ms
                .filter(|_| page.is_after_restore(last_ms))
                .map(|at_ms| rfc3339(at_ms + last_ms));
            after = page
                .callers
                .last()
                .map(|last| last.caller.clone())
                .unwrap_or_default();
            for MarkedCaller { caller, marks } in page.callers {
                let named = marks.into_iter().filter(|mark| {
                    names.is_none_or(|names| {
                        names.contains(&*caller) || names.contains(&*mark.call.who)
                    })
                });
                list.marks.extend(named.map(|mark| MarkOfCaller {
                    caller: caller.clone(),
                    who: mark.call.who,
                    mark: mark.name,
                    server: mark.call.server,
                    target: mark.call.target,
                    request: mark.call.request,
                    since: rfc3339(mark.since_ms),
                    until: rfc3339(mark.until_ms),
                }));
            }
        }
        Ok(list)
    }
}

fn explain(error: StorageError) -> String {
    match error {
        StorageError::Cluster(Error::Forbidden) => {
            "a lease client clears none: run the command on a voter".to_owned()
        }
        other => other.to_string(),
    }
}

fn file(directory: &Path) -> StateFile {
    StateFile {
        path: directory.join("marks.json"),
        version_max: VERSION,
        bytes_max: 1 << 20,
        without_it: "to clear all marks",
    }
}

fn load(directory: &Path) -> io::Result<Marks> {
    let Some(mut stored) = file(directory).read::<Stored>()? else {
        return Ok(Marks::default());
    };
    durations::lengthen(&mut stored.callers, directory)?;
    Ok(Marks::from_parts(stored.head, stored.callers))
}

impl Operation for Query {
    type Output = Page;

    async fn in_cluster(self, handle: &Handle) -> Result<Page, StorageError> {
        Ok(handle.marks(self).await?)
    }

    fn in_directory(self, directory: &Path) -> io::Result<Page> {
        Ok(load(directory)?.read(&self, clock::now().unix_ms))
    }
}

impl Operation for Change {
    type Output = Result<(), proto_ledger::marks::Refusal>;

    async fn in_cluster(self, handle: &Handle) -> Result<Self::Output, StorageError> {
        Ok(handle.change_marks(self).await?)
    }

    fn in_directory(self, directory: &Path) -> io::Result<Self::Output> {
        let file = file(directory);
        // Every `wrap` reports its calls, also where none has ever set a mark.
        if !matches!(self, Change::Set { .. }) && !file.path.exists() {
            return Ok(Ok(()));
        }
        let _lock = file.lock()?;
        let mut marks = load(directory)?;
        let before = marks.hash();
        let changed = marks.apply(&self, clock::now().unix_ms);
        if marks.hash() != before {
            let callers = marks.entries().cloned().collect();
            file.write(&Stored {
                version: VERSION,
                head: marks.head(),
                callers,
            })?;
        }
        Ok(changed)
    }
}
