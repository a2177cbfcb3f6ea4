//! `tollgate check --live`: asks each scanner about its `objects_to` and a harmless sentence.

use super::findings::Findings;
use daemon_base::view::View;
use daemon_core::rules::scanners::{self, Verdict};

/// Prints a line for each scanner that answers, and returns a line for each that does not.
pub(super) fn try_all(out: &mut Findings, view: &View) -> anyhow::Result<Vec<String>> {
    let mut failed = Vec::new();
    for (name, scanner) in view.scanners.iter() {
        match scanners::probe(scanner, &view.bounds)? {
            Ok(Verdict::Pass) if scanner.objects_to.is_some() => out.line(format!(
                "scanner {name}: passes a harmless sentence, and objects to its `objects_to`"
            )),
            Ok(Verdict::Pass) => out.line(format!(
                "scanner {name}: passes a harmless sentence, as it would without reading: give it \
                 a sentence in `objects_to`"
            )),
            Ok(Verdict::Rewrite(_) | Verdict::Block) => out.remark(
                "warning",
                format!("warning: scanner {name} answers, but objects to a harmless sentence"),
            ),
            Err(why) => failed.push(format!("scanner {name}: {}", why.in_full(scanner))),
        }
    }
    Ok(failed)
}
