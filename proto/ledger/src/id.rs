//! What servers, policies, grants, requests and nodes are called. A name of up to 23 bytes
//! is cloned by a copy, so threads that use the same name share no count.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::{fmt, ops::Deref};

macro_rules! name {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub struct $name(SmolStr);

        impl $name {
            /// Wraps a name as it is written.
            pub fn new(name: &str) -> Self {
                Self(name.into())
            }
        }
        impl Deref for $name {
            type Target = str;
            fn deref(&self) -> &str {
                &self.0
            }
        }
        impl std::borrow::Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&*self.0, f)
            }
        }
    };
}

name!(
    /// A server's name in the configuration: the last segment of its endpoint `/mcp/<server>`.
    ServerName
);
name!(
    /// A policy's name in the configuration.
    PolicyName
);
name!(
    /// A grant's id: stable across rotation of its token, never secret.
    GrantId
);

/// A node of the cluster, voter or lease client: random, made when it joins, never 0, never used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodeId(pub u64);

/// A request's id: 128 random bits, shown as 32 hexadecimal digits in answers, audit lines and logs.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct RequestId(pub u128);

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}
impl fmt::Debug for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
