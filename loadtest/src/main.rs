//! The `tollgate-loadtest` binary.

use clap::{CommandFactory as _, FromArgMatches as _};
use loadtest::{
    cli::{Cli, Command},
    compare, limits, report, run,
};
use loadtest_server::cli;
use std::process::ExitCode;

fn main() -> ExitCode {
    let matches = Cli::command()
        .version(daemon_commit::version!())
        .get_matches();
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let result = match cli.command {
        Command::Run(args) => run::run(&args),
        Command::Limits(args) => limits::run(&args),
        Command::Upstream(args) => cli::run(args)
            .map(|()| ExitCode::SUCCESS)
            .map_err(|e| e.to_string()),
        Command::Report(args) => report::run(&args).map(|()| ExitCode::SUCCESS),
        Command::Compare(args) => compare::run(&args),
    };
    match result {
        Ok(code) => code,
        Err(error) => {
            eprintln!("tollgate-loadtest: {error}");
            ExitCode::from(2)
        }
    }
}
