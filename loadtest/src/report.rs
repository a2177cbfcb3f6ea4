//! `tollgate-loadtest report`: a result for people, as one HTML file, as Markdown or as JSON.
//!
//! ```text
//! Document ──► model.rs ──┬─► content.rs (charts.rs, tables) ──┬─► html.rs   HTML
//!              figures    │                                    └─► text.rs   Markdown, terminal
//!                         └─► JSON                  chart.rs and table.rs draw
//! ```

mod chart;
mod charts;
pub(crate) mod content;
mod html;
mod limit_charts;
pub(crate) mod model;
mod scale;
pub(crate) mod table;
pub(crate) mod text;

use self::model::Run;
use crate::result::Document;
use serde_json::{Value, json};
use std::{
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

/// Most results in one report.
const RESULTS_MAX: usize = 32;

/// Write a report: one HTML file that needs no network, or Markdown, or JSON
///
/// Several results are drawn over each other and then shown one after the other. `compare` shows whether two differ.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Files that `run` or `limits` wrote
    #[arg(required = true, value_name = "RESULT.json")]
    pub results: Vec<PathBuf>,
    /// Where to write it (`-` = standard output); by default HTML goes beside the first result, the others to
    /// standard output
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    /// Markdown instead of HTML
    #[arg(long, conflicts_with = "json")]
    pub markdown: bool,
    /// JSON with the figures instead of HTML (the results themselves hold every histogram)
    #[arg(long)]
    pub json: bool,
}

/// Writes the report, and prints where it is unless it went to standard output.
///
/// # Errors
/// A sentence: a file cannot be read or written, or is no result.
pub fn run(args: &Args) -> Result<(), String> {
    if args.results.len() > RESULTS_MAX {
        return Err(format!("at most {RESULTS_MAX} results fit into one report"));
    }
    let runs = read(&args.results)?;
    let text = match (args.markdown, args.json) {
        (true, _) => text::document(&runs),
        (_, true) => json(&runs),
        _ => html::document(&runs),
    };
    let beside = || (!args.markdown && !args.json).then(|| args.results[0].with_extension("html"));
    match args.out.clone().or_else(beside) {
        Some(path) if path != Path::new("-") => {
            fs::write(&path, text).map_err(|e| format!("{}: {e}", path.display()))?;
            print(&format!("{}\n", path.display()))
        }
        _ => print(&text),
    }
}

/// What a run measured, for a terminal.
pub(crate) fn terminal(document: &Document) -> String {
    text::terminal(&Run::new("", document.clone()))
}

/// Standard output, where a reader that has seen enough (`| head`) is no error.
pub(crate) fn print(text: &str) -> Result<(), String> {
    match io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.to_string()),
        _ => Ok(()),
    }
}

/// Reads results.
///
/// # Errors
/// A sentence that names the file.
pub(crate) fn read(paths: &[PathBuf]) -> Result<Vec<Run>, String> {
    let read = |path: &PathBuf| -> Result<Run, String> {
        let text =
            crate::file::text(path, crate::file::DATA_BYTES_MAX).map_err(|e| e.to_string())?;
        let document = Document::from_json(&text)?;
        Ok(Run::new(&path.to_string_lossy(), document))
    };
    let read = |path| read(path).map_err(|error| format!("{}: {error}", path.display()));
    paths.iter().map(read).collect()
}

/// The figures for machines.
fn json(runs: &[Run]) -> String {
    let runs = runs.iter().map(|run| {
        json!({
            "title": run.title,
            "file": run.file,
            "command": run.document.command,
            "started_ms": run.document.started_ms,
            "machine": run.document.machine,
            "warnings": run.warnings,
            "all": run.all,
            "rounds": run.rounds,
            "best_step": model::best_step(&run.document).map(model::Figures::of),
            "classes": model::class_figures(&model::together(&run.document.rounds).classes),
            "streams": model::class_figures(&run.lead.streams),
            "session_openings": model::class_figures(&run.lead.session_openings),
            "session_ends": model::class_figures(&run.lead.session_ends),
            "calls": model::call_figures(&run.document, &run.lead),
            "expectation": run.document.expectation,
            "ramp": run.document.ramp,
            "limits": run.document.limits,
        })
    });
    format!("{:#}\n", Value::Array(runs.collect()))
}
