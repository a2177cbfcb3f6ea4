//! The call that makes a link to the dashboard.

use crate::{
    AdminState,
    operate::{ChangeError, ChangeResult, audited},
};
use daemon_api::{
    caller::Caller,
    error::{AdminError, bad},
};
use http::StatusCode;
use proto::admin::dashboard::{Link, NewLink};

pub(crate) async fn link(
    state: &AdminState,
    caller: &Caller,
    request: NewLink,
) -> Result<Link, AdminError> {
    let made = async {
        let pages = state
            .pages
            .clone()
            .filter(|_| caller.name.starts_with("uid:"));
        let why = "a link is for the gateway's own machine: ask on its Unix socket, or open this address in a browser";
        let pages =
            pages.ok_or_else(|| ChangeError::refused((StatusCode::FORBIDDEN, why.to_owned())))?;
        let link = pages.link(&caller.name, &request);
        link.map(ChangeResult::plain)
            .map_err(|why| ChangeError::refused(bad(why)))
    };
    audited(state, caller, "dashboard.link", None, made).await
}
