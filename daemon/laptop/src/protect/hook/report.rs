//! What a client tells its hook about a call.

use crate::protect::repository::real_path;
use anyhow::{Context as _, ensure};
use daemon_config::client_files::{
    hooks::{HookClient, ResultForm, TOOL_PREFIX},
    origin,
};
use daemon_core::state::limiter::ReportedCallId;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::value::RawValue;
use std::{
    env,
    path::PathBuf,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

/// Longest message of a client, bytes. It is that of a message under `wrap`.
pub const INPUT_BYTES_MAX: usize = 64 << 20;
/// Longest name or id in it, bytes.
const NAME_BYTES_MAX: usize = 512;

#[derive(Deserialize)]
struct Input<'a> {
    /// Cursor runs the hooks in Claude Code's settings too, and only it sends this.
    cursor_version: Option<IgnoredAny>,
    tool_name: Option<String>,
    #[serde(borrow)]
    tool_input: Option<&'a RawValue>,
    #[serde(borrow)]
    tool_response: Option<&'a RawValue>,
    mcp_server: Option<NamedSource>,
    session_id: Option<String>,
    agent_id: Option<String>,
    turn_id: Option<String>,
    prompt_id: Option<String>,
    tool_use_id: Option<String>,
    cwd: Option<PathBuf>,
    transcript_path: Option<PathBuf>,
    permission_mode: Option<String>,
}

/// Claude Code names the server as its user has written it, and says where it comes from.
#[derive(Deserialize)]
pub(super) struct NamedSource {
    pub name: String,
    pub source: String,
}

pub(super) struct Report<'a> {
    pub client: HookClient,
    /// The server's and the tool's name in one, as the client spells them, without the prefix.
    pub name: String,
    pub server: Option<NamedSource>,
    pub arguments: &'a RawValue,
    response: Option<&'a RawValue>,
    pub id: ReportedCallId,
    /// The key under which a `wrap` claims the session.
    pub session: String,
    /// The folder in which the client has looked for its servers.
    pub folder: PathBuf,
    /// Claude Code keeps a session's files in a folder beside this one.
    pub transcript: Option<PathBuf>,
    pub can_ask: bool,
}

impl NamedSource {
    /// Whether it is an entry in a file of the user or of a project.
    pub(super) fn is_entry(&self) -> bool {
        ["user", "project", "local"].contains(&&*self.source)
    }
}

impl<'a> Report<'a> {
    /// `None`: it is about a tool of the client itself, or comes from another client.
    pub(super) fn read(client: HookClient, input: &'a [u8]) -> anyhow::Result<Option<Self>> {
        ensure!(
            input.len() <= INPUT_BYTES_MAX,
            "the client's message has more than {INPUT_BYTES_MAX} bytes"
        );
        // The library's message could quote an argument or a result.
        let input: Input<'_> = serde_json::from_slice(input).map_err(|error| {
            anyhow::anyhow!(
                "the client's message is not the JSON of a hook (line {}, column {})",
                error.line(),
                error.column()
            )
        })?;
        if input.cursor_version.is_some() {
            return Ok(None);
        }
        let name = input
            .tool_name
            .context("the client's message has no `tool_name`")?;
        let Some(name) = name.strip_prefix(TOOL_PREFIX) else {
            ensure!(
                input.mcp_server.is_none(),
                "the name of its tool does not begin with `{TOOL_PREFIX}`"
            );
            return Ok(None);
        };
        let id = ReportedCallId {
            session: input
                .session_id
                .context("the client's message has no `session_id`")?,
            turn: input.turn_id.or(input.prompt_id).unwrap_or_default(),
            call: input
                .tool_use_id
                .context("the client's message has no `tool_use_id`")?,
        };
        let server = input
            .mcp_server
            .iter()
            .flat_map(|own| [&*own.name, &own.source]);
        ensure!(
            server
                .chain([name, &id.session, &id.turn, &id.call])
                .all(|text| text.len() <= NAME_BYTES_MAX),
            "a name or an id in the client's message has more than {NAME_BYTES_MAX} bytes"
        );
        let habits = client.habits();
        let variable = |name| env::var_os(name).filter(|own| !own.is_empty());
        let project = habits.project_variable.and_then(variable);
        let folder = project.map(PathBuf::from).or(input.cwd);
        let folder = folder.filter(|own| own.is_absolute());
        let mode = input.permission_mode.unwrap_or_default();
        let can_ask = habits.questions.as_ref().is_some_and(|own| {
            variable(own.attended_variable).is_some_and(|value| value == "1")
                && own.permission_modes.contains(&&*mode)
        });
        Ok(Some(Self {
            client,
            name: name.to_owned(),
            server: input.mcp_server,
            arguments: input
                .tool_input
                .map_or_else(|| serde_json::from_str("{}"), Ok)?,
            response: input.tool_response,
            session: super::claims::session_key(client, &id.session, input.agent_id.as_deref()),
            id,
            folder: real_path(&folder.context("the client's message has no absolute `cwd`")?),
            transcript: input.transcript_path,
            can_ask,
        }))
    }

    /// When the session has begun, if its client's process has several. Codex's id of a session is
    /// a UUID of version 7, which begins with that time. Its transcript appears only with a prompt.
    pub(super) fn session_start(&self) -> Option<SystemTime> {
        if !self.client.habits().shares_process {
            return None;
        }
        let of_id = match self.id.session.split('-').collect::<Vec<_>>()[..] {
            [high, low, version, _, _] if version.starts_with('7') => {
                u64::from_str_radix(&format!("{high}{low}"), 16).ok()
            }
            _ => None,
        };
        let of_id = of_id.and_then(|ms| UNIX_EPOCH.checked_add(Duration::from_millis(ms)));
        of_id.or_else(|| self.transcript.as_ref()?.metadata().ok()?.created().ok())
    }

    /// The files of projects from which the client can have started the server. One that lacks the
    /// entry now, or is missing, may have had it.
    pub(super) fn project_files(&self) -> Vec<PathBuf> {
        if (self.server.as_ref()).is_some_and(|named| named.source != "project") {
            return Vec::new();
        }
        let app = self.client.app();
        let user_files = origin::user_files(app);
        let files = (self.folder.ancestors()).flat_map(|above| origin::project_files(app, above));
        files.filter(|file| !user_files.contains(file)).collect()
    }

    /// The JSON of the call's result in the form of MCP. Claude Code reports only the content, or
    /// the text of structured content. `None`: the call has failed.
    pub(super) fn result(&self) -> Option<String> {
        let json = self.response?.get();
        let is_whole = self.client.habits().result_form == ResultForm::WholeOrFailure;
        Some(match json.as_bytes().first() {
            Some(b'[') => format!(r#"{{"content":{json}}}"#),
            Some(b'"') => format!(r#"{{"content":[{{"type":"text","text":{json}}}]}}"#),
            Some(b'{') if is_whole => json.to_owned(),
            _ => serde_json::json!({ "content": [{ "type": "text", "text": json }] }).to_string(),
        })
    }
}
