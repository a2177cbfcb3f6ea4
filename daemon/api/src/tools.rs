//! One page of a server's tools.

use proto::admin::servers::{GetTools, Tool, Tools};

/// The tools that a request asks for, without overrides.
pub fn page_of_tools(all: &[Tool], request: &GetTools) -> Tools {
    let search = request
        .search
        .as_deref()
        .unwrap_or_default()
        .trim()
        .to_lowercase();
    let matching = all
        .iter()
        .filter(|tool| search.is_empty() || tool.name.to_lowercase().contains(&search));
    let page = matching.clone().skip(request.skip);
    Tools {
        overrides: Default::default(),
        prices: None,
        warnings: Vec::new(),
        declared_secrets: Vec::new(),
        tools: page
            .take(request.limit.unwrap_or(usize::MAX))
            .cloned()
            .collect(),
        total: matching.count(),
    }
}
