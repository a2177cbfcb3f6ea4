//! How replies state the window and the use of a counter.

use proto_ledger::limit::Kind;

pub fn permille(used: u128, max: u64) -> u64 {
    let permille = used.saturating_mul(1_000) / u128::from(max.max(1));
    u64::try_from(permille).unwrap_or(u64::MAX)
}

pub fn window_name(kind: Kind) -> String {
    match kind {
        Kind::Rate(window) => window.name(),
        Kind::InFlight => "in flight".to_owned(),
    }
}
