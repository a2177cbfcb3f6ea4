//! The order of the modules, as `lib.rs` and the `mod.rs` of some folders list it, is the order of their imports.

#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "the test reads the crate's sources"
)]

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

const SRC: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src");
const LEDGER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/ledger/src");

struct Source {
    /// `["policy", "dialect"]` for `policy/dialect/mod.rs`.
    module: Vec<String>,
    /// Without its unit tests, which may use everything.
    text: String,
}

fn sources(top: &str) -> Vec<Source> {
    let mut sources = Vec::new();
    let mut folders = vec![PathBuf::from(top)];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                sources.push(source(top, &path));
            }
        }
    }
    sources.retain(|source| !source.module.iter().any(|name| name == "tests"));
    sources
}

fn source(top: &str, path: &Path) -> Source {
    let relative = path.strip_prefix(top).unwrap().with_extension("");
    let names = relative
        .iter()
        .map(|name| name.to_str().unwrap().to_owned());
    let text = fs::read_to_string(path).unwrap();
    let code: Vec<&str> = text
        .lines()
        .take_while(|line| !line.starts_with("#[cfg(test)]") && !line.starts_with("#[cfg(all(test"))
        .collect();
    Source {
        module: names
            .filter(|name| name != "mod" && name != "lib")
            .collect(),
        text: code.join("\n"),
    }
}

/// The names in a list of modules: all between backticks before the colon of each entry.
fn listed(module_doc: &str) -> Vec<&str> {
    let entries = module_doc
        .lines()
        .filter_map(|line| line.strip_prefix("//! - "));
    entries
        .filter_map(|entry| entry.split(':').next())
        .flat_map(|names| names.split('`').skip(1).step_by(2))
        .collect()
}

/// Every path that begins with `crate` or `super`, in a `use` or elsewhere, from the root of the crate.
fn paths(source: &Source) -> Vec<Vec<String>> {
    let mut paths = Vec::new();
    let code = source
        .text
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"));
    let code = code.collect::<Vec<_>>().join("\n");
    for root in ["crate::", "super::"] {
        for (at, _) in code.match_indices(root) {
            if !code[..at].ends_with("super::") {
                tree(&code[at..], &source.module, &mut paths);
            }
        }
    }
    paths
}

/// Reads one tree of a `use`; returns what follows it.
fn tree<'t>(mut text: &'t str, prefix: &[String], paths: &mut Vec<Vec<String>>) -> &'t str {
    let mut path = prefix.to_vec();
    loop {
        text = text.trim_start();
        if let Some(mut rest) = text.strip_prefix('{') {
            loop {
                rest = tree(rest, &path, paths).trim_start();
                match rest.strip_prefix(',') {
                    Some(after) => rest = after,
                    None => return rest.strip_prefix('}').unwrap_or(rest),
                }
            }
        }
        let end = text.find(|c: char| c != '_' && !c.is_alphanumeric());
        let (name, rest) = text.split_at(end.unwrap_or(text.len()));
        match name {
            "crate" => path.clear(),
            "super" => drop(path.pop()),
            "self" | "" => {}
            name => path.push(name.to_owned()),
        }
        match rest.strip_prefix("::") {
            Some(after) => text = after,
            None => {
                paths.push(path);
                return rest;
            }
        }
    }
}

/// Imports of `folder`'s modules that point up its list.
fn upward(folder: &[String], sources: &[Source]) -> Vec<String> {
    let root = sources
        .iter()
        .find(|source| source.module == folder)
        .unwrap();
    let order = listed(&root.text);
    let declared = root.text.lines().filter_map(|line| {
        let name = line
            .trim_start_matches("pub ")
            .trim_start_matches("pub(crate) ")
            .strip_prefix("mod ")?;
        name.strip_suffix(';')
    });
    assert_eq!(
        declared.collect::<BTreeSet<_>>(),
        order.iter().copied().collect(),
        "the modules of {folder:?} and those in its list"
    );
    // What the folder exports under its own name belongs to the module that it comes from.
    let exported = |name: &str| {
        let exports = root.text.split("pub use ").skip(1);
        let export = exports
            .filter_map(|export| export.split(';').next())
            .find(|export| {
                export
                    .split(|c: char| !c.is_alphanumeric())
                    .any(|word| word == name)
            });
        export.and_then(|export| export.split("::").next())
    };
    let place = |name: &str| {
        let at = |name: &str| order.iter().position(|listed| *listed == name);
        at(name).or_else(|| at(exported(name)?))
    };
    let mut wrong = Vec::new();
    for source in sources.iter().filter(|source| source.module != folder) {
        let Some([own, ..]) = source.module.strip_prefix(folder) else {
            continue;
        };
        for path in paths(source) {
            if let Some([target, ..]) = path.strip_prefix(folder)
                && place(target).is_some_and(|target| Some(target) < place(own))
            {
                wrong.push(format!(
                    "{} imports {}",
                    source.module.join("::"),
                    path.join("::")
                ));
            }
        }
    }
    wrong
}

#[test]
fn modules_import_only_what_is_listed_below_them() {
    for (top, folder) in [
        (SRC, ""),
        (SRC, "policy"),
        (SRC, "mask"),
        (LEDGER, ""),
        (LEDGER, "limit"),
    ] {
        let sources = sources(top);
        let path: Vec<String> = folder.split_terminator('/').map(str::to_owned).collect();
        let wrong = upward(&path, &sources);
        assert!(
            wrong.is_empty(),
            "against the list in {top}/{folder}: {wrong:#?}"
        );
    }
}

#[test]
fn a_public_type_has_a_name_of_its_own_in_its_module() {
    let mut types: BTreeMap<(String, String), Vec<String>> = BTreeMap::new();
    // The meaning of a policy and its compiled form have the same parts.
    for source in [SRC, LEDGER]
        .into_iter()
        .flat_map(sources)
        .filter(|source| source.module != ["policy", "ir"])
    {
        for line in source.text.lines() {
            let kinds = ["struct", "enum", "trait", "type", "union"];
            let mut words = line
                .trim_start()
                .split(|c: char| c != '_' && !c.is_alphanumeric());
            if words.next() == Some("pub") && words.next().is_some_and(|word| kinds.contains(&word))
            {
                let top = source.module.first().cloned().unwrap_or_default();
                let name = words.next().unwrap_or_default().to_owned();
                types
                    .entry((top, name))
                    .or_default()
                    .push(source.module.join("::"));
            }
        }
    }
    assert!(types.len() > 100, "only {} types found", types.len());
    types.retain(|_, modules| modules.len() > 1);
    assert!(types.is_empty(), "rename all but one of each: {types:#?}");
}
