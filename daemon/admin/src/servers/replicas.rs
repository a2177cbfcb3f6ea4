//! The health of each address of a server, as calls have found it or as a test finds it now.

use daemon_base::{
    clock,
    view::{Address, AddressFault, AddressPin, HttpTarget, Server},
};
use daemon_core::servers::{catalog::describe, upstream::Context};
use futures_util::future::join_all;
use proto::admin::servers::{AddressHealth, AddressState};
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// How long each address may take in a test.
const TEST_WAIT: Duration = Duration::from_secs(8);

pub(crate) fn seen(target: &HttpTarget) -> Vec<AddressHealth> {
    let table = target.observed.addresses.table();
    let now_ms = clock::boot_ms();
    // An address that has left the name and no longer answers is gone, as it should be.
    let present = table
        .in_use()
        .filter(|own| own.is_listed || own.outage.is_none());
    present.map(|own| health(own, now_ms)).collect()
}

fn health(address: &Address, now_ms: u64) -> AddressHealth {
    let (state, why) = match address.outage.map(|outage| outage.fault) {
        Some(AddressFault::Unreachable) => (
            AddressState::Failing,
            Some("no connection can be made".to_owned()),
        ),
        Some(AddressFault::Unavailable(status)) => {
            (AddressState::Failing, Some(format!("it answers {status}")))
        }
        Some(AddressFault::Silent) => (
            AddressState::Silent,
            Some("it acknowledges no packet".to_owned()),
        ),
        Some(AddressFault::Unresponsive) => {
            (AddressState::Silent, Some("it answers no ping".to_owned()))
        }
        None if now_ms < address.throttled_until_ms => {
            (AddressState::Throttled, Some("it answers 429".to_owned()))
        }
        None if address.answered_ms.is_some() => (AddressState::Healthy, None),
        None => (AddressState::Unused, None),
    };
    AddressHealth {
        address: address.socket.to_string(),
        state,
        why,
        has_left: !address.is_listed,
    }
}

/// Adds what another node has seen.
pub(crate) fn add(sum: &mut Vec<AddressHealth>, theirs: &[AddressHealth]) {
    for other in theirs {
        match sum.iter_mut().find(|own| own.address == other.address) {
            Some(own) => {
                // A node without calls has not looked the name up again.
                let has_left = own.has_left || other.has_left;
                if other.state > own.state {
                    own.clone_from(other);
                }
                own.has_left = has_left;
            }
            None => sum.push(other.clone()),
        }
    }
    sum.sort_by(|one, other| one.address.cmp(&other.address));
}

/// Lists the server's tools at each address that calls may go to, if there are several, or at
/// those that are known to fail if `only_failing`. What that shows counts for the calls too.
pub(crate) async fn test(
    server: &Arc<Server>,
    context: &Context,
    only_failing: bool,
) -> Vec<AddressHealth> {
    let Some(target) = server.http() else {
        return Vec::new();
    };
    let table = target.observed.addresses.table().clone();
    let mut addresses = Vec::from_iter(
        table
            .in_use()
            .filter(|own| own.is_listed || own.outage.is_none()),
    );
    if addresses.len() < 2 {
        return Vec::new();
    }
    addresses.retain(|own| !only_failing || own.is_due_for_test(clock::boot_ms()));
    let test_one = async |address: &Address| {
        let mut target = HttpTarget::clone(target);
        target.pin = Some(AddressPin {
            address: address.socket,
            is_strict: true,
        });
        let listed = timeout(
            TEST_WAIT,
            describe(server.with_target(target), context.clone()),
        )
        .await;
        let (state, why) = match listed {
            Ok(Ok(_)) => (AddressState::Healthy, None),
            Ok(Err(error)) => (AddressState::Failing, Some(error.advice)),
            Err(_) => (
                AddressState::Silent,
                Some(format!("no list within {TEST_WAIT:?}")),
            ),
        };
        AddressHealth {
            state,
            why,
            ..health(address, 0)
        }
    };
    let sockets = Vec::from_iter(addresses.iter().map(|own| own.socket));
    (target.observed.addresses).update(|table| table.note_probes(&sockets, clock::boot_ms()));
    join_all(addresses.into_iter().map(test_one)).await
}
