//! Changes each key of the JSON Schemas in turn, and compares the documents in both directions as
//! `check --strict --against` does. Whenever a call passes only afterwards, the check must fail.
//!
//! Most keys decide no call here. So some change of every key must fail the check too, unless the
//! key is listed as harmless. Likewise, some change of every key of a configuration must change
//! what nodes compare, unless the key is listed as left out, and the check must name such a change.
//! The documents and these lists are in `daemon/tests/keys/`.

mod calls;
mod edits;

use super::{Checked, Findings, against, report_config, report_policy};
use crate::cli::schema::{self, SchemaFile};
use daemon_admin::control::changes;
use proto::{doc, policy::Glob};
use serde::Deserialize;
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

/// Every secret in the documents contains this.
const SECRET: &str = "hush";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Samples {
    /// Patterns for the paths of keys that no decision depends on.
    harmless: Vec<String>,
    /// Patterns for the paths of keys in which nodes may differ.
    #[serde(default)]
    not_compared: Vec<String>,
    /// The keys whose every change is an error, each as `Type.key`.
    fixed: BTreeSet<String>,
    /// Values for keys with these names, where the schema suggests none.
    values: BTreeMap<String, Vec<Value>>,
    documents: Vec<Value>,
}

/// What the changes of one schema's documents have shown so far.
#[derive(Default)]
struct Outcome {
    /// The keys that were changed, each as `Type.key`.
    changed: BTreeSet<String>,
    /// For each path, whether any change has failed the check.
    reported: BTreeMap<String, bool>,
    /// The paths of which some change has changed what nodes compare.
    compared: BTreeSet<String>,
    /// The paths of which the check has named some change.
    named: BTreeSet<String>,
    /// How many changes have let a call pass.
    openings: usize,
    faults: Vec<String>,
}

impl Outcome {
    fn compare(&mut self, edit: &edits::Edit, sides: [&Checked; 2], passed: &BTreeSet<String>) {
        let [original, edited] = sides;
        let fails = [(original, edited), (edited, original)].map(|(old, new)| {
            let mut out = Findings::new(true);
            against(&mut out, old, new);
            let fails = out.fails_strict();
            let said = out.into_json(!fails).to_string();
            assert!(!said.contains(SECRET), "a secret is shown: {said}");
            fails
        });
        if compared_by_nodes(original) != compared_by_nodes(edited) {
            self.compared.insert(edit.path.clone());
        }
        if let Some((old, new)) = original.served.as_ref().zip(edited.served.as_ref())
            && !changes::compare_with_policies(old, new).is_empty()
        {
            self.named.insert(edit.path.clone());
        }
        self.changed.insert(edit.key.clone());
        *self.reported.entry(edit.path.clone()).or_default() |= fails.contains(&true);
        // No call could contradict the check then, and calls take most of the time.
        if fails == [true, true] {
            return;
        }
        let passes = calls::passing(edited);
        for (when, call, fails) in [
            ("with", passes.difference(passed).next(), fails[0]),
            ("without", passed.difference(&passes).next(), fails[1]),
        ] {
            self.openings += usize::from(call.is_some());
            if let Some(call) = call.filter(|_| !fails) {
                let fault = format!("the check overlooks that {call} passes only {when} {edit:?}");
                self.faults.push(fault);
            }
        }
    }
}

/// The texts from which a node makes the digests of its files.
fn compared_by_nodes(checked: &Checked) -> BTreeMap<String, String> {
    let served = checked.served.iter();
    served
        .flat_map(|files| files.deciding_resources().chain(files.deciding_settings()))
        .collect()
}

fn is_listed(patterns: &[String], path: &str) -> bool {
    patterns
        .iter()
        .any(|pattern| Glob::new(pattern).matches(path))
}

fn read(file: SchemaFile, path: &Path, document: &Value) -> Result<Checked, Value> {
    let mut out = Findings::new(true);
    let text = document.to_string();
    let checked = if file.0 == schema::CONFIG.0 {
        report_config(
            &mut out,
            path,
            daemon_config::load_for_review(path, &text),
            None,
            false,
        )
    } else {
        report_policy(&mut out, path, proto::policy::load(&text), false)
    };
    checked.ok_or_else(|| out.into_json(false))
}

fn faults(file: SchemaFile) -> Vec<String> {
    let path = PathBuf::from_iter([env!("CARGO_MANIFEST_DIR"), "tests/keys", file.0]);
    let path = path.with_extension("yaml");
    let text = std::fs::read_to_string(&path).unwrap();
    let samples: Samples = doc::from_node(&doc::parse(&text).unwrap()).unwrap();
    let schema = edits::Schema {
        root: &serde_json::from_slice(file.1.as_bytes()).unwrap(),
        values: &samples.values,
    };
    let must_be_compared =
        |path: &str| file.0 == schema::CONFIG.0 && !is_listed(&samples.not_compared, path);
    let mut outcome = Outcome::default();
    for document in &samples.documents {
        let original = read(file, &path, document).unwrap_or_else(|why| panic!("{why:#}"));
        // Each reading has hash maps with seeds of their own.
        let again = read(file, &path, document).unwrap();
        assert_eq!(compared_by_nodes(&original), compared_by_nodes(&again));
        let passed = calls::passing(&original);
        for edit in schema.edits(document) {
            // Most documents lack most keys. To add each to all of them would take minutes.
            let is_added = document.pointer(&edit.pointer).is_none();
            let is_settled = outcome.reported.get(&edit.path) == Some(&true)
                && (outcome.compared.contains(&edit.path) || !must_be_compared(&edit.path));
            if is_added && is_settled {
                continue;
            }
            if let Ok(edited) = read(file, &path, &edit.applied_to(document)) {
                outcome.compare(&edit, [&original, &edited], &passed);
            }
        }
    }
    assert!(outcome.openings > 0, "no change has let a call pass");
    let mut faults = outcome.faults;
    for key in (&schema.keys() - &outcome.changed).symmetric_difference(&samples.fixed) {
        faults.push(format!(
            "{key} needs a value or a document that changes it, or is not `fixed`"
        ));
    }
    for (key, is_reported) in outcome.reported {
        if must_be_compared(&key) && !outcome.compared.contains(&key) {
            faults.push(format!(
                "no change of {key} changes a digest, and it is not `not_compared`"
            ));
        }
        if must_be_compared(&key) && !outcome.named.contains(&key) {
            faults.push(format!("the check names no change of {key}"));
        }
        if !is_reported && !is_listed(&samples.harmless, &key) {
            faults.push(format!(
                "no change of {key} fails the check, and it is not `harmless`"
            ));
        }
    }
    Vec::from_iter(
        faults
            .iter()
            .map(|fault| format!("{}: {fault}", path.display())),
    )
}

#[test]
fn no_key_of_a_configuration_allows_more_unnoticed() {
    let faults = faults(schema::CONFIG);
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn no_key_of_a_policy_allows_more_unnoticed() {
    let faults = schema::DIALECTS.map(faults).concat();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
