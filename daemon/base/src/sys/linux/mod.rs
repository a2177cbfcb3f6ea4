//! Linux.

mod diagnostics;
pub mod privileges;
pub mod sockets;

use rustix::{
    process::{Resource, Signal, set_parent_process_death_signal},
    time::ClockId,
};
use std::{ffi::CStr, fs::File, io, path::PathBuf};

/// Never jumps, and goes on while the machine sleeps.
pub const BOOT_CLOCK: ClockId = ClockId::Boottime;
/// The wall clock, cheap to read and right to a few milliseconds.
pub const COARSE_CLOCK: ClockId = ClockId::RealtimeCoarse;
/// Limits private writable memory. Node reserves far more address space than it ever uses.
pub const MEMORY_LIMIT: Resource = Resource::Data;

/// Whether rewriting a part of this file is known to need no new room on its disk.
pub fn overwrites_in_place(file: &File) -> bool {
    // EXT4_SUPER_MAGIC and TMPFS_MAGIC. Other file systems may share a file's blocks with a copy.
    rustix::fs::fstatfs(file).is_ok_and(|found| matches!(found.f_type, 0xEF53 | 0x0102_1994))
}

/// This program, even after its file was replaced.
pub fn own_program() -> io::Result<PathBuf> {
    Ok("/proc/self/exe".into())
}

/// Sets the name that process lists show. It would be that of the link that was executed.
pub fn name_process(name: &CStr) -> io::Result<()> {
    Ok(rustix::thread::set_name(name)?)
}

/// Has this process killed when the thread that started it ends.
pub fn die_with_parent() -> io::Result<()> {
    Ok(set_parent_process_death_signal(Some(Signal::KILL))?)
}
