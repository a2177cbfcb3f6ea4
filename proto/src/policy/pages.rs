//! The page of an MCP App follows its tool, unless an entry of `resources` matches the page
//! (docs/src/resources.md).
//!
//! Only its server knows which tool a page belongs to. The rules of resources therefore let a page
//! without an entry pass, and whoever has the server's tools then asks [`Policy::page_denial`].

use super::{
    compile::{Policy, Rules},
    decision::{Code, Denial},
    risk::Rating,
    text, uri,
};
use crate::mcp::apps;
use std::borrow::Cow;

/// How a policy judges the tools that name a page. Of several tools, the last of these counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PageOwner {
    None,
    Denied,
    Allowed,
}

/// Whether a server may read these two URIs as the same page.
pub fn may_be_same_page(named: &str, requested: &str) -> bool {
    let reduced = |page| Some(uri::reduced(&uri::decoded(page).ok()?));
    named == requested || reduced(requested).is_none_or(|page| Some(page) == reduced(named))
}

impl Policy {
    /// What a tool that names these `pages` makes of one. `mildest` rates its most harmless call. A
    /// tool allows its page only as it has spelled it, and denies every spelling.
    pub fn page_owner<'p>(
        &self,
        uri: &str,
        tool: &str,
        mut pages: impl Iterator<Item = Cow<'p, str>>,
        mildest: Rating,
    ) -> PageOwner {
        let is_allowed = self.allows_tool(tool, mildest);
        if is_allowed && pages.any(|page| page == uri) {
            PageOwner::Allowed
        } else if !is_allowed && pages.any(|page| may_be_same_page(&page, uri)) {
            PageOwner::Denied
        } else {
            PageOwner::None
        }
    }

    /// The denial of a page that has no entry and no allowed tool. The default decides about a page
    /// that no tool names. `owner` is asked for each combined policy to which that matters.
    pub fn page_denial<E>(
        &self,
        uri: &str,
        owner: impl Fn(&Self) -> Result<PageOwner, E>,
    ) -> Result<Option<Denial<'_>>, E> {
        if !apps::may_be_page(uri) {
            return Ok(None);
        }
        for policy in self.each() {
            let section = policy
                .resources
                .iter()
                .flat_map(|section| section.rules())
                .next();
            let closed = section.filter(|section| section.unlisted.is_none());
            if section.is_some_and(|section| section.has_entry_for(uri))
                || closed.is_none() && !policy.denies_some_tool()
            {
                continue;
            }
            let denial = match (owner(policy)?, closed) {
                (PageOwner::Allowed, _) | (PageOwner::None, None) => continue,
                (PageOwner::Denied | PageOwner::None, Some(section)) => section.default_denial(uri),
                (PageOwner::Denied, None) => {
                    let message = format!(
                        "The policy does not allow the tool of the page {}",
                        text::quoted(uri)
                    );
                    Denial::new(Code::Rule, "(page of a tool)", message)
                }
            };
            return Ok(policy.first_denial(|_| Some(denial.clone())));
        }
        Ok(None)
    }

    /// Whether some call of a tool may pass.
    fn allows_tool(&self, tool: &str, mildest: Rating) -> bool {
        let is_hidden = self.rules().any(|rules| rules.hidden.find(tool).is_some());
        !is_hidden && self.closure(tool).is_none() && !self.denies_by_risk(tool, mildest)
    }

    /// A pattern matches its own text, and the empty name stands for the tools without an entry.
    fn denies_some_tool(&self) -> bool {
        let names = self.rules().flat_map(|rules| &*rules.names);
        let mut names = names.map(|(name, _)| name.as_str()).chain([""]);
        names.any(|name| !self.allows_tool(name, Rating::unknown("it can be any tool")))
    }
}

impl Rules {
    fn has_entry_for(&self, uri: &str) -> bool {
        self.entry_name(uri)
            .is_ok_and(|name| self.tools.find(&name).is_some())
    }
}
