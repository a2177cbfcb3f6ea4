//! One question about a held call.

use super::arguments::readable;
use super::notice::Notice;
use crate::approval::Terms;
use crate::approval::{Fingerprint, Question};
use serde_json::json;
use std::sync::Arc;

/// The one field of a confirmation's form.
pub(super) const CONSENT: &str = "approve";

#[derive(Clone, Debug)]
pub struct Inquiry {
    /// Of the call and the meaning of its rule.
    pub fingerprint: Fingerprint,
    pub question: Arc<Question>,
    pub life_ms: u64,
    pub terms: Terms,
    /// Its rule has `self: false`.
    pub excludes_caller: bool,
    /// Set if the question has only an excerpt of the arguments.
    pub whole_arguments: Option<Arc<str>>,
}

impl Inquiry {
    /// The method and parameters that ask the client's user. To accept the form is the yes. It has a
    /// field because Codex accepts a form without one by itself when it has full access.
    pub fn elicitation(&self) -> Vec<u8> {
        let Question {
            message,
            tool,
            arguments,
            ..
        } = &*self.question;
        let arguments = readable(self.whole_arguments.as_deref().unwrap_or(arguments));
        let consent = json!({ "type": "boolean", "title": "Let this call run", "default": true });
        let request = json!({
            "method": "elicitation/create",
            "params": {
                "message": format!("{message}\n\nTool: {tool}\nArguments: {arguments}"),
                "requestedSchema": { "type": "object", "properties": { CONSENT: consent } },
            },
        });
        request.to_string().into()
    }

    /// For a call whose user has not answered.
    pub fn unanswered(&self) -> Notice {
        Notice::expired(&self.question.rule, None)
    }
}
