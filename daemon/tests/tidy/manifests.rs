//! The rules for the workspace's layout and manifests that `deny.toml` cannot express.

use super::{files, files_ending, none, read, root};
use std::{collections::BTreeSet, process::Command};

/// Folders at the top. The layout is fixed: a new thing finds its room in one of these.
const FOLDERS: &[&str] = &[
    "benches", "cluster", "config", "daemon", "docs", "loadtest", "proto",
];

/// Files at the top.
const FILES: &[&str] = &[
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "Cargo.lock",
    "Cargo.toml",
    "LICENSE",
    "NOTICE",
    "README.md",
    "clippy.toml",
    "deny.toml",
];

/// The crate that only enables features of its dependencies.
const FEATURES_ONLY: &str = "daemon/tests/features";

/// The folders of the crates. `deny.toml` says which of them may depend on which.
const CRATES: &[&str] = &[
    "benches",
    "cluster",
    "cluster/platform",
    "daemon",
    "daemon/admin",
    "daemon/api",
    "daemon/base",
    "daemon/commit",
    "daemon/config",
    "daemon/console",
    "daemon/core",
    "daemon/laptop",
    FEATURES_ONLY,
    "daemon/tests/support",
    "loadtest",
    "loadtest/server",
    "proto",
    "proto/fuzz",
    "proto/ledger",
];

/// Nothing of `proto` may bring sockets, clocks, dice or an executor with it.
const NOT_IN_PROTO: &[&str] = &[
    "tokio",
    "mio",
    "socket2",
    "hyper",
    "hyper-util",
    "rustls",
    "aws-lc-rs",
    "getrandom",
    "rand",
    "rand_core",
    "rustix",
    "nix",
    "async-std",
    "smol",
    "quinn",
    "raft",
    "fastrand",
    "reqwest",
    "tracing-subscriber",
    "chrono",
];

/// One `[…dependencies]` table: the kind of table and the names in it, each with its line.
fn dependencies(manifest: &str) -> Vec<(String, String, String)> {
    let mut table = String::new();
    let mut found = Vec::new();
    for line in read(manifest).lines().map(str::trim) {
        if let Some(header) = line.strip_prefix('[') {
            table = header.trim_end_matches(']').to_owned();
        } else if table.ends_with("dependencies") && !line.is_empty() && !line.starts_with('#') {
            let name = line.split(['=', '.', ' ']).next().unwrap_or_default();
            found.push((
                table.clone(),
                name.trim_matches('"').to_owned(),
                line.to_owned(),
            ));
        }
    }
    found
}

/// Manifests of the workspace's crates.
fn crates() -> Vec<String> {
    let mut crates = files_ending("/Cargo.toml");
    // A client for tests is a workspace of its own.
    crates.retain(|manifest| !read(manifest).contains("\n[workspace]\n"));
    crates
}

/// Names in `[workspace.dependencies]`, those of the workspace's own crates left out.
fn shared() -> BTreeSet<String> {
    let all = dependencies("Cargo.toml").into_iter();
    all.filter(|(_, _, line)| !line.contains("path ="))
        .map(|(_, name, _)| name)
        .collect()
}

#[test]
fn the_top_level_is_fixed() {
    let mut problems = Vec::new();
    for entry in std::fs::read_dir(root()).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name().to_string_lossy().into_owned();
        let expected = if entry.path().is_dir() {
            FOLDERS
        } else {
            FILES
        };
        if !name.starts_with('.') && name != "target" && !expected.contains(&&*name) {
            problems.push(format!(
                "{name} does not belong at the top of the repository"
            ));
        }
    }
    for name in FOLDERS
        .iter()
        .chain(FILES)
        .filter(|name| **name != "NOTICE")
    {
        if !root().join(name).exists() {
            problems.push(format!("{name} is missing"));
        }
    }
    for manifest in crates() {
        if !CRATES.contains(&manifest.trim_end_matches("/Cargo.toml")) {
            problems.push(format!(
                "{manifest}: not a crate of the map in architecture.md"
            ));
        }
    }
    none(problems);
}

#[test]
fn the_names_of_a_crate_follow_from_its_folder() {
    for folder in CRATES {
        let manifest: toml_edit::DocumentMut =
            read(&format!("{folder}/Cargo.toml")).parse().unwrap();
        let names = ["package", "lib"].map(|table| manifest[table]["name"].as_str().unwrap());
        let package = format!("tollgate-{}", folder.replace('/', "-"));
        assert_eq!(names, [package, folder.replace('/', "_")]);
    }
    // The packaging recognises a profile by the mangled names of the gateway's functions.
    let core = "daemon/core".replace('/', "_");
    let symbol = format!("_ZN{}{core}7gateway", core.len());
    assert!(read("config/packaging/build.py").contains(&symbol));
}

#[test]
fn proto_brings_no_io_no_clock_and_no_dice() {
    let tree = tree("tollgate-proto", &[]);
    let names: BTreeSet<&str> = tree
        .iter()
        .filter_map(|line| line.split(' ').next())
        .collect();
    assert!(
        names.contains("tollgate-proto") && names.contains("serde"),
        "{tree:#?}"
    );
    let found: Vec<_> = NOT_IN_PROTO
        .iter()
        .filter(|name| names.contains(**name))
        .collect();
    assert!(found.is_empty(), "tollgate-proto depends on {found:?}");
}

/// Every package below one, with the features that are on in a plain build of it.
fn tree(package: &str, more: &[&str]) -> Vec<String> {
    packages(&[&["-e", "normal,build", "-p", package], more].concat())
}

/// The packages that these options of `cargo tree` select, each with its features.
fn packages(selection: &[&str]) -> Vec<String> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo)
        .args([
            "tree",
            "--offline",
            "--prefix",
            "none",
            "--format",
            "{p} [{f}]",
        ])
        .args(selection)
        .current_dir(root())
        .output()
        .unwrap();
    assert!(output.status.success(), "cargo tree: {output:?}");
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines().map(str::to_owned).collect()
}

#[test]
fn cargo_run_and_the_tests_build_each_library_with_the_same_features() {
    let distinct = |selection: &[&str]| -> BTreeSet<String> {
        let lines = packages(selection).into_iter();
        lines.map(|line| line.replace(" (*)", "")).collect()
    };
    let run = distinct(&["-e", "normal,build"]);
    let tests = distinct(&["-e", "normal,build,dev", "--workspace"]);
    assert!(
        run.iter().any(|line| line.starts_with("tokio ")),
        "{run:#?}"
    );
    let advice = |line| format!("{line}: enable the tests' features in {FEATURES_ONLY}/Cargo.toml");
    none(run.difference(&tests).map(advice).collect());
}

/// Packages of a tree that have planted faults, a ledger that forgets, or a clock for tests.
fn faulty(tree: &[String]) -> Vec<&String> {
    let has_faults = |line: &&String| {
        let features = line.split_once('[').map_or("", |(_, features)| features);
        features
            .split([',', ']'])
            .any(|name| matches!(name, "faults" | "memory" | "testing" | "test-util"))
    };
    tree.iter().filter(has_faults).collect()
}

#[test]
fn the_shipped_binaries_have_no_planted_faults_and_no_ledger_that_forgets() {
    for package in ["tollgate-daemon", "tollgate-loadtest"] {
        let tree = tree(package, &[]);
        assert!(
            tree.iter().any(|line| line.starts_with(package)),
            "{tree:#?}"
        );
        assert_eq!(faulty(&tree), Vec::<&String>::new(), "{package}");
        // `deny.toml` cannot admit a crate as a dev-dependency only.
        for name in ["tollgate-loadtest", "tollgate-daemon-tests-support"] {
            let is_linked = tree[1..]
                .iter()
                .any(|line| line.starts_with(&format!("{name} ")));
            assert!(!is_linked, "{package} depends on {name}");
        }
    }
    // And it would be seen if they had.
    let with = tree("tollgate-cluster", &["--features", "faults"]);
    assert!(faulty(&with).len() >= 2, "{with:#?}");
}

#[test]
fn every_crate_follows_the_lints_and_versions_of_the_workspace() {
    let mut problems = Vec::new();
    for manifest in crates() {
        if !read(&manifest).contains("[lints]\nworkspace = true") {
            problems.push(format!("{manifest}: `[lints] workspace = true` is missing"));
        }
        for (table, name, line) in dependencies(&manifest) {
            if !line.contains("workspace = true") {
                problems.push(format!(
                    "{manifest}: {table}.{name}: its version belongs in the root manifest"
                ));
            }
        }
    }
    none(problems);
}

#[test]
fn every_dependency_is_used() {
    // cargo-deny overlooks an unused entry of the root manifest if a library needs the same crate.
    let mut unused = shared();
    let mut problems = Vec::new();
    for manifest in crates() {
        let folder = manifest.trim_end_matches("Cargo.toml");
        // A crate in a folder of this one has its own manifest.
        let inner: Vec<String> = crates()
            .iter()
            .map(|other| other.trim_end_matches("Cargo.toml").to_owned())
            .filter(|other| other.starts_with(folder) && other != folder)
            .collect();
        let sources: Vec<String> = files(folder)
            .iter()
            .filter(|path| {
                path.ends_with(".rs") && !inner.iter().any(|other| path.starts_with(other))
            })
            .map(|path| read(path))
            .collect();
        for (_, name, _) in dependencies(&manifest) {
            let word = name.replace('-', "_");
            if !folder.starts_with(FEATURES_ONLY)
                && !sources.iter().any(|text| {
                    text.contains(&format!("{word}::")) || text.contains(&format!("use {word}"))
                })
            {
                problems.push(format!("{manifest}: `{name}` is not used"));
            }
            unused.remove(&name);
        }
    }
    for name in unused {
        problems.push(format!("Cargo.toml: no crate wants `{name}`"));
    }
    none(problems);
}

#[test]
fn every_direct_dependency_is_explained() {
    let manifest = read("Cargo.toml");
    let lines: Vec<&str> = manifest.lines().collect();
    let explained: BTreeSet<&str> = lines
        .windows(2)
        .filter(|pair| pair[0].starts_with("# "))
        .filter_map(|pair| pair[1].split(" = ").next())
        .collect();
    let unexplained = shared()
        .into_iter()
        .filter(|name| !explained.contains(&**name));
    let problem = |name| format!("Cargo.toml: no comment above `{name}` says why it is needed");
    none(unexplained.map(problem).collect());
}

#[test]
fn packages_come_from_the_public_registries() {
    let mut problems = Vec::new();
    let mut told = |path: &str, line: &str| {
        // Cargo names the public index by its repository; other locks name no address.
        let public = ["registry+https://github.com/rust-lang/"];
        let source = line.contains("source = ")
            || line.contains("\"resolved\":")
            || line.contains("index-url");
        if source && !public.iter().any(|url| line.contains(url)) {
            problems.push(format!("{path}: {}", line.trim()));
        }
    };
    for path in files("") {
        if path.ends_with("Cargo.lock")
            || path.ends_with("package-lock.json")
            || path.contains("requirements")
        {
            read(&path).lines().for_each(|line| told(&path, line));
        }
    }
    none(problems);
}

#[test]
fn no_file_names_a_path_of_the_machine_it_was_written_on() {
    let needles = [
        concat!("/wo", "rk/"),
        concat!("/tmp/", "wt"),
        concat!("/ro", "ot/"),
    ];
    let mut problems = Vec::new();
    for path in ["", ".cargo", ".ci", ".config", ".github"]
        .into_iter()
        .flat_map(files)
    {
        let Ok(text) = std::fs::read_to_string(root().join(&path)) else {
            continue;
        };
        for needle in needles.iter().filter(|needle| text.contains(**needle)) {
            problems.push(format!("{path}: {needle}"));
        }
    }
    none(problems);
}
