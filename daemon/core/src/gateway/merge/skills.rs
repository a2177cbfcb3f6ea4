//! The Skills extension at an endpoint for several servers: whether it is declared, which servers
//! are asked for their skills, and which skills cannot be told apart.

use super::{instructions::DISCOVER, lists::Lists, members::Members};
use crate::{
    base::view::Binding,
    servers::{
        catalog::ListKind,
        upstream::pages::{PageFailure, page_in},
    },
};
use proto::{
    mcp::{
        Era,
        skills::{SKILLS_EXTENSION, SkillSupport},
    },
    scan::Object,
};
use serde_json::{Value, json};
use std::collections::HashSet;

/// Adds the extension to the endpoint's capabilities, unless no server has it. `None` stands for a
/// server that has not described itself. `directoryRead` must hold for every skill.
pub fn declare(servers: &[Option<SkillSupport>], capabilities: &mut Value) {
    let mut offers = servers
        .iter()
        .filter(|support| **support != Some(SkillSupport::Absent))
        .peekable();
    if offers.peek().is_some() {
        let reads_directories = offers.all(|support| *support == Some(SkillSupport::Directories));
        capabilities["extensions"][SKILLS_EXTENSION] =
            json!({ "directoryRead": reads_directories });
    }
}

/// What a response to `server/discover` declares.
pub fn support_in(response: &Object<'_>) -> SkillSupport {
    let result = response.child("result");
    let declared = serde_json::from_slice(result.get("capabilities").unwrap_or_default());
    SkillSupport::of(&declared.unwrap_or_default())
}

/// Whether a server may be asked for its skills. Some servers exit at a method that they do not
/// know. `is_own`: the client's session has a connection of its own to it.
pub async fn are_declared(
    members: &Members<'_>,
    binding: &Binding,
    is_own: bool,
) -> Result<bool, String> {
    let profile = members.worker.shared.sessions.profile(&binding.server);
    // A server's profile is renewed with its connections, of which a Modern server needs none.
    let support = match profile.described() {
        Some(learned) if is_own || learned.era == Era::Legacy => {
            SkillSupport::of(&learned.description.capabilities)
        }
        _ if !Members::may(binding, DISCOVER) => SkillSupport::Absent,
        _ => {
            let response = members
                .response(binding, false, DISCOVER, &json!({}))
                .await?;
            let response = Object::read(&response).unwrap_or_default();
            page_in(&response, &binding.server)
                .map_err(|(PageFailure::Declined(why) | PageFailure::Failed(why))| why)?;
            support_in(&response)
        }
    };
    Ok(support != SkillSupport::Absent)
}

/// The URIs under which several servers list a skill. Those are different skills, and a request
/// could not say which one it means.
pub fn contested<'l>(lists: &'l Lists<'_>, kind: ListKind) -> HashSet<&'l str> {
    if kind != ListKind::Skills {
        return HashSet::new();
    }
    let mut seen = HashSet::new();
    let uris = lists.all().map(|(_, skill)| &*skill.own);
    uris.filter(|uri| !seen.insert(*uri)).collect()
}
