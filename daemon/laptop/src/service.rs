//! `tollgate service`: the gateway as a service of the user.
//!
//! A [`ServicePlan`] says what is to run. A [`ServiceManager`] turns it into the files and commands of systemd or launchd.

mod lasting;
mod manager;

use anyhow::{Context as _, bail, ensure};
use daemon_api::client::running;
use daemon_base::{clock, file::new_file, remark, report, terminal::print};
use daemon_config::{DEFAULT_CONFIG, Sources, unusable};
use manager::{ServiceManager, ServicePlan};
use proto::admin::GetStatus;
use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs,
    io::Write as _,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

/// How long the gateway may take to answer after its start.
const START_WAIT: Duration = Duration::from_secs(30);
/// These differ at each login, so the service gets them from its manager.
const OF_LOGIN: [&str; 6] = [
    "SSH_AUTH_SOCK",
    "DISPLAY",
    "WAYLAND_DISPLAY",
    "XAUTHORITY",
    "DBUS_SESSION_BUS_ADDRESS",
    "XDG_RUNTIME_DIR",
];

/// Arguments of `tollgate service`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "It uses systemd on Linux and launchd on macOS, and needs no root.

Examples:
  tollgate service install --config ~/tollgate/tollgate.yaml
  tollgate service status
  tollgate service uninstall"
)]
pub struct ServiceArgs {
    #[command(subcommand)]
    command: Command,
    /// The service manager [default: that of this system]
    #[arg(long, global = true, value_enum)]
    manager: Option<ServiceManager>,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Start the gateway now and at each login; run it again to restart the gateway, or after your PATH has changed
    Install {
        /// The gateway's configuration
        #[arg(short, long, value_name = "FILE", default_value = DEFAULT_CONFIG)]
        config: PathBuf,
        /// Print the service's definition without the values of its variables, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Say whether the service runs, and where its log is; the exit code is 1 if it does not
    #[command(alias = "show", alias = "list")]
    Status {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Stop the gateway and remove the service; its configuration and data stay
    Uninstall,
}

const NATIVE: ServiceManager = if daemon_base::sys::HAS_LAUNCHD {
    ServiceManager::Launchd
} else {
    ServiceManager::Systemd
};

pub fn is_installed() -> bool {
    std::env::home_dir().is_some_and(|home| NATIVE.definition_path(&home).exists())
}

/// Whether the user's service is installed for this configuration.
pub fn runs_config(config: &Path) -> bool {
    let is_installed = || {
        let definition = NATIVE.definition_path(&std::env::home_dir()?);
        let text = fs::read_to_string(definition).ok()?;
        let paths = [
            std::path::absolute(config).ok()?,
            config.canonicalize().ok()?,
        ];
        let mut paths = paths.iter().filter_map(|path| path.to_str());
        Some(paths.any(|path| text.contains(&NATIVE.config_word(path))))
    };
    is_installed().unwrap_or(false)
}

pub fn run(args: &ServiceArgs) -> anyhow::Result<ExitCode> {
    let manager = args.manager.unwrap_or(NATIVE);
    let home = std::env::home_dir().context("there is no home directory")?;
    let definition = manager.definition_path(&home);
    match &args.command {
        Command::Install { config, dry_run } => install(manager, &home, config, *dry_run)?,
        Command::Status { json } => {
            let runs = definition.exists() && manager.runs();
            let log = manager.log_command();
            match (json, definition.exists()) {
                (true, installed) => daemon_base::terminal::print_json(
                    &serde_json::json!({ "installed": installed, "running": runs, "definition": definition }),
                )?,
                (false, false) => {
                    report!("The service is not installed: see `tollgate service install --help`.")
                }
                (false, true) => report!(
                    "The service {}. Its log: {log}",
                    if runs {
                        "runs"
                    } else {
                        "DOES NOT RUN, or is still starting"
                    }
                ),
            }
            return Ok(ExitCode::from(u8::from(!runs)));
        }
        Command::Uninstall if !definition.exists() => report!("The service is not installed."),
        Command::Uninstall => {
            manager.check(&definition)?;
            manager.remove(&definition)?;
            report!(
                "The service is removed. Clients reach their imported servers again when a gateway runs, or after `tollgate import --undo`."
            );
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Also returns the gateway's admin socket.
fn plan(home: &Path, config: &Path) -> anyhow::Result<(ServicePlan, Option<PathBuf>)> {
    let program = std::env::current_exe()?;
    ensure!(
        !daemon_config::client_files::is_in_cache(&program.to_string_lossy()),
        "this program is in a cache of npx or uvx, which may be emptied: install it first, with `npm install --global` or `uv tool install`"
    );
    ensure!(
        config.exists(),
        "there is no {}: name the gateway's configuration with --config",
        config.display()
    );
    let config = std::path::absolute(config)?;
    let loaded = daemon_config::load(&config, 1).map_err(unusable)?;
    // A service does not get the shell's environment, so it is given each variable that the configuration reads.
    let variables = RefCell::new(BTreeMap::new());
    let env = |name: &str| {
        let value = daemon_config::environment(name)?;
        if !OF_LOGIN.contains(&name) {
            variables
                .borrow_mut()
                .insert(name.to_owned(), value.clone());
        }
        Some(value)
    };
    let folder = config.parent().unwrap_or(home);
    daemon_config::load_with(
        &daemon_base::file::document(&config)?,
        folder,
        &Sources {
            env: &env,
            builtin: &[],
        },
        1,
    )
    .map_err(unusable)?;
    for name in ["PATH", "XDG_STATE_HOME", "SSL_CERT_FILE", "SSL_CERT_DIR"] {
        env(name);
    }
    let text = |path: &Path| {
        let text = path
            .to_str()
            .filter(|text| !text.contains(char::is_control));
        text.map(str::to_owned)
            .with_context(|| format!("a service cannot use the path {path:?}"))
    };
    let mut variables = variables.take();
    let temporary = lasting::temporary_folders();
    if let Some(path) = variables.get_mut("PATH") {
        *path = lasting::search_path(path, &temporary);
    }
    let search_path = variables.get("PATH").map_or("", String::as_str);
    let program = lasting::program(program, search_path);
    let bounds = &loaded.view.bounds;
    let plan = ServicePlan {
        program: text(&program)?,
        config: text(&config)?,
        home: text(home)?,
        variables,
        stop_s: (bounds.drain_delay + bounds.drain_timeout).as_secs() + 20,
    };
    Ok((plan, loaded.settings.admin.unix))
}

fn install(
    manager: ServiceManager,
    home: &Path,
    config: &Path,
    dry_run: bool,
) -> anyhow::Result<()> {
    let (mut plan, socket) = plan(home, config)?;
    let definition = manager.definition_path(home);
    if dry_run {
        plan.variables
            .values_mut()
            .for_each(|value| *value = "…".into());
        for (path, text) in manager.files(&definition, &plan) {
            remark!("would write {}:", path.display());
            print(text.as_bytes())?;
        }
        return Ok(());
    }
    manager.check(&definition)?;
    ensure!(
        !socket.as_deref().is_some_and(running::answers) || manager.runs(),
        "a gateway of this configuration runs already: end it, and run this again"
    );
    for (path, text) in manager.files(&definition, &plan) {
        let written = fs::create_dir_all(path.parent().unwrap_or(home))
            .and_then(|()| new_file(&path, 0o600)?.write_all(text.as_bytes()));
        written.with_context(|| format!("cannot write {}", path.display()))?;
        remark!("written: {}", path.display());
    }
    let names: Vec<_> = plan.variables.keys().map(String::as_str).collect();
    remark!(
        "The service keeps these variables as they are now: {}. Starting it…",
        names.join(", ")
    );
    let log = manager.log_command();
    let failed =
        || format!("the service is installed, but the gateway did not start. See why: {log}");
    manager
        .restart(&definition)
        .map_err(|why| anyhow::anyhow!("{}\n{why:#}", failed()))?;
    let began = clock::instant();
    let is_ready = |socket: &PathBuf| {
        daemon_api::client::blocking::call_socket(socket, &GetStatus {})
            .is_ok_and(|status| status.ready)
    };
    while !(manager.runs() && socket.iter().all(is_ready)) {
        if clock::since(began) > START_WAIT {
            bail!(failed());
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    report!("The gateway runs, and starts whenever you log in. Its log: {log}");
    Ok(())
}
