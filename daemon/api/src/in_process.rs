//! What a gateway offers to callers in its own process. `daemon_admin` implements it.

use crate::{
    account::{Account, SignedIn},
    browser::Browser,
    caller::Caller,
    error::AdminError,
};
use bytes::Bytes;
use daemon_base::{
    audit::Audit,
    sign_in::{Departure, SignInError},
    view::{ActiveView, Identity},
};
use daemon_config::Loaded;
use futures_util::future::{BoxFuture, LocalBoxFuture};
use proto::admin::troubles::Trouble;
use std::{any::Any, net::IpAddr, sync::Arc};

/// The request or the reply of an `AdminCall`, whose type follows from the call's path.
pub type AnyMessage = Box<dyn Any + Send>;

pub trait AdminApi: SignIns + Send + Sync {
    /// Carries out the call with this path as over HTTP, with the check of the caller's role.
    fn call<'a>(
        &'a self,
        caller: &'a Caller,
        path: &'static str,
        request: AnyMessage,
        document: Bytes,
    ) -> LocalBoxFuture<'a, Result<AnyMessage, AdminError>>;

    fn views(&self) -> &ActiveView;

    fn audit(&self) -> &Audit;

    /// The files that are in force.
    fn files(&self) -> Option<Arc<Loaded>>;

    /// Why the last reload was rejected, or is only partly active.
    fn reload_error(&self) -> Option<String>;

    /// The keys that have changed in the files, and take effect only with a restart.
    fn needs_restart(&self) -> Vec<String>;

    /// Whether no other node can join this one.
    fn is_alone(&self) -> bool;

    /// The troubles that this node has found last, which costs no question to other nodes.
    fn troubles(&self) -> Vec<Trouble>;
}

/// Who may use the dashboard. The futures that are not `Send` ask the identity provider, whose
/// client belongs to the admin plane's thread.
pub trait SignIns {
    /// Whoever a request to the API would be with this token, which may be empty, and the browser's
    /// certificate.
    fn caller_at(&self, browser: &Browser, token: &str) -> Option<Caller>;

    /// With the role of this moment; none: its entry has changed, it has been ended, or a
    /// revocation may cover it.
    fn caller_of(&self, account: &Account) -> Option<Caller>;

    fn begin<'a>(
        &'a self,
        redirect_uri: &'a str,
        carried: &'a str,
    ) -> LocalBoxFuture<'a, Result<Departure, SignInError>>;

    fn finish<'a>(
        &'a self,
        redirect_uri: &'a str,
        query: &'a str,
        cookies: &'a str,
        source: IpAddr,
    ) -> LocalBoxFuture<'a, Result<SignedIn, SignInError>>;

    /// Puts a session into its person's record, for the list of sign-ins. It works without that.
    fn note_session<'a>(
        &'a self,
        identity: &'a Arc<Identity>,
        account: &'a Account,
        until_ms: u64,
    ) -> LocalBoxFuture<'a, ()>;

    /// Ends a session of the dashboard on all nodes. That of an account also ends like any sign-in,
    /// which takes it off their list. Returns whether the cluster has stored all that.
    fn sign_out<'a>(
        &'a self,
        caller: &'a Caller,
        session: &'a str,
        account: Option<&'a Account>,
    ) -> BoxFuture<'a, bool>;

    /// `None`: the cluster does not answer.
    fn is_signed_out<'a>(
        &'a self,
        caller: &'a Caller,
        session: &'a str,
    ) -> BoxFuture<'a, Option<bool>>;
}
