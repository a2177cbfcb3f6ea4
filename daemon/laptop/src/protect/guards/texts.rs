//! What a user is told about her client's hook.

use crate::protect::shown;
use daemon_config::client_files::{
    hooks::{HookClient, Rivalry},
    startup::{HookGap, RivalHook},
};

/// A clause on a gap and its remedy.
pub(super) fn of_gap(client: HookClient, gap: &HookGap) -> String {
    let file = shown(&client.settings());
    match gap {
        HookGap::Absent => {
            "it has no hook: `tollgate protect --hooks` guards all its MCP tools".to_owned()
        }
        HookGap::Unreadable(why) => {
            format!("it cannot read the hooks in {file}, so correct that: {why}")
        }
        HookGap::Ignored => format!(
            "it ignores {file} and the hook in it because of a mistake there: `claude doctor` names it"
        ),
        HookGap::ProgramTooOld(program) => format!(
            "its hook starts {program}, which is too old, so its MCP calls are denied: run `tollgate protect` in a terminal"
        ),
        HookGap::Edited => format!("its hook in {file} was changed: run `tollgate protect`"),
        HookGap::ProgramGone(program) => {
            format!(
                "its hook starts {program}, which is gone, so its MCP calls are denied: run `tollgate protect` in a terminal"
            )
        }
        HookGap::Unreviewed => {
            "its hook waits for your review: start `codex`, and trust Tollgate's two hooks"
                .to_owned()
        }
        HookGap::Unlisted(why) if why.is_empty() => {
            format!("it does not list the hook in {file}, so a setting has turned hooks off")
        }
        HookGap::Unlisted(why) => format!("it skips the hook in {file}, so correct this: {why}"),
        HookGap::Unconfirmed => {
            let habits = client.habits();
            let review = if habits.reviews_hooks {
                "trust Tollgate's two hooks in it, and "
            } else {
                ""
            };
            format!(
                "its hook is installed, but `{}` cannot confirm that, and the hook has not run with \
                 the present {file}: {review}let it call an MCP tool",
                habits.program
            )
        }
        HookGap::Disobeyed => {
            "it has ignored a denial of its hook: run `tollgate protect --hooks`, and update the client"
                .to_owned()
        }
        HookGap::TurnedOff { file, key } => {
            format!("`{key}` in {} turns its hook off: remove that", shown(file))
        }
    }
}

pub(super) fn of_earlier_command(client: HookClient) -> String {
    let shell = match client {
        HookClient::ClaudeCode => "the wrapper in CLAUDE_CODE_SHELL_PREFIX",
        HookClient::Codex => "your shell",
    };
    format!(
        "Its hook has an earlier command, which loses every denial and mask if {shell} prints a line: \
         run `tollgate protect --hooks` in a terminal."
    )
}

pub(super) fn of_rival(rival: &RivalHook) -> String {
    let effect = match rival.rivalry {
        Rivalry::AnswersHook | Rivalry::AnswersWrap => {
            "can answer in your place, so where it applies, calls wait for `tollgate dashboard` instead"
        }
        Rivalry::ReplacesResults => {
            "gets results before they are masked, and undoes the hook's masks if it rewrites them"
        }
    };
    let file = shown(&rival.file);
    format!("The `{}` hook in {file} {effect}.", rival.event)
}
