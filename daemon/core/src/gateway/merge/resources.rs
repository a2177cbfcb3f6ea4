//! The server that a resource belongs to. Servers are never tried in turn, and of two that claim a URI alike neither gets it:
//! it may contain a secret.

use super::{lists::Lists, members::Members};
use crate::servers::catalog::{ListEntry, ListKind};
use daemon_base::view::Binding;
use proto::{
    mcp::{apps::is_page, skills},
    scan::Value,
};

/// What tells whose a resource is.
pub struct Owners<'a>([Lists<'a>; 4]);

/// Lists, and which of their entries claim a URI.
type Claim<'c, 'a> = (&'c Lists<'a>, &'c dyn Fn(&ListEntry) -> bool);

/// The one server among these; `Err`: there are several.
fn only<'a>(mut servers: impl Iterator<Item = &'a Binding>) -> Result<Option<String>, ()> {
    let Some(first) = servers.next().map(|binding| &binding.server.name) else {
        return Ok(None);
    };
    match servers.all(|other| other.server.name == *first) {
        true => Ok(Some(first.to_string())),
        false => Err(()),
    }
}

impl<'a> Owners<'a> {
    pub async fn fetch(members: &Members<'a>, recent: bool) -> Self {
        let fetch = async |kind| {
            let mut lists = Lists::fetch(members, kind, recent).await;
            // A server that this client cannot use has nothing for it.
            lists
                .0
                .retain(|(binding, _)| members.lacks_session(binding) != Some(true));
            lists
        };
        Self(
            tokio::join!(
                fetch(ListKind::Resources),
                fetch(ListKind::Templates),
                fetch(ListKind::Skills),
                fetch(ListKind::Tools)
            )
            .into(),
        )
    }

    /// By the lists, or else by a link in a result, or else because no other server could have it.
    pub async fn of(&self, members: &Members<'_>, uri: &str) -> Option<String> {
        if let Some(server) = self.by_lists(uri).or_else(|| self.only_one(|_| true)) {
            return Some(server);
        }
        let linker = members.claims().linker(uri).await;
        let scheme = uri.find(':').map(|colon| &uri[..=colon]);
        linker
            .filter(|server| members.get(server).is_some())
            .or_else(|| {
                let scheme = scheme?;
                self.only_one(|entries| entries.iter().any(|entry| entry.own.starts_with(scheme)))
            })
    }

    fn by_lists(&self, uri: &str) -> Option<String> {
        let [resources, templates, skills, tools] = &self.0;
        let having = |claims: &[Claim<'_, 'a>]| {
            let entries = claims
                .iter()
                .flat_map(|(lists, claims)| lists.all().filter(move |(_, entry)| claims(entry)));
            only(entries.map(|(binding, _)| binding)).transpose()
        };
        let is_uri = |entry: &ListEntry| entry.own == uri;
        let is_its_page = |tool: &ListEntry| tool.interface().as_deref() == Some(uri);
        let is_its_template = |template: &ListEntry| fits(&template.own, uri);
        let is_its_folder = |skill: &ListEntry| skills::is_in_folder(uri, &skill.own);
        let is_its_skill = |skill: &ListEntry| {
            is_uri(skill)
                || is_its_folder(skill) && skills::lists_file(Value::new(&skill.json), uri)
        };
        let of_tool = || having(&[(tools, &is_its_page)]);
        // A page comes from its tool's server, whoever else lists that URI.
        (is_page(uri).then(of_tool).flatten())
            .or_else(|| having(&[(resources, &is_uri), (skills, &is_its_skill)]))
            // `completion/complete` names a template as it is.
            .or_else(|| having(&[(templates, &is_uri)]))
            .or_else(of_tool)
            .or_else(|| having(&[(templates, &is_its_template), (skills, &is_its_folder)]))?
            .ok()
    }

    /// The only server that has a list of resources, templates or skills with such entries. One
    /// whose list is missing may have them too.
    fn only_one(&self, has: impl Fn(&[std::sync::Arc<ListEntry>]) -> bool) -> Option<String> {
        let lists = self.0[..3].iter().flat_map(|lists| &lists.0);
        let is_whole = self.0[0].0.iter().all(|(binding, fetched)| {
            fetched.is_current && Members::may(binding, ListKind::Resources.method())
        });
        let having = lists.filter(|(_, fetched)| {
            let listing = fetched.listing.as_ref();
            listing.is_some_and(|listing| listing.ttl_ms.is_some() && has(&listing.entries))
        });
        only(having.map(|(binding, _)| *binding))
            .ok()?
            .filter(|_| is_whole)
    }
}

/// By the last lists, and if they do not tell, by new ones.
pub async fn owner(members: &Members<'_>, uri: &str) -> Option<String> {
    if let [only] = members.all()[..] {
        return Some(only.server.name.to_string());
    }
    match Owners::fetch(members, true).await.by_lists(uri) {
        Some(server) => Some(server),
        None => Owners::fetch(members, false).await.of(members, uri).await,
    }
}

/// Whether a URI has the literal parts of a template. One that leaves the scheme open claims nothing.
fn fits(template: &str, uri: &str) -> bool {
    let mut parts = template.split('{');
    let start = parts.next().filter(|start| start.contains(':'));
    let mut literals = parts.map(|part| part.split_once('}').map_or("", |(_, literal)| literal));
    let middle =
        start.and_then(|start| uri.strip_prefix(start)?.strip_suffix(literals.next_back()?));
    middle.is_some_and(|middle| {
        literals
            .try_fold(middle, |rest, literal| Some(rest.split_once(literal)?.1))
            .is_some()
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_template_claims_the_uris_with_its_literal_parts() {
        for (template, uri, fits) in [
            ("a://x/{id}", "a://x/1/2", true),
            ("a://{owner}/y/{id}.txt", "a://o/y/1.txt", true),
            ("a://{owner}/y/{id}.txt", "a://o/z/1.txt", false),
            ("a://{id}.txt", "a://1.txt.bak", false),
            ("a://x/{id}", "b://x/1", false),
            ("{+anything}", "a://x", false),
        ] {
            assert_eq!(super::fits(template, uri), fits, "{template} {uri}");
        }
    }
}
