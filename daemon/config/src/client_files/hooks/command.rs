//! The command that a client runs for the hook.
//!
//! Its first three words stay as they are, since every release recognises the hook by them. The
//! rest is valid in fish too, because a client may run it in the user's shell.

use super::{HookClient, Phase};
use daemon_base::sys::programs::shell_word;

/// What runs when the program, which is `$0`, has not succeeded. `$@` has the program's arguments.
///
/// A program that understands them has denied the call or has crashed. Otherwise the script tries
/// `PATH`, without its relative entries and those in the project, which a stranger may have filled.
/// A folder that contains the home is no project. Every failure ends with status 2 and a line on
/// standard error, since Codex takes that status alone for no denial.
const FALLBACK: &str = r#"deny() { echo "$1" >&2; exit 2; };
"$0" "$@" --help >/dev/null 2>&1 && deny "(Tollgate)";
real() { cd -P "$1" 2>/dev/null && pwd -P; };
home=$(real "$HOME"); top=$(real "{project}"); up=$top;
while [ -n "$up" ] && [ "$up" != "$home" ]; do [ -e "$up/.git" ] && top=$up; up=${up%/*}; done;
case $home/ in "$top"/*) top=/;; esac;
set -f; IFS=:;
for dir in $PATH; do
case $dir in /*) ;; *) continue;; esac;
case $(real "$dir")/ in "$top"/*) continue;; esac;
"$dir/tollgate" "$@" --help >/dev/null 2>&1 || continue;
"$dir/tollgate" "$@" && exit; deny "(Tollgate)";
done;
deny "{advice}""#;

/// The forms of the command that releases have installed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum CommandForm {
    /// It always answers in JSON, and knows only one path of Tollgate.
    First,
    /// A line for a shell, which looks for Tollgate in the PATH too.
    Shell,
    /// A program and its arguments, which no shell's output can garble. A client that ignores the
    /// arguments starts a bare Tollgate, which exits with 2 and so denies the call.
    Exec,
}

impl HookClient {
    pub(super) fn arguments(self, phase: Phase) -> [&'static str; 4] {
        let word = match phase {
            Phase::Before => "before",
            Phase::After => "after",
        };
        ["hook", "--client", self.habits().word, word]
    }

    /// The line with which a shell runs the hook.
    pub(super) fn command(self, form: CommandForm, phase: Phase, program: &str) -> String {
        let habits = self.habits();
        let mut arguments = self.arguments(phase).join(" ");
        let program = shell_word(program);
        match form {
            CommandForm::First => {
                let advice = shell_word(&advice(&self.settings().to_string_lossy()));
                format!("{program} {arguments} || sh -c 'echo \"$0\" >&2; exit 2' {advice}")
            }
            CommandForm::Exec => format!("{program} {arguments}"),
            CommandForm::Shell => {
                if habits.needs_exit_status {
                    arguments += " --exit-status";
                }
                let project = habits.project_variable.unwrap_or("PWD");
                let script = FALLBACK
                    .replace('\n', " ")
                    .replace("{project}", &format!("${{{project}:-.}}"))
                    .replace("{advice}", &advice(habits.settings_in_shell));
                format!("{program} {arguments} || /bin/sh -c '{script}' {program} {arguments}")
            }
        }
    }
}

/// A program that is gone cannot explain itself, so the shell does.
fn advice(settings: &str) -> String {
    format!(
        "Tollgate is gone or too old, so MCP calls are denied. Install it and run tollgate protect, \
         or delete the hooks that run tollgate from {settings}"
    )
}
