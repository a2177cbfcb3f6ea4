//! Changes of the cluster's control plane: checked against what this node knows, proposed on that condition,
//! acknowledged when committed.

use super::{Objection, ReloadState, ViewRequest, exceptions, imported, plan};
use cluster::{
    handle::{Error, Handle, OperateResult},
    wire::Operate,
};
use daemon_api::policies::shadow::{self, EndsEnforcement};
use daemon_base::{clock, view::ActiveView};
use daemon_config::documents::{self, StoredGrant, grant::UnfitGrant};
use proto::admin::control::Written;
use proto_ledger::control::{BODY_BYTES_MAX, Change, Control, Kind, Refusal, Resource};
use serde_json::Value;
use std::{cell::RefCell, sync::Arc, time::Duration};
use tokio::{
    sync::{mpsc, oneshot},
    task::spawn_blocking,
    time::{sleep, timeout},
};

/// How long a change waits to be checked.
const CHECK_WAIT: Duration = Duration::from_secs(15);
/// How long a change waits for this node to know the newest version.
const CATCH_UP_WAIT: Duration = Duration::from_secs(3);
/// How long an acknowledgement waits until the change is active here.
const ACTIVE_WAIT: Duration = Duration::from_secs(5);
/// Most that a change takes in the log beside its texts, bytes.
const CHANGE_BYTES: usize = 24;
/// How often an unconditional change is tried when others change the same resource.
const TRIES: usize = 4;

pub struct Writer<'a> {
    pub cluster: &'a Handle,
    pub manager: &'a mpsc::Sender<ViewRequest>,
    pub views: &'a ActiveView,
    pub reloads: &'a ReloadState,
    /// The operator, as it is replicated.
    pub by: String,
    /// The operator has said that a policy in shadow mode may replace an enforced one.
    pub allows_shadow: bool,
}

/// Why nothing was written, or may have been.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    #[error(transparent)]
    Objection(#[from] Objection),
    #[error(transparent)]
    Cluster(#[from] Error),
    #[error(transparent)]
    Shadow(#[from] EndsEnforcement),
    #[error("its version is {version} and not {expected}: see what changed and try again")]
    Changed {
        /// Now; 0: there is none.
        version: u64,
        /// As requested.
        expected: u64,
    },
    #[error("none of this name is stored")]
    Unknown,
    /// The resource's present state does not allow the change.
    #[error("{0}")]
    Unfit(String),
}

impl From<UnfitGrant> for WriteError {
    fn from(why: UnfitGrant) -> Self {
        Self::Unfit(why.to_string())
    }
}

/// A document; `None` deletes it.
type Body = Option<Arc<[u8]>>;

/// Whether [`Writer::commit_all`] can make these changes: they fit into one entry of the log.
pub(crate) fn can_commit_all(changes: &[Change]) -> bool {
    let bytes = |change: &Change| {
        CHANGE_BYTES
            + change.name.len()
            + change.by.len()
            + change.body.as_ref().map_or(0, |body| body.len())
    };
    changes.iter().map(bytes).sum::<usize>() <= BODY_BYTES_MAX
}

impl Writer<'_> {
    /// Puts a document. `if_version`: only if that is the resource's version; 0: only if there is none.
    pub async fn put(
        &self,
        kind: Kind,
        name: &str,
        body: Arc<[u8]>,
        if_version: Option<u64>,
    ) -> Result<Written, WriteError> {
        if body.len() > BODY_BYTES_MAX {
            return Err(Error::Control(Refusal::TooLarge).into());
        }
        let body = Some(body);
        self.write(kind, name, if_version, true, |_| Ok(body.clone()))
            .await
    }

    /// Deletes a document. Nothing needs a grant, so deleting one is not checked first.
    pub async fn delete(
        &self,
        kind: Kind,
        name: &str,
        if_version: Option<u64>,
    ) -> Result<Written, WriteError> {
        self.must_exist(kind, name).await?;
        let grant = self.control().get(kind, name).and_then(StoredGrant::of);
        let is_copy = grant
            .as_ref()
            .and_then(StoredGrant::replaced_token)
            .is_some();
        let is_restriction = grant.is_some_and(|grant| grant.is_restriction());
        let checked = kind != Kind::Grant;
        let view = self.views.load().filter(|_| kind == Kind::Grant);
        let deleting = self.write(kind, name, if_version, checked, |_| Ok(None));
        let mut written = deleting.await?;
        written
            .remarks
            .extend(is_restriction.then(|| plan::lifted(name)));
        if let Some(view) = view {
            written
                .remarks
                .extend(exceptions::orphaned_by(&view, name, clock::now().unix_ms));
        }
        written.remarks.extend(is_copy.then(|| {
            format!(
                "warning: the present nodes go on refusing the first token of `{name}`. A node with \
                 a new data directory would accept it from an old file"
            )
        }));
        Ok(written)
    }

    /// Puts or deletes a policy. Also returns the version that it has replaced.
    pub async fn change_policy(
        &self,
        name: &str,
        body: Body,
        if_version: Option<u64>,
    ) -> Result<(Written, Option<Resource>), WriteError> {
        match &body {
            Some(body) if body.len() > BODY_BYTES_MAX => {
                return Err(Error::Control(Refusal::TooLarge).into());
            }
            Some(_) => self.know(if_version.unwrap_or(0)).await,
            None => self.must_exist(Kind::Policy, name).await?,
        }
        let replaced = RefCell::new(None);
        let change = |known: Option<&Resource>| {
            replaced.replace(known.cloned());
            Ok(body.clone())
        };
        let written = self
            .write(Kind::Policy, name, if_version, true, change)
            .await?;
        Ok((written, replaced.take()))
    }

    /// Changes a grant that exists; `checked`: whether the result must be one that can be activated.
    pub async fn edit_grant(
        &self,
        name: &str,
        checked: bool,
        edit: impl Fn(&mut StoredGrant) -> Result<(), WriteError>,
    ) -> Result<Written, WriteError> {
        let copy = self
            .reloads
            .files()
            .and_then(|files| imported::copy(&files, name))
            // The entry of a grant that has moved and was deleted is not in the view.
            .filter(|_| {
                let view = self.views.load();
                view.is_some_and(|view| view.grants.named(name).next().is_some())
            });
        if copy.is_none() {
            self.must_exist(Kind::Grant, name).await?;
        }
        self.write(Kind::Grant, name, None, checked, |known| {
            let mut grant = match known.and_then(|resource| resource.body.as_deref()) {
                Some(body) => StoredGrant::read(body).map_err(|why| {
                    WriteError::Unfit(format!(
                        "its document cannot be read ({why}): put another, or delete it"
                    ))
                })?,
                None => copy.clone().ok_or(WriteError::Unknown)?,
            };
            edit(&mut grant)?;
            Ok(Some(grant.to_bytes().into()))
        })
        .await
    }

    /// Gives a new document the usual spelling, and a grant the keys that the gateway writes. One
    /// that cannot be read stays as it is, for the check to reject.
    pub(crate) fn complete(&self, change: &mut Change) {
        let Some(body) = &change.body else {
            return;
        };
        let complete = match StoredGrant::put_by(change) {
            Some(grant) => Some(self.completed(&change.name, grant).to_json()),
            None => documents::respelled(change.kind, body),
        };
        // Messages have positions in the document, so it keeps its layout if it can.
        if let Some(complete) = complete
            && !serde_json::from_slice::<Value>(body).is_ok_and(|sent| sent == complete)
        {
            change.body = Some(complete.to_string().into_bytes().into());
        }
    }

    /// With these keys an imported grant needs no entry in a file, and one with a deleted grant's
    /// id has counters of its own.
    fn completed(&self, id: &str, mut grant: StoredGrant) -> StoredGrant {
        let control = self.control();
        let present = control.get(Kind::Grant, id);
        grant.inherit(&present.and_then(StoredGrant::of).unwrap_or_default());
        if let Some(token) = grant.replaced_token() {
            let has_entry = (self.reloads.files())
                .is_some_and(|files| imported::original(&files.view, id, token).is_some());
            // A revocation needs no entry anyway.
            grant.fields.moved = !grant.fields.revoked && (grant.fields.moved || has_entry);
        } else if present.is_none()
            && !grant.is_for_people()
            && (control.knows(Kind::Grant, id) || self.views.had_grant(id))
        {
            grant.set_generation(control.version());
        }
        grant
    }

    async fn write(
        &self,
        kind: Kind,
        name: &str,
        if_version: Option<u64>,
        checked: bool,
        body: impl Fn(Option<&Resource>) -> Result<Body, WriteError>,
    ) -> Result<Written, WriteError> {
        for _ in 0..TRIES {
            let control = self.control();
            let known = control.get(kind, name);
            let version = known.map_or(0, |resource| resource.version);
            let mut change = Change {
                kind,
                name: name.to_owned(),
                body: body(known)?,
                expect: Some(if_version.unwrap_or(version)),
                by: self.by.clone(),
            };
            self.complete(&mut change);
            let remarks = match checked {
                true => self.check(vec![change.clone()]).await?,
                false => Vec::new(),
            };
            let changed = match self.cluster.operate(Operate::Control(change)).await {
                Ok(OperateResult::Version(version)) => {
                    return Ok(self.wait(version, remarks).await);
                }
                Ok(_) => return Err(Error::Unreachable.into()),
                Err(Error::Control(Refusal::Changed { version })) => version,
                Err(Error::Control(Refusal::Unknown)) => return Err(WriteError::Unknown),
                Err(error) => return Err(error.into()),
            };
            self.know(changed).await;
            if let Some(expected) = if_version {
                return Err(WriteError::Changed {
                    version: changed,
                    expected,
                });
            }
        }
        Err(WriteError::Unfit(
            "others keep changing it: nothing was done, try again".into(),
        ))
    }

    fn control(&self) -> Arc<Control> {
        self.cluster.control().borrow().clone()
    }

    /// The control plane with every change that was acknowledged before this call.
    pub async fn newest(&self) -> Result<Arc<Control>, WriteError> {
        let asked_ns = clock::now().boot_ns;
        self.cluster.request_confirmation().await;
        let mut freshness = self.cluster.freshness();
        let confirmed = freshness.wait_for(|fresh| fresh.asked_ns > asked_ns);
        match timeout(CATCH_UP_WAIT, confirmed).await {
            Ok(Ok(_)) => Ok(self.control()),
            _ => Err(Error::Unreachable.into()),
        }
    }

    /// Makes a change that was checked, and returns the new version. It does not wait until that is active.
    pub async fn commit(&self, change: Change) -> Result<u64, WriteError> {
        match self.cluster.operate(Operate::Control(change)).await? {
            OperateResult::Version(version) => Ok(version),
            _ => Err(Error::Unreachable.into()),
        }
    }

    /// Makes all of these changes or none, and returns the version after the last.
    pub async fn commit_all(&self, changes: Vec<Change>) -> Result<u64, WriteError> {
        match self.cluster.operate(Operate::ControlAll(changes)).await? {
            OperateResult::Version(version) => Ok(version),
            _ => Err(Error::Unreachable.into()),
        }
    }

    /// Checks whether these changes together make a view that can be activated here. Returns remarks.
    pub async fn check(&self, changes: Vec<Change>) -> Result<Vec<String>, WriteError> {
        if changes.iter().any(exceptions::is_stored_by) {
            let status = self.cluster.status().await?;
            let members = status.members.iter();
            let members = members.map(|member| (member.name.as_str(), member.rules_max));
            if let Some(why) = exceptions::objection(status.rules_version, members) {
                return Err(WriteError::Unfit(why));
            }
        }
        if !self.allows_shadow {
            self.keep_enforcement(&changes).await?;
        }
        let (reply, replied) = oneshot::channel();
        let checked = async {
            let request = ViewRequest::Check { changes, reply };
            self.manager.send(request).await.ok()?;
            replied.await.ok()
        };
        match timeout(CHECK_WAIT, checked).await {
            Ok(Some(checked)) => Ok(checked?),
            Ok(None) => Err(Objection::Stopping.into()),
            Err(_) => Err(WriteError::Unfit(
                "this node is too busy to check it: nothing was done, try again".into(),
            )),
        }
    }

    /// Fails if a change puts an enforced policy that grants use into shadow mode.
    async fn keep_enforcement(&self, changes: &[Change]) -> Result<(), WriteError> {
        let control = self.control();
        for change in changes.iter().filter(|change| change.kind == Kind::Policy) {
            let stored = control.get(Kind::Policy, &change.name);
            let old = stored.and_then(|stored| stored.body.clone());
            let Some((old, new)) = old.zip(change.body.clone()) else {
                continue;
            };
            let compared = spawn_blocking(move || shadow::replaces_enforced(&old, &new));
            if !compared.await.map_err(|_| Objection::Stopping)? {
                continue;
            }
            // Another node may just have stored a grant that has the policy.
            let newest = self.newest().await?;
            let is_current = self.wait(newest.version(), Vec::new()).await.active;
            let view = self.views.load().filter(|_| is_current);
            if view.is_none_or(|view| shadow::is_used(&view, &newest, &change.name)) {
                return Err(EndsEnforcement(change.name.clone()).into());
            }
        }
        Ok(())
    }

    /// A resource that this node does not know may exist all the same, until the newest version is known.
    pub(crate) async fn must_exist(&self, kind: Kind, name: &str) -> Result<(), WriteError> {
        let asked_ns = clock::now().boot_ns;
        let until = clock::instant() + CATCH_UP_WAIT;
        while self.control().get(kind, name).is_none() {
            let fresh = *self.cluster.freshness().borrow();
            let newest = fresh.asked_ns > asked_ns && self.control().version() >= fresh.version;
            if newest && self.control().get(kind, name).is_none() {
                return Err(self.missing(kind, name).await);
            }
            if clock::instant() >= until {
                return Err(Error::Unreachable.into());
            }
            sleep(Duration::from_millis(25)).await;
        }
        Ok(())
    }

    /// Why a resource is not in the cluster: one that is in the files is changed there.
    async fn missing(&self, kind: Kind, name: &str) -> WriteError {
        let change = Change {
            kind,
            name: name.to_owned(),
            body: None,
            expect: None,
            by: self.by.clone(),
        };
        match self.check(vec![change]).await {
            Err(WriteError::Objection(Objection::Taken(why))) => Objection::Taken(why).into(),
            _ => WriteError::Unknown,
        }
    }

    /// Waits until this node knows a version.
    async fn know(&self, version: u64) {
        let mut control = self.cluster.control();
        let known = control.wait_for(|control| control.version() >= version);
        let _ = timeout(CATCH_UP_WAIT, known).await;
    }

    /// Waits a while until a version is active here.
    pub async fn wait(&self, version: u64, remarks: Vec<String>) -> Written {
        let mut views = self.views.subscribe();
        let has = || (self.views.load()).is_some_and(|view| view.control >= version);
        let active = timeout(ACTIVE_WAIT, views.wait_for(|_| has())).await;
        let active = matches!(active, Ok(Ok(_)));
        Written {
            version,
            active,
            in_force: active,
            remarks,
            compared: None,
            nodes: None,
        }
    }
}
