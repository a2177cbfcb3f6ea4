//! The exchanges that a seed stands for.
//!
//! A [`Case`] is one client's visit, and consists of [`Step`]s. A step that calls a tool carries its [`Script`] as the
//! tool's arguments, so the request that a failure prints also says what the server did.

use loadtest_server::Rng;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The default of `bounds.reply_bytes`.
const REPLY_BYTES: usize = 32 << 20;

/// Values that a careless reader rejects or rewrites. They must arrive byte for byte.
pub const ODD_VALUES: [&str; 8] = [
    r#""half \ud83d""#,
    r#"{"a":1,"a":2}"#,
    "123456789012345678901234567890",
    "[1E400,-0.0,1.10]",
    r#""\u0000\u2028\/\u0041""#,
    r#"{"id":99,"jsonrpc":"2.0","result":{"error":null}}"#,
    "[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]",
    // Python's `json` writes and reads this.
    "NaN",
];

pub struct Case {
    pub seed: u64,
    pub is_modern: bool,
    pub is_command: bool,
    /// The server speaks the other era too.
    pub has_both_eras: bool,
    /// The server has `roots: client`.
    pub hears_roots: bool,
    pub reply_bytes: usize,
    pub steps: Vec<Step>,
}

/// One request. In its parameters `{server}` stands for the server's name, and `{task}` for the id of the last task.
pub struct Step {
    pub method: &'static str,
    pub params: Value,
}

impl Step {
    pub fn script(&self) -> Script {
        Script::of(&self.params)
    }
}

/// What the server does with a call: its acts in order, then the response.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Script {
    pub acts: Vec<Act>,
    pub outcome: Outcome,
    pub framing: Framing,
    /// The length of the result's text.
    pub bytes: usize,
    /// The number of pieces in which each message is written, beyond the first.
    pub cuts: usize,
    pub is_id_last: bool,
    pub spelling: Spelling,
    /// An index of [`ODD_VALUES`].
    pub odd_value: Option<usize>,
    /// The result links to a resource of this name, which no list has.
    pub link: Option<String>,
}

impl Script {
    pub fn of(params: &Value) -> Self {
        serde_json::from_value(params["arguments"].clone()).unwrap_or_default()
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub enum Act {
    Progress,
    Log(String),
    /// A notification on the call's stream.
    Notify(String),
    /// A notification on the session's own stream.
    Announce(String),
    /// A question that the server waits for.
    Ask(Question),
    /// A question that the server cancels.
    Withdraw(Question),
    /// The server ends the stream, and goes on when the client resumes it.
    Disconnect,
    /// The server asks the client to cancel the call, and waits for that.
    AwaitCancellation,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Question {
    pub method: String,
    pub id: Value,
    pub progress_token: Option<Value>,
    /// The client answers with an error.
    pub is_declined: bool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub enum Outcome {
    #[default]
    Result,
    ToolError,
    Error(i64),
    /// An HTTP status with a JSON-RPC error.
    Status(u16),
    /// An HTTP status with a line of text.
    BareStatus(u16),
    Task(String),
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub enum Framing {
    #[default]
    Json,
    ChunkedJson,
    Events,
    NumberedEvents,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub enum Spelling {
    #[default]
    Compact,
    /// With white space, over several lines where the transport allows it.
    Spaced,
    /// The key `id` is written with an escape.
    Escaped,
    /// Events have CRLF, comments, and other events between them. JSON has a byte order mark.
    Decorated,
}

impl Case {
    /// Eras, transports and subjects take turns, so that a few seeds cover all of them. The rest is random.
    pub fn generate(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let (is_modern, is_command) = (seed % 3 == 1, seed % 4 == 3);
        let case = Self {
            seed,
            is_modern,
            is_command,
            has_both_eras: rng.below(2) == 0,
            hears_roots: rng.below(2) == 0,
            reply_bytes: [1 << 20, REPLY_BYTES][rng.below(2) as usize],
            steps: Vec::new(),
        };
        let mut generator = Generator { rng, case };
        generator.step("tools/list", json!({}));
        for turn in 0..5 {
            let subject = SUBJECTS[(seed * 5 + turn) as usize % SUBJECTS.len()];
            subject(&mut generator);
        }
        if matches!(seed % 64, 0 | 25) {
            generator.call(Script {
                bytes: 20 << 20,
                ..Script::default()
            });
        }
        generator.case
    }
}

struct Generator {
    rng: Rng,
    case: Case,
}

/// Their number is prime, so that each meets every era and transport.
const SUBJECTS: [fn(&mut Generator); 13] = [
    Generator::result,
    Generator::notifications,
    Generator::questions,
    Generator::failure,
    Generator::link,
    Generator::logs,
    Generator::polling,
    Generator::odd_result,
    Generator::task,
    Generator::cancellation,
    Generator::subscription,
    Generator::large_result,
    Generator::mixture,
];

impl Generator {
    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.rng.below(choices.len() as u64) as usize].clone()
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.rng.below(count) == 0
    }

    fn step(&mut self, method: &'static str, params: Value) {
        self.case.steps.push(Step { method, params });
    }

    /// Returns the parameters, which leave out what the script has by default.
    fn call(&mut self, script: Script) -> &mut Value {
        let plain = json!(Script::default());
        let mut arguments = json!(script);
        let fields = arguments.as_object_mut().unwrap();
        fields.retain(|key, value| plain[key] != *value);
        self.step(
            "tools/call",
            json!({ "name": "play", "arguments": arguments }),
        );
        &mut self.case.steps.last_mut().unwrap().params
    }

    /// A script with these acts, in any form that can carry them.
    fn script(&mut self, acts: Vec<Act>) -> Script {
        use {Framing::*, Spelling::*};
        let needs_events = |act: &Act| match act {
            Act::Announce(_) => false,
            Act::Ask(_) => !self.case.is_modern,
            _ => true,
        };
        let first = 2 * usize::from(acts.iter().any(needs_events));
        let last = 3 - usize::from(self.case.is_modern);
        // A command's line with an escaped key is one of the odd lines that the book lists.
        let escaped = if self.case.is_command {
            Compact
        } else {
            Escaped
        };
        let framing = match acts.iter().any(|act| matches!(act, Act::Disconnect)) {
            true => NumberedEvents,
            false => self.pick(&[Json, ChunkedJson, Events, NumberedEvents][first..=last]),
        };
        Script {
            acts,
            framing,
            bytes: self.pick(&[0, 0, 200, 20_000]),
            cuts: self.pick(&[0, 0, 1, 7]),
            is_id_last: self.one_in(2),
            spelling: self.pick(&[Compact, Compact, Compact, Spaced, escaped, Decorated]),
            ..Script::default()
        }
    }

    fn play(&mut self, acts: Vec<Act>) -> &mut Value {
        let script = self.script(acts);
        self.call(script)
    }

    fn several(&mut self, act: fn(&mut Self) -> Act) -> Vec<Act> {
        (0..=self.rng.below(3)).map(|_| act(self)).collect()
    }

    fn notification(&mut self) -> Act {
        let method = self.pick(&[
            "notifications/progress",
            "notifications/progress",
            "notifications/elicitation/complete",
            "notifications/acme/status",
            "notifications/tools/list_changed",
        ]);
        match method {
            "notifications/progress" => Act::Progress,
            // The Modern era has changes of lists only in a subscription.
            "notifications/tools/list_changed" if self.case.is_modern => Act::Progress,
            _ if !self.case.is_modern && self.one_in(3) => Act::Announce(method.into()),
            _ => Act::Notify(method.into()),
        }
    }

    fn question(&mut self) -> Act {
        let methods = [
            "sampling/createMessage",
            "elicitation/create",
            "roots/list",
            "ping",
        ];
        let is_legacy = !self.case.is_modern;
        // Unique in the session. Small integers are also the ids of the client's requests.
        let number = self.rng.below(1 << 16) * 64 + self.case.steps.len() as u64;
        let question = Question {
            method: self.pick(&methods[..3 + usize::from(is_legacy)]).into(),
            id: self.pick(&[json!(number), json!(format!("q:{number}"))]),
            progress_token: self
                .pick(&[None, Some(json!(number)), Some(json!(format!("p{number}")))])
                .filter(|_| is_legacy),
            is_declined: is_legacy && self.one_in(5),
        };
        match is_legacy && self.one_in(6) {
            true => Act::Withdraw(question),
            false => Act::Ask(question),
        }
    }

    fn result(&mut self) {
        self.play(Vec::new());
        let prompt = json!({ "name": "greet", "arguments": { "who": "é\n" } });
        self.step("prompts/get", prompt);
    }

    fn large_result(&mut self) {
        let mut script = self.script(Vec::new());
        script.bytes = self.pick(&[300_000, 1_500_000]);
        self.call(script);
    }

    fn odd_result(&mut self) {
        for _ in 0..3 {
            let mut script = self.script(Vec::new());
            script.odd_value = Some(self.rng.below(ODD_VALUES.len() as u64) as usize);
            self.call(script);
        }
    }

    fn notifications(&mut self) {
        let acts = self.several(Self::notification);
        self.play(acts);
    }

    fn questions(&mut self) {
        let mut acts = self.several(Self::question);
        // A server that counts from 0 or 1 uses the ids that its client uses.
        if let Act::Ask(first) = &mut acts[0] {
            first.id = json!(self.case.steps.len());
        }
        self.play(acts);
    }

    fn failure(&mut self) {
        for _ in 0..2 {
            let mut script = self.script(Vec::new());
            let code = self.pick(&[-32602, -32603, -32002, -32042, -32000, 7]);
            let status = self.pick(&[400, 401, 404, 429, 500, 503]);
            let outcomes = [
                Outcome::ToolError,
                Outcome::Error(code),
                Outcome::Status(status),
                Outcome::BareStatus(status),
            ];
            script.outcome = self.pick(&outcomes[..if self.case.is_command { 2 } else { 4 }]);
            self.call(script);
        }
    }

    fn link(&mut self) {
        let mut script = self.script(Vec::new());
        let name = format!("linked-{}", self.case.steps.len());
        let uri = format!("memo://{{server}}/{name}");
        script.bytes = self.pick(&[0, 300_000]);
        script.link = Some(name);
        self.call(script);
        self.step("resources/read", json!({ "uri": uri }));
    }

    fn logs(&mut self) {
        let level = self.pick(&["debug", "warning"]);
        let acts = ["debug", "info", "error"].map(|level| Act::Log(level.into()));
        if self.case.is_modern {
            self.play(acts.into())["_meta"] = json!({ "io.modelcontextprotocol/logLevel": level });
            return;
        }
        if !self.one_in(4) {
            self.step("logging/setLevel", json!({ "level": level }));
        }
        self.play(acts.into());
    }

    fn polling(&mut self) {
        let mut acts = self.several(Self::notification);
        if !self.case.is_modern && !self.case.is_command {
            for _ in 0..=self.rng.below(2) {
                let at = self.rng.below(acts.len() as u64 + 1);
                acts.insert(at as usize, Act::Disconnect);
            }
        }
        self.play(acts);
    }

    fn cancellation(&mut self) {
        self.play(vec![Act::AwaitCancellation]);
    }

    fn subscription(&mut self) {
        let uri = "memo://{server}/listed";
        if self.case.is_modern {
            let wanted = json!({ "notifications": { "resourceSubscriptions": [uri] } });
            return self.step("subscriptions/listen", wanted);
        }
        for method in ["resources/subscribe", "resources/unsubscribe"] {
            self.step(method, json!({ "uri": uri }));
            let update = Act::Announce("notifications/resources/updated".into());
            self.play(vec![update]);
        }
    }

    fn task(&mut self) {
        let mut script = self.script(Vec::new());
        script.outcome = Outcome::Task(format!("task:{}", self.case.steps.len()));
        let task = json!({ "taskId": "{task}" });
        if self.case.is_modern {
            self.call(script);
        } else {
            self.call(script)["task"] = json!({ "ttl": 60_000 });
            self.step("tasks/list", json!({}));
            self.step("tasks/result", task.clone());
        }
        self.step("tasks/get", task.clone());
        self.step("tasks/cancel", task);
    }

    fn mixture(&mut self) {
        let mut acts = self.several(Self::notification);
        acts.push(self.question());
        if !self.case.is_modern && !self.case.is_command && self.one_in(2) {
            acts.extend([Act::Disconnect, self.question()]);
        }
        acts.push(Act::Progress);
        let mut script = self.script(acts);
        script.outcome = self.pick(&[Outcome::Result, Outcome::ToolError, Outcome::Error(-32603)]);
        self.call(script);
    }
}
