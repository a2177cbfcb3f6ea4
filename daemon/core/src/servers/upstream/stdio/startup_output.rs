//! What a command has written to standard error before its first answer, which mostly says why it does not start.

use std::{collections::VecDeque, time::Duration};
use tokio::{sync::watch, time::timeout};

/// Enough for an error message above a short stack trace.
const LINES_MAX: usize = 20;
const LINE_BYTES_MAX: usize = 300;
/// A request fails as soon as the command's standard output ends, and its standard error may be read a moment later.
const END_WAIT: Duration = Duration::from_millis(500);

/// The last lines of the newest process of one server.
#[derive(Debug, Default)]
pub struct StartupOutput(watch::Sender<Lines>);

#[derive(Debug, Default)]
struct Lines {
    /// The process that may still add lines.
    writer: Option<u32>,
    last: VecDeque<String>,
}

impl StartupOutput {
    /// Forgets the lines of earlier processes, and takes those of this one from now on.
    pub(super) fn begin(&self, pid: u32) {
        self.0.send_replace(Lines {
            writer: Some(pid),
            last: VecDeque::new(),
        });
    }

    pub(super) fn clear(&self) {
        self.0.send_replace(Lines::default());
    }

    pub(super) fn push(&self, pid: u32, line: &str) {
        self.0.send_modify(|lines| {
            if lines.writer == Some(pid) && !line.trim().is_empty() {
                lines.last.drain(..lines.last.len() / LINES_MAX);
                let kept = &line[..line.floor_char_boundary(LINE_BYTES_MAX)];
                let ellipsis = if kept.len() < line.len() { "…" } else { "" };
                lines.last.push_back(format!("{kept}{ellipsis}"));
            }
        });
    }

    /// Notes that this process has closed its standard error.
    pub(super) fn end(&self, pid: u32) {
        self.0.send_modify(|lines| {
            lines.writer.take_if(|writer| *writer == pid);
        });
    }

    /// The lines, after a short wait for the last ones if the process still runs.
    pub async fn lines(&self) -> Vec<String> {
        let mut changes = self.0.subscribe();
        let _ = timeout(END_WAIT, changes.wait_for(|lines| lines.writer.is_none())).await;
        Vec::from(self.0.borrow().last.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_last_lines_of_the_newest_process_are_kept_and_each_is_bounded() {
        let output = StartupOutput::default();
        output.begin(1);
        output.push(1, "of the first");
        output.begin(2);
        for number in 0..30 {
            output.push(2, &number.to_string());
        }
        output.push(2, " ");
        output.end(1);
        output.push(1, "late");
        output.push(2, &"ä".repeat(1_000));
        output.end(2);
        let mut expected = Vec::from_iter((11..30).map(|number| number.to_string()));
        expected.push("ä".repeat(150) + "…");
        assert_eq!(output.lines().await, expected);
    }
}
