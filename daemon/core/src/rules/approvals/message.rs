//! What a webhook is told of an approval, or of changed definitions.

use aws_lc_rs::hmac;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use daemon_base::view::{Webhook, WebhookFormat};
use proto::{admin::approvals::Approval, audit::bounded_tool, mcp::DefinitionKind, printable};
use proto_ledger::time::rfc3339;
use serde_json::{Value, json};

/// Slack rejects a block of more than 3,000 characters.
const BLOCK_CHARS_MAX: usize = 2_900;
/// Most definitions that one message names.
const NAMES_MAX: usize = 100;

/// The body of the request.
pub(super) fn body(webhook: &Webhook, approval: &Approval, dashboard: Option<&str>) -> String {
    let link = dashboard.map(|base| format!("{base}/approvals/{}", approval.id));
    let message = match webhook.format {
        WebhookFormat::Standard => json!({
            "type": "approval.requested",
            "timestamp": approval.asked,
            "data": approval,
            "link": link,
        }),
        WebhookFormat::Slack => slack(approval, link),
    };
    message.to_string()
}

/// The body of a request about changed definitions. It has their names, and none of their text.
pub(super) fn of_changes(
    webhook: &Webhook,
    server: &str,
    changed: &[(DefinitionKind, String)],
    dashboard: Option<&str>,
) -> String {
    let link = dashboard.map(|base| format!("{base}/servers/{server}"));
    let first = changed
        .iter()
        .take(NAMES_MAX)
        .map(|(kind, name)| (kind, bounded_tool(name)));
    let message = match webhook.format {
        WebhookFormat::Standard => json!({
            "type": "definitions.changed",
            "timestamp": rfc3339(daemon_base::clock::now().unix_ms),
            "data": { "server": server, "count": changed.len(), "definitions": first.map(|(kind, name)| json!({ "kind": kind, "name": name })).collect::<Vec<_>>() },
            "link": link,
        }),
        WebhookFormat::Slack => {
            let names: Vec<_> = first
                .map(|(kind, name)| {
                    if name.is_empty() {
                        kind.key().to_owned()
                    } else {
                        name
                    }
                })
                .collect();
            let text = format!(
                "Definitions of the server {server} are new or have changed. See tollgate server diff {server}: {}",
                names.join(", ")
            );
            slack_text(&text)
        }
    };
    message.to_string()
}

/// A message for Slack that is one line of plain text.
pub(in crate::rules) fn slack_text(text: &str) -> Value {
    json!({ "text": escaped(&printable::line(text)), "mrkdwn": false, "unfurl_links": false })
}

/// The value of `webhook-signature`.
pub(super) fn signature(key: &[u8], id: &str, unix_s: u64, body: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    let tag = hmac::sign(&key, format!("{id}.{unix_s}.{body}").as_bytes());
    format!("v1,{}", STANDARD.encode(tag))
}

/// Only the link is formatted text: all else may come from an agent.
fn slack(approval: &Approval, link: Option<String>) -> Value {
    let Approval {
        id, server, tool, ..
    } = approval;
    // The id of a person's copy of a grant ends with their key, which tells an approver nothing.
    let (grant, _) = daemon_base::view::split_grant_id(&approval.grant);
    let who = approval.named_person().unwrap_or("An agent".to_owned());
    let label = approval.label.as_ref().map(|label| format!(" ({label})"));
    let asks = format!(
        "{who} wants to call the tool {tool} on the server {server}, using the grant {grant}{}. It needs approval: {}",
        label.unwrap_or_default(),
        approval.message
    );
    let asks = escaped(&printable::line(&asks));
    let plain = |text: String| json!({ "type": "plain_text", "text": text, "emoji": false });
    let section = |text: Value| json!({ "type": "section", "text": text });
    let mut blocks = vec![section(plain(asks.clone()))];
    blocks.extend(
        approval
            .repeat_warning()
            .map(|warning| section(plain(warning))),
    );
    let arguments = approval.arguments.as_deref().map(printable::lines);
    blocks.extend(arguments.map(|arguments| section(plain(escaped(&arguments)))));
    blocks.extend(link.map(|link| {
        let text = format!("<{}|Answer in the dashboard>", escaped(&link));
        section(json!({ "type": "mrkdwn", "text": text }))
    }));
    let how = format!(
        "You can answer until {}. In a terminal, run: tollgate approvals show {id}",
        approval.until
    );
    blocks.push(json!({ "type": "context", "elements": [plain(how)] }));
    json!({
        "text": asks,
        "mrkdwn": false,
        "unfurl_links": false,
        "blocks": blocks,
    })
}

/// Slack takes `<…>` for a mention or a link wherever it stands.
fn escaped(text: &str) -> String {
    let (mut out, mut chars) = (String::new(), 0);
    for c in text.chars() {
        if chars >= BLOCK_CHARS_MAX {
            return out + " … (cut: see the whole before you answer)";
        }
        let before = out.len();
        match c {
            '&' => out += "&amp;",
            '<' => out += "&lt;",
            '>' => out += "&gt;",
            c => out.push(c),
        }
        chars += out.len() - before;
    }
    out
}
