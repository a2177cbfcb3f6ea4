//! What depends on the operating system stays in a folder `sys/`, so that everything else builds
//! for macOS and Windows.

use super::{
    DAEMON, RULES,
    code::{names_only, uses},
    none, read, sources_in,
};

/// Conditions on the system, and interfaces that macOS or Windows lacks or has with other types.
const NAMES: &[&str] = &[
    "target_os",
    "target_vendor",
    "libc",
    "os::linux",
    "os::unix",
    "os::windows",
    "os::fd",
    "rustix",
    "rustix::thread",
    "signal::unix",
    "net::unix",
    "CapabilitySet",
    "set_no_new_privs",
    "set_dumpable_behavior",
    "set_parent_process_death_signal",
    "set_child_subreaper",
    "pidfd_open",
    "prlimit",
    "pipe_with",
    "memfd_create",
    "eventfd",
    "timerfd_create",
    "inotify",
    "epoll",
    "statx",
    "openat2",
    "fadvise",
    "syncfs",
    "fdatasync",
    "from_raw_mode",
    "Boottime",
    "RealtimeCoarse",
    "MonotonicCoarse",
    "SockFilter",
    "bind_device",
    "set_tcp_quickack",
    "set_tcp_user_timeout",
    "NOSIGNAL",
    "CMSG_CLOEXEC",
];

/// Files that only Linux has.
const PATHS: &[&str] = &["\"/proc/", "\"/sys/"];

/// It describes the machine of a load run, and leaves out what it cannot read.
const MAY_READ_PROC: &str = "loadtest/src/machine.rs";

fn problems(path: &str, text: &str) -> Vec<String> {
    let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let code = names_only(text);
    // The load tester is not built for Windows.
    let is_exempt = |name: &str| name == "rustix" && path.starts_with("loadtest/src/");
    let names = NAMES
        .iter()
        .filter(|name| uses(&code, name).count() > 0 && !is_exempt(name));
    let paths = PATHS
        .iter()
        .filter(|name| text.contains(**name) && path != MAY_READ_PROC);
    names
        .chain(paths)
        .map(|name| format!("{path}: `{name}` is not portable: put it into each side of sys/"))
        .collect()
}

#[test]
fn only_sys_depends_on_the_operating_system() {
    let unportable = "#[cfg(target_os = \"linux\")]\nfn f() { read(\"/proc/stat\") } // libc";
    assert_eq!(problems("a.rs", unportable).len(), 2);
    let others = ["cluster/src", "loadtest/src", "loadtest/server/src"];
    let mut sources = sources_in(&[&DAEMON[..], &RULES, &others].concat());
    sources.retain(|path| !path.contains("/sys/") && !path.contains("/tests"));
    let found = sources.iter().flat_map(|path| problems(path, &read(path)));
    none(found.collect());
}
