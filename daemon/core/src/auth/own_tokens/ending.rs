//! Lists sign-ins and sessions of the dashboard, and ends them.
//!
//! An [`End`] is stored first, which makes every node refuse the access tokens and cookies. Then
//! the records are deleted, which ends the refresh tokens for good.

use super::{
    OwnTokens, assertions,
    shared_token::shares_token,
    sign_ins::{Name, SignInRecord, unanswered},
};
use crate::auth::identity::Listed;
use cluster::{handle::OperateResult, wire::Operate};
use daemon_base::view::{DASHBOARD_SESSION_S, End, SignInTag, View};
use futures_util::future::join_all;
use proto_ledger::control::{Change, Kind};

const HOUR_MS: u64 = 3_600_000;
/// How long an end is kept. That of a client's sign-in outlives an access token by a sweep, and
/// that of all sign-ins also covers the provider's own tokens, whose life only the provider decides.
const OF_CLIENT_MS: u64 = HOUR_MS + HOUR_MS / 4;
const OF_ASSERTION_MS: u64 = assertions::LIFE_MS + HOUR_MS;
const OF_SESSION_MS: u64 = DASHBOARD_SESSION_S * 1_000 + HOUR_MS;
const OF_ALL_MS: u64 = 400 * 24 * HOUR_MS;
/// Most ends of single sign-ins that one person may have at once.
const ENDS_OF_PERSON_MAX: usize = 256;
/// Most ends in one change of the control plane.
const AT_ONCE: usize = 256;

/// A client's sign-in or a session of the dashboard. Times are milliseconds since 1970.
pub struct LiveSignIn {
    /// The person's key.
    pub person: String,
    pub subject: String,
    pub tag: SignInTag,
    /// The claim `client_id`, and what the client calls itself. `None`: it is a session of the
    /// dashboard.
    pub client: Option<(String, Option<String>)>,
    /// When it was last refreshed or renewed.
    pub used_ms: u64,
    pub until_ms: u64,
}

/// What an end has done.
#[derive(Debug, Default)]
pub struct Ending {
    /// The version of the control plane that has it.
    pub version: u64,
    /// How many refresh tokens the provider has revoked, and for how many it has not confirmed
    /// that.
    pub revoked: usize,
    pub unrevoked: usize,
}

fn end_life_ms(name: Name) -> u64 {
    if name.is_of_assertion() {
        OF_ASSERTION_MS
    } else {
        OF_CLIENT_MS
    }
}

impl OwnTokens {
    /// Those of the person with this key, or of everybody. Errors: a sentence for the operator.
    pub async fn live(&self, view: &View, person: Option<&str>) -> Result<Vec<LiveSignIn>, String> {
        let now_ms = self.now_ms();
        let mut all = Vec::new();
        for (name, record) in self.records(view, person).await? {
            if !name.is_shared() && !record.is_over(name, view, now_ms) {
                let client = record
                    .access
                    .claims
                    .text("client_id")
                    .unwrap_or_default()
                    .to_owned();
                all.push(LiveSignIn {
                    person: name.person(),
                    subject: record
                        .access
                        .claims
                        .text("sub")
                        .unwrap_or_default()
                        .to_owned(),
                    tag: record.tag(name),
                    used_ms: record.rotation.rotated_ms.max(record.tag(name).began_ms),
                    until_ms: record.until_ms(&view.auth),
                    client: Some((client, record.client_name)),
                });
            }
        }
        for listed in self.with_sessions(view, person).await? {
            let person = listed.key();
            let sessions = listed.sessions.into_iter();
            let live = sessions.filter(|session| {
                now_ms < session.until_ms && !view.ends.cover(&person, &session.tag)
            });
            all.extend(live.map(|session| LiveSignIn {
                person: person.clone(),
                subject: listed.subject.clone(),
                tag: session.tag,
                client: None,
                used_ms: session.renewed_ms,
                until_ms: session.until_ms,
            }));
        }
        Ok(all)
    }

    /// Ends one sign-in or session of a person, or all. `by` names whoever does that.
    pub async fn end(
        &self,
        view: &View,
        person: &str,
        sign_in: Option<&str>,
        by: &str,
    ) -> Result<Ending, String> {
        let theirs = async || {
            let mut records = self.records(view, Some(person)).await?;
            records.retain(|(name, _)| sign_in.is_none_or(|id| name.id() == id));
            Ok::<_, String>(records)
        };
        let before = theirs().await?;
        if sign_in.is_some() && view.ends.of(person).len() >= ENDS_OF_PERSON_MAX {
            self.delete(view, &before).await?;
            return Err(format!(
                "{ENDS_OF_PERSON_MAX} sign-ins of this person have been ended lately, so this one's access token works until it expires: end all of them"
            ));
        }
        let kept_ms = match (sign_in, before.first()) {
            (Some(_), None) => OF_SESSION_MS,
            (Some(_), Some((name, _))) => end_life_ms(*name),
            (None, _) => OF_ALL_MS,
        };
        let mut end = self.end_now(view, person, sign_in, kept_ms);
        // A second end of a sign-in whose record is gone must not shorten the first.
        for earlier in view
            .ends
            .of(person)
            .iter()
            .filter(|earlier| earlier.sign_in.as_deref() == sign_in)
        {
            end.until_ms = end.until_ms.max(earlier.until_ms);
        }
        let version = self.store_ends(&[end], by).await?;
        // A refresh may have replaced the provider's token meanwhile.
        let records = theirs().await?;
        self.delete(view, &records).await?;
        // Some providers end all tokens of a person when one is revoked.
        let issuer = view.auth.with_own_tokens().filter(|_| sign_in.is_none());
        let revocations = issuer.into_iter().flat_map(|issuer| {
            let current = records
                .iter()
                .filter(|(name, _)| name.is_shared() || !shares_token(issuer));
            let tokens = current.filter_map(|(_, record)| record.refresh.as_ref());
            tokens.map(|token| self.identities.revoke(issuer, token))
        });
        let confirmed = join_all(revocations).await;
        let revoked = confirmed
            .iter()
            .filter(|is_confirmed| **is_confirmed)
            .count();
        Ok(Ending {
            version,
            revoked,
            unrevoked: confirmed.len() - revoked,
        })
    }

    /// Ends the sign-ins and sessions that had begun by this time and that a revocation of this
    /// view covers, so that lifting it revives none. Returns the subject of each.
    pub async fn end_revoked(&self, view: &View, by_ms: u64) -> Result<Vec<String>, String> {
        let mut revoked = Vec::new();
        for (name, mut record) in self.records(view, None).await? {
            let claims = &mut record.access.claims;
            if claims.is_shortened() || claims.needs_record() {
                self.identities
                    .directory
                    .restore(&view.auth, &name.person(), claims)
                    .await;
            }
            if view.revocation(claims).is_some()
                && !name.is_shared()
                && record.tag(name).began_ms <= by_ms
            {
                revoked.push((name, record));
            }
        }
        let now_ms = self.now_ms();
        let with_token = revoked
            .iter()
            .filter(|(_, record)| now_ms < record.access.expires_ms);
        let mut ends: Vec<_> = with_token
            .map(|(name, _)| {
                self.end_now(view, &name.person(), Some(&name.id()), end_life_ms(*name))
            })
            .collect();
        let subjects = revoked
            .iter()
            .filter_map(|(_, record)| record.access.claims.text("sub"));
        let mut subjects: Vec<_> = subjects.map(str::to_owned).collect();
        for listed in self.with_sessions(view, None).await? {
            let is_revoked = listed
                .signed_in(&view.auth)
                .is_some_and(|identity| view.is_revoked(&identity));
            let person = listed.key();
            for session in listed.sessions.iter().filter(|_| is_revoked) {
                if now_ms < session.until_ms
                    && session.tag.began_ms <= by_ms
                    && !view.ends.cover(&person, &session.tag)
                {
                    ends.push(self.end_now(
                        view,
                        &person,
                        session.tag.id.as_deref(),
                        OF_SESSION_MS,
                    ));
                    subjects.push(listed.subject.clone());
                }
            }
        }
        self.store_ends(&ends, "revocation").await?;
        self.delete(view, &revoked).await?;
        Ok(subjects)
    }

    pub(super) async fn delete_expired_ends(&self) -> Result<(), String> {
        let control = self.cluster.control().borrow().clone();
        let now_ms = self.now_ms();
        let expired = control.iter(Kind::Stop).filter(|resource| {
            let end = resource.body.as_deref().and_then(End::read);
            end.is_some_and(|end| end.until_ms <= now_ms)
        });
        let deletions = expired.map(|resource| Change {
            kind: Kind::Stop,
            name: resource.name.clone(),
            body: None,
            expect: Some(resource.version),
            by: "expiry".to_owned(),
        });
        self.commit(deletions.collect()).await.map(drop)
    }

    /// A clock that lags must not date an end before an earlier one, which it would replace.
    fn end_now(&self, view: &View, person: &str, sign_in: Option<&str>, kept_ms: u64) -> End {
        let at_ms = view.ends.beginning(person, self.now_ms());
        End {
            person: person.to_owned(),
            sign_in: sign_in.map(str::to_owned),
            at_ms,
            until_ms: at_ms + kept_ms,
        }
    }

    async fn store_ends(&self, ends: &[End], by: &str) -> Result<u64, String> {
        self.commit(ends.iter().map(|end| end.change(by)).collect())
            .await
    }

    /// Returns the version of the control plane after the last change.
    async fn commit(&self, changes: Vec<Change>) -> Result<u64, String> {
        let mut last = 0;
        for some in changes.chunks(AT_ONCE) {
            let committed = self
                .cluster
                .operate(Operate::ControlAll(some.to_vec()))
                .await;
            if let OperateResult::Version(version) = committed.map_err(unanswered)? {
                last = version;
            }
        }
        Ok(last)
    }

    pub(super) async fn records(
        &self,
        view: &View,
        person: Option<&str>,
    ) -> Result<Vec<(Name, SignInRecord)>, String> {
        if view.auth.with_own_tokens().is_none() {
            return Ok(Vec::new());
        }
        self.sign_ins(&view.auth)?.all(person).await
    }

    async fn delete(&self, view: &View, records: &[(Name, SignInRecord)]) -> Result<(), String> {
        for some in records.chunks(AT_ONCE) {
            let sign_ins = self.sign_ins(&view.auth)?;
            let deleted = join_all(some.iter().map(|(name, _)| sign_ins.delete(*name))).await;
            deleted.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    }

    async fn with_sessions(
        &self,
        view: &View,
        person: Option<&str>,
    ) -> Result<Vec<Listed>, String> {
        let directory = &self.identities.directory;
        let found = match person {
            Some(key) => directory
                .get(&view.auth, key)
                .await
                .map(|listed| listed.into_iter().collect()),
            None => {
                directory
                    .find(&view.auth, |listed| !listed.sessions.is_empty())
                    .await
            }
        };
        found.map_err(unanswered)
    }
}
