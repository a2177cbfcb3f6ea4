//! Logs: `tracing` events to standard error, for people or as JSON.

use crate::settings::LogSettings;
use anyhow::Context as _;
use std::{
    fmt::{Debug, Display},
    io::Write as _,
    sync::atomic::{AtomicBool, Ordering},
};
use tracing::{Event, Level, Metadata, field::Field};
use tracing_subscriber::{
    EnvFilter, Layer, Registry,
    filter::LevelFilter,
    layer::{self, SubscriberExt as _},
};

/// The environment variable that overrules the configured level, e.g. `info,hyper=warn`.
pub const LEVEL_VARIABLE: &str = "TOLLGATE_LOG";

/// Checks a level as [`init`] will read it.
pub fn check_level(level: &str) -> Result<(), String> {
    filter(level).map(drop).map_err(|e| format!("{e:#}"))
}

/// Installs the subscriber of this process. Errors: the level cannot be read, or there is a subscriber already.
pub fn init(settings: &LogSettings) -> anyhow::Result<()> {
    use std::io::IsTerminal as _;
    let level = std::env::var(LEVEL_VARIABLE).unwrap_or_else(|_| settings.level.clone());
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter(&level)?)
        .with_writer(std::io::stderr)
        .with_ansi(!settings.json && std::io::stderr().is_terminal());
    let installed = if settings.json {
        builder.json().flatten_event(true).try_init()
    } else {
        builder.try_init()
    };
    installed.map_err(|e| anyhow::anyhow!("logs could not be set up: {e}"))?;
    if log::set_logger(&LibraryWarnings).is_ok() {
        log::set_max_level(log::LevelFilter::Warn);
    }
    Ok(())
}

static IS_USER_AWAY: AtomicBool = AtomicBool::new(false);

/// Silences [`tell_user`] in a process whose standard error an agent reads. Those lines have the
/// commands that approve a call.
pub fn stop_telling_user() {
    IS_USER_AWAY.store(true, Ordering::Relaxed);
}

/// Writes a line to standard error, which the client of `wrap` or `connect` keeps as its server's log, or has closed.
pub fn tell_user(message: impl Display) {
    if IS_USER_AWAY.load(Ordering::Relaxed) {
        return;
    }
    let line = format!(
        "tollgate: {}\n",
        proto::printable::line(&message.to_string())
    );
    let _ = std::io::stderr().write_all(line.as_bytes());
}

/// Whether this is one word that names neither a level nor a part of the gateway.
pub fn is_misspelt(level: &str) -> bool {
    level.bytes().all(|byte| byte.is_ascii_alphabetic())
        && level
            .parse::<tracing::level_filters::LevelFilter>()
            .is_err()
        && !["daemon", "cluster"].contains(&level)
}

/// Installs the subscriber of `wrap` and `connect`, which tells the user of the gateway's warnings.
pub fn init_for_user() {
    let _ = tracing::subscriber::set_global_default(Registry::default().with(UserWarnings(None)));
}

/// The same for a command that starts a server, whose standard error says why it fails.
pub fn init_for_command() {
    let layer = UserWarnings(Some("daemon::upstream::stdio::pipes"));
    match std::env::var(LEVEL_VARIABLE) {
        Ok(level) => drop(init(&LogSettings { json: false, level })),
        Err(_) => drop(tracing::subscriber::set_global_default(
            Registry::default().with(layer),
        )),
    }
}

/// It has the module that logs a server's standard error, if that is shown too.
struct UserWarnings(Option<&'static str>);

impl Layer<Registry> for UserWarnings {
    fn enabled(&self, metadata: &Metadata<'_>, _: layer::Context<'_, Registry>) -> bool {
        // A command reports rejected credentials as its own error.
        if self.0.is_some() && metadata.target().ends_with("::http::credentials") {
            return false;
        }
        let least = if self.0 == Some(metadata.target()) {
            Level::INFO
        } else {
            Level::WARN
        };
        *metadata.level() <= least && metadata.target().starts_with("daemon")
    }

    fn on_event(&self, event: &Event<'_>, _: layer::Context<'_, Registry>) {
        if *event.metadata().level() == Level::INFO {
            return event.record(&mut ServerLine);
        }
        let mut parts = Vec::new();
        event.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
            "message" => parts.insert(0, format!("{value:?}")),
            // There is one server, and the user has no other place to look a request up in.
            "server" | "request" => {}
            name => parts.push(format!("({name}: {value:?})")),
        });
        tell_user(parts.join(" "));
    }
}

/// Repeats a line of a server's standard error.
struct ServerLine;

impl tracing::field::Visit for ServerLine {
    fn record_str(&mut self, field: &Field, line: &str) {
        if field.name() == "line" {
            let _ = writeln!(
                std::io::stderr(),
                "(server) {}",
                proto::printable::line(line)
            );
        }
    }

    fn record_debug(&mut self, _: &Field, _: &dyn Debug) {}
}

/// Forwards the warnings and errors of libraries that use the `log` crate. Their other messages describe normal work and
/// may contain data, so no configured level shows them.
struct LibraryWarnings;

impl log::Log for LibraryWarnings {
    fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
        metadata.level() <= log::Level::Warn
    }

    fn log(&self, record: &log::Record<'_>) {
        let (library, message) = (record.target(), record.args());
        match record.level() {
            log::Level::Error => tracing::error!(target: "tollgate::library", library, "{message}"),
            log::Level::Warn => tracing::warn!(target: "tollgate::library", library, "{message}"),
            _ => {}
        }
    }

    fn flush(&self) {}
}

fn filter(level: &str) -> anyhow::Result<EnvFilter> {
    EnvFilter::builder()
        .with_default_directive(LevelFilter::INFO.into())
        .parse(level)
        .with_context(|| format!("log level `{level}` cannot be read"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_of_libraries_reach_the_log_and_their_other_messages_do_not() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt()
            .with_max_level(LevelFilter::TRACE)
            .with_writer(std::sync::Arc::new(file.reopen().unwrap()));
        tracing::subscriber::with_default(subscriber.finish(), || {
            for level in log::Level::iter() {
                let mut record = log::Record::builder();
                let record = record.level(level).target("engine");
                log::Log::log(
                    &LibraryWarnings,
                    &record.args(format_args!("said {level}")).build(),
                );
            }
        });
        let logged = std::fs::read_to_string(file.path()).unwrap();
        assert_eq!(logged.lines().count(), 2, "{logged}");
        assert!(logged.contains("said WARN") && logged.contains("said ERROR"));
    }

    #[test]
    fn levels_and_directives_are_read_and_nonsense_is_refused() {
        for good in ["info", "warn,daemon::upstream=debug", ""] {
            assert_eq!(check_level(good), Ok(()), "{good}");
        }
        assert!(check_level("daemon=loud").is_err());
        assert_eq!(
            ["degub", "warning", "DEBUG", "daemon", "info,raft=off"].map(is_misspelt),
            [true, true, false, false, false]
        );
    }
}
