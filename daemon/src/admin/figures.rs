//! What all nodes have done lately.

use super::{
    AdminState,
    error::{AdminError, unwritten},
    guard::Caller,
};
use proto::admin::figures::{Figures, GetFigures};

pub(super) async fn figures(
    _: &AdminState,
    _: &Caller,
    _: GetFigures,
) -> Result<Figures, AdminError> {
    Err(unwritten())
}
