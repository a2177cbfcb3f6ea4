//! All that differs between the clients that have hooks, with one row for each.
//!
//! Only the places of a client's other settings are elsewhere, in exhaustive matches of
//! `startup/hooks.rs` and `startup/rival_hooks.rs`.

use super::{CommandForm, HookClient, Phase};
use crate::client_files::{clients::App, startup::codex_trusts};
use std::path::Path;

pub struct Habits {
    pub app: App,
    /// The value of `--client`.
    pub word: &'static str,
    pub program: &'static str,
    /// The user's own file of hooks, below her home, and as a shell finds it on any machine.
    pub settings: &'static str,
    pub settings_in_shell: &'static str,
    /// The client ignores a file of hooks that has any other key, or a byte order mark.
    pub only_keys: Option<&'static [&'static str]>,
    pub events: &'static [(&'static str, Phase)],
    /// The client skips a hook until its user has trusted the hook's text in the hook's place.
    pub reviews_hooks: bool,
    pub confirmation: Confirmation,
    /// The form of the command that `protect` installs.
    pub form: CommandForm,
    /// The client runs hooks in the user's shell, whose own output would garble an answer in JSON.
    pub needs_exit_status: bool,
    pub result_form: ResultForm,
    /// `None`: the client runs a call that its hook wants asked about.
    pub questions: Option<Questions>,
    /// The events at which somebody else's hook can undo Tollgate's work.
    pub rival_events: &'static [(&'static str, Rivalry)],
    /// The client writes `_` for each character of a name but letters, digits and these.
    pub kept_in_names: &'static str,
    /// The client ends a name with a hash if it is too long, or is spelled like another.
    pub adds_hashes: bool,
    /// The server through which the client offers all connectors, as `connector__tool`.
    pub server_of_connectors: Option<&'static str>,
    /// The variable with the project's folder, where a report's `cwd` follows the agent's shell.
    pub project_variable: Option<&'static str>,
    /// Whether the client reads the file of a project that has these paths.
    pub reads_project: fn(&[&Path]) -> bool,
    /// One process has many sessions, and each reads the files anew and starts its own servers.
    pub shares_process: bool,
    /// The key in a call's `_meta` under which a server gets the id that the hook has got.
    pub call_id_key: &'static str,
    /// The client takes new arguments only beside "allow", and asks its own question all the same.
    pub needs_allow_for_input: bool,
}

/// How a client can be asked whether it will run the hook.
#[derive(Clone, Copy, PartialEq)]
pub enum Confirmation {
    /// It shows whether it has read a copy of the settings.
    SettingsCopy,
    /// It lists the hooks that it has in each folder.
    HookList,
}

/// What a client reports of a result, and what it takes in that result's place.
#[derive(Clone, Copy, PartialEq)]
pub enum ResultForm {
    /// It reports the content, and takes other content.
    Content,
    /// It reports the whole result, and takes only the text of a failure, which ends a script.
    WholeOrFailure,
}

/// When a client has been seen to put a hook's question to its user.
pub struct Questions {
    /// It is `1` while a person sits at the client's screen.
    pub attended_variable: &'static str,
    pub permission_modes: &'static [&'static str],
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rivalry {
    /// It answers the question of Tollgate's hook.
    AnswersHook,
    /// It answers the form in which a `wrap` asks.
    AnswersWrap,
    ReplacesResults,
}

const CLAUDE_CODE: Habits = Habits {
    app: App::ClaudeCode,
    word: "claude-code",
    program: "claude",
    settings: ".claude/settings.json",
    settings_in_shell: "${CLAUDE_CONFIG_DIR:-$HOME/.claude}/settings.json",
    only_keys: None,
    events: &[
        ("PreToolUse", Phase::Before),
        ("PostToolUse", Phase::After),
        ("PostToolUseFailure", Phase::After),
    ],
    reviews_hooks: false,
    confirmation: Confirmation::SettingsCopy,
    form: CommandForm::Exec,
    needs_exit_status: false,
    result_form: ResultForm::Content,
    questions: Some(Questions {
        attended_variable: "CLAUDE_CODE_SESSION_ATTENDED",
        permission_modes: &[
            "default",
            "acceptEdits",
            "plan",
            "auto",
            "dontAsk",
            "bypassPermissions",
        ],
    }),
    rival_events: &[
        ("PermissionRequest", Rivalry::AnswersHook),
        ("Elicitation", Rivalry::AnswersWrap),
        ("PostToolUse", Rivalry::ReplacesResults),
    ],
    kept_in_names: "-",
    adds_hashes: false,
    server_of_connectors: None,
    project_variable: Some("CLAUDE_PROJECT_DIR"),
    reads_project: |_| true,
    shares_process: false,
    call_id_key: "claudecode/toolUseId",
    needs_allow_for_input: false,
};

const CODEX: Habits = Habits {
    app: App::Codex,
    word: "codex",
    program: "codex",
    settings: ".codex/hooks.json",
    settings_in_shell: "${CODEX_HOME:-$HOME/.codex}/hooks.json",
    only_keys: Some(&["hooks", "description"]),
    events: &[("PreToolUse", Phase::Before), ("PostToolUse", Phase::After)],
    reviews_hooks: true,
    confirmation: Confirmation::HookList,
    form: CommandForm::Shell,
    needs_exit_status: true,
    result_form: ResultForm::WholeOrFailure,
    questions: None,
    rival_events: &[],
    kept_in_names: "",
    adds_hashes: true,
    server_of_connectors: Some("codex_apps"),
    project_variable: None,
    reads_project: codex_trusts,
    shares_process: true,
    call_id_key: "callId",
    needs_allow_for_input: true,
};

impl HookClient {
    pub fn habits(self) -> &'static Habits {
        match self {
            Self::ClaudeCode => &CLAUDE_CODE,
            Self::Codex => &CODEX,
        }
    }
}
