//! Everything in the data plane that depends on the operating system, apart from files and users
//! (`platform::sys`) and the spawner. The sides `unix` and `windows` have the same names for all
//! that is used outside a folder `sys`.
//!
//! Unix has two sides in turn: `linux`, and `portable` for macOS, which uses POSIX alone. The
//! feature `portable` selects that side on Linux too, so that tests can run it there.

pub mod desktop;
pub mod files;

#[cfg_attr(unix, path = "unix/mod.rs")]
#[cfg_attr(windows, path = "windows/mod.rs")]
mod family;

pub use family::*;

/// Whether a gateway can run here.
pub const HAS_GATEWAY: bool = cfg!(unix);

/// Whether launchd runs services here, and not systemd.
pub const HAS_LAUNCHD: bool = cfg!(target_os = "macos");

/// What has become of the data that was written to a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acknowledgement {
    Complete,
    /// It is on its way, or the peer answers but has no room for it.
    Awaited,
    /// The peer has not answered in the usual time.
    Overdue,
}
