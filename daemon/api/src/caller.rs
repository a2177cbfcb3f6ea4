//! Who calls, and what its role allows.

use super::error::AdminError;
use http::{HeaderMap, StatusCode, header};
use proto::{admin::people::AdminRole, identity::Claims};
use proto_ledger::id::NodeId;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub struct Caller {
    /// Its name in audit lines and resources: a person's, or `uid:0`, `token`, `certificate:` and 16 digits of its SHA-256.
    pub name: Arc<str>,
    pub role: AdminRole,
    /// Set if it has signed in with an account at the identity provider. Several accounts may have one name.
    pub account: Option<CallerAccount>,
    /// Set if it is a node: the right of the reader for whom the node asks.
    pub relayed: Option<ArgumentRight>,
}

#[derive(Clone, Debug)]
pub struct CallerAccount {
    pub subject: Arc<str>,
    /// The same key as in the ids of this person's grants.
    pub key: Arc<str>,
    /// What the person calls themselves, unless `auth.names` hides that.
    pub name: Option<String>,
    /// See [`Claims::names`].
    pub names: Option<Arc<Claims>>,
    /// A stop of this person has lowered the role to that of a viewer.
    pub is_stopped: bool,
}

/// A node sends this header for a reader who sees arguments. It is no field of the request, since
/// 0.4.0 rejects unknown fields. That release ignores the header, and answers as for a viewer.
pub const SEES_ARGUMENTS: (&str, &str) = ("tollgate-arguments", "shown");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArgumentRight {
    Hidden,
    Shown,
}

impl ArgumentRight {
    /// The right that a node's request states for its reader.
    fn stated_in(headers: &HeaderMap) -> Self {
        let (name, value) = SEES_ARGUMENTS;
        if headers.get(name).is_some_and(|stated| stated == value) {
            Self::Shown
        } else {
            Self::Hidden
        }
    }
}

impl Caller {
    pub fn new(name: impl Into<Arc<str>>, role: AdminRole) -> Self {
        Self {
            name: name.into(),
            role,
            account: None,
            relayed: None,
        }
    }

    /// A process of this machine, known by its user.
    pub fn local(uid: Option<u32>) -> Self {
        let name = uid.map_or_else(|| "local".to_owned(), |uid| format!("uid:{uid}"));
        Self::new(name, AdminRole::Admin)
    }

    /// The process of this machine that was given this name earlier.
    pub fn local_named(name: &str) -> Option<Self> {
        if name == "local" {
            return Some(Self::local(None));
        }
        Some(Self::local(Some(name.strip_prefix("uid:")?.parse().ok()?)))
    }

    /// A voter that gathers the answers of all nodes.
    pub fn node(node: NodeId) -> Self {
        Self {
            relayed: Some(ArgumentRight::Hidden),
            ..Self::new(format!("node:{:016x}", node.0), AdminRole::Viewer)
        }
    }

    /// The caller of a request with these headers. Only a node can state a right in them.
    pub fn asking_with(mut self, headers: &HeaderMap) -> Self {
        self.relayed = self.relayed.map(|_| ArgumentRight::stated_in(headers));
        self
    }

    pub fn is_node(&self) -> bool {
        self.relayed.is_some()
    }

    /// Errors: its role is lower than this one.
    pub fn require(&self, role: AdminRole) -> Result<(), AdminError> {
        if self.role >= role {
            return Ok(());
        }
        if self
            .account
            .as_ref()
            .is_some_and(|account| account.is_stopped)
        {
            let why = "you are stopped, and can only look until another operator resumes you";
            return Err((StatusCode::FORBIDDEN, why.to_owned()));
        }
        let (name, has, needs) = (&self.name, self.role.as_str(), role.as_str());
        let why = format!("this needs the role {needs}, and {name} has {has}: see `admin.people`");
        Err((StatusCode::FORBIDDEN, why))
    }

    pub fn argument_right(&self) -> ArgumentRight {
        match self.relayed {
            Some(right) => right,
            None if self.role >= AdminRole::Approver => ArgumentRight::Shown,
            None => ArgumentRight::Hidden,
        }
    }

    /// Whether it is shown values that agents have sent.
    pub fn sees_arguments(&self) -> bool {
        self.argument_right() == ArgumentRight::Shown
    }

    /// Whether it is shown the parts of servers' documents in which people put keys.
    pub fn sees_settings(&self) -> bool {
        self.role >= AdminRole::Admin
    }
}

/// Browsers send at least one of these with every request that a page can cause; no admin client sends any.
pub fn is_browser(headers: &HeaderMap) -> bool {
    headers.contains_key(header::ORIGIN) || headers.contains_key("sec-fetch-site")
}

/// The token of a request, if it has exactly one.
pub fn bearer(headers: &HeaderMap) -> Option<&[u8]> {
    let mut values = headers.get_all(header::AUTHORIZATION).iter();
    let (Some(value), None) = (values.next(), values.next()) else {
        return None;
    };
    let (scheme, token) = value.as_bytes().split_at_checked("bearer ".len())?;
    scheme.eq_ignore_ascii_case(b"bearer ").then_some(token)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn browsers_are_recognised_and_only_a_single_bearer_token_counts() {
        let right = ("authorization", "Bearer tg_right");
        for (pairs, from_browser, has_token) in [
            (&[][..], false, false),
            (&[("origin", "null")], true, false),
            (&[("sec-fetch-site", "none")], true, false),
            (&[right], false, true),
            (&[("authorization", "bearer tg_right")], false, true),
            (&[right, ("origin", "http://localhost")], true, true),
            (&[right, right], false, false),
            (&[("authorization", "Basic tg_right")], false, false),
            (&[("authorization", "tg")], false, false),
        ] {
            let mut headers = HeaderMap::new();
            for (name, value) in pairs {
                headers.append(*name, value.parse().unwrap());
            }
            assert_eq!(is_browser(&headers), from_browser, "{pairs:?}");
            let token = has_token.then_some(&b"tg_right"[..]);
            assert_eq!(bearer(&headers), token, "{pairs:?}");
        }
    }

    #[test]
    fn only_a_node_can_state_its_readers_right_and_it_gains_no_role() {
        let (name, value) = SEES_ARGUMENTS;
        let mut headers = HeaderMap::new();
        let node = Caller::node(NodeId(1));
        assert!(!node.clone().asking_with(&headers).sees_arguments());

        headers.insert(name, value.parse().unwrap());
        let node = node.asking_with(&headers);
        assert!(node.sees_arguments());
        assert_eq!(node.role, AdminRole::Viewer);
        let viewer = Caller::new("ana", AdminRole::Viewer);
        assert!(!viewer.asking_with(&headers).sees_arguments());
    }
}
