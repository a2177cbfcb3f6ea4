//! Prints the seconds that masks for secrets and all personal data take for a file with one JSON value in each line.
//! `benches/masks` runs it beside other filters.

use proto::mask::{DataKind, Mask, MaskAction, MaskSide, Masker};
use proto_ledger::limit::HashKey;
use std::{hint::black_box, time::Instant};

const PASSES: u32 = 20;

fn main() {
    let text = match std::env::args()
        .skip(1)
        .find(|argument| !argument.starts_with("--"))
    {
        Some(file) => std::fs::read_to_string(file).expect("a file of JSON lines"),
        None => r#"{"to":"ana@example.com"}"#.to_owned(),
    };
    let mask = Mask {
        rule: String::new(),
        side: MaskSide::Result,
        action: MaskAction::Mask,
        find: DataKind::ALL.into(),
        fields: Vec::new(),
        patterns: Vec::new(),
        except: Vec::new(),
        except_fields: Vec::new(),
    };
    let masker = Masker {
        masks: &[mask.into()],
        credentials: &[],
        key: &HashKey([7; 16]),
    };
    let values: Vec<&str> = text.lines().collect();
    let count_masked = || {
        let masked = |value: &&str| masker.value(value.as_bytes()).expect("JSON").bytes;
        values.iter().filter_map(masked).map(black_box).count()
    };
    assert!(count_masked() > 0, "the masks find nothing in this file");
    let began = Instant::now();
    for _ in 0..PASSES {
        black_box(count_masked());
    }
    println!("{}", (began.elapsed() / PASSES).as_secs_f64());
}
