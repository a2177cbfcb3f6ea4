//! `tollgate check` of the files that `tollgate protect` has written.

use super::{CheckArgs, Checked, findings::Findings, report_policy};
use anyhow::ensure;
use daemon_laptop::protect::overview::{RuleFile, RuleKind, check_server_file};

/// Prints a file's problems; returns nothing if there is an error.
pub(super) fn read(
    out: &mut Findings,
    file: &RuleFile,
    text: &str,
    args: &CheckArgs,
    summarise: bool,
) -> anyhow::Result<Option<Checked>> {
    let path = file.path.display();
    let checked = match file.kind {
        RuleKind::Policy(_) => report_policy(out, &file.path, check_server_file(text), summarise),
        RuleKind::Baseline | RuleKind::Exceptions(_) => {
            ensure!(
                !args.asks_more(),
                "{path} is no policy: `tollgate tools SERVER` shows what it means for each tool"
            );
            Some(Checked::default())
        }
    };
    if checked.is_none() || !summarise {
        return Ok(checked);
    }
    match file.effects() {
        Ok(effects) => {
            effects
                .iter()
                .for_each(|effect| out.line(format!("{path}: {effect}")));
            Ok(checked)
        }
        Err(error) => {
            let why = format!("{path}: error: {error:#}");
            why.lines()
                .for_each(|line| out.remark("error", line.to_owned()));
            Ok(None)
        }
    }
}
