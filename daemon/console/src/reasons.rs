//! Why a request was denied, as a sentence made from its code and the JSON Pointer of its rule.

use daemon_base::terminal::capital;
use proto::policy::{BASELINE_RULE, BUDGET_RULE, POSTURE_RULE, SERVER_RULE};

/// The list that a rule is in.
fn list_of(rule: &str) -> Option<&str> {
    // The name of a tool may be that of a list.
    let depth = if rule.starts_with("/all_tools/") {
        2
    } else {
        3
    };
    rule.split('/').nth(depth)
}

pub(super) fn sentence(code: &str, rule: &str) -> String {
    let sentence = match (code, list_of(rule)) {
        ("rule", _) if [BASELINE_RULE, POSTURE_RULE].contains(&rule) => {
            "It does not count as reading."
        }
        ("rule", _) if rule == BUDGET_RULE => "Its cost is not known, so no budget can count it.",
        ("rule", Some("require")) => "The arguments are not as the policy requires.",
        ("rule", _) => "A rule denies this call.",
        ("hidden", _) if rule == "(renamed)" => "The tool has another name here.",
        ("hidden", _) => "The tool is hidden.",
        ("default", _) => "The policy does not list it.",
        ("limit", _) if rule.starts_with(SERVER_RULE) => {
            "Its server is busy with the calls of all callers."
        }
        ("limit", _) => "It would exceed a limit.",
        ("approval", _) => "It needs a person's approval.",
        ("mask", _) if rule == "(placeholder)" => {
            "It would write a placeholder in the place of the real content."
        }
        ("mask", _) => "Its arguments have data that must not be sent.",
        ("changed", _) => "Its changed definition is not accepted yet.",
        ("decider", _) => "A decision server denies it.",
        ("scanner", _) => "A scanner objects to its text.",
        ("undecided", _) if rule == BASELINE_RULE || rule.contains("/scan/") => {
            "Its text could not be scanned."
        }
        ("undecided", _) => "A decision server did not answer.",
        ("unsent", _) => "Its client gave up before it was sent.",
        ("stopped", _) => "An operator has stopped such calls.",
        ("no_policy", _) => "The grant has no policy on this server.",
        ("unreachable", _) => "Its limits could not be checked.",
        ("audit", _) => "It could not be recorded.",
        ("overloaded", _) => "A bound of the gateway is reached.",
        ("legacy_only", _) => "The client was told to open a session.",
        ("shut_down", _) => "Its node shut down before the answer.",
        ("session_ended", _) => "Its session or its grant ended before the answer.",
        ("upstream_connect", _) => "The server cannot be reached.",
        ("upstream_credentials", _) => "The server rejects the gateway's credentials.",
        ("not_connected", _) => "The caller has not connected an account.",
        (other, _) => return capital(&other.replace('_', " ")) + ".",
    };
    sentence.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_requirement_is_told_from_a_tool_of_that_name() {
        assert_eq!(
            sentence("rule", "/all_tools/require/0"),
            "The arguments are not as the policy requires."
        );
        assert_eq!(
            sentence("rule", "/tools/require/deny_if/1"),
            "A rule denies this call."
        );
        assert_eq!(sentence("token_invalid", ""), "Token invalid.");
    }
}
