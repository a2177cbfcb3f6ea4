//! Sessions of the older protocol versions: bound to a grant and a server, bounded, ended by idleness, age, DELETE or a new
//! view.

use crate::{
    bounds::Bounds,
    clock,
    hash::fingerprint,
    permit::{Permit, Permits},
    upstream::Connection,
    view::Server,
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use dashmap::DashMap;
use proto::{id::GrantId, time::Now};
use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicU64, Ordering::Relaxed},
};
use tokio::sync::watch;

#[derive(Debug)]
pub struct Session {
    /// The id that the client holds: 192 random bits.
    pub id: Box<str>,
    /// The id as the audit trail shows it: a hash, since the id itself is half a credential.
    pub audit_id: Box<str>,
    /// The grant and not its token, so that a rotation does not end the session.
    pub grant: GrantId,
    /// As it was when the session began.
    pub server: Arc<Server>,
    /// The negotiated protocol version.
    pub version: OnceLock<Box<str>>,
    pub connection: OnceLock<Connection>,
    /// Calls and streams in flight: a session with one is not idle.
    pub in_flight: Permits,
    opened_ns: u64,
    used_ns: AtomicU64,
    ended: watch::Sender<bool>,
}

impl Session {
    /// Changes to `true` when the session ends.
    pub fn ended(&self) -> watch::Receiver<bool> {
        self.ended.subscribe()
    }
    /// Whether it could be ended without cutting anything off.
    fn is_idle(&self) -> bool {
        self.version.get().is_some() && self.in_flight.in_use() == 0
    }
    fn is_over(&self, bounds: &Bounds, now: Now) -> bool {
        let age = |since: u64| u128::from(now.boot_ns.saturating_sub(since));
        if self.in_flight.in_use() > 0 {
            self.used_ns.store(now.boot_ns, Relaxed);
        }
        let idle = age(self.used_ns.load(Relaxed)) >= bounds.session_idle.as_nanos();
        idle || age(self.opened_ns) >= bounds.session_life.as_nanos()
            || self.connection.get().is_some_and(Connection::has_ended)
    }
}

/// Why no session was opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionRefused {
    /// `bounds.sessions`
    All,
    /// `bounds.sessions_grant`
    Grant,
    /// `bounds.sessions_new_minute`; seconds until the next minute.
    Rate(u64),
}

/// The sessions of one grant.
#[derive(Debug, Default)]
struct GrantUse {
    open: Permits,
    minute: u64,
    new: usize,
}

#[derive(Debug)]
struct Entry {
    session: Arc<Session>,
    _permits: [Permit; 2],
}

/// All sessions of this node.
#[derive(Debug, Default)]
pub struct Sessions {
    table: DashMap<Box<str>, Entry>,
    grants: DashMap<GrantId, GrantUse>,
    open: Permits,
}

impl Sessions {
    /// Opens a session. Many clients never end theirs, so at the grant's bound the one that has been idle for longest makes
    /// room.
    ///
    /// Errors: which bound is reached.
    pub fn open(
        &self,
        grant: &GrantId,
        server: &Arc<Server>,
        bounds: &Bounds,
        now: Now,
    ) -> Result<Arc<Session>, SessionRefused> {
        let of_all = self.open.try_take(bounds.sessions);
        let of_all = of_all.ok_or(SessionRefused::All)?;
        let of_grant = match self.count(grant, bounds, now) {
            Err(SessionRefused::Grant) if self.end_longest_idle(grant) => {
                self.count(grant, bounds, now)
            }
            counted => counted,
        }?;
        let id: Box<str> = URL_SAFE_NO_PAD.encode(clock::random::<24>()).into();
        let session = Arc::new(Session {
            audit_id: fingerprint(&id).into(),
            id: id.clone(),
            grant: grant.clone(),
            server: server.clone(),
            version: OnceLock::new(),
            connection: OnceLock::new(),
            in_flight: Permits::default(),
            opened_ns: now.boot_ns,
            used_ns: AtomicU64::new(now.boot_ns),
            ended: watch::channel(false).0,
        });
        let entry = Entry {
            session: session.clone(),
            _permits: [of_all, of_grant],
        };
        self.table.insert(id, entry);
        Ok(session)
    }

    fn count(&self, grant: &GrantId, bounds: &Bounds, now: Now) -> Result<Permit, SessionRefused> {
        let mut usage = self.grants.entry(grant.clone()).or_default();
        let minute = now.boot_ns / 60_000_000_000;
        if usage.minute != minute {
            (usage.minute, usage.new) = (minute, 0);
        }
        if usage.new >= bounds.sessions_new_minute {
            return Err(SessionRefused::Rate(60 - now.boot_ns / 1_000_000_000 % 60));
        }
        let permit = usage.open.try_take(bounds.sessions_grant);
        let permit = permit.ok_or(SessionRefused::Grant)?;
        usage.new += 1;
        Ok(permit)
    }

    fn end_longest_idle(&self, grant: &GrantId) -> bool {
        let sessions = self.table.iter().map(|entry| entry.session.clone());
        let longest = sessions
            .filter(|session| session.grant == *grant && session.is_idle())
            .min_by_key(|session| session.used_ns.load(Relaxed));
        if let Some(session) = &longest {
            self.end(session);
        }
        longest.is_some()
    }

    /// The session with this id if it belongs to this grant and server. Finding it keeps it from idling out.
    pub fn find(
        &self,
        id: &str,
        grant: &GrantId,
        server: &str,
        bounds: &Bounds,
        now: Now,
    ) -> Option<Arc<Session>> {
        let session = self.table.get(id)?.session.clone();
        if session.grant != *grant || *session.server.name != *server {
            return None;
        }
        if session.is_over(bounds, now) {
            self.end(&session);
            return None;
        }
        session.used_ns.fetch_max(now.boot_ns, Relaxed);
        Some(session)
    }

    /// Ends a session: its streams close, its process is stopped. Ending twice does nothing.
    pub fn end(&self, session: &Session) {
        if self.table.remove(&session.id).is_none() {
            return;
        }
        session.ended.send_replace(true);
        if let Some(connection) = session.connection.get() {
            connection.release();
        }
    }

    /// Ends every session that is over or that `keep` gives up; forgets grants without sessions.
    pub fn sweep(&self, bounds: &Bounds, now: Now, keep: impl Fn(&Session) -> bool) {
        self.end_where(|session| session.is_over(bounds, now) || !keep(session));
        let minute = now.boot_ns / 60_000_000_000;
        self.grants
            .retain(|_, usage| usage.open.in_use() > 0 || usage.minute == minute);
    }

    pub fn end_all(&self) {
        self.end_where(|_| true);
    }

    fn end_where(&self, over: impl Fn(&Session) -> bool) {
        let sessions = self.table.iter().map(|entry| entry.session.clone());
        let over: Vec<_> = sessions.filter(|session| over(session)).collect();
        over.iter().for_each(|session| self.end(session));
    }

    pub fn count_open(&self) -> usize {
        self.open.in_use()
    }
}

/// A session whose `initialize` has not been answered yet: it ends unless it is kept.
#[derive(Debug)]
pub struct Opening {
    sessions: Arc<Sessions>,
    session: Option<Arc<Session>>,
}

impl Opening {
    pub fn new(sessions: Arc<Sessions>, session: Arc<Session>) -> Self {
        Self {
            sessions,
            session: Some(session),
        }
    }
    /// The server accepted: the session lives, with this version.
    pub fn keep(mut self, version: &str) {
        if let Some(session) = self.session.take() {
            let _ = session.version.set(version.into());
        }
    }
}

impl Drop for Opening {
    fn drop(&mut self) {
        if let Some(session) = self.session.take() {
            self.sessions.end(&session);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::{DefinedIn, HttpTarget, Transport};
    use proto::id::ServerName;
    use std::time::Duration;

    fn server(name: &str) -> Arc<Server> {
        let url = "http://127.0.0.1/mcp".parse().unwrap();
        let target = HttpTarget::new(url, Vec::new(), None).unwrap();
        Arc::new(Server {
            name: ServerName::new(name),
            origin: DefinedIn::File,
            transport: Transport::Http(Arc::new(target)),
            extra_methods: Vec::new(),
            roots: false,
            timeout: Duration::from_secs(1),
            calls: 1,
        })
    }

    fn at(seconds: u64) -> Now {
        Now {
            unix_ms: 0,
            boot_ns: seconds * 1_000_000_000,
        }
    }

    fn bounds() -> Bounds {
        Bounds {
            sessions: 3,
            sessions_grant: 2,
            sessions_new_minute: 3,
            ..Bounds::default()
        }
    }

    #[test]
    fn a_session_answers_only_to_its_own_grant_and_server() {
        let (sessions, server) = (Sessions::default(), server("s"));
        let (a, b) = (GrantId::new("a"), GrantId::new("b"));
        let session = sessions.open(&a, &server, &bounds(), at(0)).unwrap();
        assert!(
            sessions
                .find(&session.id, &a, "s", &bounds(), at(1))
                .is_some()
        );
        assert!(
            sessions
                .find(&session.id, &b, "s", &bounds(), at(1))
                .is_none()
        );
        assert!(
            sessions
                .find(&session.id, &a, "t", &bounds(), at(1))
                .is_none()
        );
        assert!(sessions.find("guess", &a, "s", &bounds(), at(1)).is_none());
    }

    #[test]
    fn each_bound_stops_at_its_edge_and_ending_makes_room() {
        let (sessions, server) = (Sessions::default(), server("s"));
        let (a, b) = (GrantId::new("a"), GrantId::new("b"));
        let first = sessions.open(&a, &server, &bounds(), at(0)).unwrap();
        sessions.open(&a, &server, &bounds(), at(0)).unwrap();
        assert_eq!(
            sessions.open(&a, &server, &bounds(), at(0)).unwrap_err(),
            SessionRefused::Grant
        );
        sessions.end(&first);
        sessions.end(&first);
        sessions.open(&a, &server, &bounds(), at(1)).unwrap();
        let second = sessions.open(&b, &server, &bounds(), at(1)).unwrap();
        assert_eq!(
            sessions.open(&b, &server, &bounds(), at(1)).unwrap_err(),
            SessionRefused::All
        );
        sessions.end(&second);
        let mut roomy = bounds();
        roomy.sessions_grant = 9;
        assert_eq!(
            sessions.open(&a, &server, &roomy, at(2)).unwrap_err(),
            SessionRefused::Rate(58)
        );
        assert!(sessions.open(&a, &server, &roomy, at(61)).is_ok());
    }

    #[test]
    fn at_the_bound_the_session_that_was_idle_for_longest_makes_room() {
        let (sessions, server, grant) = (Sessions::default(), server("s"), GrantId::new("a"));
        let open = |seconds| {
            let session = sessions.open(&grant, &server, &bounds(), at(seconds));
            session.inspect(|session| session.version.set("2025-11-25".into()).unwrap())
        };
        let (first, second) = (open(0).unwrap(), open(1).unwrap());
        assert!(
            sessions
                .find(&first.id, &grant, "s", &bounds(), at(2))
                .is_some()
        );
        let third = open(60).unwrap();
        assert!(*second.ended().borrow() && !*first.ended().borrow());
        let _streams = [&first, &third].map(|session| session.in_flight.try_take(1));
        assert_eq!(open(61).unwrap_err(), SessionRefused::Grant);
    }

    #[test]
    fn a_session_ends_by_idleness_and_by_age() {
        let (sessions, server, grant) = (Sessions::default(), server("s"), GrantId::new("a"));
        let bounds = Bounds::default();
        let idle = sessions.open(&grant, &server, &bounds, at(0)).unwrap();
        assert!(
            sessions
                .find(&idle.id, &grant, "s", &bounds, at(1799))
                .is_some()
        );
        assert!(
            sessions
                .find(&idle.id, &grant, "s", &bounds, at(1799 + 1800))
                .is_none()
        );
        let old = sessions.open(&grant, &server, &bounds, at(4000)).unwrap();
        let _stream = old.in_flight.try_take(1);
        sessions.sweep(&bounds, at(4000 + 86_399), |_| true);
        assert_eq!(sessions.count_open(), 1);
        sessions.sweep(&bounds, at(4000 + 86_400), |_| true);
        assert_eq!(sessions.count_open(), 0);
        assert!(*old.ended().borrow());
    }

    #[test]
    fn an_opening_that_is_not_kept_leaves_nothing() {
        let (sessions, server, grant) = (
            Arc::new(Sessions::default()),
            server("s"),
            GrantId::new("a"),
        );
        let session = sessions
            .open(&grant, &server, &Bounds::default(), at(0))
            .unwrap();
        drop(Opening::new(sessions.clone(), session));
        assert_eq!(sessions.count_open(), 0);
        let session = sessions
            .open(&grant, &server, &Bounds::default(), at(0))
            .unwrap();
        Opening::new(sessions.clone(), session.clone()).keep("2025-11-25");
        assert_eq!(sessions.count_open(), 1);
        assert_eq!(session.version.get().unwrap().as_ref(), "2025-11-25");
    }
}
