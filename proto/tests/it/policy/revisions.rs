//! A policy keeps the revision that the last release gives it.

#![allow(
    clippy::disallowed_methods,
    reason = "the test reads the shipped policies"
)]

use super::{calls::compile, cases, text};
use std::{fs, path::Path};

const PINNED: &str = include_str!("../../policy/revisions.yaml");
const SHIPPED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../config/policies");

#[test]
fn an_unchanged_policy_keeps_its_revision() {
    let mut changed = Vec::new();
    for case in cases(PINNED) {
        let (name, document) = match text(&case, "file") {
            Some(file) => {
                let document = fs::read_to_string(Path::new(SHIPPED).join(file));
                (file, document.expect("the policy is shipped"))
            }
            None => (
                text(&case, "case").expect("a case has a name"),
                text(&case, "document").expect("a document").to_owned(),
            ),
        };
        let pinned = text(&case, "revision").expect("a revision");
        let revision = compile(&document).revision;
        if *revision != *pinned {
            changed.push(format!("{name}: {revision} instead of {pinned}"));
        }
    }
    assert!(
        changed.is_empty(),
        "{}\nThe revision is a hash of `policy::ir` as JSON: keep its names and their order, and let a new field be \
         skipped while it has its default",
        changed.join("\n")
    );
}

#[test]
fn every_shipped_policy_has_a_pinned_revision() {
    let cases = cases(PINNED);
    for entry in fs::read_dir(SHIPPED).expect("policies are shipped") {
        let file = entry.expect("the folder can be read").file_name();
        assert!(
            cases.iter().any(|case| text(case, "file") == file.to_str()),
            "add {file:?} to proto/tests/policy/revisions.yaml"
        );
    }
}
