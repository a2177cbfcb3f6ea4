//! `tollgate hook`

use anyhow::ensure;
use clap::{Args as _, FromArgMatches as _};
use daemon_base::{terminal::print, view::ApprovalSettings};
use daemon_config::{
    client_files::hooks::{HookClient, Phase, TIMEOUT},
    units::HumanDuration,
};
use daemon_laptop::protect::hook::{self, Answer, INPUT_BYTES_MAX};
use std::{
    io::{self, IsTerminal as _, Read as _, Write as _},
    process::ExitCode,
    sync::mpsc,
    thread,
    time::Duration,
};

/// How long before the client's timeout the hook gives up, and denies the call.
const MARGIN: Duration = Duration::from_secs(20);
/// With this exit status, the clients take standard error for the reason of a denial.
const OBJECTION_STATUS: u8 = 2;
/// The stack of the main thread on Linux and macOS, which an unoptimised gateway needs.
const STACK_BYTES: usize = 8 << 20;

pub(super) const EXAMPLES: &str = r#"`tollgate protect --hooks` puts this command into your clients' settings. It reads one call from standard input, and prints nothing if your rules have no objection.

Example:
  tollgate hook --client codex --hold 0s before < call.json

where call.json has:
  { "session_id": "1", "tool_use_id": "1", "cwd": "/",
    "tool_name": "mcp__db__drop_table", "tool_input": {} }"#;

/// Arguments of `tollgate hook`.
#[derive(Debug, clap::Args)]
pub struct HookArgs {
    /// The client that runs this hook
    #[arg(long, value_enum)]
    client: HookClient,
    /// When the client runs it
    #[arg(value_enum)]
    phase: Phase,
    /// How long a call waits for your approval where the client cannot ask you [default: 45s]
    #[arg(long, value_name = "DURATION")]
    hold: Option<HumanDuration>,
    /// Deny with exit status 2 and standard error, which no output of your shell can garble. Codex gets a masked result that way too
    #[arg(long)]
    exit_status: bool,
}

/// The arguments of a client's call of the hook. Building the parser of all commands would add
/// milliseconds to each call of a tool, so that one only explains mistakes.
pub(super) fn of_client() -> Option<HookArgs> {
    let mut words = std::env::args_os().skip(1).peekable();
    words
        .peek()
        .filter(|word| *word == "hook" && daemon_base::sys::HAS_GATEWAY)?;
    let command = HookArgs::augment_args(clap::Command::new("hook"));
    HookArgs::from_arg_matches(&command.try_get_matches_from(words).ok()?).ok()
}

/// Runs `tollgate hook`. Whatever goes wrong is an answer, because clients run a call whose hook
/// has failed or is late.
pub(super) fn run(args: &HookArgs) -> anyhow::Result<ExitCode> {
    ensure!(
        !io::stdin().is_terminal(),
        "a client runs this command, and gives it a call: `tollgate protect --hooks` sets that up"
    );
    let HookArgs { client, phase, .. } = *args;
    let deadline = TIMEOUT - MARGIN;
    let hold = args
        .hold
        .map_or(ApprovalSettings::default().hold, |hold| hold.0);
    if args.exit_status {
        daemon_base::logs::stop_telling_user();
    }
    let work = move || {
        let mut input = Vec::new();
        io::stdin()
            .take(INPUT_BYTES_MAX as u64 + 1)
            .read_to_end(&mut input)?;
        hook::answer(client, phase, &input, hold.min(deadline - MARGIN))
    };
    let (done, outcome) = mpsc::channel();
    thread::Builder::new()
        .stack_size(STACK_BYTES)
        .spawn(move || done.send(work()))?;
    let refusal = |why: &str| Some(hook::refusal(client, phase, why));
    let answer = match outcome.recv_timeout(deadline) {
        Ok(Ok(answer)) => answer,
        Ok(Err(error)) => refusal(&format!("{error:#}")),
        Err(mpsc::RecvTimeoutError::Timeout) => refusal("it has taken too long"),
        Err(mpsc::RecvTimeoutError::Disconnected) => refusal("there was an internal error"),
    };
    match answer {
        Some(Answer {
            objection: Some(why),
            ..
        }) if args.exit_status => {
            writeln!(io::stderr(), "{why}")?;
            return Ok(ExitCode::from(OBJECTION_STATUS));
        }
        Some(answer) => print(format!("{}\n", answer.json).as_bytes())?,
        None => {}
    }
    Ok(ExitCode::SUCCESS)
}
