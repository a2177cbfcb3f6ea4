//! Who sends a request, and what is remembered of it.

use super::error::{self, LocalReply, Rejection};
use crate::{
    budget::ByteShare,
    metrics::ServerMetrics,
    permit::Permits,
    upstream::Profile,
    view::{AccessDenied, Credential, Grant, Server, View},
};
use http::Uri;
use proto::{
    held::Origin,
    http1::{FieldName, Fields},
    id::ServerName,
};
use std::{
    cell::RefCell,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};
use zeroize::Zeroizing;

/// Longest `Authorization` that is remembered, bytes.
const AUTHORIZATION_MAX: usize = 256;

/// A caller whose credential was right when it was checked.
#[derive(Debug)]
pub struct Caller {
    /// Looked up again once the body has arrived.
    pub credential: Credential,
    /// The last segment of the path.
    pub endpoint: ServerName,
    /// The server that it calls. At an endpoint for several, the endpoint's name until one is chosen.
    pub server: ServerName,
    /// That server, and what it speaks.
    pub upstream: Option<(Arc<Server>, Arc<Profile>)>,
    /// The server is one of several at the endpoint.
    pub is_member: bool,
    pub grant: Arc<Grant>,
    pub calls: InFlightCounters,
    /// The grant's share of the memory for bodies and events.
    pub bytes: ByteShare,
    pub metrics: Arc<ServerMetrics>,
}

impl Caller {
    /// Whether it calls an endpoint for several servers, none of which is chosen.
    pub fn is_merged(&self) -> bool {
        self.upstream.is_none()
    }

    /// What a yes to one of its calls is bound to.
    pub fn origin(&self) -> Origin<'_> {
        Origin {
            server: &self.server,
            grant: &self.grant.id,
            label: self.grant.label.as_deref(),
            person: None,
        }
    }

    pub fn path(&self) -> String {
        format!("{}{}", super::ENDPOINT, self.endpoint)
    }
}

/// Calls in flight of a grant and to a server: looked up once for many requests.
#[derive(Clone, Debug)]
pub struct InFlightCounters {
    pub grant: Permits,
    pub server: Permits,
}

/// The row for a credential that opens nothing.
pub fn rejection(denied: AccessDenied) -> Rejection {
    match denied {
        AccessDenied::Unknown => error::TOKEN_WRONG,
        AccessDenied::Revoked => error::TOKEN_REVOKED,
        AccessDenied::Expired => error::TOKEN_EXPIRED,
        AccessDenied::Unresolved => error::UNRESOLVED,
        AccessDenied::NoServer => error::NO_SERVER,
        AccessDenied::OtherServer => error::OTHER_SERVER,
    }
}

/// Who sent the last request of a connection. The next one with the same head needs neither hash nor look-up, as long as
/// the view is the same; expiry is checked for every request.
#[derive(Default)]
pub struct CallerCache {
    last: RefCell<Option<CachedCaller>>,
    /// Whether any request of the connection has shown a grant.
    pub is_identified: Arc<AtomicBool>,
}

struct CachedCaller {
    /// Only the view's revision: each idle connection could otherwise keep another whole view in memory.
    view: u64,
    /// As it was received; wiped when it is forgotten.
    authorization: Zeroizing<Vec<u8>>,
    host: String,
    caller: Rc<Caller>,
}

/// What of a head decides who calls, where it is simple enough to be compared: `Host` and `Authorization` once, and no
/// `Origin`.
fn plain<'h>(uri: &Uri, headers: &'h Fields) -> Option<(&'h str, &'h str)> {
    let once = |name| headers.get(name).filter(|_| !headers.is_repeated(name));
    let simple = uri.authority().is_none() && !headers.contains(FieldName::Origin);
    let authorization = simple.then(|| once(FieldName::Authorization)).flatten()?;
    Some((once(FieldName::Host)?, authorization))
}

impl CallerCache {
    /// The remembered caller, or the one that `identify` finds.
    pub fn caller(
        &self,
        view: &View,
        endpoint: &str,
        uri: &Uri,
        headers: &Fields,
        at_ms: u64,
        identify: impl FnOnce() -> Result<Caller, LocalReply>,
    ) -> Result<Rc<Caller>, LocalReply> {
        let plain = plain(uri, headers);
        if let (Some((host, authorization)), Some(cached)) = (plain, &*self.last.borrow())
            && cached.view == view.revision
            && *cached.caller.endpoint == *endpoint
            && cached.host == host
            && is_same(&cached.authorization, authorization.as_bytes())
            && cached.caller.grant.lives(at_ms)
        {
            return Ok(cached.caller.clone());
        }
        let caller = Rc::new(identify()?);
        self.is_identified.store(true, Relaxed);
        if let Some((host, authorization)) = plain
            && authorization.len() <= AUTHORIZATION_MAX
        {
            *self.last.borrow_mut() = Some(CachedCaller {
                view: view.revision,
                authorization: Zeroizing::new(authorization.as_bytes().to_vec()),
                host: host.into(),
                caller: caller.clone(),
            });
        }
        Ok(caller)
    }
}

/// In a time that depends on the lengths alone.
fn is_same(ours: &[u8], theirs: &[u8]) -> bool {
    aws_lc_rs::constant_time::verify_slices_are_equal(ours, theirs).is_ok()
}
