//! The first page of the help, which has the commands in groups.

use clap::Command;
use std::fmt::Write as _;

#[rustfmt::skip]
const GROUPS: [(&str, &[&str]); 7] = [
    ("Guard the MCP servers on your own machine", &["protect", "status", "dashboard", "tools", "approvals", "audit"]),
    ("Run a gateway", &["demo", "import", "serve", "service", "call"]),
    ("Say who may do what", &["check", "server", "policy", "grant", "access", "apply", "reload"]),
    ("Watch and step in", &["limits", "usage", "marks", "sessions", "stop", "resume"]),
    ("Use from an MCP client", &["wrap", "hook", "connect", "login", "logout"]),
    ("Manage people and credentials", &["auth", "person", "whoami", "vault"]),
    ("More", &["cluster", "schema", "completions"]),
];

pub(super) fn grouped(program: Command) -> Command {
    let mut template = String::from("{about}\n\n{usage-heading} {usage}\n");
    for (heading, names) in GROUPS {
        let _ = writeln!(template, "\n{heading}:");
        for command in names
            .iter()
            .filter_map(|name| program.find_subcommand(name))
        {
            let about = command.get_about().cloned().unwrap_or_default();
            let _ = writeln!(template, "  {:<12} {about}", command.get_name());
        }
    }
    if !daemon_base::sys::HAS_GATEWAY {
        let names = super::systems::WITHOUT_GATEWAY.join(", ");
        let _ = writeln!(
            template,
            "\nOnly these run on Windows, and the others need Linux or WSL: {names}."
        );
    }
    program.help_template(template + "\nOptions:\n{options}\n\n`tollgate help COMMAND` has a command's options and examples.")
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory as _;

    #[test]
    fn every_command_is_in_one_group() {
        let program = crate::cli::Cli::command();
        let shown = program
            .get_subcommands()
            .filter(|command| !command.is_hide_set());
        let mut shown: Vec<_> = shown.map(Command::get_name).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        shown.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(shown, grouped);
    }
}
