//! Questions to the audit trail.

use super::{
    AdminState,
    error::{AdminError, unwritten},
    guard::Caller,
};
use proto::admin::trail::{AuditPage, GetAudit, GetUsage, Usage};

pub(super) async fn find(_: &AdminState, _: &Caller, _: GetAudit) -> Result<AuditPage, AdminError> {
    Err(unwritten())
}

pub(super) async fn usage(_: &AdminState, _: &Caller, _: GetUsage) -> Result<Usage, AdminError> {
    Err(unwritten())
}
