//! Tokens, and the parts of a gateway's configuration.

use proto::grant::encode_token;
use serde_json::Value;
use std::path::Path;

/// A grant's token with what the configuration keeps of it.
#[derive(Clone)]
pub struct Token {
    pub text: String,
    pub sha256: String,
}

pub fn new_token() -> Token {
    let text = encode_token(&daemon_base::clock::random());
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, text.as_bytes());
    let sha256 = format!(
        "sha256:{}",
        digest
            .as_ref()
            .iter()
            .map(|b| format!("{b:02x}"))
            .collect::<String>()
    );
    Token { text, sha256 }
}

pub(super) fn complete(dir: &Path, config: &str) -> String {
    let mut whole = config.to_owned();
    for (key, value) in [
        (
            "listeners",
            "listeners:\n  - address: 127.0.0.1:0\n".to_owned(),
        ),
        (
            "audit",
            format!(
                "audit:\n  sink:\n    file:\n      path: {}\n",
                dir.join("audit.jsonl").display()
            ),
        ),
        (
            "admin",
            format!(
                "admin:\n  socket: {}\n",
                dir.join("admin/admin.sock").display()
            ),
        ),
    ] {
        if !config
            .lines()
            .any(|line| line.starts_with(&format!("{key}:")))
        {
            whole.push_str(&value);
        }
    }
    whole
}

/// The `policies` and `grants` sections.
pub fn sections(policies: &str, grants: &[(&str, &Token, &str)]) -> String {
    let mut yaml = format!("policies:\n{policies}\ngrants:\n");
    for (id, token, policy) in grants {
        let policy = if policy.is_empty() { "null" } else { policy };
        yaml.push_str(&format!(
            "  - id: {id}\n    token_sha256: {}\n    servers: {{ s: {policy} }}\n",
            token.sha256
        ));
    }
    yaml
}

/// A policy section entry with an inline native policy.
pub fn inline(name: &str, policy: &Value) -> String {
    format!("  {name}:\n    inline: {policy}\n")
}

/// Adds `cluster.data_dir`, for a gateway that has no environment of its own to take it from.
pub(super) fn with_data_dir(config: &str, directory: &Path) -> String {
    let key = format!("data_dir: '{}'", directory.display());
    if config.contains("data_dir:") {
        config.to_owned()
    } else if config.contains("cluster: {") {
        config.replacen("cluster: {", &format!("cluster: {{ {key},"), 1)
    } else if config.contains("cluster:\n") {
        config.replacen("cluster:\n", &format!("cluster:\n  {key}\n"), 1)
    } else {
        format!("{config}cluster: {{ {key} }}\n")
    }
}
