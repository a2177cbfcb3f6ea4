//! `tollgate wrap`

mod headers;
mod policy_file;

use super::{login::SignInArgs, remote::RemoteArgs};
use anyhow::{Context as _, anyhow};
use clap::{Args as _, FromArgMatches as _, builder::NonEmptyStringValueParser};
use daemon_base::{
    audit::DirectoryTrail,
    hash::fingerprint,
    remark,
    view::{ApprovalSettings, PinMode, ServerRules},
};
use daemon_config::{
    client_files::hooks::Rivalry, environment, given_secrets, inline_secrets, units::HumanDuration,
};
use daemon_core::{
    front::wrap::{self, RuleSetup, Setup, WrappedServer},
    state::pins::PinStore,
};
use daemon_laptop::protect::{
    ProtectedArgs, ProtectedServer, has_rival,
    wraps::{default_states, policy::PolicyInUse},
};
use std::{
    env,
    ffi::OsString,
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
};

/// Arguments of `tollgate wrap`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Put it in the place of the server's command in your MCP client's configuration. Examples:
  tollgate wrap --policy ~/files.yaml -- npx -y @modelcontextprotocol/server-filesystem ~/notes
  tollgate wrap --policy tickets.yaml --upstream https://tickets.example.com/mcp"
)]
pub struct WrapArgs {
    /// The policy, in any of the three formats. A change is followed without a restart
    #[arg(
        short = 'c',
        long,
        visible_alias = "config",
        value_name = "FILE",
        required_unless_present = "protected"
    )]
    policy: Option<PathBuf>,
    /// Where limits are counted and calls recorded [default: a directory for the policy in ~/.local/state/tollgate/wrap]
    #[arg(long, alias = "state-dir", value_name = "DIR")]
    state: Option<PathBuf>,
    /// How long a call waits for your approval before the client is told to call again [default: 45s]
    #[arg(long, value_name = "DURATION")]
    hold: Option<HumanDuration>,
    /// As --hold, but every client then gets a plain result; for frameworks that cannot repeat a call
    #[arg(long, value_name = "DURATION", conflicts_with = "hold", value_parser = daemon_config::units::hold_max)]
    hold_max: Option<HumanDuration>,
    /// Whether calls are recorded in the state directory, for `tollgate audit --wrap`
    #[arg(long, value_name = "WHEN", default_value = "auto")]
    audit: Recording,
    /// What becomes of tools whose definitions have changed since they were first seen
    #[arg(long, value_name = "MODE", default_value = "watch")]
    pin: PinMode,
    /// A method that passes although no version of MCP has it, such as a vendor's own; may be repeated
    #[arg(long = "extra-method", value_name = "METHOD", value_parser = NonEmptyStringValueParser::new())]
    extra_methods: Vec<String>,
    /// An origin to which the server may post events, such as https://hooks.example.com; may be repeated
    #[arg(long = "webhook-origin", value_name = "ORIGIN", value_parser = proto::mcp::events::listed_origin)]
    webhook_origins: Vec<String>,
    /// A server at a URL, instead of a command
    #[arg(long, value_name = "URL", conflicts_with = "command")]
    upstream: Option<String>,
    /// A header for --upstream; ${NAME} is replaced by that environment variable
    #[arg(
        long = "header",
        value_name = "NAME: VALUE",
        conflicts_with = "command"
    )]
    headers: Vec<String>,
    /// Like --upstream, with the URL in this environment variable
    #[arg(long, value_name = "VARIABLE", conflicts_with_all = ["command", "upstream"])]
    upstream_env: Option<String>,
    /// Like --header, with the whole value in this environment variable
    #[arg(
        long = "header-env",
        value_name = "NAME=VARIABLE",
        conflicts_with = "command"
    )]
    headers_env: Vec<String>,
    #[command(flatten)]
    remote: RemoteArgs,
    /// The server's command
    #[arg(
        last = true,
        required_unless_present_any = ["upstream", "upstream_env"],
        conflicts_with_all = ["RemoteArgs", "SignInArgs"]
    )]
    command: Vec<OsString>,
    #[command(flatten)]
    sign_in: SignInArgs,
    #[command(flatten)]
    entry: ProtectedArgs,
}

impl WrapArgs {
    /// Brings the options that `protect` writes into their usual form.
    fn resolve(&mut self) -> anyhow::Result<()> {
        if let Some(name) = &self.upstream_env {
            let url = env::var(name).with_context(|| format!("--upstream-env: {name}"))?;
            self.upstream = Some(url);
        }
        self.headers = self.all_headers(&environment)?;
        // Some clients expand `~` in the name of their program, which now is an argument.
        if let Some(program) = self
            .command
            .first_mut()
            .filter(|_| self.entry.may_expand_home())
            && let Ok(below) = Path::new(program).strip_prefix("~")
            && let Some(home) = env::home_dir()
        {
            *program = home.join(below).into();
        }
        // Clients run a script without `#!` in the shell, as `execvp` does.
        if self.entry.is_given()
            && self
                .command
                .first()
                .is_some_and(|program| is_bare_script(program.as_ref()))
        {
            self.command.insert(0, "/bin/sh".into());
        }
        Ok(())
    }

    fn all_headers(
        &self,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> anyhow::Result<Vec<String>> {
        let mut in_variables = Vec::new();
        for pair in &self.headers_env {
            let (name, variable) = pair
                .split_once('=')
                .context("write --header-env NAME=VARIABLE")?;
            in_variables.push(format!("{name}: ${{{variable}:-}}"));
        }
        Ok(if self.entry.is_given() {
            headers::as_client_sends(&in_variables, &self.headers, variable)
        } else {
            [self.headers.clone(), in_variables].concat()
        })
    }
}

/// Checks a command line that begins with `wrap`, as far as that needs none of its variables.
pub(super) fn check_words(words: &[String]) -> anyhow::Result<()> {
    let args = WrapArgs::augment_args(clap::Command::new("wrap"))
        .try_get_matches_from(words)
        .and_then(|matches| WrapArgs::from_arg_matches(&matches))
        // The whole error would quote arguments, which may be secrets.
        .map_err(|error| anyhow!("{}", error.kind()))?;
    if !args.command.is_empty() {
        return Ok(());
    }
    let stand_in = "value";
    let all = args.all_headers(&|_| Some(stand_in.to_owned()))?;
    let all = Vec::from_iter(
        all.iter()
            .map(|line| format!("{}: {stand_in}", headers::name(line))),
    );
    let url = args
        .upstream
        .as_deref()
        .unwrap_or("https://stand-in.invalid");
    let checked = args.remote.load(url, &all).map(drop);
    checked.map_err(|error| anyhow!(error.to_string().replace('\n', "; ")))
}

fn is_bare_script(program: &Path) -> bool {
    let is_executable = program
        .metadata()
        .is_ok_and(|about| about.is_file() && cluster_platform::sys::mode_of(&about) & 0o111 != 0);
    let mut head = Vec::new();
    program.components().count() > 1
        && is_executable
        && File::open(program)
            .and_then(|file| file.take(128).read_to_end(&mut head))
            .is_ok()
        && !head.starts_with(b"#!")
        && !head.contains(&0)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Recording {
    /// Start even if the file cannot be opened yet, and deny calls until it can
    Auto,
    /// Do not start without it
    Required,
    Off,
}

/// Runs `tollgate wrap`.
pub fn run(mut args: WrapArgs) -> anyhow::Result<ExitCode> {
    args.resolve()?;
    let mut used = policy_in_use(&args)?;
    let _presence = used.presence.take();
    let mut setup = setup(&args, used)?;
    let server = match &args.upstream {
        Some(url) => {
            let server = if args.entry.is_given() {
                args.remote
                    .server_of_client(args.entry.client, url, &args.headers)?
            } else {
                args.remote.server(url, &args.headers)?
            };
            let (server, browser) = args.sign_in.apply(&server)?;
            WrappedServer::Remote(server, browser)
        }
        None => WrappedServer::Command(args.command),
    };
    let credentials = match &server {
        WrappedServer::Remote(server, _) => Arc::clone(&server.rules.credentials),
        // The command inherits the whole environment.
        WrappedServer::Command(command) => {
            let variables: Vec<_> = env::vars_os()
                .filter_map(|(name, value)| {
                    Some((name.into_string().ok()?, value.into_string().ok()?))
                })
                .collect();
            let variables = variables.iter().map(|(name, value)| (&**name, &**value));
            given_secrets::with_values(
                &given_secrets::of_variables(variables),
                inline_secrets::values_in(&Vec::from_iter(
                    command.iter().map(|word| word.to_string_lossy()),
                )),
            )
        }
    };
    if let Some(rules) = &mut setup.rules {
        rules.server.credentials = credentials;
        // The client has given all other values itself, but does not know what `${file:…}` reads.
        if let WrappedServer::Remote(server, _) = &server
            && !server.rules.declared_secrets.is_empty()
        {
            rules.server.hidden_credentials = Arc::clone(&server.rules.hidden_credentials);
        }
    }
    wrap::run(server, setup)
}

/// All that can choose the server or its account, and the server in a few words.
fn server_identity(args: &WrapArgs) -> (String, String) {
    let is_of_the_shell = |name: &OsString| name == "_" || name == "SHLVL" || name == "OLDPWD";
    let variables: std::collections::BTreeSet<_> = env::vars_os()
        .filter(|(name, _)| !is_of_the_shell(name))
        .collect();
    let dir = env::current_dir().ok();
    let all = (
        &args.upstream,
        &args.command,
        &args.headers,
        &args.remote,
        &dir,
        variables,
    );
    let command = args
        .command
        .join(" ".as_ref())
        .to_string_lossy()
        .into_owned();
    let label = args
        .upstream
        .as_deref()
        .map_or(command, daemon_base::view::without_secrets);
    (
        format!(
            "{all:?}{}",
            args.sign_in.account.as_deref().unwrap_or_default()
        ),
        format!("{label:.300}"),
    )
}

fn trail(recording: Recording, used: &PolicyInUse) -> anyhow::Result<Option<DirectoryTrail>> {
    if recording == Recording::Off {
        return Ok(None);
    }
    let state = &used.state;
    let opened =
        DirectoryTrail::open(state, &used.server, &used.policy.limits).with_context(|| {
            format!(
                "no audit trail can be kept in {} (--state names another directory)",
                state.display()
            )
        });
    let mut trail = match opened {
        // A client shows its user a denied call, but seldom why a server has not started.
        Err(error) if recording == Recording::Auto => {
            remark!(
                "tollgate: warning: calls are denied until they can be recorded, unless you add `--audit off`: {error:#}"
            );
            DirectoryTrail::unopened(state, &used.server, &used.policy.limits)
        }
        opened => opened?,
    };
    trail.origin.clone_from(&used.origin);
    Ok(Some(trail))
}

/// What tells a server from others. The same one is started from many folders.
fn address(args: &WrapArgs) -> String {
    format!("{:?}", (&args.upstream, &args.command))
}

fn policy_in_use(args: &WrapArgs) -> anyhow::Result<PolicyInUse> {
    match &args.policy {
        Some(path) => policy_file::start(args, path),
        None => ProtectedServer::start(&args.entry, &fingerprint(&address(args))),
    }
}

fn setup(args: &WrapArgs, mut used: PolicyInUse) -> anyhow::Result<Setup> {
    let (server_identity, mut label) = server_identity(args);
    let mut folder = env::current_dir().unwrap_or_default().display().to_string();
    if let Some((client, project)) = &used.origin {
        label = format!("{} of {client}", used.server);
        folder.clone_from(project);
    }
    let mut server_label = format!("{label} in {folder}");
    let rules = RuleSetup {
        server: ServerRules {
            pin: args.pin,
            webhook_origins: args.webhook_origins.clone(),
            ..ServerRules::default()
        },
        pins: PinStore::in_directory(&used.state, &address(args), &label),
        shared_directory: default_states(),
        later_policies: used.later_policies.take(),
        receipts: used.receipts.take(),
        is_protected: args.entry.is_given(),
        has_other_answerer: args
            .entry
            .client
            .is_some_and(|app| has_rival(app, folder.as_ref(), Rivalry::AnswersWrap, None)),
    };
    if let Some(name) = &used.name_in_approvals {
        server_label = server_label.replacen(&used.server, name, 1);
    }
    Ok(Setup {
        rules: Some(rules),
        advice_after_401: None,
        trail: trail(args.audit, &used)?,
        policy: used.policy,
        extra_methods: Some(args.extra_methods.clone()),
        state_directory: used.state,
        hold: args
            .hold
            .map_or(ApprovalSettings::default().hold, |hold| hold.0),
        hold_max: args.hold_max.map(|hold| hold.0),
        server_identity,
        server_label,
    })
}
