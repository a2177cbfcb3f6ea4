//! The result of a tool, as a person reads it.

use serde_json::Value;

#[derive(Debug, PartialEq, Eq)]
pub struct ToolResult {
    /// Its texts, and a word for each part that is none. A result without parts is shown as JSON.
    pub text: String,
    /// The tool has failed, was denied, or has not finished.
    pub is_error: bool,
}

impl ToolResult {
    pub fn of(result: &Value) -> Self {
        let parts = result["content"].as_array().into_iter().flatten();
        let parts: Vec<_> = parts
            .map(
                |part| match part["text"].as_str().or(part["resource"]["text"].as_str()) {
                    Some(text) => text.to_owned(),
                    None => format!("[{}]", part["type"].as_str().unwrap_or("content")),
                },
            )
            .collect();
        Self {
            text: if parts.is_empty() {
                format!("{result:#}")
            } else {
                parts.join("\n")
            },
            is_error: result["isError"] == true
                || result["resultType"]
                    .as_str()
                    .is_some_and(|kind| kind != "complete"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn texts_are_shown_and_a_question_is_no_success() {
        let result = json!({ "content": [{ "type": "text", "text": "a" }, { "type": "image" }] });
        assert_eq!(
            ToolResult::of(&result),
            ToolResult {
                text: "a\n[image]".into(),
                is_error: false
            }
        );
        assert!(ToolResult::of(&json!({ "resultType": "input_required" })).is_error);
    }
}
