//! Bounds the requests that anybody can have the gateway send to the provider.
//! The provider's limit for the gateway would otherwise hit everybody's refreshes.

use daemon_base::{
    attempts::{Attempts, source},
    clock,
};
use std::net::IpAddr;

/// Most codes and tokens that the provider may refuse in a minute: of one source, and of all.
const OF_SOURCE_MAX: usize = 60;
const OF_ALL_MAX: usize = 600;

/// `None` stands for all sources together.
#[derive(Default)]
pub(in crate::auth) struct Strangers(Attempts<Option<IpAddr>>);

impl Strangers {
    pub fn may_ask(&self, address: IpAddr) -> bool {
        let is_open = |key, max| self.0.blocked(&key, max, clock::now()).is_none();
        is_open(Some(source(address)), OF_SOURCE_MAX) && is_open(None, OF_ALL_MAX)
    }

    /// Counts a request that has not succeeded.
    pub fn count(&self, address: IpAddr) {
        for key in [Some(source(address)), None] {
            self.0.count(&key, clock::now());
        }
    }
}
