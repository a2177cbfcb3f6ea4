//! The gateway of `tollgate hook`, which judges one call that a client is about to make by itself.
//!
//! The call passes the same stages as under `wrap`. A stand-in takes the server's place: it lists
//! the known tools, and a call that reaches it may run. The stages' question for the user is answered
//! here, and becomes the question that the client asks.

use super::{
    Setup,
    assemble::{Gateway, MESSAGE_BYTES_MAX, Upstream, command_bounds},
    on_own_runtime,
};
use crate::{
    servers::{catalog::guess_of, upstream::stdio::AttachedCommand},
    state::{
        limiter::ReportedCallId,
        pins::{PinStore, Sighting},
    },
};
use anyhow::{Context as _, Error};
use bytes::Bytes;
use daemon_base::{clock, sys::guarded_child::EndSignals, tasks::spawn_local};
use proto::{
    mcp::{self, DefinitionKind},
    policy::{Dispatch, NamedTool, Policy, TargetKind},
    replies::{Awaited, Buffering, Reader, ReplyRules, ResponseKind},
    scan::{self, Object},
    tool_risk::dispatch_of_call,
};
use serde_json::{Value, json, value::RawValue};
use std::{cell::Cell, rc::Rc};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, DuplexStream, duplex, split},
    sync::mpsc,
    task::yield_now,
};

pub use crate::gateway::{HookReceipt, ReceiptSource, Remedies};

const PIPE_BYTES: usize = 64 << 10;
/// Most lines that wait for this process to read them.
const LINES_MAX: usize = 4;

/// A call as its client has reported it.
pub struct ReportedCall<'a> {
    pub id: ReportedCallId,
    pub tool: &'a str,
    /// The bytes are the client's, so that the rules read what the server will get.
    pub arguments: &'a RawValue,
    /// What is known of this tool and of the server's others, in the form of a list's entries.
    pub definitions: Vec<Value>,
    pub remedies: Remedies,
    /// The client shows a question to its user.
    pub can_ask: bool,
    /// A `wrap` is expected to get the call. The definitions and the pins are that `wrap`'s.
    pub precedes_wrap: bool,
    /// The client would not read an answer with new arguments, because its shell prints a text.
    pub is_answer_garbled: bool,
}

/// A call that may run.
pub struct Admission {
    /// Its user must agree to this first.
    pub question: Option<String>,
    /// Set if `set` or a mask has changed them.
    pub arguments: Option<Value>,
    pub receipt: HookReceipt,
}

pub enum Judgement {
    Admit(Admission),
    /// It must not run. The text is for the agent.
    Deny(String),
}

/// Decides a call, charges its limits and records it. It returns after [`Setup::hold`] at the latest.
pub fn judge(call: &ReportedCall<'_>, setup: Setup) -> anyhow::Result<Judgement> {
    on_own_runtime(async |gateway| {
        let mut signals = EndSignals::catch()?;
        tokio::select! {
            judgement = Box::pin(converse(call, setup, gateway)) => judgement,
            _ = signals.next() => Ok(Judgement::Deny("The call was interrupted".to_owned())),
        }
    })
}

/// Plays the client of a session with one call.
async fn converse(
    call: &ReportedCall<'_>,
    setup: Setup,
    gateway: &mut Option<Gateway>,
) -> anyhow::Result<Judgement> {
    let list = json!({ "tools": call.definitions }).to_string();
    if let Some(rules) = setup.rules.as_ref().filter(|_| !call.precedes_wrap) {
        remember(&rules.pins, &list).await?;
    }
    let (own_end, other_end) = duplex(PIPE_BYTES);
    let admitted = Rc::new(Cell::new(None));
    spawn_local(stand_in(other_end, list, admitted.clone()));
    let (output, input) = split(own_end);
    let server = AttachedCommand::new(input, &command_bounds());
    let upstream = Upstream::StandIn(server.connection(), call);
    let (out, mut lines) = mpsc::channel(LINES_MAX);
    let gateway = gateway.insert(Gateway::new(upstream, setup));
    let front = gateway.front(out.clone())?;
    spawn_local(async move { server.read(output, &out).await });

    // The front begins a session of its own, which must not take the place of the client's.
    yield_now().await;
    let mut capabilities = json!({});
    if call.can_ask {
        capabilities["elicitation"] = json!({});
    }
    let hello = json!({ "jsonrpc": "2.0", "id": "hello", "method": "initialize", "params": {
        "protocolVersion": mcp::LEGACY[0],
        "capabilities": capabilities,
        "clientInfo": { "name": "tollgate", "version": env!("CARGO_PKG_VERSION") },
    } });
    front.accept(hello.to_string().into()).await;
    lines.recv().await;
    // In JSON, a line can end only between two tokens.
    let sent = call.arguments.get().replace(['\n', '\r'], " ");
    let request = format!(
        r#"{{"jsonrpc":"2.0","id":"call","method":"tools/call","params":{{"name":{},"arguments":{}}}}}"#,
        json!(call.tool),
        sent,
    );
    front.accept(request.into()).await;

    let mut question = None;
    let response = loop {
        let line = lines.recv().await.context("the call got no decision")?;
        let message: Value = serde_json::from_slice(&line)?;
        match message["method"].as_str() {
            Some("elicitation/create") => {
                question = Some(
                    message["params"]["message"]
                        .as_str()
                        .unwrap_or_default()
                        .to_owned(),
                );
                let result = json!({ "action": "accept", "content": { "approve": true } });
                let answer = json!({ "jsonrpc": "2.0", "id": message["id"], "result": result });
                front.accept(answer.to_string().into()).await;
            }
            Some(_) => {}
            None => break message,
        }
    };
    front.replied().await;
    if let Some(forwarded) = admitted.take() {
        let mut receipt = daemon_base::lock(&gateway.client.issued).clone();
        receipt.has_new_arguments = call.precedes_wrap && forwarded != sent.as_bytes();
        let arguments = receipt
            .has_new_arguments
            .then(|| serde_json::from_slice(&forwarded));
        return Ok(Judgement::Admit(Admission {
            question,
            arguments: arguments.transpose()?,
            receipt,
        }));
    }
    let of_tool = response["result"]["content"][0]["text"].as_str();
    let why = of_tool.or(response["error"]["message"].as_str());
    Ok(Judgement::Deny(
        why.unwrap_or("The call is denied").to_owned(),
    ))
}

/// `admitted` gets the arguments of a call that arrives.
async fn stand_in(pipe: DuplexStream, list: String, admitted: Rc<Cell<Option<Vec<u8>>>>) {
    let hello = json!({ "protocolVersion": mcp::LEGACY[0], "capabilities": { "tools": {} } });
    let (input, mut output) = split(pipe);
    let mut lines = BufReader::new(input).split(b'\n');
    while let Ok(Some(line)) = lines.next_segment().await {
        let request = Object::read(&line).unwrap_or_default();
        let Some(id) = request.get("id") else {
            continue;
        };
        let result = match request.text("method").as_deref() {
            Some("initialize") => hello.to_string(),
            Some("tools/list") => list.clone(),
            Some("tools/call") => {
                let params = request.child("params");
                admitted.set(Some(params.get("arguments").unwrap_or(b"{}").to_vec()));
                json!({ "content": [] }).to_string()
            }
            Some(_) | None => continue,
        };
        let mut response = mcp::result(id, result);
        response.push(b'\n');
        let _ = output.write_all(&response).await;
    }
}

/// Keeps definitions where a `wrap` keeps its server's, so that the user can see the tools and give
/// them rules. Another form is no change of the server, so it is accepted at once.
pub async fn remember(pins: &PinStore, list: &str) -> anyhow::Result<()> {
    let now_ms = clock::now().unix_ms;
    let sighting = Sighting::of(
        DefinitionKind::Tool,
        scan::Value::new(list.as_bytes()),
        now_ms,
    );
    let (stored, _) = pins.read("").await.map_err(Error::msg)?;
    let mut all = sighting.definitions.iter();
    if stored.has_pins()
        && all.all(|own| stored.accepts(sighting.kind, &own.name, &own.digest, u64::MAX))
    {
        return Ok(());
    }
    let digests: Vec<_> = sighting
        .definitions
        .iter()
        .map(|own| own.digest.clone())
        .collect();
    let update = pins.update("", move |document| {
        document.observe(&sighting);
        document.accept(&digests);
    });
    update.await.map(drop).map_err(Error::msg)
}

/// The rules for the result of one call.
pub struct ResultRules<'p> {
    policy: &'p Policy,
    rules: ReplyRules,
}

impl<'p> ResultRules<'p> {
    pub fn of(policy: &'p Policy, tool: &str, arguments: &RawValue, definitions: &[Value]) -> Self {
        let kind = ResponseKind::Of(TargetKind::Tool, tool.into());
        let mut rules = ReplyRules::new(kind, Some(policy));
        let arguments = Some(arguments.get().as_bytes());
        let listed = definitions
            .iter()
            .find(|definition| definition["name"] == tool);
        let listed = listed.and_then(|json| guess_of(json.to_string().as_bytes()).calls);
        if let Dispatch::By { name_key, .. } =
            listed.unwrap_or_else(|| dispatch_of_call(tool, arguments))
            && let NamedTool::Name(name) = NamedTool::under(&name_key, arguments)
        {
            rules.add_inner_tool(policy, &name);
        }
        Self { policy, rules }
    }

    /// Whether there is a mask or a `result_max`.
    pub fn screens(&self) -> bool {
        self.rules.screens()
    }
}

/// Applies the masks and the `result_max` to the JSON of a tool's result. `None`: it stays as it
/// is.
pub fn screen(
    ResultRules { policy, rules }: &ResultRules<'_>,
    result: &str,
) -> anyhow::Result<Option<Value>> {
    if !rules.screens() {
        return Ok(None);
    }
    let bounds = command_bounds().scan();
    let awaited = Awaited::of_result(policy, rules, &bounds, MESSAGE_BYTES_MAX);
    let response = Bytes::from(mcp::result(b"1", result));
    let reading = Reader::json(Buffering::Whole).push(response.clone(), true, &awaited);
    if let Some(why) = reading.refusal {
        return Err(Error::msg(why));
    }
    if reading.passed == response {
        return Ok(None);
    }
    let mut passed: Value = serde_json::from_slice(&reading.passed)?;
    let screened = passed
        .get_mut("result")
        .context("it is no result of a tool")?;
    Ok(Some(screened.take()))
}
