//! The policy screens.

use axum::Router;

pub(super) fn router() -> Router {
    Router::new()
}
