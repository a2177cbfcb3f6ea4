//! The generic guardrail API of LiteLLM, which takes a list of texts and returns one.

use super::{NoVerdict, Verdict, object};
use serde::Deserialize;
use serde_json::json;

#[derive(Deserialize)]
struct Answer {
    action: Action,
    texts: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum Action {
    None,
    GuardrailIntervened,
    Blocked,
}

/// A result is on its way to a model, as a `request` is. Some servers take a `response` for the
/// model's own answer, and pass it unread.
pub(super) fn question(texts: &[String]) -> String {
    json!({ "input_type": "request", "texts": texts, "request_data": {} }).to_string()
}

/// LiteLLM takes an unknown action, or an intervention without texts, for a pass. Here they are no
/// answer.
pub(super) fn read(answer: &[u8], texts: &[String]) -> Result<Verdict, NoVerdict> {
    let unknown = NoVerdict::Unusable("sent no JSON object with a known `action`");
    let answer: Answer = object(answer).ok_or(unknown)?;
    match (answer.action, answer.texts.filter(|new| !new.is_empty())) {
        (Action::Blocked, _) => Ok(Verdict::Block),
        (Action::None, None) => Ok(Verdict::Pass),
        (Action::None, Some(new)) if new == texts => Ok(Verdict::Pass),
        (_, Some(new)) if new.len() == texts.len() => Ok(Verdict::Rewrite(new)),
        (Action::None | Action::GuardrailIntervened, _) => Err(NoVerdict::Unusable(
            "did not return one text for each that it was sent",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_action_with_all_texts_is_a_verdict() {
        let texts = ["a".to_owned(), "b".to_owned()];
        let verdict = |answer: &str| read(answer.as_bytes(), &texts).ok();
        let rewrite = Verdict::Rewrite(vec!["a".into(), "c".into()]);
        assert_eq!(
            verdict(r#"{"action":"NONE","texts":null}"#),
            Some(Verdict::Pass)
        );
        assert_eq!(
            verdict(r#"{"action":"NONE","texts":["a","c"]}"#),
            Some(rewrite)
        );
        assert_eq!(verdict(r#"{"action":"BLOCKED"}"#), Some(Verdict::Block));
        for answer in [
            "{}",
            r#"["NONE",null]"#,
            r#"{"action":"none"}"#,
            r#"{"action":"BLOCKED","action":"NONE"}"#,
            r#"{"action":"GUARDRAIL_INTERVENED"}"#,
            r#"{"action":"GUARDRAIL_INTERVENED","texts":["c"]}"#,
        ] {
            assert_eq!(verdict(answer), None, "{answer}");
        }
    }
}
