//! What depends on the operating system.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod portable;

#[cfg(target_os = "linux")]
pub use linux::{IN_FLIGHT, Timer};
#[cfg(not(target_os = "linux"))]
pub use portable::{IN_FLIGHT, RuntimeTimer as Timer};
