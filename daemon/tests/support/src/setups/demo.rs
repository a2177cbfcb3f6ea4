//! A running `tollgate demo`, and what it has printed.

use crate::{Client, PATIENCE, clock, pause, program_at, tollgate_binary, unix_ms};
use std::{
    ffi::OsStr,
    io::{BufRead as _, BufReader},
    process::{Child, Stdio},
    sync::mpsc,
    time::Duration,
};

pub struct Demo {
    pub child: Child,
    pub text: String,
    /// The file of further examples that the text names.
    pub examples: String,
}

impl Demo {
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    pub fn start_with(more: &[&OsStr]) -> Self {
        // Its clock begins with a minute, so that the window of its limit lasts through a test.
        let mut child = program_at(tollgate_binary(), unix_ms() / 60_000 * 60_000)
            .env(
                "XDG_RUNTIME_DIR",
                crate::build_dir().with_file_name("tmp/demos"),
            )
            .args(["demo", "--port", "0"])
            .args(more)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        let (sender, receiver) = mpsc::channel();
        std::thread::spawn(move || {
            let mut text = String::new();
            for line in stdout.lines().map_while(Result::ok) {
                text.push_str(&line);
                text.push('\n');
                if line.contains("/enter?code=") {
                    let _ = sender.send(std::mem::take(&mut text));
                }
            }
        });
        match receiver.recv_timeout(PATIENCE) {
            Ok(text) => {
                let file = text.lines().find_map(|line| line.split_once(":  cat "));
                let examples = std::fs::read_to_string(file.unwrap().1).unwrap();
                Self {
                    child,
                    text,
                    examples,
                }
            }
            Err(_) => {
                let _ = child.kill();
                panic!("the demo did not start");
            }
        }
    }

    /// The block that follows this heading's line.
    pub fn block(&self, heading: &str) -> &str {
        let after = [&self.text, &self.examples]
            .into_iter()
            .find_map(|text| text.split(heading).nth(1))
            .unwrap_or_else(|| panic!("{heading}: {}", self.text));
        after.split("\n\n").nth(1).unwrap().trim()
    }

    pub fn token(&self, grant: &str) -> String {
        let line = self
            .text
            .lines()
            .find(|line| line.trim_start().starts_with(&format!("{grant}  ")))
            .unwrap();
        line.split_whitespace().nth(1).unwrap().to_owned()
    }

    pub fn interrupt(&mut self) {
        // Not after the end was seen: the number may be another's by then.
        if let (Ok(None), Some(pid)) = (
            self.child.try_wait(),
            rustix::process::Pid::from_raw(self.child.id() as i32),
        ) {
            let _ = rustix::process::kill_process(pid, rustix::process::Signal::INT);
        }
    }

    pub fn client(&self, endpoint: &str, grant: &str) -> Client {
        let at = self
            .text
            .split("http://")
            .nth(1)
            .unwrap()
            .split('/')
            .next()
            .unwrap();
        Client {
            address: at.parse().unwrap(),
            path: format!("/mcp/{endpoint}"),
            token: self.token(grant),
            session: None,
        }
    }
}

impl Drop for Demo {
    /// As Ctrl-C does, so that its files go too.
    fn drop(&mut self) {
        self.interrupt();
        let until = clock::instant() + PATIENCE;
        while matches!(self.child.try_wait(), Ok(None)) && clock::instant() < until {
            pause(Duration::from_millis(10));
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
