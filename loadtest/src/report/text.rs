//! A report without charts: as Markdown, and for a terminal.

use super::{
    content::{self, Part},
    model::Run,
};
use crate::format::{markdown, plain};
use std::fmt::Write as _;

/// Key figures on a line of a terminal.
const FIGURES_A_LINE: usize = 4;

pub fn document(runs: &[Run]) -> String {
    let mut out = format!("# {}\n", markdown(&content::title(runs)));
    for part in content::report(runs) {
        // Writing to a string cannot fail.
        let _ = match part {
            Part::Heading(name) => writeln!(out, "\n## {}", markdown(&name)),
            Part::Note(text) => writeln!(out, "\n{}", markdown(&text)),
            Part::Warning(text) => writeln!(out, "\n- **Note:** {}", markdown(&text)),
            Part::Verdict(_, text) => writeln!(out, "\n**{}**", markdown(&text)),
            Part::Figures(figures) => {
                let figures = figures
                    .iter()
                    .map(|(name, value)| format!("{name}: {}", markdown(value)));
                writeln!(out, "\n{}", figures.collect::<Vec<_>>().join(" · "))
            }
            // An indented block has no end mark that a command could contain.
            Part::Command(command) => writeln!(out, "\n    {}", plain(&command)),
            Part::Table(table) => write!(out, "\n{}", table.markdown()),
            Part::Chart(_) => Ok(()),
        };
    }
    out
}

/// What one run measured, for a terminal: tables first, because the last lines are read first there.
pub fn terminal(run: &Run) -> String {
    let urls = run.document.targets.iter().map(|target| target.url.clone());
    let (tables, mut others): (_, Vec<_>) = content::results(run)
        .into_iter()
        .filter(|part| !matches!(part, Part::Command(_)))
        .partition(|part| matches!(part, Part::Table(_)));
    if run.document.expectation.is_some() {
        // Its verdict is the first part, and belongs in the last line of a job's log.
        others.rotate_left(1);
    }
    lines(urls.map(Part::Note).collect()) + &lines(tables) + "\n" + &lines(others)
}

/// Parts as they are written to a terminal.
pub fn lines(parts: Vec<Part>) -> String {
    let mut out = String::new();
    for part in parts {
        let _ = match part {
            Part::Table(table) => write!(out, "\n{}", table.text()),
            Part::Warning(text) => writeln!(out, "Note: {}", plain(&text)),
            Part::Heading(text)
            | Part::Note(text)
            | Part::Verdict(_, text)
            | Part::Command(text) => {
                writeln!(out, "{}", plain(&text))
            }
            Part::Figures(figures) => {
                let figures = figures
                    .iter()
                    .map(|(name, value)| format!("{name}: {value}"));
                let figures: Vec<_> = figures.collect();
                let lines = figures.chunks(FIGURES_A_LINE).map(|line| line.join("   "));
                writeln!(out, "{}", lines.collect::<Vec<_>>().join("\n"))
            }
            Part::Chart(_) => Ok(()),
        };
    }
    out
}
