//! Trains `weights.tsv`, and measures the whole guess on products that a table has not seen.
//!
//! It is an ignored test, so that it shares the private features and adds nothing to the binary.
//! `training/README.md` has its command and the sources of its data.

#![allow(
    clippy::disallowed_methods,
    reason = "it reads the data, and writes the table"
)]

use super::{
    Guess, Signs, ToolDefinition,
    features::{FULL, Features},
    table::{UNIT, WeightTable},
};
use crate::policy::{Posture, Risk};
use aws_lc_rs::digest::{SHA256, digest};
use serde::Deserialize;
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    path::Path,
};

const FOLDS: u64 = 10;
/// A word that fewer products use would be a rule for a single server.
const PRODUCTS_MIN: usize = 2;
/// Rows with smaller weights are left out, which keeps the table small.
const WEIGHT_MIN: i32 = 8;
/// How strongly the weights are pulled towards zero (L2).
const PENALTY: f64 = 0.7;
const SWEEPS: usize = 60;

#[derive(Deserialize)]
struct LabelledServer {
    /// The product, which several servers may share.
    family: String,
    tools: Vec<LabelledTool>,
}

#[derive(Deserialize)]
struct LabelledTool {
    definition: Value,
    label: Label,
    /// The kind of danger.
    kind: Option<String>,
    doubtful: bool,
    /// How it was chosen for labelling.
    sample: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Label {
    Reads,
    Edit,
    Dangerous,
}

struct Example<'a> {
    product: &'a str,
    fold: u64,
    tool: &'a LabelledTool,
    definition: ToolDefinition,
    /// `None`: it is unreadable, or its label may be due to a harmful value, which features omit.
    features: Option<Features>,
}

#[test]
#[ignore = "needs the labelled definitions, and rewrites the table"]
fn train() {
    let json = fs::read(env::var("LABELLED_TOOLS").unwrap()).unwrap();
    let servers: Vec<LabelledServer> = serde_json::from_slice(&json).unwrap();
    let examples = servers.iter().flat_map(|server| {
        server
            .tools
            .iter()
            .map(|tool| Example::new(&server.family, tool))
    });
    let examples = Vec::from_iter(examples);
    measure(&examples);
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tool_risk");
    fs::write(folder.join("weights.tsv"), table(examples.iter())).unwrap();
}

impl<'a> Example<'a> {
    fn new(product: &'a str, tool: &'a LabelledTool) -> Self {
        let definition = ToolDefinition::deserialize(&tool.definition).unwrap();
        let features = Signs::of(&definition)
            .map(Signs::split)
            .and_then(|(signs, choices)| {
                let mut values = choices.iter().flat_map(|choice| &choice.values);
                values
                    .all(|(_, rating)| rating.risk < Risk::High)
                    .then(|| signs.features(&choices))
            });
        let hash = digest(&SHA256, product.as_bytes());
        let fold = u64::from_be_bytes(hash.as_ref().as_chunks().0[0]) % FOLDS;
        Self {
            product,
            fold,
            tool,
            definition,
            features,
        }
    }
}

/// The text of the table that these examples give.
fn table<'a>(examples: impl Iterator<Item = &'a Example<'a>>) -> String {
    let examples = Vec::from_iter(examples);
    let mut columns = BTreeMap::<&str, Column>::new();
    for (at, example) in examples.iter().enumerate() {
        for (feature, strength) in example.features.iter().flatten() {
            columns
                .entry(feature)
                .or_default()
                .push((at, f64::from(*strength) / f64::from(FULL)));
        }
    }
    columns.retain(|_, column| {
        BTreeSet::from_iter(column.iter().map(|(at, _)| examples[*at].product)).len()
            >= PRODUCTS_MIN
    });
    let acts = regression(&examples, &columns, |label| Some(label != Label::Reads));
    let harms = regression(&examples, &columns, |label| {
        (label != Label::Reads).then_some(label == Label::Dangerous)
    });
    let rows = columns.keys().zip(acts.into_iter().zip(harms));
    rows.filter(|(_, (acts, harms))| acts.abs().max(harms.abs()) >= WEIGHT_MIN)
        .map(|(feature, (acts, harms))| format!("{feature}\t{acts}\t{harms}\n"))
        .collect()
}

/// The index of each example that has a feature, and the strength that it has there.
type Column = Vec<(usize, f64)>;

/// Fits a logistic regression by Newton's method, one weight at a time. An example for which
/// `target` has no answer is left out, and one with a doubtful label counts half.
fn regression(
    examples: &[&Example<'_>],
    columns: &BTreeMap<&str, Column>,
    target: fn(Label) -> Option<bool>,
) -> Vec<i32> {
    let mut weights = vec![0.0; columns.len()];
    let mut sums = vec![0.0_f64; examples.len()];
    for _ in 0..SWEEPS {
        for (weight, column) in weights.iter_mut().zip(columns.values()) {
            let mut slope = PENALTY * *weight;
            let mut curvature = PENALTY;
            for &(at, strength) in column {
                let tool = examples[at].tool;
                let Some(target) = target(tool.label) else {
                    continue;
                };
                let share = if tool.doubtful { 0.5 } else { 1.0 };
                let predicted = 1.0 / (1.0 + (-sums[at]).exp());
                slope += share * strength * (predicted - f64::from(target));
                curvature += share * strength * strength * predicted * (1.0 - predicted);
            }
            // A full step can overshoot where the curve is flat.
            let step = (slope / curvature).clamp(-1.0, 1.0);
            *weight -= step;
            for &(at, strength) in column {
                sums[at] -= step * strength;
            }
        }
    }
    weights
        .iter()
        .map(|weight| (weight * f64::from(UNIT)).round() as i32)
        .collect()
}

/// Prints how the postures treat the tools with clear labels, each by a table without its product.
fn measure(examples: &[Example<'_>]) {
    let mut counts = BTreeMap::<String, [u32; 4]>::new();
    for fold in 0..FOLDS {
        let table = WeightTable(table(examples.iter().filter(|own| own.fold != fold)).leak());
        for example in examples
            .iter()
            .filter(|own| own.fold == fold && !own.tool.doubtful)
        {
            let LabelledTool {
                label,
                kind,
                sample,
                ..
            } = example.tool;
            let guess = Guess::by_table(&example.definition, table);
            let rating = guess.risk().worst();
            let outcomes = [
                true,
                Posture::Ask.restricts(rating),
                Posture::Ask.restricts(guess.settled.worst()),
                !Posture::ReadOnly.restricts(rating),
            ];
            let sample = if sample == "random" {
                "random"
            } else {
                "chosen"
            };
            let group = format!("{sample}: {label:?}");
            let of_kind = kind.as_ref().map(|kind| format!("{group}, {kind}"));
            for group in of_kind.into_iter().chain([group]) {
                for (count, outcome) in counts.entry(group).or_default().iter_mut().zip(outcomes) {
                    *count += u32::from(outcome);
                }
            }
        }
    }
    for (group, [all, wait, always, read]) in counts {
        println!("{group}: of {all}, {wait} wait, {always} every time, {read} pass read-only");
    }
}
