//! `tollgate tools`

use super::DEFAULT_CONFIG;
use super::{login, remote::RemoteArgs, status::Gateway, table::table, unusable};
use crate::{
    admin::ClientError,
    bounds::Bounds,
    catalog::{Assessment, Lister, ToolDefinition, risk_of},
    config, logs,
    view::{DefinedIn, Rlimits, RunAs, Server, State, StdioTarget, Transport},
};
use anyhow::{Context as _, anyhow};
use proto::{admin::servers::GetTools, id::ServerName, policy::Posture};
use serde_json::Value;
use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

pub(super) const EXAMPLES: &str = "Examples:
  tollgate tools tickets
  tollgate tools https://tickets.example.com/mcp --header 'Authorization: Bearer ${TICKETS_TOKEN}'
  tollgate tools -- npx -y @modelcontextprotocol/server-filesystem ~/notes";

/// The server whose tools are wanted.
#[derive(Debug, clap::Args)]
pub struct ToolsArgs {
    /// A server of the configuration or of the running gateway, or a URL
    #[arg(value_name = "SERVER|URL", required_unless_present = "command")]
    server: Option<String>,
    /// The configuration that has SERVER, or whose gateway has it [default: tollgate.yaml]
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The admin socket of a gateway that has SERVER, and lists its tools
    #[arg(long, value_name = "PATH", conflicts_with_all = ["config", "command"])]
    socket: Option<PathBuf>,
    /// A header for URL; ${NAME} is replaced by that environment variable
    #[arg(
        long = "header",
        value_name = "NAME: VALUE",
        conflicts_with = "command"
    )]
    headers: Vec<String>,
    /// A file with a grant's token, for the URL of a gateway
    #[arg(long, value_name = "FILE", conflicts_with = "command")]
    token_file: Option<PathBuf>,
    #[command(flatten)]
    remote: RemoteArgs,
    /// The name that `tollgate login` was given for URL
    #[arg(long, value_name = "NAME", value_parser = login::account_name, conflicts_with_all = ["config", "socket", "command"])]
    account: Option<String>,
    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,
    /// A server to start, as you and with your environment
    #[arg(last = true, conflicts_with_all = ["server", "RemoteArgs"])]
    command: Vec<String>,
}

/// Runs `tollgate tools`.
pub fn run(args: &ToolsArgs) -> anyhow::Result<ExitCode> {
    if args.json {
        let described = args.list()?.into_iter().map(|tool| {
            let assessed = Assessment::of(&tool);
            serde_json::json!({
                "name": tool.name,
                "description": tool.description,
                "input_schema": tool.input_schema,
                "annotations": tool.annotations,
                "class": assessed.class_word(),
                "risk": assessed.risk.as_str(),
                "reason": assessed.reason,
                "only_reads": !Posture::ReadOnly.restricts(risk_of(&tool).worst()),
                "risky_values": risky_values(&tool),
            })
        });
        super::status::print_json(&serde_json::json!({ "tools": Value::from_iter(described) }))?;
        return Ok(ExitCode::SUCCESS);
    }
    let row = |tool: ToolDefinition| {
        let (assessed, arguments) = (Assessment::of(&tool), arguments(&tool));
        let (class, risk) = (assessed.class_word(), assessed.risk.as_str());
        let values = risky_values(&tool);
        let reason = if values.is_empty() {
            assessed.reason.to_owned()
        } else {
            format!("{}, with {}", assessed.reason, values.join(" or "))
        };
        [tool.name, class.into(), arguments, risk.into(), reason]
    };
    let rows = args.list()?.into_iter().map(row);
    let heading = ["TOOL", "CLASS", "ARGUMENTS (* REQUIRED)", "RISK", "BECAUSE"];
    print!("{}", table(&heading, &[], rows));
    Ok(ExitCode::SUCCESS)
}

/// The values that alone make a call's risk high, such as `method: delete`.
fn risky_values(tool: &ToolDefinition) -> Vec<String> {
    let risk = risk_of(tool);
    let choices = risk
        .choices
        .iter()
        .filter(|_| !Posture::Ask.restricts(risk.least));
    let values = choices.flat_map(|choice| {
        let risky = choice
            .values
            .iter()
            .filter(|(_, rating)| Posture::Ask.restricts(*rating));
        risky.map(|(value, _)| {
            format!(
                "{}: {}",
                choice.argument,
                value.to_string().trim_matches('"')
            )
        })
    });
    values.collect()
}

impl ToolsArgs {
    pub(super) fn list(&self) -> anyhow::Result<Vec<ToolDefinition>> {
        let bounds = Bounds::default();
        let mut headers = self.headers.clone();
        if self.token_file.is_some() {
            super::connect::add_token(&mut headers, self.token_file.as_deref())?;
        }
        let tools = match (&self.server, &self.socket) {
            (None, _) => list_here(&own_command(&self.command, &bounds), &bounds)?,
            (Some(url), _) if url.contains("://") => list_here(
                &login::with_account(&self.remote.server(url, &headers)?, self.account.clone()),
                &bounds,
            )?,
            (Some(name), Some(socket)) => list_by_gateway(&Gateway::at(socket.clone()), name)?,
            (Some(name), None) => self.list_named(name)?,
        };
        for tool in &tools {
            if let Some(fault) = &tool.fault {
                remark!("warning: tool {}: {fault}", tool.name);
            }
        }
        Ok(tools)
    }

    /// The server's name and its gateway; none for a URL or a command.
    pub(super) fn at_gateway(&self) -> Option<(&str, Gateway)> {
        let name = self
            .server
            .as_deref()
            .filter(|name| !name.contains("://"))?;
        let here = Some(PathBuf::from(DEFAULT_CONFIG)).filter(|path| path.exists());
        let gateway = match &self.socket {
            Some(socket) => Gateway::at(socket.clone()),
            None => Gateway::configured(self.config.clone().or(here)),
        };
        Some((name, gateway))
    }

    /// A server of the configuration needs no gateway. Any other may be stored in the cluster.
    fn list_named(&self, name: &str) -> anyhow::Result<Vec<ToolDefinition>> {
        let path = self.config.as_deref().unwrap_or(Path::new(DEFAULT_CONFIG));
        let (socket, missing) = if self.config.is_none() && !path.exists() {
            let socket = super::nearby::socket()?;
            let missing = format!(
                "there is no {DEFAULT_CONFIG} here. For a server of one of your clients, give its URL or its command, as in `tollgate tools -- COMMAND`"
            );
            (Some(socket), missing)
        } else {
            let loaded = config::load(path, 1).map_err(unusable)?;
            let view = &loaded.view;
            if let Some(server) = view.servers.get(name) {
                let socket = loaded
                    .settings
                    .admin
                    .unix
                    .clone()
                    .filter(|socket| socket.exists());
                return match socket.filter(|_| server.has_shared_connection()) {
                    Some(socket) => list_by_gateway(&Gateway::at(socket), name),
                    None => list_here(server, &view.bounds),
                };
            }
            let names: Vec<&str> = view.servers.keys().map(|name| &**name).collect();
            let names = Some(names.join(", ")).filter(|names| !names.is_empty());
            let (path, names) = (path.display(), names.as_deref().unwrap_or("none"));
            let missing = format!("{path} has no server `{name}`; it has: {names}");
            (loaded.settings.admin.unix, missing)
        };
        let gateway = Gateway::at(socket.with_context(|| missing.clone())?);
        list_by_gateway(&gateway, name).map_err(|error| match error.downcast_ref() {
            Some(ClientError::Rejected { .. }) => error,
            _ => anyhow!("{missing}. For a stored server: {error}"),
        })
    }
}

fn list_here(server: &Server, bounds: &Bounds) -> anyhow::Result<Vec<ToolDefinition>> {
    logs::init_for_command();
    let listed = Lister::start()?.list(server, bounds);
    listed.context("the server did not list its tools")
}

/// The tools that a server has now. The gateway asks it, with the credentials and as the user that it has there.
pub(super) fn list_by_gateway(
    gateway: &Gateway,
    name: &str,
) -> anyhow::Result<Vec<ToolDefinition>> {
    let request = GetTools {
        server: name.to_owned(),
        refresh: true,
        ..GetTools::default()
    };
    let tools = gateway.call(&request)?.tools;
    Ok(tools.into_iter().map(ToolDefinition::from).collect())
}

pub(super) fn own_command(command: &[String], bounds: &Bounds) -> Server {
    let env = std::env::vars_os()
        .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    Server {
        name: ServerName::new("command"),
        origin: DefinedIn::File,
        rules: Default::default(),
        transport: Transport::Stdio(StdioTarget {
            command: command.to_vec(),
            env: env.collect(),
            dir: std::env::current_dir().ok(),
            processes_max: 1,
            run_as: RunAs::Gateway,
            rlimits: Rlimits::default(),
        }),
        state: State::Session,
        prefix: String::new(),
        extra_methods: Vec::new(),
        roots: false,
        timeout: bounds.upstream_timeout,
        calls: 1,
    }
}

/// For example `path*: string, tail: number`.
pub(super) fn arguments(tool: &ToolDefinition) -> String {
    let schema = &tool.input_schema;
    let properties = schema["properties"].as_object().into_iter().flatten();
    let described = properties.map(|(name, property)| {
        let is_required = elements(&schema["required"]).any(|required| required == name);
        format!(
            "{name}{}: {}",
            if is_required { "*" } else { "" },
            type_name(property)
        )
    });
    described.collect::<Vec<_>>().join(", ")
}

fn type_name(schema: &Value) -> String {
    let named = elements(&schema["type"]).chain([&schema["type"]]);
    let named = named.filter_map(Value::as_str).map(str::to_owned);
    let choices = elements(&schema["anyOf"]).chain(elements(&schema["oneOf"]));
    let names: Vec<String> = named.chain(choices.map(type_name)).collect();
    match names.is_empty() {
        true => "any".to_owned(),
        false => names.join("|"),
    }
}

fn elements(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
