//! `tollgate wrap`

use super::{login::SignInArgs, remote::RemoteArgs};
use crate::{
    audit::DirectoryTrail,
    bounds::Bounds,
    clock,
    config::{given_secrets, inline_secrets, units::HumanDuration},
    hash::fingerprint,
    pins::PinStore,
    state_file::StateFile,
    view::{ApprovalSettings, PinMode, ServerRules},
    wrap::{self, RuleSetup, Setup, WrappedServer},
};
use anyhow::{Context as _, anyhow, ensure};
use clap::builder::NonEmptyStringValueParser;
use proto::{
    doc::{Problem, Severity},
    limit::HashKey,
    policy::{self, Policy, compile::Site, report::problems_text},
};
use std::{
    env,
    ffi::OsString,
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
    /// The policy, in any of the three formats
    #[arg(short = 'c', long, visible_alias = "config", value_name = "FILE")]
    policy: PathBuf,
    /// Where limits are counted and calls recorded [default: a directory for the policy in ~/.local/state/tollgate/wrap]
    #[arg(long, alias = "state-dir", value_name = "DIR")]
    state: Option<PathBuf>,
    /// How long a call waits for your approval before the client is told to call again [default: 45s]
    #[arg(long, value_name = "DURATION")]
    hold: Option<HumanDuration>,
    /// Whether calls are recorded in the state directory, for `tollgate audit --wrap`
    #[arg(long, value_name = "WHEN", default_value = "auto")]
    audit: Recording,
    /// What becomes of tools whose definitions have changed since they were first seen
    #[arg(long, value_name = "MODE", default_value = "watch")]
    pin: PinMode,
    /// A method that passes although no version of MCP has it, such as a vendor's own; may be repeated
    #[arg(long = "extra-method", value_name = "METHOD", value_parser = NonEmptyStringValueParser::new())]
    extra_methods: Vec<String>,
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
    #[command(flatten)]
    remote: RemoteArgs,
    /// The server's command
    #[arg(
        last = true,
        required_unless_present = "upstream",
        conflicts_with_all = ["RemoteArgs", "SignInArgs"]
    )]
    command: Vec<OsString>,
    #[command(flatten)]
    sign_in: SignInArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Recording {
    /// Unless the file cannot be opened at the start
    Auto,
    /// Do not start without it
    Required,
    Off,
}

/// Runs `tollgate wrap`.
pub fn run(args: WrapArgs) -> anyhow::Result<ExitCode> {
    let mut setup = setup(&args)?;
    let server = match &args.upstream {
        Some(url) => {
            let server = args.remote.server(url, &args.headers)?;
            let (server, browser) = args.sign_in.apply(&server)?;
            WrappedServer::Remote(server, browser)
        }
        None => WrappedServer::Command(args.command),
    };
    let credentials = match &server {
        WrappedServer::Remote(server, _) => given_secrets::of_transport(&server.transport, &[]),
        // The command inherits the whole environment.
        WrappedServer::Command(_) if setup.policy.uses.result_masks.is_empty() => {
            Default::default()
        }
        WrappedServer::Command(command) => {
            let variables: Vec<_> = env::vars_os()
                .filter_map(|(name, value)| {
                    Some((name.into_string().ok()?, value.into_string().ok()?))
                })
                .collect();
            let variables = variables.iter().map(|(name, value)| (&**name, &**value));
            given_secrets::with_values(
                &given_secrets::of_variables(variables, &[]),
                inline_secrets::values_in(&Vec::from_iter(
                    command.iter().map(|word| word.to_string_lossy()),
                )),
            )
        }
    };
    setup
        .rules
        .iter_mut()
        .for_each(|rules| rules.server.credentials = Arc::clone(&credentials));
    wrap::run(server, setup)
}

/// Refuses a policy with rules that need a gateway, and gives placeholders the key that all `wrap`s of the user share.
fn fit_to_wrap(policy: &mut Policy) -> anyhow::Result<()> {
    let uses = &policy.uses;
    ensure!(
        !uses.reads_claims,
        "the policy reads the caller's claims, and nobody signs in to `wrap`: use it with `tollgate serve`, or write the values themselves"
    );
    ensure!(
        uses.deciders.is_empty(),
        "the policy has `authorize`, and only a gateway's configuration can name `deciders`: use it with `tollgate serve`"
    );
    let uses_marks = !uses.marks_set.is_empty() || !uses.marks_read.is_empty();
    let directory = default_states();
    ensure!(
        directory.is_some() || !uses_marks,
        "the policy has marks, which all `wrap`s of a user share in the home directory, and there is none: set HOME or XDG_STATE_HOME"
    );
    if uses.leaves_placeholders {
        let kept = directory
            .context("there is no home directory")
            .and_then(|directory| placeholder_key(&directory));
        policy.mask_key = kept.unwrap_or_else(|error| {
            remark!("tollgate: warning: your other servers will not know that a placeholder must not be written back: {error:#}");
            HashKey(clock::random())
        });
    }
    Ok(())
}

fn placeholder_key(directory: &Path) -> anyhow::Result<HashKey> {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Stored {
        version: u32,
        key: [u8; 16],
    }
    let file = StateFile {
        path: directory.join(wrap::PLACEHOLDER_KEY),
        version_max: 1,
        bytes_max: 1 << 10,
        without_it: "to get a new key",
    };
    let _lock = file
        .lock()
        .with_context(|| directory.display().to_string())?;
    if let Some(Stored { key, .. }) = file.read()? {
        return Ok(HashKey(key));
    }
    let key = clock::random();
    file.write(&Stored { version: 1, key })?;
    Ok(HashKey(key))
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
        .map_or(command, crate::config::without_secrets);
    (
        format!(
            "{all:?}{}",
            args.sign_in.account.as_deref().unwrap_or_default()
        ),
        format!("{label:.300} in {}", dir.unwrap_or_default().display()),
    )
}

/// Records call the server by the name of its policy's file.
fn trail(args: &WrapArgs, policy: &Policy, state: &Path) -> anyhow::Result<Option<DirectoryTrail>> {
    let recording = args.audit;
    if recording == Recording::Off {
        return Ok(None);
    }
    let server = args
        .policy
        .file_stem()
        .unwrap_or_default()
        .to_string_lossy();
    let opened = DirectoryTrail::open(state, &server, &policy.limits).with_context(|| {
        format!(
            "no audit trail can be kept in {} (--state names another directory)",
            state.display()
        )
    });
    match opened {
        // A policy without limits needs no directory, and works where there is none to write to.
        Err(error) if recording == Recording::Auto => {
            remark!("tollgate: warning: calls are not recorded: {error:#}");
            Ok(None)
        }
        opened => opened.map(Some),
    }
}

fn setup(args: &WrapArgs) -> anyhow::Result<Setup> {
    let path = &args.policy;
    // Clients start their servers in directories that their users do not expect.
    let absolute = std::path::absolute(path)?;
    let text = crate::file::document(path)
        .with_context(|| format!("cannot read the policy {}", absolute.display()))?;
    let file = path
        .canonicalize()
        .context("the policy must be a file and no pipe, because its path names its counters")?;
    let file = file.display().to_string();
    let unusable = |problems: Vec<Problem>| {
        anyhow!(
            "the policy cannot be used\n{}",
            problems_text(&problems, &file).trim_end()
        )
    };
    let loaded = policy::load(&text).map_err(unusable)?;
    let warnings = loaded
        .remarks
        .iter()
        .filter(|remark| remark.severity == Severity::Warning);
    for line in problems_text(&warnings.cloned().collect::<Vec<_>>(), &file).lines() {
        remark!("tollgate: {line}");
    }
    let mut policy = policy::compile(&loaded.policy, site(&file)?).map_err(unusable)?;
    fit_to_wrap(&mut policy)?;
    if policy.approvers().next().is_some() {
        remark!(
            "tollgate: warning: only you answer here, by your user's name: leave `by` and `needs` out of the policy"
        );
    }
    let state = args
        .state
        .clone()
        .or_else(|| Some(default_states()?.join(fingerprint(&file))));
    let state = state
        .context("there is no home directory to count limits in: name a directory with --state")?;
    let (arguments, dir) = (
        args.command.get(1..).unwrap_or_default(),
        env::current_dir().ok(),
    );
    let mut files = vec![absolute];
    files.extend((!policy.limits.is_empty()).then(|| state.join("counters.json")));
    files.extend(policy.asks_people().then(|| state.join("approvals.json")));
    for warning in super::exposure::of_command(arguments, dir.as_deref(), &files) {
        remark!("tollgate: warning: {warning}");
    }
    let (server_identity, server_label) = server_identity(args);
    // The same server is started from many folders.
    let address = format!("{:?}", (&args.upstream, &args.command));
    let label = server_label
        .rsplit_once(" in ")
        .map_or(&*server_label, |(server, _)| server);
    let rules = RuleSetup {
        server: ServerRules {
            pin: args.pin,
            ..ServerRules::default()
        },
        pins: PinStore::in_directory(&state, &address, label),
        shared_directory: default_states(),
    };
    Ok(Setup {
        rules: Some(rules),
        trail: trail(args, &policy, &state)?,
        policy,
        extra_methods: Some(args.extra_methods.clone()),
        state_directory: state,
        hold: args
            .hold
            .map_or(ApprovalSettings::default().hold, |hold| hold.0),
        server_identity,
        server_label,
    })
}

/// Where the policy with this name applies.
pub(super) fn site(policy: &str) -> anyhow::Result<Site<'_>> {
    Ok(Site {
        server: wrap::NAME,
        policy,
        // Keys of counters never leave the user's own directory.
        secret: &HashKey([0; 16]),
        sessions_per_grant: Bounds::default().session_limit_factor.try_into()?,
    })
}

/// The directory of all state directories that nobody has named.
pub(super) fn default_states() -> Option<PathBuf> {
    let named = env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let base = named.filter(|base| base.is_absolute());
    let base = base.or_else(|| Some(env::home_dir()?.join(".local/state")))?;
    Some(base.join("tollgate/wrap"))
}

/// Runs work on the files of `wrap`s for another command.
pub(super) fn block_on<T>(work: impl Future<Output = T>) -> anyhow::Result<T> {
    Ok(tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()?
        .block_on(work))
}
