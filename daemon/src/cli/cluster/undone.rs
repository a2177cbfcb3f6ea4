//! What a cluster that begins from an older state no longer knows.

use crate::cli::table::plain;
use daemon_config::documents::StoredGrant;
use proto_ledger::{
    control::{Control, Kind, Resource},
    time::{rfc3339, span},
};

/// Most grants that are named.
const NAMED_MAX: usize = 50;

/// Says how old the state is, and which grants it lets in although they may have been revoked since.
pub(super) fn text(control: &Control, state_ms: u64, now_ms: u64) -> String {
    let age = span(now_ms.saturating_sub(state_ms) / 1_000);
    let mut text = format!(
        "# The state is that of {}, {age} ago. Every later change is undone, REVOCATIONS TOO.\n",
        rfc3339(state_ms)
    );
    let stops = daemon_admin::control::stops::all(control).map(|(_, stop)| stop);
    let stops: Vec<_> = stops
        .filter(|stop| stop.is_in_force(now_ms))
        .take(NAMED_MAX)
        .map(|stop| plain(&stop.target.to_string()))
        .collect();
    text += &format!(
        "# These stops are in force, and no later one: {}\n",
        stops.join(", ")
    );
    text += "# It lacks later marks, so under rules with `after` every caller counts as marked until it pauses for `marks_last`.\n\
             # `tollgate marks clear --all` ends that.\n\
             # A server that was first listed later has no pins, so its next list is accepted, also under `pin: enforce`.\n";
    let valid = control.iter(Kind::Grant).filter(|grant| !is_revoked(grant));
    let mut names: Vec<String> = valid.map(|grant| plain(&grant.name)).collect();
    if names.is_empty() {
        return text + "# It stores no valid grant. The grants in your files apply as before.\n";
    }
    let more = names.len().saturating_sub(NAMED_MAX);
    names.truncate(NAMED_MAX);
    let more = match more {
        0 => String::new(),
        _ => format!(" and {more} more (`tollgate grant list`)"),
    };
    text += &format!(
        "# These grants are valid with their tokens of that time, even if they were revoked, deleted or rotated since:\n\
         #   {}{more}\n\
         # Repeat `tollgate grant revoke` and `tollgate grant rotate` before you admit traffic: the audit trail has them.\n",
        names.join(", ")
    );
    text
}

fn is_revoked(grant: &Resource) -> bool {
    StoredGrant::of(grant).is_some_and(|grant| grant.fields.revoked)
}
