//! Values under a name, which may reveal a secret, be that of a handle, or be excepted by a mask.

use super::Search;
use crate::mask::{
    assignments,
    handles::is_handle,
    secret_names::{NAME_BYTES_MAX, SecretName},
};
use std::ops::Range;

impl Search<'_> {
    /// Notes the secret in the value of a member or a cell, if its name says that it has one.
    pub(super) fn named_secret(
        &mut self,
        name: &[u8],
        kind: Option<SecretName>,
        text: &[u8],
        value: Range<usize>,
    ) {
        let secret = kind.and_then(|kind| assignments::in_value(&text[value.clone()], kind));
        if let Some(secret) = secret {
            self.note_named(
                name,
                text,
                value.start + secret.start..value.start + secret.end,
            );
        }
    }

    /// Notes a value that only its name reveals, unless it is a handle.
    pub(super) fn note_named(&mut self, name: &[u8], text: &[u8], value: Range<usize>) {
        let before = &text[..value.start];
        if !self
            .tools
            .is_some_and(|tools| is_handle(tools, name, before, &text[value.clone()]))
        {
            self.in_field(name, |search| search.note_revealed(text, value));
        }
    }

    /// Runs the search of a field's value, which the masks that except the field leave alone.
    #[inline]
    pub(super) fn in_field<T>(&mut self, name: &[u8], search: impl FnOnce(&mut Self) -> T) -> T {
        let outer = (self.has_excepted_fields && name.len() <= NAME_BYTES_MAX)
            .then(|| std::mem::replace(&mut self.field_name, name.to_vec()));
        let found = search(self);
        if let Some(outer) = outer {
            self.field_name = outer;
        }
        found
    }
}
