//! Notices on the user's desktop.

use std::process::{Command, Stdio};

const TITLE: &str = "Tollgate";

/// Shows a notice if the desktop has the usual program for that, and does not wait for it.
pub fn show_notice(text: &str) {
    // Some of Linux's notification servers read markup, and `notify-send` reads backslashes.
    let text = text.replace(|c: char| c.is_control() || "<>&\\".contains(c), " ");
    let mut command;
    if cfg!(target_os = "macos") {
        command = Command::new("osascript");
        let show = "display notification (item 2 of argv) with title (item 1 of argv)";
        command.args(["-e", "on run argv", "-e", show, "-e", "end run"]);
    } else {
        command = Command::new("notify-send");
        command.arg("--");
    }
    // Standard input and output belong to the client.
    command.args([TITLE, &text]).stdin(Stdio::null());
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let _ = std::thread::Builder::new().spawn(move || command.status());
}
