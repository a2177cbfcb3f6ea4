//! A client that runs the hooks in its settings, with the messages that the real ones send.

use super::protect::Laptop;
use serde_json::{Value, json};
use std::{
    io::Write as _,
    path::Path,
    process::{Output, Stdio},
    time::{SystemTime, UNIX_EPOCH},
};

pub const CLAUDE_SETTINGS: &str = "home/.claude/settings.json";
pub const CODEX_HOOKS: &str = "home/.codex/hooks.json";

/// What a client makes of its hook's answer before a call.
#[derive(Clone, Debug, PartialEq)]
pub enum Verdict {
    Runs,
    Asks(String),
    Denied(String),
}

impl Verdict {
    /// The reason, of a verdict that must be a denial.
    #[track_caller]
    pub fn denial(self) -> String {
        match self {
            Self::Denied(why) => why,
            other => panic!("not denied: {other:?}"),
        }
    }
}

/// One call, which a test can change before it reports it.
#[derive(Clone)]
pub struct HookedCall<'l> {
    laptop: &'l Laptop,
    settings: &'static str,
    folder: String,
    pub input: Value,
    /// A person sits at Claude Code's screen.
    pub is_attended: bool,
    /// Its client is another process than the test, which has started the wraps.
    pub is_of_other_process: bool,
    /// Its client has started after the last change of the project's files.
    pub is_restarted: bool,
    /// The user's shell prints a line before it runs the hook's command.
    pub is_greeted: bool,
}

impl Laptop {
    /// `source` is where the server comes from, such as `project` or `plugin`.
    pub fn claude_call(
        &self,
        folder: &str,
        (source, server): (&str, &str),
        tool: &str,
    ) -> HookedCall<'_> {
        let name = format!("mcp__{}__{tool}", server.replace([':', '.', ' '], "_"));
        let mut call = HookedCall::new(self, CLAUDE_SETTINGS, folder, &name);
        call.input["mcp_server"] = json!({ "name": server, "source": source });
        call.input["prompt_id"] = json!("1");
        call
    }

    /// `name` is spelled as Codex does, without the prefix.
    pub fn codex_call(&self, folder: &str, name: &str) -> HookedCall<'_> {
        let mut call = HookedCall::new(self, CODEX_HOOKS, folder, &format!("mcp__{name}"));
        call.input["turn_id"] = json!("1");
        call
    }

    /// The test process stands for the client and cannot restart, so the files get older or newer.
    pub fn date_files(&self, folder: &str, are_old: bool) {
        let hour = std::time::Duration::from_secs(3_600);
        let now = cluster_platform::clock::system_time();
        let written = if are_old { now - 24 * hour } else { now + hour };
        for name in [".mcp.json", ".codex/config.toml"] {
            for folder in [folder, "home"] {
                let Ok(file) = std::fs::File::open(self.path(&format!("{folder}/{name}"))) else {
                    continue;
                };
                // Setting the time would show as a change, so an old file is left alone.
                if !are_old || file.metadata().unwrap().modified().unwrap() > now - hour {
                    file.set_modified(written).unwrap();
                }
            }
        }
    }

    /// The records of tools' calls in the trails of all protected servers.
    pub fn recorded_calls(&self) -> Vec<Value> {
        let Ok(folders) = Path::new(&self.path("home/.local/state/tollgate/wrap")).read_dir()
        else {
            return Vec::new();
        };
        let trails = folders
            .flat_map(|own| std::fs::read_to_string(own.unwrap().path().join("audit.jsonl")));
        let text: String = trails.collect();
        // A line may still be on its way.
        let records = text.lines().flat_map(serde_json::from_str::<Value>);
        records
            .filter(|own| own["method"] == "tools/call")
            .collect()
    }
}

impl<'l> HookedCall<'l> {
    fn new(laptop: &'l Laptop, settings: &'static str, folder: &str, name: &str) -> Self {
        Self {
            laptop,
            settings,
            folder: folder.to_owned(),
            input: json!({
                "session_id": "1",
                "cwd": laptop.path(folder),
                "permission_mode": "default",
                "tool_name": name,
                "tool_input": {},
                "tool_use_id": "1",
            }),
            is_attended: true,
            is_of_other_process: false,
            is_restarted: true,
            is_greeted: false,
        }
    }

    pub fn with(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.input[key] = value.into();
        self
    }

    /// Runs the installed command of an event on this text. A call that waits is answered at once.
    pub fn run(&self, event: &str, input: &[u8]) -> Output {
        self.laptop.date_files(&self.folder, self.is_restarted);
        let settings = self.laptop.json(self.settings);
        let groups = settings["hooks"][event].as_array().unwrap().iter();
        let mut handlers = groups.map(|group| &group["hooks"][0]);
        let handler = handlers
            .find(|handler| handler.to_string().contains("--client"))
            .unwrap();
        let mut command = handler["command"].as_str().unwrap().to_owned();
        let mut words = Vec::new();
        if let Some(arguments) = handler["args"].as_array() {
            words.push(&*command);
            words.extend(arguments.iter().map(|word| word.as_str().unwrap()));
            words.extend(["--hold", "0s"]);
        } else {
            command = command.replace(" hook --client ", " hook --hold 0s --client ");
            if self.is_greeted {
                command.insert_str(0, "echo Welcome back; ");
            }
            words.extend(["sh", "-c", &command]);
        }
        if self.is_of_other_process {
            words = [&["find", ".", "-prune", "-exec"], &words[..], &[";"]].concat();
        }
        let mut shell = self.laptop.program_in(&self.folder, words[0]);
        // As a shell, `echo` prints a line for any command.
        shell.env("SHELL", if self.is_greeted { "echo" } else { "sh" });
        if self.settings == CLAUDE_SETTINGS {
            shell.env("CLAUDE_PROJECT_DIR", self.laptop.path(&self.folder));
            shell.env(
                "CLAUDE_CODE_SESSION_ATTENDED",
                u8::from(self.is_attended).to_string(),
            );
        }
        shell
            .args(&words[1..])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = shell.spawn().unwrap();
        // A hook need not read all of its input.
        let _ = child.stdin.take().unwrap().write_all(input);
        child.wait_with_output().unwrap()
    }

    /// Sends the call to a server as its client does, with the id that the hook has got.
    pub fn send_to(&self, server: &mut crate::piped::Piped, tool: &str) -> Value {
        let key = if self.settings == CLAUDE_SETTINGS {
            "claudecode/toolUseId"
        } else {
            "callId"
        };
        let meta = json!({ key: self.input["tool_use_id"] });
        let params = json!({ "name": tool, "arguments": self.input["tool_input"], "_meta": meta });
        server.request("tools/call", &params)
    }

    pub fn before(&self) -> Verdict {
        self.verdict_on(self.input.to_string().as_bytes())
    }

    pub fn verdict_on(&self, input: &[u8]) -> Verdict {
        let output = self.run("PreToolUse", input);
        if let Some(why) = objection_in(&output) {
            return Verdict::Denied(why);
        }
        let answer = answer_in(&output);
        let decision = &answer["hookSpecificOutput"];
        let why = decision["permissionDecisionReason"]
            .as_str()
            .unwrap_or_default()
            .to_owned();
        match decision["permissionDecision"].as_str() {
            None if answer.is_null() => Verdict::Runs,
            Some("ask") if self.settings == CLAUDE_SETTINGS => Verdict::Asks(why),
            Some("deny") => Verdict::Denied(why),
            _ => panic!("its client would run the call unasked: {answer}"),
        }
    }

    /// The hook's answer to this result, or null. An exit status of 2 counts as a `block`.
    pub fn after(&self, response: Value) -> Value {
        let input = self.clone().with("tool_response", response).input;
        let output = self.run("PostToolUse", input.to_string().as_bytes());
        match objection_in(&output) {
            Some(reason) => json!({ "decision": "block", "reason": reason }),
            None => answer_in(&output),
        }
    }
}

/// The id of a session of Codex that has begun at this time. It is a UUID of version 7.
pub fn codex_session(began: SystemTime) -> String {
    let ms = began.duration_since(UNIX_EPOCH).unwrap().as_millis();
    format!(
        "{:08x}-{:04x}-7000-8000-000000000000",
        ms >> 16,
        ms & 0xffff
    )
}

fn objection_in(output: &Output) -> Option<String> {
    let why = String::from_utf8(output.stderr.clone()).unwrap();
    // Codex takes this status without a reason for a failure of the hook.
    (output.status.code() == Some(2) && !why.trim().is_empty()).then_some(why)
}

fn answer_in(output: &Output) -> Value {
    assert!(output.status.success(), "{}", crate::told(output));
    // The clients take other text for no answer.
    if !output.stdout.starts_with(b"{") {
        return Value::Null;
    }
    serde_json::from_slice(&output.stdout).unwrap()
}
