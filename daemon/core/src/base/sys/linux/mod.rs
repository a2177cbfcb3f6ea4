//! Linux.

pub mod privileges;
pub mod sockets;

use rustix::{
    process::{Signal, set_parent_process_death_signal},
    time::ClockId,
};
use std::{ffi::CStr, io, path::PathBuf};

/// Never jumps, and goes on while the machine sleeps.
pub const BOOT_CLOCK: ClockId = ClockId::Boottime;
/// The wall clock, cheap to read and right to a few milliseconds.
pub const COARSE_CLOCK: ClockId = ClockId::RealtimeCoarse;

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
