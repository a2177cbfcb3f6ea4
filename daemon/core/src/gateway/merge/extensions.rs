//! Which servers of an endpoint have Skills and Events, and so are asked for those lists.

use super::{instructions::DISCOVER, members::Members, skills};
use crate::servers::{
    catalog::ListKind,
    upstream::pages::{PageFailure, page_in},
};
use daemon_base::view::Binding;
use proto::{
    mcp::{Era, events, skills::SkillSupport},
    scan::Object,
};
use serde_json::{Value, json};

/// What one server declares.
#[derive(Clone, Copy, Debug, Hash, PartialEq)]
pub struct Extensions {
    skills: SkillSupport,
    has_events: bool,
}

impl Extensions {
    pub fn of(capabilities: &Value) -> Self {
        Self {
            skills: SkillSupport::of(capabilities),
            has_events: events::are_declared(capabilities),
        }
    }

    /// From a response to `server/discover`.
    pub fn in_response(response: &Object<'_>) -> Self {
        let result = response.child("result");
        let declared = serde_json::from_slice(result.get("capabilities").unwrap_or_default());
        Self::of(&declared.unwrap_or_default())
    }
}

/// Adds each extension to the endpoint's capabilities, unless no server has it. `None` stands for a
/// server that has not described itself.
pub fn declare(servers: &[Option<Extensions>], capabilities: &mut Value) {
    let support = Vec::from_iter(servers.iter().map(|server| Some((*server)?.skills)));
    skills::declare(&support, capabilities);
    if (servers.iter()).any(|server| server.is_none_or(|server| server.has_events)) {
        events::declare(capabilities);
    }
}

/// Whether a server may be asked for this list. Some servers exit at a method that they do not
/// know. `is_own`: the client's session has a connection of its own to it.
pub async fn has_list(
    members: &Members<'_>,
    binding: &Binding,
    is_own: bool,
    kind: ListKind,
) -> Result<bool, String> {
    let is_declared: fn(Extensions) -> bool = match kind {
        ListKind::Skills => |declared| declared.skills != SkillSupport::Absent,
        ListKind::Events => |declared| declared.has_events,
        ListKind::Tools | ListKind::Prompts | ListKind::Resources | ListKind::Templates => {
            return Ok(true);
        }
    };
    let profile = members.worker.shared.sessions.profile(&binding.server);
    // A server's profile is renewed with its connections, of which a Modern server needs none.
    Ok(is_declared(match profile.described() {
        Some(learned) if is_own || learned.era == Era::Legacy => {
            Extensions::of(&learned.description.capabilities)
        }
        _ if !Members::may(binding, DISCOVER) => return Ok(false),
        _ => {
            let response = members
                .response(binding, false, DISCOVER, &json!({}))
                .await?;
            let response = Object::read(&response).unwrap_or_default();
            page_in(&response, &binding.server)
                .map_err(|(PageFailure::Declined(why) | PageFailure::Failed(why))| why)?;
            Extensions::in_response(&response)
        }
    }))
}
