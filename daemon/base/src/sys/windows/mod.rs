//! Windows, which runs the commands for a laptop and no gateway.

pub mod guarded_child;
pub mod local_socket;
#[path = "../portable/privileges.rs"]
pub mod privileges;
pub mod programs;
#[path = "../portable/sockets.rs"]
pub mod sockets;
pub mod standard_io;

use cluster_platform::clock;
use std::{
    env,
    fs::File,
    io,
    path::PathBuf,
    sync::LazyLock,
    time::{Duration, Instant, UNIX_EPOCH},
};

/// The variable that names the user's home directory.
pub const HOME_VARIABLE: &str = "USERPROFILE";

const WSAEMFILE: i32 = 10_024;
const WSAEMSGSIZE: i32 = 10_040;

/// It is not known whether rewriting a part of a file needs new room on its disk.
pub fn overwrites_in_place(_file: &File) -> bool {
    false
}

/// Open files have no limit to raise.
pub fn raise_file_limit() -> Option<u64> {
    None
}

pub fn keeping_file_limit<T>(work: impl FnOnce() -> T) -> T {
    work()
}

/// Open files have no limit.
pub fn file_limit() -> Option<u64> {
    None
}

/// No service manager waits for a report.
pub fn notify(_state: &str) -> io::Result<()> {
    Ok(())
}

/// Reads a clock that never jumps, in nanoseconds. Readings hold within this process, and are far
/// from zero as on Unix.
pub fn boot_ns() -> u64 {
    static START: LazyLock<(Instant, u64)> =
        LazyLock::new(|| (clock::instant(), since_1970().as_nanos() as u64));
    let (began, began_ns) = *START;
    began_ns + clock::since(began).as_nanos() as u64
}

/// Reads the wall clock, in seconds since 1970.
pub fn coarse_unix_s() -> u32 {
    since_1970().as_secs() as u32
}

fn since_1970() -> Duration {
    let since = clock::system_time().duration_since(UNIX_EPOCH);
    since.unwrap_or_default()
}

/// The folders in which programs keep their settings: `%APPDATA%`, and the copy of it that Claude
/// Desktop has if it was installed as an MSIX package.
pub fn roaming_folders() -> Vec<PathBuf> {
    let folder = |variable: &str, usual: &str| {
        let named = env::var_os(variable).map(PathBuf::from);
        named
            .filter(|path| path.is_absolute())
            .or_else(|| Some(env::home_dir()?.join(usual)))
    };
    let local = folder("LOCALAPPDATA", r"AppData\Local");
    let claude = local.map(|local| local.join(r"Packages\Claude_pzs8sxrjxfjjc\LocalCache\Roaming"));
    Vec::from_iter(
        folder("APPDATA", r"AppData\Roaming")
            .into_iter()
            .chain(claude),
    )
}

/// Always fails.
pub fn share_port(_socket: &socket2::Socket) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    error.raw_os_error() == Some(WSAEMFILE)
}

pub fn is_message_too_long(error: &io::Error) -> bool {
    error.raw_os_error() == Some(WSAEMSGSIZE)
}
