//! Masks: finds secrets, personal data and named fields in a message, and puts placeholders in their place.
//!
//! A [`Mask`] is one rule of a policy. A [`Masker`] applies all rules that cover one message, and returns a [`Masked`]: the new
//! bytes, what was found, and the rule that forbids the message, if one does. Everything outside a find keeps its bytes.
//!
//! ```text
//! message ─► secrets, personal ─┬─ nothing ─► unchanged
//!                               └─ search: each string that has a find, decoded, and the JSON in it ─► placeholder
//! ```
//!
//! A file imports only files below it in this list (a test checks it):
//!
//! - `texts`: what does an outside scanner read of a message, and where do its rewrites go?
//! - `schema`: which promises of an `outputSchema` would a masked result break?
//! - `credentials`: where does a server repeat what the gateway gave it, with or without a mask?
//! - `masker`: what do the rules make of the finds?
//! - `search`: where in a message are they, through every level of escapes?
//! - `note`: how does a model learn what a placeholder is?
//! - `handles`: which tokens does a server expect back?
//! - `place`: which members belong to the protocol?
//! - `secrets`, `assignments`, `authorization`, `private_keys`, `passwords`, `formats`, `keywords`, `personal`: where in a text are secrets and personal data?
//! - `links`: which tokens must pass?
//! - `tables`, `lines`: which value belongs to which name?
//! - `secret_names`, `randomness`: what is a secret?
//! - `rule`, `pattern`: what does a policy ask for?
//! - `placeholder`: what does the agent read instead?
//! - `blobs`: which text does a resource have in Base64?
//! - `markup`, `colours`, `wide`, `escapes`: what does this text say once its escapes are decoded?

mod assignments;
mod authorization;
mod blobs;
mod colours;
mod credentials;
mod escapes;
mod formats;
mod handles;
mod keywords;
mod lines;
mod links;
mod markup;
mod masker;
mod note;
mod passwords;
mod pattern;
mod personal;
mod place;
mod placeholder;
mod private_keys;
mod randomness;
mod rule;
mod schema;
mod search;
mod secret_names;
mod secrets;
mod tables;
mod texts;
mod wide;

pub(crate) use credentials::Quoting;
pub use credentials::{Credential, Credentials};
pub use formats::{TokenFormat, token_formats};
pub use handles::{DeclaredHandles, note_handles};
pub use masker::{FindCounts, Masked, Masker, secrets_in};
pub use note::{PLACEHOLDER_NOTE, with_note};
pub use pattern::NamedPattern;
pub use placeholder::{cut_sentence, is_written_back, without_partial_placeholder};
pub use randomness::looks_generated;
pub use rule::{DataKind, Mask, MaskAction, MaskSide};
pub use search::Unsearchable;
pub use secret_names::{is_secret_setting, is_service_key, names_secret};
pub use texts::{TextSource, Unscannable, edit_texts, texts_in, with_placeholder};
