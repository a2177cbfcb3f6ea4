//! The command line: one file a command.

mod access;
mod admin_client;
mod admin_url;
mod apply;
mod approvals;
mod audit;
mod auth;
mod call;
pub mod check;
pub mod cluster;
pub mod connect;
mod connections;
mod dashboard;
pub mod demo;
mod filter;
pub mod grant;
mod help;
mod hook;
pub mod limits;
mod login;
mod manual;
mod marks;
mod nearby;
mod person;
pub mod policy;
mod protect;
mod remote;
mod resources;
pub mod schema;
pub mod serve;
pub mod server;
mod sessions;
mod sign_ins;
pub mod status;
mod stop;
mod systems;
mod table;
mod token;
pub mod tools;
mod usage;
mod vault;
mod who_can;
pub mod wrap;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use daemon_config::{Local, client_files::LOCAL_ENDPOINTS, unusable};
use daemon_core::servers::spawner;
use std::{path::Path, process::ExitCode};

/// A gateway that checks the tool calls of AI agents before MCP servers receive them.
#[derive(Debug, Parser)]
#[command(name = "tollgate", version, arg_required_else_help = true)]
pub struct Cli {
    /// What to do
    #[command(subcommand)]
    pub command: Command,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Try the gateway with a built-in server, ready grants and the dashboard
    Demo(demo::DemoArgs),
    /// Start the gateway from a configuration file
    Serve(serve::ServeArgs),
    /// Put a policy in front of one server that your MCP client starts, without a daemon
    Wrap(Box<wrap::WrapArgs>),
    /// Judge one MCP call that a client reports, whichever way its server was started
    #[command(after_help = hook::EXAMPLES)]
    Hook(hook::HookArgs),
    /// Connect standard input and output to an endpoint of a gateway
    Connect(connect::ConnectArgs),
    /// Sign in to a server that wants OAuth, for wrap, connect and tools
    Login(login::LoginArgs),
    /// Sign out of such a server
    Logout(login::LogoutArgs),
    /// List a server's tools; for a protected one, whether each passes, asks or is denied
    #[command(after_help = tools::EXAMPLES)]
    Tools(tools::ToolsArgs),
    /// Check configuration and policy files, or show what a policy decides about one call
    Check(check::CheckArgs),
    /// Put the servers of an MCP client's file (.mcp.json) behind Tollgate
    Import(daemon_laptop::import::ImportArgs),
    /// Make the MCP servers of your clients safe: reading passes, dangerous calls ask, and secrets are masked
    Protect(protect::ProtectArgs),
    /// Create, list, rotate and revoke agents' grants
    #[command(after_help = grant::EXAMPLES)]
    Grant(grant::GrantArgs),
    /// Explain what becomes of a token, and list the people who have signed in
    #[command(after_help = auth::EXAMPLES)]
    Auth(auth::AuthArgs),
    /// Count the stored credentials for servers, and seal them with a new key
    #[command(after_help = vault::EXAMPLES)]
    Vault(vault::VaultArgs),
    /// Draft, store and roll back policies
    Policy(policy::PolicyArgs),
    /// Store access sets: servers with their policies, for many grants
    #[command(after_help = access::EXAMPLES)]
    Access(access::AccessArgs),
    /// Add and test servers, see their health and changes, and connect their accounts
    Server(server::ServerArgs),
    /// List the calls that wait for a person's approval, and answer them
    #[command(after_help = approvals::EXAMPLES)]
    Approvals(approvals::ApprovalsArgs),
    /// Print a shell's completions of these commands
    #[command(after_help = manual::EXAMPLES)]
    Completions(manual::CompletionsArgs),
    /// Write the man pages of these commands
    #[command(hide = true)]
    Manual(manual::ManualArgs),
    /// Make the stored servers, policies and grants equal to a folder
    #[command(after_help = apply::EXAMPLES)]
    Apply(apply::ApplyArgs),
    /// Start commands for the gateway that started this process
    #[command(hide = true)]
    Spawner,
    /// Become a command
    #[command(hide = true)]
    Launcher,
    /// Print the JSON Schemas of the files, or the OpenAPI document
    #[command(after_help = schema::EXAMPLES)]
    Schema(schema::SchemaArgs),
    /// Print a link to the dashboard of your protected servers, or of a gateway
    #[command(after_help = dashboard::EXAMPLES)]
    Dashboard(dashboard::DashboardArgs),
    /// Show what is protected, what is not and every exception, or a gateway's state
    Status(status::StatusArgs),
    /// Show who called what, what was denied, and who changed what
    #[command(after_help = audit::EXAMPLES)]
    Audit(Box<audit::AuditArgs>),
    /// Show calls, denials, failures and cost by day, grant, person, server or tool
    #[command(after_help = usage::EXAMPLES)]
    Usage(usage::UsageArgs),
    /// List the sessions that hold a process or a connection, or end one
    #[command(after_help = sessions::EXAMPLES)]
    Sessions(sessions::SessionsArgs),
    /// Stop a grant, a tool, a server or all calls at once, on every node
    #[command(after_help = stop::EXAMPLES)]
    Stop(stop::StopArgs),
    /// End a stop
    #[command(after_help = stop::RESUME_EXAMPLES)]
    Resume(stop::ResumeArgs),
    /// Show the marks that callers have from what they have read, or clear them
    #[command(after_help = marks::EXAMPLES)]
    Marks(marks::MarksArgs),
    /// Give a person a role in the admin API and the dashboard
    #[command(after_help = person::EXAMPLES)]
    Person(person::PersonArgs),
    /// Show the name and the role that a gateway knows you by
    #[command(after_help = person::WHOAMI_EXAMPLES)]
    Whoami(person::WhoamiArgs),
    /// Show what is used of limits, and change a gateway's counters
    Limits(limits::LimitsArgs),
    /// Form a cluster, show its state, and repair it
    Cluster(cluster::ClusterArgs),
    /// Make a running gateway read its files again
    Reload(status::ReloadArgs),
    /// Call one tool as an agent would, and print the result
    Call(call::CallArgs),
    /// Keep the gateway running as a service of your user, also after a reboot
    Service(daemon_laptop::service::ServiceArgs),
}

/// Runs the command line; the exit code is 0 for success, 1 for a problem found, 2 for a wrong call.
pub fn run() -> anyhow::Result<ExitCode> {
    run_as(env!("CARGO_PKG_VERSION"))
}

/// As [`run`], with the text that `--version` prints.
pub fn run_as(version: &'static str) -> anyhow::Result<ExitCode> {
    let _ = daemon_admin::nodes::comparison::RELEASE.set(version);
    if let Some(args) = hook::of_client() {
        return hook::run(&args);
    }
    let matches = help::grouped(Cli::command()).version(version).get_matches();
    if !daemon_base::sys::HAS_GATEWAY {
        systems::ensure_runs_without_gateway(&matches)?;
    }
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let ended = match cli.command {
        Command::Demo(args) => demo::run(args),
        Command::Serve(args) => return serve::run(args),
        Command::Wrap(args) => wrap::run(*args),
        Command::Hook(args) => hook::run(&args),
        Command::Connect(args) => connect::run(args),
        Command::Login(args) => login::login(&args),
        Command::Logout(args) => login::logout(&args),
        Command::Tools(args) => tools::run(&args),
        Command::Check(args) => check::run(args),
        Command::Import(args) => daemon_laptop::import::run(args),
        Command::Protect(args) => protect::run(&args),
        Command::Grant(args) => grant::run(args),
        Command::Auth(args) => auth::run(args),
        Command::Vault(args) => vault::run(&args),
        Command::Policy(args) => policy::run(args),
        Command::Access(args) => access::run(args),
        Command::Server(args) => server::run(args),
        Command::Approvals(args) => approvals::run(args),
        Command::Completions(args) => manual::completions(&args, Cli::command()),
        Command::Manual(args) => manual::pages(&args, Cli::command()),
        Command::Apply(args) => apply::run(&args),
        Command::Spawner => spawner::process::run().map(|()| ExitCode::SUCCESS),
        Command::Launcher => Ok(spawner::launcher::run()),
        Command::Schema(args) => schema::run(args),
        Command::Dashboard(args) => dashboard::run(&args),
        Command::Status(args) => status::run(args),
        Command::Audit(args) => audit::run(&args),
        Command::Usage(args) => usage::run(args),
        Command::Sessions(args) => sessions::run(args),
        Command::Stop(args) => stop::stop(args),
        Command::Resume(args) => stop::resume(args),
        Command::Marks(args) => marks::run(args),
        Command::Person(args) => person::run(args),
        Command::Whoami(args) => person::whoami(&args),
        Command::Limits(args) => limits::run(args),
        Command::Reload(args) => status::reload(&args),
        Command::Call(args) => call::run(args),
        Command::Service(args) => daemon_laptop::service::run(&args),
        Command::Cluster(args) => cluster::run(args),
    };
    daemon_core::auth::credentials::wait_for_renewals();
    ended
}

/// What commands need of a gateway's configuration. Errors: every problem with its place.
fn local(path: &Path) -> anyhow::Result<Local> {
    daemon_config::local(path).map_err(unusable)
}
