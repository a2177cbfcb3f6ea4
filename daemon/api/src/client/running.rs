//! Lets commands find a user's gateways whose admin socket is not at the default path, such as a demo.
//!
//! Each such gateway keeps a symbolic link to its socket in a private directory beside that of the default socket. A link that a
//! killed gateway has left does no harm, since only sockets that answer count.

use cluster_platform::sys::{mode_of, own_user, symlink, user_of};
use daemon_base::{
    clock,
    hash::fingerprint,
    state_file::{make_private, private},
};
use daemon_config::default_admin_socket;
use serde::{Deserialize, Serialize};
use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

/// Most links that are followed.
const LINKS_MAX: usize = 1_000;
/// How long a gateway that was started just before a command gets to read its configuration.
const START_GRACE: Duration = Duration::from_millis(300);
/// How long a command waits for a gateway that is starting, and how often it looks.
const START_WAIT: Duration = Duration::from_secs(30);
const START_POLL: Duration = Duration::from_millis(20);

/// The link of this process, which is removed when this is dropped.
pub struct Announcement(PathBuf);

fn directory() -> PathBuf {
    default_admin_socket()
        .parent()
        .unwrap_or(Path::new(""))
        .with_extension("running")
}

/// The directory may lie among everybody's temporary files, where another user could lead commands to a socket of theirs.
fn is_private(path: &Path) -> bool {
    path.symlink_metadata()
        .is_ok_and(|found| user_of(&found) == own_user() && mode_of(&found) & 0o077 == 0)
}

/// The links, each with its socket.
fn links() -> impl Iterator<Item = (PathBuf, PathBuf)> {
    let entries = Some(directory())
        .filter(|path| is_private(path))
        .and_then(|path| fs::read_dir(path).ok());
    let entries = entries.into_iter().flatten().flatten().take(LINKS_MAX);
    entries.filter_map(|entry| Some((entry.path(), fs::read_link(entry.path()).ok()?)))
}

impl Announcement {
    /// `None`: the socket needs no link, or gets none. Commands can still name it.
    pub fn of(socket: &Path) -> Option<Self> {
        let socket = std::path::absolute(socket)
            .ok()
            .filter(|path| *path != default_admin_socket())?;
        let directory = directory();
        make_private(&directory)
            .ok()
            .filter(|()| is_private(&directory))?;
        for (link, _) in links().filter(|(_, target)| *target == socket || !target.exists()) {
            let _ = fs::remove_file(link);
        }
        let link = directory.join(fingerprint(&socket.to_string_lossy()));
        symlink(&socket, &link).ok().map(|()| Self(link))
    }
}

impl Drop for Announcement {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

pub fn answers(socket: &Path) -> bool {
    daemon_base::sys::local_socket::probe(socket).is_ok()
}

/// Tells commands that the gateway of a socket is starting, until this is dropped. The sign is the
/// lock on the file, which also ends with a process that is killed.
pub struct Starting(
    PathBuf,
    #[expect(dead_code, reason = "it keeps the lock")] fs::File,
);

impl Starting {
    fn path(socket: &Path) -> Option<PathBuf> {
        let socket = std::path::absolute(socket).ok()?;
        let name = format!("{}.starting", fingerprint(&socket.to_string_lossy()));
        Some(directory().join(name))
    }

    /// `None`: commands will not wait.
    pub fn announce(socket: &Path) -> Option<Self> {
        let path = Self::path(socket)?;
        make_private(&directory()).ok()?;
        let file = is_private(&directory())
            .then(|| private().open(&path))?
            .ok()?;
        file.lock_shared().ok().map(|()| Self(path, file))
    }

    /// Waits while a gateway is about to open the socket, and returns whether one has.
    pub fn wait(socket: &Path) -> bool {
        let began = clock::instant();
        let is_starting = || {
            let path = Self::path(socket).filter(|_| is_private(&directory()));
            let file = path.and_then(|path| fs::File::open(path).ok());
            file.is_some_and(|file| file.try_lock().is_err())
        };
        while !answers(socket) {
            let patience = if is_starting() {
                START_WAIT
            } else {
                START_GRACE
            };
            if clock::since(began) >= patience {
                return false;
            }
            std::thread::sleep(START_POLL);
        }
        true
    }
}

impl Drop for Starting {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

/// The sockets of this user's running gateways, without the default one.
pub fn elsewhere() -> Vec<PathBuf> {
    let mut sockets: Vec<_> = links()
        .map(|(_, socket)| socket)
        .filter(|socket| is_private(socket) && answers(socket))
        .collect();
    sockets.sort();
    sockets
}

/// What a gateway notes beside its socket. Several configurations may share the default socket, and a command must know which
/// one runs without asking: a stop cannot wait for that.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct GatewayNote {
    /// `None`: it is a demo.
    pub config: Option<PathBuf>,
    /// Where clients on this machine connect.
    pub url: Option<String>,
}

impl GatewayNote {
    pub fn path(socket: &Path) -> PathBuf {
        socket.with_added_extension("json")
    }

    pub fn write(&self, socket: &Path) -> std::io::Result<()> {
        let path = Self::path(socket);
        let _ = fs::remove_file(&path);
        Ok(serde_json::to_writer(
            private().create_new(true).open(path)?,
            self,
        )?)
    }

    /// `None`: no gateway answers there, or one of an earlier release.
    pub fn read(socket: &Path) -> Option<Self> {
        let path = Self::path(socket);
        let is_its_own =
            user_of(&path.symlink_metadata().ok()?) == user_of(&socket.metadata().ok()?);
        let note = serde_json::from_slice(&daemon_base::file::regular(&path, 64 << 10).ok()?).ok();
        note.filter(|_| is_its_own && answers(socket))
    }

    /// Whether the gateway reads this file.
    pub fn is_of(&self, config: &Path) -> bool {
        // A gateway goes on serving while its file is missing.
        let real = |path: &Path| {
            path.canonicalize()
                .or_else(|_| std::path::absolute(path))
                .ok()
        };
        let own = self.config.as_deref().and_then(real);
        own.is_some() && own == real(config)
    }
}

impl std::fmt::Display for GatewayNote {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.config {
            Some(config) => write!(f, "the gateway of {}", config.display()),
            None => f.write_str("the demo"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::net::UnixListener;

    #[test]
    fn a_command_waits_for_a_gateway_that_starts_and_for_no_other() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("admin.sock");
        assert!(!Starting::wait(&socket));
        let starting = Starting::announce(&socket).unwrap();
        std::thread::scope(|threads| {
            let command = threads.spawn(|| Starting::wait(&socket));
            // Without the announcement, the command would have given up by then.
            std::thread::sleep(2 * START_GRACE);
            let _listener = UnixListener::bind(&socket).unwrap();
            drop(starting);
            assert!(command.join().unwrap());
        });
    }
}
