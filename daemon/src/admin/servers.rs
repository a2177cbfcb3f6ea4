//! The health and the tools of servers.

use super::{
    AdminState,
    error::{AdminError, unwritten},
    guard::Caller,
};
use proto::admin::servers::{GetHealth, GetTools, HealthList, TestServer, Tested, Tools};

pub(super) async fn health(
    _: &AdminState,
    _: &Caller,
    _: GetHealth,
) -> Result<HealthList, AdminError> {
    Err(unwritten())
}

pub(super) async fn test(
    _: &AdminState,
    _: &Caller,
    _: TestServer,
    _: &[u8],
) -> Result<Tested, AdminError> {
    Err(unwritten())
}

pub(super) async fn tools(_: &AdminState, _: &Caller, _: GetTools) -> Result<Tools, AdminError> {
    Err(unwritten())
}
