//! Who can call a tool (docs/src/access.md).
//!
//! [`list`] reads the server's tools and the known people once. A `Review` then asks the view for
//! each caller's binding, and `prospects` judges each distinct binding once.

mod prospects;
mod review;

use super::roster;
use crate::{AdminState, blocking::aside, servers::health};
use daemon_api::error::{AdminError, bad};
use daemon_base::{
    clock,
    view::{Grant, View},
};
use proto::{
    admin::access::{AccessList, GetAccess, ROWS_MAX, ServerGrants, TOOL_BYTES_MAX},
    identity::quoted,
    tool_risk::GuessedTools,
};
use review::Review;
use std::{collections::BTreeSet, sync::Arc};

/// Most grants that are named for a server.
const GRANTS_NAMED_MAX: usize = 50;

pub(crate) async fn list(
    state: &AdminState,
    view: Arc<View>,
    request: GetAccess,
) -> Result<AccessList, AdminError> {
    let server = health::find(&view, &request.server)?.clone();
    let tool = request.tool.filter(|tool| !tool.is_empty());
    if tool.iter().any(|tool| tool.len() > TOOL_BYTES_MAX) {
        return Err(bad(format!(
            "a tool's name has at most {TOOL_BYTES_MAX} bytes"
        )));
    }
    let (tools, people) = tokio::join!(
        health::tools_in_time(state, &view, &server),
        roster::records(state, &view)
    );
    let mut list = AccessList::default();
    match &tools {
        Ok(tools) => list.tools = tools.iter().map(|tool| tool.name.clone()).collect(),
        Err(why) => list.remarks.push(format!(
            "the server did not list its tools, so their risks and changed definitions are not known: {why}"
        )),
    }
    if let Some(tool) = &tool
        && tools.is_ok()
        && !list.tools.contains(tool)
    {
        list.remarks.push(format!(
            "the server lists no tool {}, so this shows who could call it if it has one: check the name",
            quoted(tool)
        ));
    }
    let people = people.unwrap_or_else(|(_, why)| {
        list.remarks.push(why);
        list.is_partial = true;
        Vec::new()
    });
    let at_ms = state.freshness.expiry_ms(clock::now());
    aside(move || {
        let tools = tools.ok().map(|tools| GuessedTools::of_shown(&tools));
        let mut review = Review::new(&view, &server, tools.as_ref(), tool.as_deref(), at_ms);
        list.rows = review.rows(&people);
        list.remarks.extend(review.remarks());
        if list.rows.len() > ROWS_MAX {
            let total = list.rows.len();
            // The people come first, and the rows of grants say more than any of theirs.
            list.rows.drain(..total - ROWS_MAX);
            list.is_partial = true;
            list.remarks.push(format!(
                "only the last {ROWS_MAX} of {total} rows are listed: the rows for each `who` cover the other people"
            ));
        }
        Ok(list)
    })
    .await
}

/// The grants that give a server to somebody. One that is being rotated comes twice.
fn giving<'v>(view: &'v View, server: &'v str, at_ms: u64) -> impl Iterator<Item = &'v Arc<Grant>> {
    view.grants.values().filter(move |grant| {
        let gives = !grant.revoked && !grant.barred && !grant.terms.restricts;
        gives && grant.lives(at_ms) && grant.servers.contains_key(server)
    })
}

pub(crate) fn grants_with(view: &View, server: &str) -> ServerGrants {
    let grants = giving(view, server, clock::now().unix_ms);
    let sorted: BTreeSet<_> = grants
        .map(|grant| (grant.who.is_none(), &*grant.id))
        .collect();
    let named = sorted.iter().take(GRANTS_NAMED_MAX);
    ServerGrants {
        ids: named.map(|(_, id)| (*id).to_owned()).collect(),
        more: sorted.len().saturating_sub(GRANTS_NAMED_MAX),
    }
}
