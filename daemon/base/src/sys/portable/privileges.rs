//! Commands get no users of their own: without capabilities, the gateway would have to stay root for that.

use std::io;

/// Whether this process was started with the privilege to run commands as other users.
pub fn may_change_users() -> bool {
    false
}

/// There is no privilege to make effective.
pub fn take_up() -> io::Result<()> {
    Ok(())
}

/// There is no privilege to give up.
pub fn give_up() -> io::Result<()> {
    Ok(())
}

/// POSIX cannot hide a process from others of its user.
pub fn hide() -> io::Result<()> {
    Ok(())
}

/// Always fails.
pub fn act_as(_uid: u32) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Always fails.
pub fn become_user(_uid: u32, _gid: u32) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
