//! Which commands run on a system that has no gateway, which is Windows.

use anyhow::ensure;
use clap::ArgMatches;

/// `marks` and those of `server` are here for the state of wraps.
#[rustfmt::skip]
pub(super) const WITHOUT_GATEWAY: &[&str] = &[
    "protect", "wrap", "connect", "login", "logout", "check", "tools", "policy draft", "approvals", "audit", "dashboard",
    "marks", "server diff", "server accept", "server settle", "server settled", "completions", "manual", "schema",
    "status", "server list", "policy list", "limits show", "limits top",
];

pub(super) fn ensure_runs_without_gateway(matches: &ArgMatches) -> anyhow::Result<()> {
    let Some((name, matches)) = matches.subcommand() else {
        return Ok(());
    };
    let whole = match matches.subcommand_name() {
        Some(inner) => format!("{name} {inner}"),
        None => name.to_owned(),
    };
    ensure!(
        WITHOUT_GATEWAY.contains(&name) || WITHOUT_GATEWAY.contains(&&*whole),
        "`tollgate {whole}` needs Linux or WSL"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;
    use clap::CommandFactory as _;

    #[test]
    fn a_command_of_a_gateway_is_refused_by_its_whole_name() {
        let refusal = |line: &str| {
            let matches = Cli::command().get_matches_from(line.split(' '));
            let refused = ensure_runs_without_gateway(&matches).err();
            refused.map(|error| error.to_string())
        };
        assert_eq!(refusal("tollgate policy draft -- server"), None);
        assert_eq!(refusal("tollgate marks clear --wrap"), None);
        assert_eq!(
            refusal("tollgate grant list").unwrap(),
            "`tollgate grant list` needs Linux or WSL"
        );
    }

    #[test]
    fn every_name_is_a_command() {
        let program = Cli::command();
        for name in WITHOUT_GATEWAY {
            let mut words = name.split(' ');
            let found = words.try_fold(&program, |command, word| command.find_subcommand(word));
            assert!(found.is_some(), "{name}");
        }
    }
}
