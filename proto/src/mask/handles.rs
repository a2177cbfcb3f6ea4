//! Tells a handle, such as the token of a table or of a preview, from a credential. A server that
//! declares a `…token` as an argument expects the agent to send that value back.
//!
//! Only the name stops counting as evidence. A value that has a vendor's shape, that the server
//! was given, or that stands under another secret's name is masked all the same.

use super::{
    formats::token_formats,
    secret_names::{SecretName, Words, is_in_capitals, lists},
};
use crate::scan::{Value, value::Type};
use std::collections::BTreeSet;

/// In the name of a token, these say that it grants access. So does the name of a vendor.
const CREDENTIALS: &str = "access refresh id identity oauth oidc saml sso jwt bearer api session \
    authentication login reset recovery mfa otp security private personal user account bot admin \
    root master service deploy runner registry registration installation webhook vault gh hf ci";

/// The tools of the server whose message is masked.
pub trait DeclaredHandles: std::fmt::Debug {
    /// Whether [`note_handles`] finds this name in the schema of one of them.
    fn declares(&self, handle: &str) -> bool;
}

/// Adds the arguments of an input schema, at any depth, whose names can be those of handles.
pub fn note_handles(schema: Value<'_>, handles: &mut BTreeSet<String>) {
    match schema.kind() {
        Type::Object => {
            for (key, member) in schema.members() {
                if key == "properties" && member.kind() == Type::Object {
                    let names = member.members().map(|(name, _)| name);
                    handles.extend(names.filter_map(|name| handle_name(name.as_bytes())));
                }
                note_handles(member, handles);
            }
        }
        Type::Array => schema
            .elements()
            .for_each(|part| note_handles(part, handles)),
        Type::String | Type::Null | Type::Bool | Type::Number => {}
    }
}

/// `before` is the text up to the value.
pub(super) fn is_handle(
    tools: &dyn DeclaredHandles,
    name: &[u8],
    before: &[u8],
    value: &[u8],
) -> bool {
    // With other signs, the value may run on into a password, as in `a;password=b`.
    let mut unpadded = value.iter().rev().skip_while(|byte| **byte == b'=');
    unpadded.all(|byte| byte.is_ascii_alphanumeric() || b"-_.~+/".contains(byte))
        && !["Bearer ", "Basic "]
            .iter()
            .any(|scheme| before.ends_with(scheme.as_bytes()))
        && handle_name(name).is_some_and(|name| tools.declares(&name))
}

/// The one spelling of `app_token` and `appToken`. A name in capitals is that of a variable.
fn handle_name(name: &[u8]) -> Option<String> {
    let words = Words::of(name);
    let words = Vec::from_iter(words.iter());
    let [kind @ .., "token"] = &words[..] else {
        return None;
    };
    let joined = kind.concat();
    let is_handle = !kind.is_empty()
        && !is_in_capitals(name)
        && !kind.iter().copied().chain([&*joined]).any(names_credential);
    is_handle.then_some(joined)
}

fn names_credential(word: &str) -> bool {
    let mut vendors = token_formats()
        .iter()
        .filter_map(|format| format.vendor.split(' ').next());
    lists(CREDENTIALS, word)
        || SecretName::of_word(word).is_some()
        || vendors.any(|vendor| vendor.eq_ignore_ascii_case(word))
}
