//! Stops, and their end.

use super::{
    AdminState,
    error::{AdminError, unwritten},
    guard::Caller,
};
use proto::admin::stop::{Confirmed, GetStops, PutStop, Resume, Stops};

pub(super) async fn list(_: &AdminState, _: &Caller, _: GetStops) -> Result<Stops, AdminError> {
    Err(unwritten())
}

pub(super) async fn stop(_: &AdminState, _: &Caller, _: PutStop) -> Result<Confirmed, AdminError> {
    Err(unwritten())
}

pub(super) async fn resume(_: &AdminState, _: &Caller, _: Resume) -> Result<Confirmed, AdminError> {
    Err(unwritten())
}
