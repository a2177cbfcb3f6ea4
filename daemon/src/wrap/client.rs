//! The client: lines on standard input and output, checked by a policy if there is one.

use super::{
    INVALID_REQUEST, MESSAGE_BYTES_MAX,
    approvals::Passage,
    filter::{Filter, Rejected, refused},
    hold::{HeldRequest, Holds},
    log,
};
use crate::{bounds::Bounds, lock};
use proto::{
    limit::Outcome,
    mcp,
    scan::{self, Body, Sender, lines::LineSplitter, loose, repair},
};
use std::{
    io::{self, Read, Write},
    sync::Mutex,
    thread,
};

pub(super) struct Client {
    filter: Option<Mutex<Filter>>,
}

impl Client {
    pub(super) fn new(filter: Option<Filter>) -> Self {
        Self {
            filter: filter.map(Mutex::new),
        }
    }

    /// Reads until the client closes its end. Admitted messages go to `forward`; others are answered.
    pub(super) fn read(&self, forward: impl FnMut(Vec<u8>) + Send) {
        let forward = Mutex::new(forward);
        let send = &|checked: Result<Vec<u8>, Rejected>| match checked {
            Ok(message) => (*lock(&forward))(message),
            Err(Some(reply)) => print(&reply),
            Err(None) => {}
        };
        let holds = self
            .filter
            .as_ref()
            .and_then(|filter| Holds::of(filter, print));
        let holds = holds.as_ref();
        thread::scope(|scope| {
            let hold = |request: HeldRequest| {
                scope.spawn(move || holds.map(|holds| send(holds.wait(request))));
            };
            read_lines(io::stdin(), |line| send(self.check(line, holds, hold)));
            holds.into_iter().for_each(Holds::close);
        });
    }

    fn check(
        &self,
        line: &[u8],
        holds: Option<&Holds<'_>>,
        hold: impl FnOnce(HeldRequest),
    ) -> Result<Vec<u8>, Rejected> {
        let read = scan::read(line, &Bounds::default().scan(), Sender::Client);
        let body = match read {
            Ok(body) => body,
            // If it is an answer, the server is the one that waits.
            Err(refusal) => {
                return match loose::read(line)
                    .filter(|answer| !matches!(answer.id, [b'{' | b'[', ..]))
                {
                    Some(answer) => Ok(refused(answer.id, refusal.reason.text())),
                    None => {
                        let id = refusal.id.and_then(|id| line.get(id.start..id.end));
                        Err(Some(mcp::Violation::unreadable(&refusal).to_error(id)))
                    }
                };
            }
        };
        match (body, &self.filter) {
            (Body::One(message), Some(filter)) => match holds {
                Some(holds) => holds.check(&message, hold),
                None => lock(filter).check(&message, &mut Passage::default()),
            },
            (Body::One(message), None) => Ok(message.raw.to_vec()),
            (Body::Batch(_), _) => {
                let why = "Batches are not supported: send one message on each line";
                Err(Some(mcp::error(None, INVALID_REQUEST, why, None)))
            }
        }
    }

    /// Passes on a message of the server. `outcome`: what the transport knows of the call that it answers.
    pub(super) fn deliver(&self, message: &[u8], outcome: Option<Outcome>) {
        let decoded = repair::encoding(message);
        let message = decoded.as_deref().unwrap_or(message);
        let message = match &self.filter {
            Some(filter) => lock(filter).inspect(message, outcome),
            None => Some(message.into()),
        };
        if let Some(message) = message {
            print(&message);
        }
    }
}

fn print(message: &[u8]) {
    // A client that has left has closed standard input too, which ends this process.
    let _ = write_line(&mut io::stdout(), message);
}

/// Calls `each` with every line until the input ends.
pub(super) fn read_lines(mut input: impl Read, mut each: impl FnMut(&[u8])) {
    let (mut lines, mut buffer) = (LineSplitter::new(MESSAGE_BYTES_MAX), vec![0; 64 << 10]);
    loop {
        let length = match input.read(&mut buffer) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Ok(0) | Err(_) => return,
            Ok(length) => length,
        };
        if lines.push(&buffer[..length], &mut each).is_err() {
            log(format_args!(
                "a message of more than {MESSAGE_BYTES_MAX} bytes was dropped"
            ));
        }
    }
}

/// Writes a message as one line. In JSON a carriage return is white space, but Python ends a line there, and would find a
/// second message inside the one that was checked.
pub(super) fn write_line(output: &mut impl Write, message: &[u8]) -> io::Result<()> {
    let flat = |byte: &u8| {
        if matches!(byte, b'\r' | b'\n') {
            b' '
        } else {
            *byte
        }
    };
    let line: Vec<u8> = message.iter().map(flat).chain([b'\n']).collect();
    output.write_all(&line)
}
