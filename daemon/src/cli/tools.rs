//! `tollgate tools`

use super::{login, protect::outlook_text, remote::RemoteArgs, status::Gateway, table::table};
use anyhow::{Context as _, anyhow};
use daemon_api::client::ClientError;
use daemon_base::{
    bounds::Bounds,
    logs, remark,
    view::{DefinedIn, Rlimits, RunAs, Server, State, StdioTarget, Transport},
};
use daemon_config::{DEFAULT_CONFIG, unusable};
use daemon_core::servers::catalog::Lister;
use daemon_laptop::protect::overview;
use proto::{
    admin::servers::{GetTools, Tool},
    grant::is_token_shaped,
    policy::{Posture, outlook::ServerOutlook},
    schema::{Schema, Types},
    tool_risk::{Guess, ToolDefinition},
};
use proto_ledger::id::ServerName;
use serde_json::Value;
use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

pub(super) const EXAMPLES: &str = "Examples:
  tollgate tools tickets
  tollgate tools https://tickets.example.com/mcp --header 'Authorization: Bearer ${TICKETS_TOKEN}'
  tollgate tools -- npx -y @modelcontextprotocol/server-filesystem ~/notes";

const SEE_ENFORCED: &str = "`tollgate tools SERVER` shows the risks that it enforces";

/// The server whose tools are wanted.
#[derive(Debug, clap::Args)]
pub struct ToolsArgs {
    /// A protected server, one of the configuration or of the running gateway, or a URL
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

/// A server's tools, each with what is guessed about it.
pub(super) type RatedTools = Vec<(ToolDefinition, Guess)>;

/// Where a list has come from, which decides what its risks are worth.
enum ListSource {
    /// Nobody knows the risks better than the list says.
    Final,
    /// The gateway with this socket may have pins and settled doubts for the server.
    BesideGateway(PathBuf),
    /// A gateway's URL shows definitions with prefixes and overrides, and judges by the originals.
    GatewayUrl,
    /// The pins of a protected server, whose rules are known too.
    Protected(Box<ServerOutlook>),
}

/// Runs `tollgate tools`.
pub fn run(args: &ToolsArgs) -> anyhow::Result<ExitCode> {
    let (tools, source) = args.rated()?;
    let is_gateway_url = matches!(source, ListSource::GatewayUrl);
    let outlook = match &source {
        ListSource::Protected(outlook) => Some(outlook),
        ListSource::Final | ListSource::BesideGateway(_) | ListSource::GatewayUrl => None,
    };
    if args.json {
        let described = tools.into_iter().map(|(tool, guess)| {
            let assessed = guess.assessment();
            let mut described = serde_json::json!({
                "name": tool.name,
                "description": tool.description,
                "input_schema": tool.input_schema,
                "annotations": tool.annotations,
                "class": assessed.class_word(),
                "risk": assessed.risk.as_str(),
                "reason": assessed.reason,
                "only_reads": !Posture::ReadOnly.restricts(guess.risk().worst()),
                "risky_values": risky_values(&guess),
                "not_sure": guess.is_not_sure(),
                "settled": guess.is_settled(),
                "digest": guess.digest.as_deref(),
            });
            let own = outlook.and_then(|all| all.tools.iter().find(|own| own.name == tool.name));
            if let Some(own) = own {
                described["outlook"] = serde_json::json!(own);
            }
            described
        });
        let mut all = serde_json::json!({ "tools": Value::from_iter(described) });
        if let Some(outlook) = outlook {
            all["target"] = serde_json::json!(outlook.target);
        }
        if is_gateway_url {
            all["note"] = format!("these risks are not the gateway's: {SEE_ENFORCED}").into();
        }
        daemon_base::terminal::print_json(&all)?;
        return Ok(ExitCode::SUCCESS);
    }
    if let Some(outlook) = outlook {
        daemon_base::terminal::print(outlook_text(outlook).as_bytes())?;
        return Ok(ExitCode::SUCCESS);
    }
    let row = |(tool, guess): (ToolDefinition, Guess)| {
        let assessed = guess.assessment();
        let arguments = arguments(&tool);
        let values = risky_values(&guess);
        let mut reason = assessed.reason.to_owned();
        if !values.is_empty() {
            reason += &format!(", with {}", values.join(" or "));
        }
        let reason = guess.with_remarks(reason);
        [
            tool.name,
            assessed.class_word().into(),
            arguments,
            assessed.risk.as_str().into(),
            reason,
        ]
    };
    let rows = tools.into_iter().map(row);
    let heading = ["TOOL", "CLASS", "ARGUMENTS (* REQUIRED)", "RISK", "BECAUSE"];
    if is_gateway_url {
        let rows = rows.map(|[name, class, arguments, ..]| [name, class, arguments]);
        print!("{}", table(&heading[..3], &[], rows));
        remark!("note: this is a gateway: {SEE_ENFORCED}");
    } else {
        print!("{}", table(&heading, &[], rows));
    }
    Ok(ExitCode::SUCCESS)
}

/// The values that alone make a call's risk high, such as `method: delete`.
fn risky_values(guess: &Guess) -> Vec<String> {
    let risk = guess.risk();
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
    pub(super) fn list(&self) -> anyhow::Result<RatedTools> {
        Ok(self.rated()?.0)
    }

    fn rated(&self) -> anyhow::Result<(RatedTools, ListSource)> {
        let bounds = Bounds::default();
        let mut headers = self.headers.clone();
        if self.token_file.is_some() {
            super::token::add_header(&mut headers, self.token_file.as_deref(), None)?;
        }
        let (mut tools, source) = match (&self.server, &self.socket) {
            (None, _) => list_here(&own_command(&self.command, &bounds), &bounds)?,
            (Some(url), _) if url.contains("://") => {
                let server =
                    login::with_account(&self.remote.server(url, &headers)?, self.account.clone());
                let (tools, source) = list_here(&server, &bounds)?;
                // At one server's path a gateway gives that server's name, so only the token tells.
                if headers.iter().any(|header| has_grant_token(header)) {
                    (tools, ListSource::GatewayUrl)
                } else {
                    (tools, source)
                }
            }
            (Some(name), Some(socket)) => (
                list_by_gateway(&Gateway::at(socket.clone()), name)?,
                ListSource::Final,
            ),
            (Some(name), None) if Gateway::configured(self.config.clone()).reads_protected() => {
                let (tools, outlook) = overview::tools(name)?;
                (as_shown(tools), ListSource::Protected(outlook.into()))
            }
            (Some(name), None) => self.list_named(name)?,
        };
        if let (ListSource::BesideGateway(socket), Some(name)) = (&source, &self.server)
            && let Err(error) = adopt_enforced(&Gateway::at(socket.clone()), name, &mut tools)
        {
            remark!("note: {error:#}");
        }
        for (tool, _) in &tools {
            if let Some(fault) = &tool.fault {
                remark!("warning: tool {}: {fault}", tool.name);
            }
        }
        Ok((tools, source))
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
    fn list_named(&self, name: &str) -> anyhow::Result<(RatedTools, ListSource)> {
        let path = self.config.as_deref().unwrap_or(Path::new(DEFAULT_CONFIG));
        let (socket, missing) = if self.config.is_none() && !path.exists() {
            let socket = super::nearby::socket()?;
            let missing = format!(
                "there is no {DEFAULT_CONFIG} here. For a server of one of your clients, give its URL or its command, as in `tollgate tools -- COMMAND`"
            );
            (Some(socket), missing)
        } else {
            let loaded = daemon_config::load(path, 1).map_err(unusable)?;
            let view = &loaded.view;
            if let Some(server) = view.servers.get(name) {
                let socket = loaded
                    .settings
                    .admin
                    .unix
                    .clone()
                    .filter(|socket| socket.exists());
                return Ok(match socket {
                    Some(socket) if server.has_shared_connection() => (
                        list_by_gateway(&Gateway::at(socket), name)?,
                        ListSource::Final,
                    ),
                    socket => (
                        list_here(server, &view.bounds)?.0,
                        socket.map_or(ListSource::Final, ListSource::BesideGateway),
                    ),
                });
            }
            let names: Vec<&str> = view.servers.keys().map(|name| &**name).collect();
            let names = Some(names.join(", ")).filter(|names| !names.is_empty());
            let (path, names) = (path.display(), names.as_deref().unwrap_or("none"));
            let missing = format!("{path} has no server `{name}`; it has: {names}");
            (loaded.settings.admin.unix, missing)
        };
        let gateway = Gateway::at(socket.with_context(|| missing.clone())?);
        let listed = list_by_gateway(&gateway, name).map(|tools| (tools, ListSource::Final));
        listed.map_err(|error| match error.downcast_ref() {
            Some(ClientError::Rejected { .. }) => error,
            _ => anyhow!("{missing}. For a stored server: {error}"),
        })
    }
}

/// Whether a header has a grant's token, or names a variable that has one.
fn has_grant_token(header: &str) -> bool {
    header.split([' ', ':', '{', '}']).any(|word| {
        let value = std::env::var(word).unwrap_or_else(|_| word.to_owned());
        is_token_shaped(value.as_bytes())
    })
}

fn list_here(server: &Server, bounds: &Bounds) -> anyhow::Result<(RatedTools, ListSource)> {
    logs::init_for_command();
    let listed = Lister::start()?.list_described(server, bounds);
    let (tools, description) = listed.context("the server did not list its tools")?;
    let source = if description.is_gateway {
        ListSource::GatewayUrl
    } else {
        ListSource::Final
    };
    Ok((guessed(tools), source))
}

pub(super) fn guessed(tools: Vec<ToolDefinition>) -> RatedTools {
    let guesses = Vec::from_iter(tools.iter().map(Guess::of));
    tools.into_iter().zip(guesses).collect()
}

/// Takes a gateway's risk for each tool that it lists alike. The others keep their guess, because a
/// file may give the name to another server than the running gateway does.
pub(super) fn adopt_enforced(
    gateway: &Gateway,
    name: &str,
    tools: &mut RatedTools,
) -> anyhow::Result<()> {
    fn texts(tool: &ToolDefinition) -> (&str, &Value, &Value) {
        (
            tool.description.as_deref().unwrap_or_default(),
            &tool.input_schema,
            &tool.annotations,
        )
    }
    let enforced = list_by_gateway(gateway, name)
        .context("the risks are guessed without the gateway's pins and settled doubts")?;
    let mut others = tools.len();
    for (theirs, guess) in enforced {
        if let Ok(at) = tools.binary_search_by(|(own, _)| own.name.cmp(&theirs.name))
            && texts(&tools[at].0) == texts(&theirs)
        {
            tools[at].1 = guess;
            others = others.saturating_sub(1);
        }
    }
    anyhow::ensure!(
        others == 0,
        "the running gateway has other definitions for {others} of these tools, so it may enforce other risks"
    );
    Ok(())
}

/// The tools that a server has now. The gateway asks it, with the credentials and as the user that
/// it has there.
pub(super) fn list_by_gateway(gateway: &Gateway, name: &str) -> anyhow::Result<RatedTools> {
    let request = GetTools {
        server: name.to_owned(),
        refresh: true,
        ..GetTools::default()
    };
    Ok(as_shown(gateway.call(&request)?.tools))
}

fn as_shown(tools: Vec<Tool>) -> RatedTools {
    let guesses = Vec::from_iter(tools.iter().map(Guess::of_shown));
    tools
        .into_iter()
        .map(ToolDefinition::from)
        .zip(guesses)
        .collect()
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
    let json = tool.input_schema.to_string();
    let schema = Schema::read(json.as_bytes());
    let described = schema.members(Schema::ROOT).map(|(member, shape)| {
        let star = if member.is_required { "*" } else { "" };
        let types = match shape.types {
            Types::ANY => "any".to_owned(),
            types => Vec::from_iter(types.names()).join("|"),
        };
        format!("{}{star}: {types}", member.name)
    });
    described.collect::<Vec<_>>().join(", ")
}
