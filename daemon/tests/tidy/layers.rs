//! The layers of the daemon: a module imports only what comes later in [`MODULES`], and a file of
//! the gateway only what comes later in [`GATEWAY`].

use super::{
    code::{names_only, uses},
    files_ending, none, read,
};
use std::collections::BTreeMap;

/// The modules of `daemon/src/` and `daemon/core/src/` in order, and the names that each must not know.
const MODULES: &[(&str, &[&str])] = &[
    ("cli", &["gateway"]),
    ("server", &[]),
    ("protect", &["gateway", "cluster"]),
    ("console", &["gateway", "cluster", "AdminState"]),
    ("admin", &["gateway"]),
    ("client_files", &["gateway", "cluster"]),
    ("policy_form", &["gateway", "cluster"]),
    ("control", &["gateway"]),
    ("figures", &[]),
    ("config", &[]),
    ("yaml_edit", &[]),
    ("terminal", &[]),
    ("front/wrap", &["cluster", "admit"]),
    ("front/downstream", &["policy", "upstream"]),
    (
        "gateway",
        &[
            "TcpStream",
            "TcpListener",
            "hyper",
            "Transport",
            "cluster",
            "control",
        ],
    ),
    ("spans", &[]),
    ("rules/budgets", &["gateway"]),
    ("rules/failures", &["gateway"]),
    ("rules/approvals", &["gateway"]),
    ("rules/scanners", &["gateway", "cluster"]),
    ("rules/outages", &["gateway", "cluster"]),
    ("rules/deciders", &["gateway", "cluster"]),
    ("servers/sessions", &["Policy", "cluster"]),
    ("servers/catalog", &["Grant", "GrantId", "Policy"]),
    ("servers/upstream", &["Grant", "GrantId", "policy"]),
    ("servers/spawner", &[]),
    ("auth/portal", &["mcp", "scan"]),
    ("auth/credentials", &["Grant", "GrantId", "policy"]),
    ("auth/own_tokens", &["mcp", "scan"]),
    ("auth/identity", &["mcp", "scan"]),
    ("auth/oauth", &["mcp", "scan"]),
    ("auth/html", &[]),
    ("state/marks", &["gateway", "mcp", "scan"]),
    ("state/pins", &["gateway", "Grant", "GrantId", "Policy"]),
    ("state/limiter", &["mcp", "scan"]),
    ("state/storage", &["mcp", "scan"]),
    ("state/usage", &["mcp", "scan"]),
    ("state/peers", &["mcp", "scan"]),
    ("audit", &[]),
    ("net/fetch", &["mcp", "scan"]),
    ("net/http_client", &["mcp", "scan"]),
    ("net/http_io", &["mcp", "scan"]),
    ("net/tls", &[]),
    ("base/seal", &[]),
    ("base/turns", &[]),
    ("base/permit", &[]),
    ("base/budget", &[]),
    ("base/attempts", &[]),
    ("base/timer", &[]),
    ("base/state_file", &[]),
    ("base/file", &[]),
    ("base/drain", &[]),
    ("base/freshness", &[]),
    ("base/metrics", &[]),
    ("base/logs", &[]),
    ("base/view", &[]),
    ("base/broadcast", &[]),
    ("base/hash", &[]),
    ("base/clock", &[]),
    ("base/settings", &[]),
    ("base/bounds", &[]),
    ("base/tasks", &[]),
    ("base/local_arc", &[]),
    ("base/heap", &[]),
    ("base/sys", &[]),
];

/// The files and folders of `daemon/core/src/gateway/` in order.
const GATEWAY: &[&str] = &[
    "mod",
    "entry/lines",
    "entry/once",
    "entry/sse",
    "entry/batch",
    "entry/one_stream",
    "merge",
    "call/own_stream",
    "call",
    "caller/identify",
    "caller/person",
    "send/pass",
    "send/forward",
    "send/initialize",
    "send/param_headers",
    "reply/relay",
    "reply/body",
    "reply/stream",
    "reply/inspect",
    "reply/scanned",
    "decide",
    "decide/admitted",
    "decide/reply_rules",
    "decide/quota",
    "decide/settling",
    "decide/facts",
    "decide/rating",
    "decide/definition",
    "decide/edits",
    "decide/outgoing",
    "decide/checks",
    "decide/prepare",
    "decide/scanning",
    "decide/step_up",
    "exchange",
    "exchange/rounds",
    "route",
    "request/scan",
    "request/record",
    "request/cut",
    "request/stopped",
    "request/unconnected",
    "request/account",
    "request/sweep",
    "request/scanner_checks",
    "request/state",
    "request/own_copies",
    "request/callers",
    "request/life",
    "request/tenancy",
    "request/sole_client",
    "request/hook_receipt",
    "request/context",
    "request/scan_report",
    "request/access",
    "request/headers",
    "request/error",
];

/// A file's code without its tests.
fn product_code(path: &str) -> String {
    let text = read(path);
    let code = text.split("#[cfg(test)]\nmod tests {").next();
    names_only(code.unwrap_or_default())
}

/// What stands directly below a path such as `crate::`, in a single path or in a group.
fn below(code: &str, parent: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for (at, _) in code.match_indices(parent) {
        let line = code[..at].lines().count().max(1);
        let rest = &code[at + parent.len()..];
        let Some(group) = rest.strip_prefix('{') else {
            let name = rest.split(|c: char| !c.is_alphanumeric() && c != '_');
            found.push((line, name.into_iter().next().unwrap_or_default().to_owned()));
            continue;
        };
        let (mut depth, mut name) = (0, String::new());
        for c in group.chars() {
            match c {
                '}' if depth == 0 => break,
                '{' => depth += 1,
                '}' => depth -= 1,
                ',' if depth == 0 => found.push((line, std::mem::take(&mut name))),
                _ if depth == 0 => name.push(c),
                _ => {}
            }
        }
        found.push((line, name));
    }
    found.retain_mut(|(_, name)| {
        let first = name.trim().split([':', ' ']).next().unwrap_or_default();
        *name = first.to_owned();
        !name.is_empty()
    });
    found
}

/// The row of a table to which a file belongs: `folder/module`, or else its first folder or name.
fn row_of(inside: &str, order: &[String]) -> String {
    let names: Vec<_> = inside.trim_end_matches(".rs").split('/').take(2).collect();
    let both = names.join("/");
    if order.contains(&both) {
        both
    } else {
        names[0].to_owned()
    }
}

/// Imports through these parents, or through a folder of the table, that do not point down it.
fn upward(path: &str, parents: &[&str], own: &str, order: &[String]) -> Vec<String> {
    let code = product_code(path);
    let Some(ours) = order.iter().position(|row| row == own) else {
        let only_declares = (code.lines().map(str::trim))
            .all(|line| line.is_empty() || line.trim_start_matches("pub ").starts_with("mod "));
        return Vec::from_iter(
            (!only_declares).then(|| format!("{path}: give it a row in tidy/layers.rs")),
        );
    };
    let direct: Vec<_> = parents
        .iter()
        .flat_map(|parent| below(&code, parent))
        .collect();
    let mut problems = Vec::new();
    for row in &order[..ours] {
        let (through_folder, module) = match row.split_once('/') {
            Some((folder, module)) => (below(&code, &format!("{folder}::")), module),
            None => (Vec::new(), row.as_str()),
        };
        let imports = direct
            .iter()
            .chain(&through_folder)
            .filter(|(_, name)| name == module);
        problems.extend(
            imports.map(|(line, _)| {
                format!("{path}:{line}: `{own}` imports `{row}`, which is above it")
            }),
        );
    }
    problems
}

fn modules() -> Vec<String> {
    MODULES.iter().map(|(name, _)| (*name).to_owned()).collect()
}

/// Sources of the daemon with the module that each belongs to.
fn sources() -> Vec<(String, String)> {
    let order = modules();
    let sources = files_ending(".rs").into_iter().filter_map(|path| {
        let inside = path
            .strip_prefix("daemon/src/")
            .or(path.strip_prefix("daemon/core/src/"))?;
        let module = row_of(inside, &order);
        let is_test = path.contains("/tests/") || path.ends_with("/tests.rs");
        let is_top = module == "lib" || module == "main";
        (!is_test && !is_top).then_some((path, module))
    });
    sources.collect()
}

#[test]
fn an_import_from_a_folder_above_is_found() {
    let order = ["base/clock", "audit"].map(String::from);
    let found = upward(
        "daemon/core/src/audit/mod.rs",
        &["crate::"],
        "audit",
        &order,
    );
    assert!(found[0].ends_with("`audit` imports `base/clock`, which is above it"));
}

#[test]
fn each_log_line_of_the_data_plane_names_its_target() {
    let mut problems = Vec::new();
    for (path, _) in sources()
        .iter()
        .filter(|(path, _)| path.starts_with("daemon/core/"))
    {
        let code: String = product_code(path).split_whitespace().collect();
        for level in ["error!(", "warn!(", "info!(", "debug!(", "trace!("] {
            if code
                .split(level)
                .skip(1)
                .any(|rest| !rest.starts_with("target:"))
            {
                problems.push(format!(
                    "{path}: `{level}` lacks `target: LOG`, so `daemon=debug` would miss it"
                ));
            }
        }
    }
    none(problems);
}

#[test]
fn imports_are_found_in_paths_and_groups() {
    let code = "use crate::{\n    a::{b, c},\n    d,\n};\nfn f() { crate::e::g() }";
    let names: Vec<_> = below(code, "crate::")
        .into_iter()
        .map(|(_, name)| name)
        .collect();
    assert_eq!(names, ["a", "d", "e"]);
}

#[test]
fn a_module_imports_only_what_comes_later() {
    let order = modules();
    let sources = sources().into_iter();
    none(
        sources
            .flat_map(|(path, module)| upward(&path, &["crate::"], &module, &order))
            .collect(),
    );
}

#[test]
fn a_file_of_the_gateway_imports_only_what_comes_later() {
    let order: Vec<_> = GATEWAY.iter().map(|row| (*row).to_owned()).collect();
    let mut problems = Vec::new();
    for (path, _) in sources().iter().filter(|(_, module)| module == "gateway") {
        let row = row_of(path.trim_start_matches("daemon/core/src/gateway/"), &order);
        problems.extend(upward(path, &["super::", "gateway::"], &row, &order));
    }
    none(problems);
}

#[test]
fn the_files_of_the_admin_api_import_each_other_in_no_circle() {
    let mut imports: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (path, _) in sources().iter().filter(|(_, module)| module == "admin") {
        // A folder counts as one file.
        let name = path.split('/').nth(3).unwrap_or_default();
        let name = name.trim_end_matches(".rs");
        let code = product_code(path);
        let named = ["super::", "crate::admin::"].map(|parent| below(&code, parent));
        let others = named.into_iter().flatten().map(|(_, other)| other);
        let others = others.filter(|other| other != name);
        imports.entry(name.to_owned()).or_default().extend(others);
    }
    assert!(imports["dashboard"].iter().any(|name| name == "routes"));
    // Taking away each file that imports none of the rest leaves only circles, and the files that lead to one.
    while let Some((last, _)) =
        (imports.iter()).find(|(_, others)| !others.iter().any(|name| imports.contains_key(name)))
    {
        imports.remove(&last.clone());
    }
    let circle = imports.iter().map(|(name, others)| {
        let others = others.iter().filter(|other| imports.contains_key(*other));
        let others: Vec<&str> = others.map(String::as_str).collect();
        format!("admin: `{name}` imports {}", others.join(", "))
    });
    none(circle.collect());
}

#[test]
fn a_module_does_not_know_what_its_row_forbids() {
    let mut problems = Vec::new();
    for (path, module) in sources() {
        let forbidden = MODULES.iter().find(|(name, _)| *name == module);
        let code = product_code(&path);
        for name in forbidden.map_or(&[][..], |(_, names)| names) {
            // In lower case it is a module or a crate, and not a variable of that name.
            let is_type = name.starts_with(char::is_uppercase);
            let is_path = |before: &str, after: &str| {
                after.starts_with("::") && !before.ends_with('.') || before.ends_with("::")
            };
            let found = uses(&code, name);
            let found = found.filter(|(_, before, after)| is_type || is_path(before, after));
            problems.extend(found.map(|(line, ..)| format!("{path}:{line}: names `{name}`")));
        }
    }
    none(problems);
}

#[test]
fn a_public_type_name_exists_once_in_a_module() {
    let mut places: BTreeMap<(String, String), Vec<String>> = BTreeMap::new();
    for path in files_ending(".rs") {
        let Some((room, inside)) = path.split_once("/src/") else {
            continue;
        };
        // The side of Windows repeats the names of the other side.
        let excepted = ["/raw/", "/ir.rs", "/tests", "/bin/", "/sys/windows"];
        if excepted.iter().any(|part| path.contains(part)) {
            continue;
        }
        let module = format!("{room}/{}", row_of(inside, &modules()));
        for line in product_code(&path).lines() {
            let Some(item) = line.strip_prefix("pub") else {
                continue;
            };
            let words: Vec<_> = item
                .split(|c: char| !c.is_alphanumeric() && c != '_')
                .filter(|word| !word.is_empty() && !["super", "crate", "in"].contains(word))
                .collect();
            if let ["struct" | "enum" | "trait" | "type" | "union", name, ..] = words[..] {
                let key = (module.clone(), name.to_owned());
                places.entry(key).or_default().push(path.clone());
            }
        }
    }
    let twice = places.into_iter().filter(|(_, places)| places.len() > 1);
    none(
        twice
            .map(|((module, name), places)| format!("{module}: `{name}` in {}", places.join(", ")))
            .collect(),
    );
}
