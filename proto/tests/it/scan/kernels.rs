//! This processor's kernel against the portable one, on the fuzzer's seeds. It needs no other crate, so it is quick to
//! build for another processor.

#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "the test reads the seeds"
)]

use proto::scan::{
    Bounds, Sender,
    jsonrpc::{read, read_plain},
};
use std::fs;

const SEEDS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fuzz/seeds");
const CALL: &[u8] =
    br#"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"t","arguments":"#;

fn seeds() -> Vec<Vec<u8>> {
    let targets = fs::read_dir(SEEDS).unwrap();
    let files = targets.flat_map(|target| fs::read_dir(target.unwrap().path()).unwrap());
    files
        .map(|file| fs::read(file.unwrap().path()).unwrap())
        .collect()
}

/// A seed as a body, as arguments and as the contents of a string. The first byte of the target `scan` chooses among
/// such forms, so each is also made without it.
fn bodies(seed: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let forms = [seed, seed.get(1..).unwrap_or_default()];
    forms.into_iter().flat_map(|bytes| {
        let text = serde_json::to_vec(&String::from_utf8_lossy(bytes)).unwrap();
        [
            bytes.to_vec(),
            [CALL, bytes, b"}}"].concat(),
            [CALL, b"{\"text\":", &text, b"}}}"].concat(),
        ]
    })
}

/// Returns whether the body is accepted from a server.
fn agree(body: &[u8]) -> bool {
    let bounds = Bounds::default();
    let [_, accepted] = [Sender::Client, Sender::Server].map(|from| {
        let said = read(body, &bounds, from);
        let plain = read_plain(body, &bounds, from);
        assert_eq!(said, plain, "{}", body.escape_ascii());
        said.is_ok()
    });
    accepted
}

#[test]
fn both_kernels_read_every_seed_alike_wherever_the_body_ends() {
    let seeds = seeds();
    let mut accepted = 0;
    for body in seeds.iter().flat_map(|seed| bodies(seed)) {
        accepted += usize::from(agree(&body));
        // The kernels read the last bytes of a body in another way than the rest.
        for spaces in [15, 17, 64] {
            agree(&[&body[..], &vec![b' '; spaces]].concat());
        }
        for eighths in 1..8 {
            agree(&body[..body.len() * eighths / 8]);
        }
    }
    assert!(accepted > 2 * seeds.len(), "{accepted} were accepted");
}
