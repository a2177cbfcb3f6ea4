//! Notices on the user's desktop.

use std::{
    env,
    path::Path,
    process::{Command, Stdio},
};

const TITLE: &str = "Tollgate";

/// Shows a notice if the desktop has the usual program for that, and does not wait for it.
pub fn show_notice(text: &str) {
    let text = String::from_iter(text.chars().map(inert));
    let mut command;
    if cfg!(target_os = "macos") {
        command = Command::new("osascript");
        let show = "display notification (item 2 of argv) with title (item 1 of argv)";
        command.args(["-e", "on run argv", "-e", show, "-e", "end run"]);
    } else {
        command = Command::new("notify-send");
        command.arg("--");
        if let Some(address) = unannounced_bus() {
            command.env("DBUS_SESSION_BUS_ADDRESS", address);
        }
    }
    // Standard input and output belong to the client.
    command.args([TITLE, &text]).stdin(Stdio::null());
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let _ = std::thread::Builder::new().spawn(move || command.status());
}

/// Some of Linux's notification servers read markup, and `notify-send` reads backslashes. These
/// signs matter in a command, so their wide forms stand in for them.
fn inert(c: char) -> char {
    match c {
        '<' => '＜',
        '>' => '＞',
        '&' => '＆',
        '\\' => '＼',
        _ if c.is_control() && c != '\n' => ' ',
        _ => c,
    }
}

/// The usual address of the user's session bus, if the client has passed no variable that leads
/// there. A desktop without that socket may still name its bus through X11.
fn unannounced_bus() -> Option<String> {
    let is_set = |name: &str| env::var_os(name).is_some_and(|value| !value.is_empty());
    let socket = format!("/run/user/{}/bus", cluster_platform::sys::own_user()?);
    let is_announced = is_set("DBUS_SESSION_BUS_ADDRESS")
        || is_set("XDG_RUNTIME_DIR")
        || is_set("DISPLAY") && !Path::new(&socket).exists();
    (!is_announced).then(|| format!("unix:path={socket}"))
}
