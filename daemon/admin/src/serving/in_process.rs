//! The admin API as the dashboard calls it, in this process.

use super::routes;
use crate::{AdminState, callers::people};
use bytes::Bytes;
use daemon_api::{
    account::{Account, SignedIn},
    browser::Browser,
    caller::Caller,
    error::AdminError,
    in_process::{AdminApi, AnyMessage, SignIns},
};
use daemon_base::{
    audit::Audit,
    hash::hash_token,
    sign_in::{Departure, SignInError},
    view::{ActiveView, Identity},
};
use daemon_config::Loaded;
use futures_util::future::{BoxFuture, LocalBoxFuture};
use proto::admin::troubles::Trouble;
use std::{net::IpAddr, sync::Arc};

impl AdminApi for AdminState {
    fn call<'a>(
        &'a self,
        caller: &'a Caller,
        path: &'static str,
        request: AnyMessage,
        document: Bytes,
    ) -> LocalBoxFuture<'a, Result<AnyMessage, AdminError>> {
        Box::pin(routes::route_typed(self, caller, path, request, document))
    }

    fn views(&self) -> &ActiveView {
        &self.views
    }

    fn audit(&self) -> &Audit {
        &self.audit
    }

    fn files(&self) -> Option<Arc<Loaded>> {
        self.reload_state.files()
    }

    fn reload_error(&self) -> Option<String> {
        self.reload_state.error()
    }

    fn needs_restart(&self) -> Vec<String> {
        self.reload_state.needs_restart()
    }

    fn is_alone(&self) -> bool {
        self.is_alone
    }

    fn troubles(&self) -> Vec<Trouble> {
        self.metrics.troubles()
    }
}

impl SignIns for AdminState {
    fn caller_at(&self, browser: &Browser, token: &str) -> Option<Caller> {
        let token = (!token.is_empty()).then(|| hash_token(token.as_bytes()));
        people::identify(self, token, browser.certificate)
    }

    fn caller_of(&self, account: &Account) -> Option<Caller> {
        self.caller_of_account(account)
    }

    fn begin<'a>(
        &'a self,
        redirect_uri: &'a str,
        carried: &'a str,
    ) -> LocalBoxFuture<'a, Result<Departure, SignInError>> {
        Box::pin(self.begin_sign_in(redirect_uri, carried))
    }

    fn finish<'a>(
        &'a self,
        redirect_uri: &'a str,
        query: &'a str,
        cookies: &'a str,
        source: IpAddr,
    ) -> LocalBoxFuture<'a, Result<SignedIn, SignInError>> {
        Box::pin(self.finish_sign_in(redirect_uri, query, cookies, source))
    }

    fn note_session<'a>(
        &'a self,
        identity: &'a Arc<Identity>,
        account: &'a Account,
        until_ms: u64,
    ) -> LocalBoxFuture<'a, ()> {
        Box::pin(self.record_session(identity, account, until_ms))
    }

    fn sign_out<'a>(
        &'a self,
        caller: &'a Caller,
        session: &'a str,
        account: Option<&'a Account>,
    ) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let is_unlisted = match account {
                Some(account) => self.end_session(caller, account).await,
                None => true,
            };
            self.store_sign_out(caller, session).await && is_unlisted
        })
    }

    fn is_signed_out<'a>(
        &'a self,
        caller: &'a Caller,
        session: &'a str,
    ) -> BoxFuture<'a, Option<bool>> {
        Box::pin(self.find_sign_out(caller, session))
    }
}
