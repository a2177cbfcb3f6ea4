//! Starts commands directly, each in a job object. Only commands such as `tollgate tools` do so on
//! Windows, for their own user, so users and limits do not apply.

use super::{Pipes, StartRequest};
use daemon_base::sys::{
    guarded_child::{EndSignal, GuardedChild},
    programs,
};
use std::{env, ffi::OsStr, io, path::Path, process::ExitStatus};
use tokio::process::Command;

/// The variables without which programs do not start, or find neither their files nor the network.
#[rustfmt::skip]
const ESSENTIAL: &[&str] = &[
    "APPDATA", "COMSPEC", "HOMEDRIVE", "HOMEPATH", "LOCALAPPDATA", "PATHEXT", "PROCESSOR_ARCHITECTURE", "PROGRAMDATA",
    "PROGRAMFILES", "SYSTEMDRIVE", "SYSTEMROOT", "TEMP", "TMP", "USERNAME", "USERPROFILE", "WINDIR",
];

pub struct Signal(EndSignal);

impl Signal {
    pub const TERM: Self = Self(EndSignal::TERMINATE);
    pub const KILL: Self = Self(EndSignal::KILL);
}

#[derive(Clone, Debug, Default)]
pub struct Spawner(());

impl Spawner {
    pub fn start(_program: &Path) -> io::Result<Self> {
        Ok(Self(()))
    }

    /// It is no process of its own.
    pub fn pid(&self) -> Option<u32> {
        None
    }

    pub async fn launch_piped(&self, request: &StartRequest) -> io::Result<(ProcessGroup, Pipes)> {
        let [program, arguments @ ..] = &request.command[..] else {
            return Err(io::Error::other("the command is empty"));
        };
        let mut variables = request.env.iter();
        let search_path = variables.rfind(|(name, _)| name.eq_ignore_ascii_case("PATH"));
        let search_path = search_path.map(|(_, value)| OsStr::new(value));
        let essential = ESSENTIAL
            .iter()
            .filter_map(|name| Some((name, env::var_os(name)?)));
        let mut command = Command::new(programs::resolve(program.as_ref(), search_path));
        command.args(arguments).env_clear().envs(essential);
        command.envs(request.env.iter().cloned());
        if let Some(dir) = &request.dir {
            command.current_dir(dir);
        }
        let (child, stdin, stdout, stderr) = GuardedChild::spawn_with_stderr(command)?;
        let pid = child.id().unwrap_or_default();
        Ok((
            ProcessGroup { child, pid },
            Pipes {
                stdin,
                stdout,
                stderr,
            },
        ))
    }
}

/// A command with everything that it started. Dropping it ends them all.
#[derive(Debug)]
pub struct ProcessGroup {
    child: GuardedChild,
    pid: u32,
}

impl ProcessGroup {
    /// The id of the command itself.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    pub async fn leader_ended(&mut self) {
        let _ = self.child.status().await;
    }

    pub fn signal(&self, Signal(signal): Signal) {
        self.child.signal(signal);
    }

    /// Ends what is left of the job and returns the command's status.
    pub async fn reap(mut self) -> Option<ExitStatus> {
        self.signal(Signal::KILL);
        self.child.status().await.ok()
    }
}

/// The hidden command `tollgate launcher`, which the command line refuses on Windows.
pub mod launcher {
    pub fn run() -> std::process::ExitCode {
        std::process::ExitCode::FAILURE
    }
}

/// The same for `tollgate spawner`.
pub mod process {
    pub fn run() -> anyhow::Result<()> {
        anyhow::bail!("there is no spawner on Windows")
    }
}
