//! The layers inside the daemon's crates. Cargo keeps the crates in order. In `daemon/core` and
//! `daemon/base`, a module imports only what comes later in its table, and a file of the gateway
//! only what comes later in [`GATEWAY`].

use super::{
    DAEMON,
    code::{names_only, uses},
    files_ending, none, read, sources_in,
};
use std::collections::BTreeMap;

/// Modules in their order, each with the names that it must not know.
type Layers = &'static [(&'static str, &'static [&'static str])];

const LAYERED: [(&str, Layers); 2] = [("daemon/core/src", CORE), ("daemon/base/src", BASE)];

/// Only the composition root starts the gateway. These use the rest of its crate.
const WITHOUT_GATEWAY: [&str; 3] = ["daemon/src/cli", "daemon/admin/src", "daemon/laptop/src"];

const CORE: Layers = &[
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
];

const BASE: Layers = &[
    ("audit", &[]),
    ("net/fetch", &["mcp", "scan"]),
    ("net/http_client", &["mcp", "scan"]),
    ("net/http_io", &["mcp", "scan"]),
    ("net/tls", &[]),
    ("client_setups", &[]),
    ("sign_in", &[]),
    ("terminal", &[]),
    ("seal", &[]),
    ("turns", &[]),
    ("permit", &[]),
    ("budget", &[]),
    ("attempts", &[]),
    ("timer", &[]),
    ("state_file", &[]),
    ("file", &[]),
    ("drain", &[]),
    ("freshness", &[]),
    ("metrics", &[]),
    ("logs", &[]),
    ("view", &[]),
    ("broadcast", &[]),
    ("hash", &[]),
    ("clock", &[]),
    ("settings", &[]),
    ("bounds", &[]),
    ("tasks", &[]),
    ("local_arc", &[]),
    ("heap", &[]),
    ("sys", &[]),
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
    "reply/late",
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
    "request/wakers",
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

fn order_of(layers: Layers) -> Vec<String> {
    layers.iter().map(|(name, _)| (*name).to_owned()).collect()
}

/// The sources in a folder, without tests.
fn product_in(folder: &str) -> impl Iterator<Item = String> {
    let is_test = |path: &str| path.contains("/tests/") || path.ends_with("/tests.rs");
    sources_in(&[folder])
        .into_iter()
        .filter(move |path| !is_test(path))
}

/// The sources of the layered crates, each with its module and the table of its crate.
fn sources() -> Vec<(String, String, Layers)> {
    let mut all = Vec::new();
    for (folder, layers) in LAYERED {
        for path in product_in(folder).filter(|path| !path.ends_with("/lib.rs")) {
            let module = row_of(&path[folder.len() + 1..], &order_of(layers));
            all.push((path, module, layers));
        }
    }
    all
}

#[test]
fn an_import_from_a_folder_above_is_found() {
    let order = ["clock", "audit"].map(String::from);
    let found = upward(
        "daemon/base/src/audit/mod.rs",
        &["crate::"],
        "audit",
        &order,
    );
    assert!(found[0].ends_with("`audit` imports `clock`, which is above it"));
}

#[test]
fn each_log_line_of_the_data_plane_names_its_target() {
    let mut problems = Vec::new();
    for (path, ..) in &sources() {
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
    let sources = sources().into_iter();
    none(
        sources
            .flat_map(|(path, module, layers)| {
                upward(&path, &["crate::"], &module, &order_of(layers))
            })
            .collect(),
    );
}

#[test]
fn a_file_of_the_gateway_imports_only_what_comes_later() {
    let order: Vec<_> = GATEWAY.iter().map(|row| (*row).to_owned()).collect();
    let mut problems = Vec::new();
    for path in &product_in("daemon/core/src/gateway").collect::<Vec<_>>() {
        let row = row_of(path.trim_start_matches("daemon/core/src/gateway/"), &order);
        problems.extend(upward(path, &["super::", "gateway::"], &row, &order));
    }
    none(problems);
}

#[test]
fn the_files_of_the_admin_api_import_each_other_in_no_circle() {
    let mut imports: BTreeMap<String, Vec<String>> = BTreeMap::new();
    const TOP: &str = "daemon/admin/src";
    let paths: Vec<_> = product_in(TOP)
        .filter(|path| !path.ends_with("/lib.rs"))
        .collect();
    // A folder inside a subject counts as one file, and so does all of `control`.
    let name_of = |path: &str| {
        let names = path[TOP.len() + 1..].trim_end_matches(".rs").split('/');
        let depth = if path.contains("/src/control/") { 1 } else { 2 };
        names.take(depth).collect::<Vec<_>>().join("/")
    };
    let names: Vec<_> = paths.iter().map(|path| name_of(path)).collect();
    for (path, name) in paths.iter().zip(&names) {
        let code = product_code(path);
        let has =
            |parent: &str, file: &str| below(&code, parent).iter().any(|(_, found)| found == file);
        let others = names.iter().filter(|other| match other.split_once('/') {
            _ if *other == name => false,
            Some((folder, file)) if name.starts_with(&format!("{folder}/")) => has("super::", file),
            Some((folder, file)) => has("crate::", folder) && has(&format!("{folder}::"), file),
            None => has("crate::", other),
        });
        imports
            .entry(name.clone())
            .or_default()
            .extend(others.cloned());
    }
    assert!(imports["serving/dashboard"].contains(&"serving/routes".to_owned()));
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
    let layered = sources().into_iter().map(|(path, module, layers)| {
        let row = layers.iter().find(|(name, _)| *name == module);
        (path, row.map_or(&[][..], |(_, names)| names))
    });
    let others = WITHOUT_GATEWAY.into_iter().flat_map(product_in);
    for (path, forbidden) in layered.chain(others.map(|path| (path, &["gateway"][..]))) {
        let code = product_code(&path);
        for name in forbidden {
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
fn no_crate_passes_on_the_modules_of_another() {
    let mut problems = Vec::new();
    for path in sources_in(&DAEMON)
        .iter()
        .filter(|path| path.ends_with("/lib.rs"))
    {
        let code = product_code(path);
        let exports = code
            .lines()
            .filter_map(|line| line.strip_prefix("pub use "));
        let foreign =
            exports.filter(|export| export.starts_with("daemon_") || export.contains('*'));
        problems.extend(foreign.map(|export| format!("{path}: {export}")));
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
        let row = row_of(inside, &[CORE, BASE].map(order_of).concat());
        let is_own_subject =
            ["control", "client_files", "policy_form", "yaml_edit"].contains(&&*row);
        let module = match room {
            "daemon/admin" | "daemon/config" | "daemon/console" if !is_own_subject => {
                room.to_owned()
            }
            _ => format!("{room}/{row}"),
        };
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
