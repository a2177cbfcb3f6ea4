//! The dry run of a policy, its history, and the way back.

use super::{
    AdminState,
    error::{AdminError, unwritten},
    guard::Caller,
};
use proto::admin::{
    control::Written,
    policies::{ComparePolicy, Compared, GetHistory, History, Rollback},
};

pub(super) async fn compare(
    _: &AdminState,
    _: &Caller,
    _: ComparePolicy,
    _: &[u8],
) -> Result<Compared, AdminError> {
    Err(unwritten())
}

pub(super) async fn history(
    _: &AdminState,
    _: &Caller,
    _: GetHistory,
) -> Result<History, AdminError> {
    Err(unwritten())
}

pub(super) async fn rollback(
    _: &AdminState,
    _: &Caller,
    _: Rollback,
) -> Result<Written, AdminError> {
    Err(unwritten())
}
