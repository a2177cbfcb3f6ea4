//! Rebuilds the request of a call from its approval, for a node that does not have the request.

use super::extras::without_extras;
use crate::mcp_names::{Method, Named};
use proto_ledger::approval::{Approval, Question};

pub struct RebuiltRequest {
    pub json: String,
    /// If not, the approval shows other values than were sent, or only a part of them.
    pub is_exact: bool,
}

impl RebuiltRequest {
    /// `None`: the approval does not show the name of the tool or the prompt as it was sent.
    pub fn of(approval: &Approval) -> Option<Self> {
        let question = &approval.question;
        let arguments = without_extras(&question.arguments);
        let is_exact =
            approval.is_whole() && !arguments.contains("(hidden)") && !arguments.contains("<U+");
        let named = |name: &str| {
            let name = serde_json::Value::from(name);
            let arguments = if is_exact { arguments.as_str() } else { "{}" };
            format!(r#"{{"name":{name},"arguments":{arguments}}}"#)
        };
        let (method, params) = if let Some(tool) = tool_name(question) {
            ("tools/call", named(tool))
        } else if question.tool == "resources/read" && is_exact {
            ("resources/read", arguments.clone())
        } else {
            let prompt = question.tool.strip_prefix("prompts/get ");
            let prompt = prompt.filter(|name| !name.contains("<U+"))?;
            ("prompts/get", named(prompt))
        };
        Some(Self {
            json: format!(r#"{{"jsonrpc":"2.0","id":0,"method":"{method}","params":{params}}}"#),
            is_exact,
        })
    }
}

/// The tool of a question as policies name it. `None`: the question is about something else, or it
/// may have spelled out a character of the name.
fn tool_name(question: &Question) -> Option<&str> {
    let method = question
        .tool
        .split_once(' ')
        .map(|(method, _)| Method::of(method));
    let is_item = question.tool == "resources/read"
        || method.is_some_and(|method| matches!(method.names(), Named::Prompt | Named::Event));
    (!is_item && !question.tool.contains("<U+")).then_some(&question.tool)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_question_about_a_tool_has_a_tools_name() {
        for (shown, is_tool) in [
            ("delete_customer", true),
            ("resources/read", false),
            ("prompts/get summary", false),
            ("echo<U+200B>", false),
        ] {
            let question = Question {
                tool: shown.into(),
                ..Question::default()
            };
            assert_eq!(tool_name(&question), is_tool.then_some(shown));
        }
    }
}
