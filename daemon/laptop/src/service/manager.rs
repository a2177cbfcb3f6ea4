//! The files and commands of systemd's user manager (systemd.service(5)) and of launchd (launchd.plist(5)).

use anyhow::{Context as _, ensure};
use daemon_base::clock;
use maud::{PreEscaped, html};
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

const UNIT: &str = "tollgate.service";
/// Restarts the gateway when a desktop has handed its variables to the manager.
const DESKTOP_UNIT: &str = "tollgate-desktop.service";
const LABEL: &str = "tollgate.gateway";
/// Stands in each definition, so that one which the user has written is never replaced.
const ORIGIN: &str = "Written by `tollgate service install`, which replaces this file.";
/// How long launchd may take to end a gateway that drains.
const UNLOAD_WAIT: Duration = Duration::from_secs(120);

/// What the service runs. The paths are absolute.
pub(super) struct ServicePlan {
    pub program: String,
    pub config: String,
    pub home: String,
    /// They may be secrets.
    pub variables: BTreeMap<String, String>,
    /// How long the gateway may take to end, seconds.
    pub stop_s: u64,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(super) enum ServiceManager {
    Systemd,
    Launchd,
}

impl ServiceManager {
    pub(super) fn definition_path(self, home: &Path) -> PathBuf {
        match self {
            Self::Systemd => self
                .config_home()
                .filter(|path| path.is_absolute())
                .unwrap_or_else(|| home.join(".config"))
                .join("systemd/user")
                .join(UNIT),
            Self::Launchd => home.join(format!("Library/LaunchAgents/{LABEL}.plist")),
        }
    }

    /// The manager looks for units by its own `XDG_CONFIG_HOME`, which a shell's may not be.
    fn config_home(self) -> Option<PathBuf> {
        let Some(own) = self
            .ask(&["show-environment"])
            .ok()
            .filter(|own| !own.is_empty())
        else {
            return std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from);
        };
        let mut lines = own.lines();
        let value = lines.find_map(|line| line.strip_prefix("XDG_CONFIG_HOME="))?;
        Some(value.trim_start_matches('$').trim_matches('\'').into())
    }

    /// The path of a configuration as a definition has it.
    pub(super) fn config_word(self, path: &str) -> String {
        match self {
            Self::Systemd => unit_word(path).replace('$', "$$"),
            Self::Launchd => html! { string { (path) } }.0,
        }
    }

    pub(super) fn files(self, definition: &Path, plan: &ServicePlan) -> Vec<(PathBuf, String)> {
        let variables = definition.with_extension("env");
        match self {
            Self::Systemd => vec![
                (definition.into(), unit(plan, &variables)),
                (variables, environment_file(plan)),
                (definition.with_file_name(DESKTOP_UNIT), desktop_unit()),
            ],
            Self::Launchd => vec![(definition.into(), property_list(plan))],
        }
    }

    pub(super) fn log_command(self) -> &'static str {
        match self {
            Self::Systemd => "journalctl --user --unit tollgate",
            Self::Launchd => "tail ~/Library/Logs/tollgate.log",
        }
    }

    /// Returns the command's output.
    fn ask(self, words: &[&str]) -> anyhow::Result<String> {
        let (program, options): (_, &[&str]) = match self {
            Self::Systemd => ("systemctl", &["--user"]),
            Self::Launchd => ("launchctl", &[]),
        };
        let output = Command::new(program)
            .args(options)
            .args(words)
            .stdin(Stdio::null())
            .output()
            .context(program)?;
        ensure!(
            output.status.success(),
            "{program} {}: {}",
            words[0],
            String::from_utf8_lossy(&output.stderr).trim()
        );
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Fails unless the manager answers, and a definition that is there is this command's own.
    pub(super) fn check(self, definition: &Path) -> anyhow::Result<()> {
        ensure!(
            !definition.exists()
                || fs::read_to_string(definition).is_ok_and(|text| text.contains(ORIGIN)),
            "{} was not written by this command: remove it first",
            definition.display()
        );
        let answer = match self {
            Self::Systemd => self.ask(&["show", "--property=Version"]),
            Self::Launchd => self.ask(&["print", &domain()]),
        };
        let advice = "nothing was changed, because your user has no service manager here. Run this in a login of your own, without \
            su or sudo, or keep `tollgate serve` running in another way";
        answer
            .map(drop)
            .map_err(|why| anyhow::anyhow!("{advice}.\n{why:#}"))
    }

    pub(super) fn runs(self) -> bool {
        match self {
            Self::Systemd => self.ask(&["is-active", UNIT]).is_ok(),
            Self::Launchd => self.ask(&["list"]).is_ok_and(|jobs| {
                // The first column has the process, or a dash.
                jobs.lines().any(|job| {
                    job.split_whitespace().last() == Some(LABEL) && !job.starts_with('-')
                })
            }),
        }
    }

    pub(super) fn restart(self, definition: &Path) -> anyhow::Result<()> {
        match self {
            Self::Systemd => {
                self.ask(&["daemon-reload"])?;
                self.ask(&["enable", UNIT, DESKTOP_UNIT])?;
                self.ask(&["restart", UNIT]).map(drop)
            }
            Self::Launchd => {
                self.unload()?;
                self.ask(&["enable", &job()])?;
                self.ask(&["bootstrap", &domain(), &definition.to_string_lossy()])
                    .map(drop)
            }
        }
    }

    fn unload(self) -> anyhow::Result<()> {
        // It fails for a job that is not loaded, and may return before the job has ended.
        let _ = self.ask(&["bootout", &job()]);
        let began = clock::instant();
        while self.ask(&["print", &job()]).is_ok() {
            ensure!(
                clock::since(began) < UNLOAD_WAIT,
                "launchd has not ended the gateway"
            );
            std::thread::sleep(Duration::from_millis(200));
        }
        Ok(())
    }

    pub(super) fn remove(self, definition: &Path) -> anyhow::Result<()> {
        let delete = |path: &Path| {
            fs::remove_file(path).with_context(|| format!("cannot delete {}", path.display()))
        };
        match self {
            Self::Systemd => {
                let desktop = definition.with_file_name(DESKTOP_UNIT);
                if desktop.exists() {
                    self.ask(&["disable", DESKTOP_UNIT])?;
                    delete(&desktop)?;
                }
                self.ask(&["disable", "--now", UNIT])?;
                Some(definition.with_extension("env"))
                    .filter(|path| path.exists())
                    .as_deref()
                    .map_or(Ok(()), delete)?;
                delete(definition)?;
                self.ask(&["daemon-reload"]).map(drop)
            }
            Self::Launchd => self.unload().and_then(|()| delete(definition)),
        }
    }
}

fn domain() -> String {
    format!(
        "gui/{}",
        cluster_platform::sys::own_user().unwrap_or_default()
    )
}

fn job() -> String {
    format!("{}/{LABEL}", domain())
}

/// In double quotes, with a backslash before each of these characters.
fn quoted(text: &str, special: &str) -> String {
    let escaped = text
        .chars()
        .flat_map(|c| special.contains(c).then_some('\\').into_iter().chain([c]));
    format!("\"{}\"", String::from_iter(escaped))
}

fn unit_word(text: &str) -> String {
    quoted(text, "\"\\").replace('%', "%%")
}

/// A gateway can start before the desktop, and its commands would then lack `DISPLAY` and the like.
fn desktop_unit() -> String {
    format!(
        "# {ORIGIN}
[Unit]
Description=Gives Tollgate the variables of the desktop
After=graphical-session.target

[Service]
Type=oneshot
ExecStart=systemctl --user --no-block try-restart {UNIT}

[Install]
WantedBy=graphical-session.target
"
    )
}

fn unit(plan: &ServicePlan, variables: &Path) -> String {
    format!(
        "# {ORIGIN}
[Unit]
Description=Tollgate, the gate before MCP servers
StartLimitIntervalSec=0

[Service]
Type=notify
ExecStart={} serve --config {}
ExecReload=kill -HUP $MAINPID
EnvironmentFile={}
Restart=on-failure
RestartSec=5
RestartPreventExitStatus=77
OOMPolicy=continue
KillMode=mixed
TimeoutStopSec={}

[Install]
WantedBy=default.target
",
        unit_word(&plan.program),
        ServiceManager::Systemd.config_word(&plan.config),
        variables.display().to_string().replace('%', "%%"),
        plan.stop_s
    )
}

/// `systemctl show` would print the variables of the unit itself.
fn environment_file(plan: &ServicePlan) -> String {
    plan.variables
        .iter()
        .map(|(name, value)| format!("{name}={}\n", quoted(value, "\"\\$`")))
        .collect()
}

fn property_list(plan: &ServicePlan) -> String {
    let log = format!("{}/Library/Logs/tollgate.log", plan.home);
    let list = html! {
        plist version="1.0" { dict {
            key { "Label" } string { (LABEL) }
            key { "ProgramArguments" }
            array { @for word in [&*plan.program, "serve", "--config", &plan.config] { string { (word) } } }
            key { "EnvironmentVariables" }
            dict { @for (name, value) in &plan.variables { key { (name) } string { (value) } } }
            key { "WorkingDirectory" } string { (plan.home) }
            key { "ProcessType" } string { "Interactive" }
            key { "RunAtLoad" } (PreEscaped("<true/>"))
            key { "KeepAlive" } dict { key { "SuccessfulExit" } (PreEscaped("<false/>")) }
            key { "ExitTimeOut" } integer { (plan.stop_s) }
            key { "StandardOutPath" } string { (log) }
            key { "StandardErrorPath" } string { (log) }
        } }
    };
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<!-- {ORIGIN} -->\n{}\n",
        list.0.replace("<key>", "\n<key>")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn odd_paths_and_values_stay_text() {
        let plan = ServicePlan {
            program: "/opt/my tools/tollgate".into(),
            config: "/h/50% \"a\" $b/<c>.yaml".into(),
            home: "/h".into(),
            variables: [("KEY".into(), "a\"$b\\&".into())].into(),
            stop_s: 60,
        };
        let unit = unit(&plan, Path::new("/h/v.env"));
        assert!(unit.contains(
            r#"ExecStart="/opt/my tools/tollgate" serve --config "/h/50%% \"a\" $$b/<c>.yaml""#
        ));
        assert_eq!(environment_file(&plan).trim_end(), r#"KEY="a\"\$b\\&""#);
        assert!(property_list(&plan).contains("<key>KEY</key><string>a&quot;$b\\&amp;</string>"));
    }
}
