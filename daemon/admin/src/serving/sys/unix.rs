//! The admin API's Unix socket.

use anyhow::Context as _;
use cluster_platform::sys::own_user;
use daemon_api::client::running;
use socket2::{Domain, SockAddr, Socket, Type};
use std::{
    fs::{self, DirBuilder, Permissions},
    io,
    os::unix::{
        fs::{DirBuilderExt as _, FileTypeExt as _, MetadataExt as _, PermissionsExt as _},
        net::{UnixListener as StdUnixListener, UnixStream as StdUnixStream},
    },
    path::{Path, PathBuf},
};
use tokio::net::{UnixListener, UnixStream};

const BACKLOG: i32 = 64;

/// An open socket. Dropping it removes its file.
pub struct AdminSocket<Listener = StdUnixListener> {
    listener: Listener,
    file: SocketFile,
}

impl AdminSocket {
    pub fn open(path: &Path) -> anyhow::Result<Self> {
        let (listener, file) = open_unix(path)?;
        Ok(Self { listener, file })
    }

    /// Hands the socket to the current runtime.
    pub fn listen(self) -> io::Result<AdminSocket<UnixListener>> {
        Ok(AdminSocket {
            listener: UnixListener::from_std(self.listener)?,
            file: self.file,
        })
    }
}

impl AdminSocket<UnixListener> {
    /// Returns a connection with the user at its other end.
    pub async fn accept(&self) -> io::Result<(UnixStream, Option<u32>)> {
        let (stream, _) = self.listener.accept().await?;
        let user = stream.peer_cred().ok().map(|peer| peer.uid());
        Ok((stream, user))
    }
}

/// Mode 0600 before anybody can connect, in a directory where nobody else can replace it.
fn open_unix(path: &Path) -> anyhow::Result<(StdUnixListener, SocketFile)> {
    if let Some(directory) = path.parent().filter(|d| !d.as_os_str().is_empty()) {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(directory)
            .with_context(|| format!("the directory {}", directory.display()))?;
        let found = fs::metadata(directory)?;
        // Others may write, and the sticky bit is not set.
        let replaceable = found.mode() & 0o1002 == 0o0002;
        anyhow::ensure!(
            !replaceable,
            "{} is writable by everybody",
            directory.display()
        );
        let mine = [Some(0), own_user()].contains(&Some(found.uid()));
        anyhow::ensure!(mine, "{} belongs to another user", directory.display());
    }
    remove_stale(path)?;
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.bind(&SockAddr::unix(path)?)?;
    let file = SocketFile::of(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o600))?;
    socket.listen(BACKLOG)?;
    socket.set_nonblocking(true)?;
    Ok((
        StdUnixListener::from(std::os::fd::OwnedFd::from(socket)),
        file,
    ))
}

/// A socket on which nobody listens was left by an earlier process.
fn remove_stale(path: &Path) -> anyhow::Result<()> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error.into()),
        Ok(found) => anyhow::ensure!(
            found.file_type().is_socket(),
            "something that is no socket is there"
        ),
    }
    match StdUnixStream::connect(path) {
        Ok(_) => anyhow::bail!("another gateway answers there"),
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            fs::remove_file(path).context("the stale socket cannot be removed")
        }
        Err(error) => Err(error).context("cannot find out whether another gateway listens there"),
    }
}

/// The file of our socket, removed when it is dropped, unless somebody put another in its place.
struct SocketFile {
    path: PathBuf,
    id: (u64, u64),
    _announcement: Option<running::Announcement>,
}

impl SocketFile {
    fn of(path: &Path) -> io::Result<Self> {
        Ok(Self {
            path: path.to_owned(),
            id: file_id(path)?,
            _announcement: running::Announcement::of(path),
        })
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if file_id(&self.path).is_ok_and(|id| id == self.id) {
            let _ = fs::remove_file(running::GatewayNote::path(&self.path));
            let _ = fs::remove_file(&self.path);
        }
    }
}

fn file_id(path: &Path) -> io::Result<(u64, u64)> {
    let found = fs::symlink_metadata(path)?;
    Ok((found.dev(), found.ino()))
}
