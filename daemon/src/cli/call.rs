//! `tollgate call`

use super::{connect, remote::RemoteArgs, status, tools::own_command};
use anyhow::{Context as _, anyhow};
use daemon_api::tool_result::ToolResult;
use daemon_base::{bounds::Bounds, logs, remark};
use daemon_core::servers::{catalog::Lister, upstream::ErrorKind};
use proto::{mask::PLACEHOLDER_NOTE, printable};
use serde_json::{Value, json, value::RawValue};
use std::{path::PathBuf, process::ExitCode};

/// Arguments of `tollgate call`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "The tool really runs. The exit code is 1 if the call is denied or fails.

Examples:
  tollgate call search --args '{\"query\": \"printer\"}' --to tickets --token-file agent.token
  tollgate call tickets_search --to https://gateway.example.com/mcp --token-file agent.token
  tollgate call echo -- tollgate wrap --policy policy.yaml -- tollgate demo server --stdio"
)]
pub struct CallArgs {
    /// The tool's name, as `tollgate tools` lists it
    tool: String,
    /// Its arguments, a JSON object
    #[arg(long, value_name = "JSON", default_value = "{}", value_parser = object)]
    args: Box<RawValue>,
    /// A server of your running gateway or demo, or a URL [default: all servers of that gateway, at /mcp]
    #[arg(long, value_name = "SERVER|URL")]
    to: Option<String>,
    /// The configuration of the gateway that has SERVER
    #[arg(short, long, value_name = "FILE", conflicts_with = "command")]
    config: Option<PathBuf>,
    /// The admin socket of that gateway
    #[arg(long, value_name = "PATH", conflicts_with_all = ["config", "command"])]
    socket: Option<PathBuf>,
    /// A file with the grant's token [default: TOLLGATE_TOKEN, for the local gateway and those in TOLLGATE_URL]
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// A further header; ${NAME} is replaced by that environment variable
    #[arg(long = "header", value_name = "NAME: VALUE")]
    headers: Vec<String>,
    #[command(flatten)]
    remote: RemoteArgs,
    /// Print the whole result as JSON
    #[arg(long)]
    json: bool,
    /// A server to start, as you and with your environment
    #[arg(last = true, conflicts_with_all = ["to", "token_file", "headers", "RemoteArgs"])]
    command: Vec<String>,
}

/// The arguments stay as they were written, with numbers of any length.
fn object(text: &str) -> Result<Box<RawValue>, &'static str> {
    let read = RawValue::from_string(text.replace(['\n', '\r'], " "))
        .ok()
        .filter(|_| serde_json::from_str::<&RawValue>(text).is_ok());
    read.filter(|json| json.get().starts_with('{'))
        .ok_or(r#"expected a JSON object, such as '{"message": "hello"}'"#)
}

fn url(to: String, gateway: &status::Gateway) -> anyhow::Result<String> {
    if to.contains("://") {
        return Ok(to);
    }
    if let Some(why) = gateway.other_configuration() {
        anyhow::bail!(why);
    }
    let socket = gateway.socket()?;
    Ok(
        match daemon_api::client::running::GatewayNote::read(&socket).and_then(|note| note.url) {
            None if socket != daemon_config::default_admin_socket() => anyhow::bail!(
                "no gateway answers at {}: start it, or give --to a URL",
                socket.display()
            ),
            Some(base) => format!("{base}/mcp/{to}"),
            None => connect::url(to),
        },
    )
}

/// Removes what a mask has added for a model, since scripts read the result. Says if there was any.
fn take_note(value: &mut Value) -> bool {
    let mut found = false;
    match value {
        Value::Array(items) => {
            found = (items.pop_if(|last| last["text"] == PLACEHOLDER_NOTE)).is_some();
            items.iter_mut().for_each(|own| found |= take_note(own));
        }
        Value::Object(keys) => keys.values_mut().for_each(|own| found |= take_note(own)),
        Value::String(text) if text.contains(PLACEHOLDER_NOTE) => {
            *text = text.replace(&format!(" {PLACEHOLDER_NOTE}"), "");
            found = true;
        }
        Value::String(_) | Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
    found
}

pub(super) fn run(mut args: CallArgs) -> anyhow::Result<ExitCode> {
    let uses_grant = args.headers.is_empty();
    let mut advice = None;
    let server = if args.command.is_empty() {
        let gateway = args.socket.map_or_else(
            || status::Gateway::configured(args.config),
            status::Gateway::at,
        );
        let to = args.to.unwrap_or_default();
        let foreign_url = to.contains("://").then_some(&*to);
        advice =
            super::token::add_header(&mut args.headers, args.token_file.as_deref(), foreign_url)?;
        args.remote.server(&url(to, &gateway)?, &args.headers)?
    } else {
        own_command(&args.command, &Bounds::default()).into()
    };
    logs::init_for_command();
    let result = Lister::start()?.call(
        &server,
        &RawValue::from_string(format!(
            r#"{{"name":{},"arguments":{}}}"#,
            json!(args.tool),
            args.args
        ))?,
    );
    let result = result.map_err(|error| match error.kind {
        ErrorKind::Credentials | ErrorKind::OAuth if advice.is_some() => {
            anyhow!("{}. {}", error.detail, advice.unwrap_or_default())
        }
        ErrorKind::Credentials if uses_grant => anyhow!("the token is missing, wrong, expired or revoked, or not for this server: see --token-file"),
        _ => anyhow!(error.detail),
    })?;
    let mut result = serde_json::from_slice(&result).context("the result cannot be read")?;
    if take_note(&mut result) {
        remark!("{PLACEHOLDER_NOTE}");
    }
    let read = ToolResult::of(&result);
    match args.json {
        true => daemon_base::terminal::print_json(&result)?,
        false => daemon_base::terminal::print(
            format!("{}\n", printable::lines(read.text.trim_end())).as_bytes(),
        )?,
    }
    Ok(ExitCode::from(u8::from(read.is_error)))
}
