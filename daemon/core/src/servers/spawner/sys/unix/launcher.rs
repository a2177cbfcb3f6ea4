//! The launcher: a short-lived process that prepares itself and then executes a command.

use super::{REQUEST_BYTES_MAX, StartRequest, home, message};
use anyhow::{Context as _, bail, ensure};
use daemon_base::{
    sys::{self, privileges},
    view::{Rlimits, RunAs},
};
use rustix::process::{Resource, Rlimit, getrlimit, getuid, setrlimit};
use std::{
    convert::Infallible,
    fs::File,
    io::{self, Read as _, Write as _},
    os::{
        fd::{AsFd as _, OwnedFd},
        unix::{net::UnixStream, process::CommandExt as _},
    },
    process::{Command, ExitCode},
};

/// What programs expect: the gateway has raised its own limit, and some of them go through all numbers up to it.
const FILES_USUAL: u64 = 1_024;

const REFUSED: &str = "commands run as users of their own, and this gateway may not change users. Start it with the \
    capabilities SETUID, SETGID and KILL, as the shipped systemd unit and image do; or run the server elsewhere and \
    connect to it by `url`; or, if you trust it with the gateway's secrets, add `same_user: true` to the server";

/// Runs the launcher. Its standard input is the command's socket. Its standard output takes the reason why the command
/// cannot be started, and closes when the command has started.
pub fn run() -> ExitCode {
    if let Ok(report) = io::stdout().as_fd().try_clone_to_owned()
        && let Err(reason) = launch()
    {
        let _ = write!(File::from(report), "{reason:#}");
    }
    ExitCode::FAILURE
}

fn launch() -> anyhow::Result<Infallible> {
    let (request, [stdin, stdout, stderr]) = receive()?;
    let [program, args @ ..] = &*request.command else {
        bail!("there is no command");
    };
    let mut command = Command::new(program);
    command.args(args).env_clear();
    if request.run_as == RunAs::Gateway {
        // Root could take it back, and expects to have it.
        if privileges::may_change_users() && !getuid().is_root() {
            privileges::give_up()?;
        }
    } else {
        let user = change_user(&request)?;
        let name = user.name();
        command
            .envs([("USER", &name), ("LOGNAME", &name)])
            .envs([("HOME", &user.home), ("TMPDIR", &user.temporary)])
            .current_dir(&user.home);
    }
    let search_path = request.env.iter().rfind(|(name, _)| name == "PATH");
    let search_path = search_path.map(|(_, directories)| directories.clone());
    command
        .envs(request.env)
        .stdin(stdin)
        .stdout(stdout)
        .stderr(stderr);
    if let Some(dir) = request.dir {
        command.current_dir(dir);
    }
    // For the case that the spawner is killed.
    sys::die_with_parent()?;
    // Last, because they hold for this process as well.
    limit(&request.rlimits).context("resource limits")?;
    let mut error = command.exec();
    // The search reports a directory that the user may not enter in the same way as a program that the user may not run.
    if error.kind() == io::ErrorKind::PermissionDenied
        && !program.contains('/')
        && let Some(directories) = search_path
        && !std::env::split_paths(&directories).any(|directory| directory.join(program).exists())
    {
        error = io::Error::other("not found in the directories of PATH that this user may enter");
    }
    Err(error).with_context(|| format!("{program} (as user {})", getuid().as_raw()))
}

fn receive() -> anyhow::Result<(StartRequest, [OwnedFd; 3])> {
    let mut socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut length = [0; 4];
    let (received, files) = message::receive(&socket, &mut length)?;
    let length = u32::from_be_bytes(length) as usize;
    let files = <[OwnedFd; 3]>::try_from(files);
    let (4, 0..=REQUEST_BYTES_MAX, Ok(files)) = (received, length, files) else {
        bail!("this is not a request of a gateway");
    };
    let mut request = vec![0; length];
    socket.read_exact(&mut request)?;
    Ok((serde_json::from_slice(&request)?, files))
}

/// Becomes the user that the request names, without any privilege and without a way back.
fn change_user(request: &StartRequest) -> anyhow::Result<home::User> {
    ensure!(privileges::may_change_users(), REFUSED);
    privileges::take_up()?;
    let user = match request.run_as {
        RunAs::User { uid, gid } => home::of_user(&request.homes, uid, gid)?,
        _ => home::of_server(&request.homes, &request.server)?,
    };
    privileges::become_user(user.uid, user.gid)
        .with_context(|| format!("cannot become user {} of group {}", user.uid, user.gid))?;
    Ok(user)
}

fn limit(limits: &Rlimits) -> io::Result<()> {
    if limits.files.is_none() {
        let inherited = getrlimit(Resource::Nofile);
        let usual = inherited
            .maximum
            .map_or(FILES_USUAL, |max| max.min(FILES_USUAL));
        let usual = Rlimit {
            current: Some(usual),
            ..inherited
        };
        setrlimit(Resource::Nofile, usual)?;
    }
    for (resource, value) in [
        (Resource::Cpu, limits.cpu_seconds),
        (Resource::Nofile, limits.files),
        (sys::MEMORY_LIMIT, limits.memory_bytes),
    ] {
        let Some(value) = value else { continue };
        // Raising the hard limit takes a privilege; a value beyond it cannot be set.
        let hard = getrlimit(resource).maximum;
        let value = Some(hard.map_or(value, |hard| value.min(hard)));
        let limit = Rlimit {
            current: value,
            maximum: value,
        };
        setrlimit(resource, limit)?;
    }
    Ok(())
}
