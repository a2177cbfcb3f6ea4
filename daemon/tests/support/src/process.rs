//! Starts programs, and looks at their processes.

use crate::wait::{real_unix_ms, shift_ms};
use cluster_platform::simulated::SHIFT_VARIABLE;
use std::{
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    sync::LazyLock,
};

/// The folder of Cargo's build, such as `target/debug`.
pub fn build_dir() -> PathBuf {
    let test = std::env::current_exe().unwrap();
    // Cargo keeps a test's program somewhere below the folder `build`.
    let parts = test.ancestors().find(|folder| folder.ends_with("build"));
    parts.and_then(Path::parent).unwrap().to_owned()
}

/// The path of the `tollgate` that was built with the tests.
pub fn tollgate_binary() -> &'static str {
    static PATH: LazyLock<PathBuf> = LazyLock::new(|| build_dir().join("tollgate"));
    PATH.to_str().unwrap()
}

/// The path of the load tester, whose command `upstream` is the recording server.
pub fn loadtest_binary() -> PathBuf {
    let path = build_dir().join("tollgate-loadtest");
    assert!(
        path.exists(),
        "the load tester is not built: give `cargo test` the flag --workspace"
    );
    path
}

/// Keeps a program away from the files of the person who runs the tests.
fn away_from_home(path: impl AsRef<OsStr>) -> Command {
    let home = build_dir().with_file_name("tmp/home");
    fs::create_dir_all(&home).unwrap();
    let mut command = Command::new(path);
    command
        .env("HOME", home)
        .env_remove("XDG_CONFIG_HOME")
        .env_remove("XDG_STATE_HOME");
    command
}

/// Prepares a program. Any Tollgate that it starts has the tests' wall clock.
pub fn program(path: impl AsRef<OsStr>) -> Command {
    let mut command = away_from_home(path);
    command.env(SHIFT_VARIABLE, shift_ms().to_string());
    command
}

/// Prepares a Tollgate whose wall clock begins at this time.
pub fn program_at(path: impl AsRef<OsStr>, unix_ms: u64) -> Command {
    let mut command = away_from_home(path);
    command.env(
        SHIFT_VARIABLE,
        (unix_ms as i64 - real_unix_ms() as i64).to_string(),
    );
    command
}

/// Runs `tollgate` with these arguments, where it finds no gateway by itself.
pub fn tollgate(arguments: &[&str]) -> Output {
    program(tollgate_binary())
        .args(arguments)
        .env(
            "XDG_RUNTIME_DIR",
            build_dir().with_file_name("tmp/no-gateways"),
        )
        .stdin(Stdio::null())
        .output()
        .unwrap()
}

/// Returns what a program has printed on both outputs.
pub fn told(output: &Output) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    text(&output.stdout) + &text(&output.stderr)
}

/// Whether a process runs. A zombie does not.
pub fn runs(pid: u32) -> bool {
    let state = if Path::new("/proc/self").exists() {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        stat.rsplit(") ").take(1).collect()
    } else {
        told(
            &program("ps")
                .args(["-o", "stat=", "-p", &pid.to_string()])
                .output()
                .unwrap(),
        )
    };
    state
        .trim()
        .starts_with(|state| state != 'Z' && state != 'X')
}

/// Returns the processes that a process has started.
pub fn children(pid: u32) -> Vec<u32> {
    let pids: String = if Path::new("/proc/thread-self/children").exists() {
        let tasks = fs::read_dir(format!("/proc/{pid}/task"));
        let tasks = tasks.into_iter().flatten().flatten();
        tasks
            .filter_map(|task| fs::read_to_string(task.path().join("children")).ok())
            .collect()
    } else {
        told(
            &program("pgrep")
                .args(["-P", &pid.to_string()])
                .output()
                .unwrap(),
        )
    };
    pids.split_whitespace()
        .map(|pid| pid.parse().unwrap())
        .collect()
}

/// Fails a test of the target `system` that an ordinary user runs.
#[track_caller]
pub fn require_root() {
    assert!(rustix::process::geteuid().is_root(), "this test needs root");
}
