//! The calls that wait for room in a limit now. They have no record until they end.

use crate::lock;
use proto::{admin::figures::CallerCalls, audit::Record};
use std::{collections::HashMap, sync::Mutex};

/// By the ids of their requests. The bound on calls in flight is theirs too.
#[derive(Default)]
pub struct DelayedCalls(Mutex<HashMap<proto_ledger::id::RequestId, CallerCalls>>);

/// Keeps a call among the delayed ones until it is dropped.
pub struct Delay<'a>(&'a DelayedCalls, proto_ledger::id::RequestId);

impl DelayedCalls {
    pub fn enter(&self, record: &Record) -> Delay<'_> {
        let called = record.tool.as_deref().or(record.method.as_deref());
        let call = CallerCalls {
            grant: record.grant.to_string(),
            person: record.person.as_deref().map(str::to_owned),
            server: record.server.to_string(),
            tool: called.unwrap_or_default().to_owned(),
            calls: 1,
            since_ms: record.unix_ms,
        };
        lock(&self.0).insert(record.request, call);
        Delay(self, record.request)
    }

    pub fn all(&self) -> Vec<CallerCalls> {
        lock(&self.0).values().cloned().collect()
    }
}

impl Drop for Delay<'_> {
    fn drop(&mut self) {
        lock(&self.0.0).remove(&self.1);
    }
}
