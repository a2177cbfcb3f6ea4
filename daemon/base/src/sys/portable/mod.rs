//! macOS, with the means of POSIX.

pub mod privileges;
pub mod sockets;

use rustix::{process::Resource, time::ClockId};
use std::{ffi::CStr, fs::File, io, path::PathBuf};

/// Never jumps, and on macOS goes on while the machine sleeps.
pub const BOOT_CLOCK: ClockId = ClockId::Monotonic;
/// The wall clock.
pub const COARSE_CLOCK: ClockId = ClockId::Realtime;
/// Limits a process's address space.
pub const MEMORY_LIMIT: Resource = Resource::As;

/// POSIX cannot tell whether rewriting a part of a file needs new room on its disk.
pub fn overwrites_in_place(_file: &File) -> bool {
    false
}

/// The file that this program was started from.
pub fn own_program() -> io::Result<PathBuf> {
    std::env::current_exe()
}

/// Process lists show the name of the program's file, which is right already.
pub fn name_process(_name: &CStr) -> io::Result<()> {
    Ok(())
}

/// POSIX cannot do this: a command whose spawner is killed only sees the end of its input.
pub fn die_with_parent() -> io::Result<()> {
    Ok(())
}
