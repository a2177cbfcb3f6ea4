//! People of `admin.people` who sign in to the dashboard with their account at the identity provider.

use crate::{
    AdminState,
    operate::{ChangeError, ChangeResult, audited},
};
use daemon_api::{
    account::{self, AS_VIEWER, Account, SignedIn},
    caller::{Caller, CallerAccount},
};
use daemon_base::{
    clock,
    hash::fingerprint,
    sign_in::{Departure, SignInError},
    view::{AdminPerson, Identity, Issuer, StopSubject, StopTarget, View},
};
use daemon_core::auth::identity::{DashboardSession, Sighting, SignIn, person_key};
use http::StatusCode;
use proto::{
    admin::people::AdminRole,
    identity::{PersonName, Who},
};
use std::{net::IpAddr, sync::Arc};

/// Longest subject, bytes: an [`Account`] must fit into a cookie.
const SUBJECT_BYTES: usize = 120;

/// A stopped person can only look. Whoever has their laptop could otherwise end the stop, or create
/// a grant that it does not cover.
fn is_stopped(state: &AdminState, view: &View, issuer: &Issuer, account: &Account) -> bool {
    let subject = StopSubject {
        person: Some(&account.subject),
        issuer: Some(&issuer.name),
        ..StopSubject::default()
    };
    let now_ms = state.cluster.ledger_ms(clock::now());
    let stops = view.stops.iter();
    stops
        .flat_map(|stops| stops.covering(subject, now_ms))
        .any(|stop| matches!(stop.target, StopTarget::Person(_)))
}

fn caller(person: &AdminPerson, issuer: &Issuer, account: &Account, is_stopped: bool) -> Caller {
    let role = if is_stopped || account.entry.starts_with(AS_VIEWER) {
        AdminRole::Viewer
    } else {
        person.role
    };
    let shown = account.names.as_ref().filter(|_| issuer.shows_names);
    let account = CallerAccount {
        subject: account.subject.as_str().into(),
        key: person_key(&issuer.name, &account.subject).into(),
        name: shown.and_then(|names| PersonName::of(names).person_name),
        names: account.names.clone(),
        is_stopped,
    };
    Caller {
        relayed: None,
        account: Some(account),
        ..Caller::new(person.name.clone(), role)
    }
}

impl AdminState {
    fn view_for_sign_in(&self) -> Result<Arc<View>, SignInError> {
        let view = self.views.load().filter(|view| account::are_offered(view));
        view.ok_or(SignInError::NotConfigured)
    }

    pub(crate) async fn begin_sign_in(
        &self,
        redirect_uri: &str,
        carried: &str,
    ) -> Result<Departure, SignInError> {
        let view = self.view_for_sign_in()?;
        SignIn::new(&self.identities, &view, redirect_uri)?
            .begin(carried)
            .await
    }

    /// The first entry whose `who` matches decides. The audit trail says which account took its name.
    pub(crate) async fn finish_sign_in(
        &self,
        redirect_uri: &str,
        query: &str,
        cookies: &str,
        source: IpAddr,
    ) -> Result<SignedIn, SignInError> {
        let view = self.view_for_sign_in()?;
        let sign_in = SignIn::new(&self.identities, &view, redirect_uri)?;
        let arrival = sign_in.finish(query, cookies, source).await?;
        let (identity, claims) = (&arrival.identity, arrival.identity.claims());
        let subject = &*identity.subject;
        let matches =
            |person: &AdminPerson| person.who.as_ref().is_some_and(|who| who.matches(&claims));
        let found = view
            .account_entries(&identity.issuer)
            .find(|(person, _)| matches(person));
        let (person, mut entry) = found.ok_or_else(|| {
            SignInError::Refused(format!(
                "your account, {}, has no access to this dashboard. Ask an administrator of the gateway to add it to `admin.people` in the configuration",
                proto::printable::line(&identity.names.long(subject))
            ))
        })?;
        let is_undecided = |who: &Who| who.undecided_by(&claims, false).is_some();
        let mut earlier = view
            .admin_people
            .iter()
            .take_while(|own| own.name != person.name);
        if earlier.any(|own| own.role < person.role && own.who.as_ref().is_some_and(is_undecided)) {
            let why =
                "your token leaves out a claim on which your role depends, such as your groups";
            return Err(SignInError::Refused(why.into()));
        }
        self.views.accounts.note(&view, &claims);
        if self.views.would_raise_role(person, &claims) {
            entry.insert_str(0, AS_VIEWER);
        }
        let names = claims.summary();
        let account = Account {
            entry,
            subject: subject.to_owned(),
            revocations: fingerprint(&view.revocations_text_for(names.as_ref())),
            names: names.map(Arc::new),
            tag: identity.sign_in.clone(),
            vouched_ms: clock::now().unix_ms,
        };
        let issuer = view.auth.for_browsers().ok_or(SignInError::NotConfigured)?;
        let is_stopped = is_stopped(self, &view, issuer, &account);
        let caller = caller(person, issuer, &account, is_stopped);
        let account = async {
            if self.views.is_account_revoked(&claims, None) {
                let why = "your access to this gateway is revoked".to_owned();
                return Err(ChangeError::refused((StatusCode::FORBIDDEN, why)));
            }
            if subject.len() > SUBJECT_BYTES {
                let why = format!("the account's subject has more than {SUBJECT_BYTES} bytes");
                return Err(ChangeError::refused((StatusCode::FORBIDDEN, why)));
            }
            Ok(ChangeResult::plain(account))
        };
        let account = audited(self, &caller, "dashboard.sign_in", Some(subject), account).await;
        Ok(SignedIn {
            account: account.map_err(|(_, why)| SignInError::Refused(why))?,
            identity: arrival.identity.clone(),
            carried: arrival.carried,
            set_cookie: arrival.set_cookie,
        })
    }

    pub(crate) async fn record_session(
        &self,
        identity: &Arc<Identity>,
        account: &Account,
        until_ms: u64,
    ) {
        if let Ok(view) = self.view_for_sign_in() {
            let session = DashboardSession {
                tag: account.tag.clone(),
                renewed_ms: account.vouched_ms,
                until_ms,
            };
            self.identities
                .directory
                .write(Sighting::of_session(&view, identity, session))
                .await;
        }
    }

    /// Ends an account's session like any sign-in, which takes it off their list. Returns whether
    /// the cluster has stored that.
    pub(crate) async fn end_session(&self, caller: &Caller, account: &Account) -> bool {
        let (Ok(view), Some(person)) = (self.view_for_sign_in(), &caller.account) else {
            return false;
        };
        let own_tokens = self.own_tokens.clone();
        let key = person.key.clone();
        let id = account.tag.id.clone().unwrap_or_default();
        let ending = async move {
            own_tokens
                .end(&view, &key, Some(&id), "person")
                .await
                .is_ok()
        };
        daemon_base::tasks::spawn_local(ending)
            .await
            .unwrap_or(false)
    }

    pub(crate) fn caller_of_account(&self, account: &Account) -> Option<Caller> {
        let view = self.views.load()?;
        let issuer = view.auth.for_browsers()?;
        let (person, _) = view
            .account_entries(&issuer.name)
            .find(|(_, entry)| entry == account.entry.trim_start_matches(AS_VIEWER))?;
        let revocations = view.revocations_text_for(account.names.as_deref());
        let is_ended = view
            .ends
            .cover(&person_key(&issuer.name, &account.subject), &account.tag);
        let is_stopped = is_stopped(self, &view, issuer, account);
        (account.revocations == fingerprint(&revocations) && !is_ended)
            .then(|| caller(person, issuer, account, is_stopped))
    }
}
