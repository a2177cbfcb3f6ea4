//! What a webhook is told of an approval.

use crate::view::{Webhook, WebhookFormat};
use aws_lc_rs::hmac;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use proto::{admin::approvals::Approval, printable};
use serde_json::{Value, json};

/// Slack rejects a block of more than 3,000 characters.
const BLOCK_CHARS_MAX: usize = 2_900;

/// The body of the request.
pub(super) fn body(
    webhook: &Webhook,
    approval: &proto::approval::Approval,
    dashboard: Option<&str>,
) -> String {
    let approval = Approval::new(approval, webhook.arguments);
    let link = dashboard.map(|base| format!("{base}/approvals/{}", approval.id));
    let message = match webhook.format {
        WebhookFormat::Standard => json!({
            "type": "approval.requested",
            "timestamp": approval.asked,
            "data": approval,
            "link": link,
        }),
        WebhookFormat::Slack => slack(&approval, link),
    };
    message.to_string()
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
    let names = [&approval.person, &approval.label].into_iter().flatten();
    let who = names.fold(approval.grant.clone(), |who, name| format!("{who}, {name}"));
    let asks = format!("{who} asks to call {server}/{tool}: {}", approval.message);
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
        "Open until {}. tollgate approvals show {id}",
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
