//! Masks on any bytes: as a server's message, and as the text of a result beside a card number.

use proto::mask::{DataKind, Mask, MaskAction, MaskSide, Masker, NamedPattern};
use proto_ledger::limit::HashKey;
use serde_json::{Value, json};
use std::sync::{Arc, LazyLock};

const CARD: &str = "4111111111111111";
const CREDENTIAL: &str = "given/to the\"server";

/// The first mask alone takes the quick way through a message. With the second, every string is decoded.
static MASKS: LazyLock<[Arc<Mask>; 2]> = LazyLock::new(|| {
    let kinds = Mask {
        rule: String::new(),
        side: MaskSide::Result,
        action: MaskAction::Mask,
        find: DataKind::ALL.into(),
        fields: Vec::new(),
        patterns: Vec::new(),
        except: Vec::new(),
        except_fields: Vec::new(),
    };
    let named = Mask {
        find: Vec::new(),
        fields: vec![Mask::field("pin")],
        patterns: vec![NamedPattern::new("staff", r"E-\d+").expect("a pattern")],
        ..kinds.clone()
    };
    [kinds, named].map(Arc::new)
});

/// Masked JSON is still JSON, and no text hides a value that stands beside it.
pub fn masks(bytes: &[u8]) {
    let credentials = [CREDENTIAL.into()];
    let text = String::from_utf8_lossy(bytes);
    let planted = json!({ "id": 1, "result": { "content": [{ "text": format!("{text} , {CARD} , {CREDENTIAL}") }] } });
    for masks in [&MASKS[..1], &MASKS[..]] {
        let masker = Masker {
            masks,
            credentials: &credentials,
            key: &HashKey([7; 16]),
        };
        let changed = masker.message(bytes).ok().and_then(|masked| masked.bytes);
        if let Some(changed) = changed.filter(|_| serde_json::from_slice::<Value>(bytes).is_ok()) {
            serde_json::from_slice::<Value>(&changed).expect("a masked message is JSON");
        }
        // A message that cannot be searched is withheld.
        let Ok(masked) = masker.message(planted.to_string().as_bytes()) else {
            continue;
        };
        let masked: Value = serde_json::from_slice(&masked.bytes.expect("a find"))
            .expect("a masked result is JSON");
        let shown = masked["result"]["content"][0]["text"]
            .as_str()
            .expect("a text");
        assert!(
            !shown.contains(&format!(" , {CARD} , ")) && !shown.contains(CREDENTIAL),
            "{shown}"
        );
    }
}
