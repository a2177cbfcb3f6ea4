//! One question about a held call.

use super::{
    abridged::{Cut, abridged},
    arguments::{readable, spelled_out},
    labelled::{SEARCHED_BYTES_MAX, text_without_secrets, without_secrets},
    notice::Notice,
    summary::Summary,
};
use crate::{printable, scan::Value};
use proto_ledger::approval::{Fingerprint, Question, TEXT_BYTES_MAX, Terms};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;

/// The field of a confirmation's form that lets the call run.
pub(super) const CONSENT: &str = "approve";
/// The field that also settles the doubt about the tool.
pub(super) const REMEMBER: &str = "remember";

/// What Claude Code shows of a line in a terminal of 80 columns.
const LINE_COLUMNS: usize = 74;
/// How many lines it shows of a longer text.
const SHOWN_LINES: usize = 3;
/// One of these is the last of those lines if the call does not fit into them.
const SEE_BELOW: &str = "Parts are left out. Read them below first (Ctrl-O in Claude Code).";
const SEND_LESS: &str = "Parts are left out. To see all, refuse and let the agent send less.";

/// A definition of whose risk the guess is not sure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DoubtedTool {
    pub name: String,
    pub digest: String,
}

#[derive(Clone, Debug)]
pub struct Inquiry {
    /// Of the call and the meaning of its rule.
    pub fingerprint: Fingerprint,
    pub question: Arc<Question>,
    /// The question's message as a client's form shows it.
    pub prompt: String,
    pub life_ms: u64,
    pub terms: Terms,
    /// Its rule has `self: false`.
    pub excludes_caller: bool,
    /// Set if the question has only an excerpt of the arguments.
    pub whole_arguments: Option<Arc<str>>,
    /// This is set if only a doubt causes the question.
    pub doubt: Option<DoubtedTool>,
    /// A sentence that approvers read. The agent does not, because it might run the command in it.
    pub advice: Option<String>,
}

impl Inquiry {
    /// The method and parameters that ask the client's user. The field starts as false, because
    /// some clients submit a form's defaults unasked, and Codex would otherwise preselect true.
    pub fn elicitation(&self) -> Vec<u8> {
        let consent = json!({ "type": "boolean", "title": "Let this call run", "default": false });
        let mut fields = json!({ CONSENT: consent });
        if let Some(doubt) = &self.doubt {
            let title = format!("Remember that {} is harmless", spelled_out(&doubt.name));
            fields[REMEMBER] = json!({ "type": "boolean", "title": title, "default": false });
        }
        let request = json!({
            "method": "elicitation/create",
            "params": {
                "message": self.text(),
                "requestedSchema": { "type": "object", "properties": fields, "required": [CONSENT] },
            },
        });
        request.to_string().into()
    }

    /// The call comes first, and may take all the lines that a client is sure to show. If it needs
    /// more, the last of them says how to see the rest.
    fn text(&self) -> String {
        let Question {
            tool, arguments, ..
        } = &*self.question;
        let arguments = self.whole_arguments.as_deref().unwrap_or(arguments);
        let Summary { line, is_complete } =
            Summary::on_lines(tool, arguments, SHOWN_LINES, LINE_COLUMNS);
        let why = &self.prompt;
        if is_complete {
            return format!("{line}\n{why}");
        }
        let line = Summary::on_lines(tool, arguments, SHOWN_LINES - 1, LINE_COLUMNS).line;
        let (advice, heading) = if arguments.len() > SEARCHED_BYTES_MAX {
            (
                SEND_LESS,
                "Too large to show whole. A part of the arguments",
            )
        } else {
            (SEE_BELOW, "All arguments")
        };
        let part = abridged(
            Value::new(arguments.as_bytes()),
            SEARCHED_BYTES_MAX,
            Cut::BetweenWords,
        );
        let arguments = without_secrets(&part)
            .map_or_else(|| text_without_secrets(&part), |json| readable(&json));
        format!(
            "{line}\n{advice}\n{why}\n{heading} of {}: {arguments}",
            printable::line(tool)
        )
    }

    /// The question with its advice, if that fits whole.
    pub fn for_approvers(&self) -> Arc<Question> {
        let mut question = self.question.clone();
        if let Some(advice) = &self.advice {
            let message = format!("{}. {advice}", question.message.trim_end_matches('.'));
            if message.len() <= TEXT_BYTES_MAX {
                Arc::make_mut(&mut question).message = message;
            }
        }
        question
    }

    /// For a call whose user has not answered.
    pub fn unanswered(&self) -> Notice {
        Notice::expired(&self.question.rule, None)
    }
}
