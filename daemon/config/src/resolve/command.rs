//! Servers that are commands: program, arguments, environment, user and resource limits.

use super::{
    Resolver,
    secrets::{Variable, stand_in},
};
use crate::{
    given_secrets::{quotable_name, quotable_program},
    raw,
    units::Text,
};
use daemon_base::{
    bounds::Bounds,
    sys::privileges,
    view::{DefinedIn, Rlimits, RunAs, StdioTarget},
};
use proto::doc::{ProblemKind, Spanned};
use std::{path::Path, time::Duration};

const MEMORY_LEAST: u64 = 16 << 20;
/// An argument with such an ending is taken for a file, wherever the gateway is started.
const SCRIPT_ENDINGS: &[&str] = &[
    ".py", ".js", ".mjs", ".cjs", ".ts", ".sh", ".rb", ".php", ".jar",
];

/// Why a command cannot start without `same_user`.
pub const NEEDS_SAME_USER: &str = "a command runs as a user of its own, and a gateway started here may not \
    change users: on your own machine add `same_user: true`; as a service use the shipped systemd unit or image";

impl Resolver<'_> {
    pub(super) fn stdio(
        &mut self,
        command: &Spanned<String>,
        raw: &raw::Server,
        bounds: &Bounds,
    ) -> StdioTarget {
        let at = raw.args.as_ref().map_or(command.at, |args| args.at);
        let args = raw.args.iter().flat_map(|args| &args.value);
        let mut env = self.passed_variables(raw);
        let own = self.own_variables(raw, &env);
        let args: Vec<String> = args.filter_map(|arg| self.filled(arg, at, &own)).collect();
        env.extend(own);
        let program = self.program(command, &env);
        if args.iter().any(|arg| arg.contains('\0')) {
            self.error(at, "an argument holds a NUL character");
        }
        let dir = raw.dir.as_ref().map(|dir| {
            self.is_absolute(dir);
            let path = self.machine_path(dir);
            if !path.is_dir() {
                self.machine_warning(
                    dir.at,
                    format!("{}: there is no such directory now", path.display()),
                );
            }
            path
        });
        let run_as = self.run_as(command, raw);
        if dir.is_none() && run_as != RunAs::Gateway {
            self.warn_of_relative_files(raw);
        }
        StdioTarget {
            command: std::iter::once(program).chain(args).collect(),
            env,
            dir,
            processes_max: self
                .in_range("processes_max", &raw.processes_max, 1, 65_536)
                .map_or(bounds.processes_server, |n| n as usize),
            run_as,
            rlimits: self.rlimits(raw),
        }
    }

    fn run_as(&mut self, command: &Spanned<String>, raw: &raw::Server) -> RunAs {
        let same_user = raw.same_user.as_ref().filter(|same_user| same_user.value);
        let run_as = match (&raw.user, same_user) {
            (Some(user), Some(_)) => {
                self.error(
                    user.at,
                    "a server has a `user` or `same_user: true`, not both",
                );
                return RunAs::Own;
            }
            (None, Some(_)) => return RunAs::Gateway,
            (Some(user), None) => {
                if [0, u32::MAX].contains(&user.uid) || [0, u32::MAX].contains(&user.gid) {
                    self.error(user.at, "no command runs as root");
                }
                RunAs::User {
                    uid: user.uid,
                    gid: user.gid,
                }
            }
            (None, None) => RunAs::Own,
        };
        if !privileges::may_change_users() {
            self.with_kind(ProblemKind::NeedsSameUser, |this| {
                this.machine_warning(command.at, NEEDS_SAME_USER);
            });
        }
        run_as
    }

    /// A command with a user of its own starts in that user's home, which has none of the operator's files.
    fn warn_of_relative_files(&mut self, raw: &raw::Server) {
        let Some(args) = &raw.args else { return };
        for arg in &args.value {
            let option = arg.strip_prefix('-').and_then(|arg| arg.split_once('='));
            let file = option.map_or(arg.as_str(), |(_, value)| value);
            let is_plain = !file.starts_with(['/', '-', '@']) && !file.contains([' ', '$', ':']);
            let is_file = || {
                let exists = self.path(file).is_file() || Path::new(file).is_file();
                file.starts_with("./")
                    || file.starts_with("../")
                    || SCRIPT_ENDINGS.iter().any(|ending| file.ends_with(ending))
                    || self.origin == DefinedIn::File && exists
            };
            if is_plain && is_file() {
                let message = format!(
                    "`{file}` will not be found: the command starts in a private directory of its own. Give an \
                     absolute path, or set `dir`"
                );
                self.warning(args.at, message);
            }
        }
    }

    /// A program with `/` in it is a path from the configuration's directory; any other is found in PATH, which is the
    /// gateway's unless `env` has one.
    fn program(&mut self, command: &Spanned<String>, env: &[Variable]) -> String {
        if command.is_empty() || command.contains('\0') {
            self.error(command.at, "`command` is a program's name or path");
            return String::new();
        }
        let advice = if command.contains(' ') {
            "; a program's arguments belong in `args`"
        } else {
            ""
        };
        if command.contains(std::path::is_separator) {
            self.is_absolute(command);
            let path = self.machine_path(command);
            if !path.is_file() {
                self.machine_warning(
                    command.at,
                    match quotable_program(command) {
                        whole if whole == command.value => {
                            format!("{}: there is no such file now", path.display())
                        }
                        part => format!("{part}: there is no such file now{advice}"),
                    },
                );
            }
            return path.to_string_lossy().into_owned();
        }
        let own = env.iter().find(|(name, _)| name == "PATH");
        let path = own
            .map(|(_, path)| path.clone())
            .or_else(|| (self.sources.env)("PATH"));
        let found = path.is_some_and(|path| {
            daemon_base::sys::programs::find(command.value.as_ref(), path.as_ref()).is_some()
        });
        if !found {
            self.machine_warning(
                command.at,
                format!("`{}` is not in PATH now{advice}", quotable_program(command)),
            );
        }
        command.value.clone()
    }

    /// The variables of `pass_env`.
    fn passed_variables(&mut self, raw: &raw::Server) -> Vec<Variable> {
        let mut env = Vec::new();
        for name in raw.pass_env.iter().flat_map(|names| &names.value) {
            self.variable_name(name);
            match (self.sources.env)(name) {
                Some(value) => env.push((name.value.clone(), value)),
                None if self.is_for_review => env.push((name.value.clone(), stand_in(name))),
                None => self.warning(
                    name.at,
                    format!(
                        "the environment variable `{}` is not set",
                        quotable_name(name)
                    ),
                ),
            }
        }
        env
    }

    /// The variables of `env`.
    fn own_variables(&mut self, raw: &raw::Server, passed: &[Variable]) -> Vec<Variable> {
        let entries = || raw.env.iter().flat_map(|env| env.value.iter());
        // In `PATH: /opt:${PATH}` and `CACHE: ${HOME}/cache` the gateway's variable is meant, wherever it has one.
        let only_own = entries().filter_map(|(name, text)| match &text.value {
            Text::Literal(value) if text.is_in_clear() && (self.sources.env)(name).is_none() => {
                Some((name.value.clone(), value.clone()))
            }
            _ => None,
        });
        let only_own: Vec<Variable> = only_own.collect();
        let mut env = Vec::new();
        for (name, text) in entries() {
            self.variable_name(name);
            if [
                "state",
                "timeout",
                "args",
                "cwd",
                "same_user",
                "pass_env",
                "prefix",
                "roots",
            ]
            .contains(&name.as_str())
            {
                self.warning(name.at, format!("`{}` is a variable of the environment here: if the server's key is meant, indent it as far as `env`", name.value));
            }
            self.check_secret_in_clear(name, text);
            if passed.iter().any(|(known, _)| *known == name.value) {
                self.error(
                    name.at,
                    format!("`{}` is also under `pass_env`", name.value),
                );
            }
            match self.named_value(name, text, &only_own) {
                Some(value) if value.contains('\0') => {
                    self.error(text.at, "the value holds a NUL character");
                }
                Some(value) => env.push((name.value.clone(), value)),
                None => {}
            }
        }
        env
    }

    fn variable_name(&mut self, name: &Spanned<String>) {
        if name.is_empty() || name.contains(['=', '\0']) {
            self.error(name.at, "not the name of an environment variable");
        }
    }

    fn rlimits(&mut self, raw: &raw::Server) -> Rlimits {
        let memory_bytes = raw.memory.as_ref().map(|memory| memory.0);
        if let Some(memory) = &raw.memory
            && memory.0 < MEMORY_LEAST
        {
            self.error(memory.at, "`memory` is at least 16MiB");
        }
        let cpu = self.duration("cpu", &raw.cpu, Duration::from_secs(1));
        if let Some(raw) = &raw.cpu
            && raw.value.0.subsec_nanos() != 0
        {
            self.error(raw.at, "`cpu` is in whole seconds");
        }
        Rlimits {
            memory_bytes,
            cpu_seconds: cpu.map(|cpu| cpu.as_secs()),
            files: self.in_range("files", &raw.files, 16, 1 << 20),
        }
    }
}
