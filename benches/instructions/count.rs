//! Counting with valgrind's callgrind.
//!
//! The calls are counted between two marks in one process. Two processes cannot be compared,
//! because a gateway's start and its first leases differ by more than the calls take.

use crate::cases::Case;
use std::{hint::black_box, process::Command};

/// The first-level caches have 32 KiB each, so the counts do not depend on the processor.
pub const CACHES: [&str; 4] = [
    "--cache-sim=yes",
    "--I1=32768,8,64",
    "--D1=32768,8,64",
    "--LL=8388608,16,64",
];

/// What one call takes on average.
pub struct Counted {
    pub instructions: u64,
    /// Of the first-level caches for code and for data; zero unless those were simulated.
    pub misses: [u64; 2],
    /// Of one call's input.
    pub bytes: usize,
    /// The scanner's, on valgrind's machine.
    pub kernel: String,
}

/// Callgrind begins a new part of its profile whenever this is called.
#[inline(never)]
pub fn counting_boundary() {
    black_box("the counted calls begin or end");
}

/// Counts a process that runs the case, with these further options of valgrind.
pub fn per_call(case: &Case, options: &[&str]) -> Result<Counted, String> {
    let own = std::env::current_exe().map_err(|e| e.to_string())?;
    let folder = tempfile::tempdir().map_err(|e| e.to_string())?;
    let profile = folder.path().join("profile");
    let ran = Command::new("valgrind")
        .args(["--tool=callgrind", "--dump-before=*counting_boundary*"])
        .arg(format!("--callgrind-out-file={}", profile.display()))
        .args(case.within.map(|name| format!("--toggle-collect=*{name}*")))
        .args(options)
        .arg(own)
        .args(["run", &case.name])
        .output()
        .map_err(|e| {
            format!(
                "valgrind does not run ({e}): install it, e.g. apt-get install valgrind libc6-dbg"
            )
        })?;
    let text = String::from_utf8_lossy(&ran.stderr);
    if !ran.status.success() {
        return Err(format!("valgrind failed on {}:\n{text}", case.name));
    }
    let calls = std::fs::read_to_string(profile.with_extension("2")).unwrap_or_default();
    read(&String::from_utf8_lossy(&ran.stdout), &calls)
        .filter(|counted| counted.instructions > 0)
        .ok_or_else(|| format!("valgrind counted nothing for {}:\n{text}", case.name))
}

fn field<'t>(text: &'t str, name: &str) -> Option<&'t str> {
    text.lines().find_map(|line| line.strip_prefix(name))
}

fn read(printed: &str, profile: &str) -> Option<Counted> {
    let times: u64 = field(printed, "times=")?.parse().ok()?;
    let (events, totals) = (field(profile, "events:")?, field(profile, "totals:")?);
    let mean = |names: &[&str]| {
        let pairs = events.split_whitespace().zip(totals.split_whitespace());
        let named = pairs.filter(|(event, _)| names.contains(event));
        let sum: Option<u64> = named.map(|(_, total)| total.parse::<u64>().ok()).sum();
        sum?.checked_div(times)
    };
    Some(Counted {
        instructions: mean(&["Ir"])?,
        misses: [mean(&["I1mr"])?, mean(&["D1mr", "D1mw"])?],
        bytes: field(printed, "bytes=")?.parse().ok()?,
        kernel: field(printed, "kernel=")?.to_owned(),
    })
}
