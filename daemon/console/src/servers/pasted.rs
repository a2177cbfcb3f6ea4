//! What people paste into the form for a server: a client's block of servers, or a command line.

use daemon_config::client_files;
use proto::doc;
use serde_json::{Map, Value, json};

/// The keys under which clients list their servers.
const SECTIONS: [&str; 4] = ["mcpServers", "servers", "context_servers", "mcp_servers"];
/// The keys of a client's entry that the gateway has under the same name or another.
const RENAMED: [(&str, &str); 8] = [
    ("command", "command"),
    ("args", "args"),
    ("env", "env"),
    ("cwd", "dir"),
    ("url", "url"),
    ("serverUrl", "url"),
    ("httpUrl", "url"),
    ("headers", "headers"),
];
/// Keys that only clients have, and that the gateway can do without.
const OF_CLIENTS: [&str; 10] = [
    "type",
    "transportType",
    "source",
    "description",
    "disabled",
    "enabled",
    "autoApprove",
    "alwaysAllow",
    "trust",
    "gallery",
];
const SERVERS_MAX: usize = 50;

/// A server's document, with its name if the text has one.
pub(super) type PastedServer = (Option<String>, Value);

pub(super) fn command(text: &str) -> Result<Value, String> {
    let words = shlex::split(text).ok_or("A quote is not closed.")?;
    let is_name = |name: &str| {
        !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    let assigned: Vec<_> = words
        .iter()
        .map_while(|word| word.split_once('=').filter(|(name, _)| is_name(name)))
        .collect();
    let (command, args) = words[assigned.len()..]
        .split_first()
        .ok_or("Give the command that starts the server.")?;
    let mut server = json!({ "command": command, "args": args });
    for (name, value) in assigned {
        server["env"][name] = value.into();
    }
    Ok(server)
}

/// A name from a server's package, program or host.
pub(super) fn suggested_name(server: &Value) -> Option<String> {
    const FILLERS: [&str; 7] = ["mcp", "server", "www", "api", "latest", "index", "js"];
    let host = server["url"]
        .as_str()
        .and_then(|url| url::Url::parse(url).ok());
    let host = host.as_ref().and_then(url::Url::domain);
    let host = host.map(|host| host.rsplit_once('.').map_or(host, |(name, _)| name));
    let arguments = server["args"].as_array().into_iter().flatten();
    // An argument may be a secret, so only one that looks like a server's package is used.
    let is_package = |word: &&str| {
        let is_plain =
            |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "@/._-".contains(c);
        word.chars().all(is_plain)
            && !word.starts_with('-')
            && (word.contains("mcp") || word.contains("server-"))
    };
    let package = arguments.filter_map(Value::as_str).find(is_package);
    let source = host.or(package).or(server["command"].as_str())?;
    let words = |part: &str| {
        let without_version = part.trim_start_matches('@').split('@').next()?;
        let words = without_version.split(['-', '_', '.']);
        let words = Vec::from_iter(words.filter(|word| !FILLERS.contains(word)));
        Some(words.join("-")).filter(|name| !name.is_empty())
    };
    source.rsplit('/').find_map(words)
}

/// Whether a text is a command line, and neither a URL nor a document.
pub(super) fn is_command(text: &str) -> bool {
    let mut words = text.split_whitespace();
    let is_program = |word: &str| {
        !word.starts_with(['{', '"', '#', '-'])
            && !word.starts_with("//")
            && !word.split('=').next().unwrap_or(word).contains(':')
    };
    words.next().is_some_and(is_program) && words.next().is_some()
}

pub(super) fn document(text: &str) -> Result<Vec<PastedServer>, String> {
    let read = |text: &str| doc::parse(text).and_then(|node| doc::from_node::<Value>(&node));
    // People also copy the members of an object without its braces.
    let document = read(text).or_else(|problems| {
        read(&format!("{{{}}}", text.trim().trim_end_matches(','))).map_err(|_| problems)
    });
    let document = document.map_err(|problems| {
        let lines = problems
            .iter()
            .map(|found| format!("{}: {}", found.at, found.message));
        lines.collect::<Vec<_>>().join("\n")
    })?;
    let inner = document.get("mcp").unwrap_or(&document);
    let section = SECTIONS.iter().find_map(|key| inner.get(key));
    let keys = section
        .unwrap_or(&document)
        .as_object()
        .filter(|keys| !keys.is_empty());
    let keys = keys.ok_or("Paste a client's `mcpServers` block, or write the keys of one server, such as `url: https://crm.example.com/mcp`.")?;
    if !keys.values().all(Value::is_object) {
        return Ok(vec![(None, translated(keys))]);
    }
    let enabled = keys
        .iter()
        .filter(|(_, entry)| entry["disabled"] != true && entry["enabled"] != false);
    let section_key = SECTIONS.into_iter().find(|key| inner.get(key).is_some());
    let mut servers = Vec::new();
    for (name, entry) in enabled {
        let Some(entry) = entry.as_object() else {
            continue;
        };
        let server = imported(section_key, entry).map_err(|why| format!("`{name}`: {why:#}"))?;
        servers.push((Some(name.clone()), server));
    }
    match servers.len() {
        1..=SERVERS_MAX => Ok(servers),
        _ => Err(format!(
            "Paste 1 to {SERVERS_MAX} servers that are not disabled."
        )),
    }
}

/// A client's entry as `tollgate import` reads it, with the keys that only a gateway has.
fn imported(section: Option<&str>, entry: &Map<String, Value>) -> anyhow::Result<Value> {
    let is_reference = |value: &Value| value.is_object() || value.to_string().contains("${sealed:");
    let values = ["env", "headers"]
        .iter()
        .filter_map(|key| entry.get(*key)?.as_object());
    let mut values = values.flat_map(Map::values).chain(entry.get("url"));
    // The form itself gives back servers under `servers`, and only VS Code's have a `type` there.
    let is_gateways = section == Some("servers") && !entry.contains_key("type");
    if is_gateways || values.any(is_reference) {
        return Ok(translated(entry));
    }
    let (of_client, others): (Map<_, _>, Map<_, _>) = (entry.clone().into_iter())
        .partition(|(key, value)| client_files::is_translated(key, value));
    let mut server = client_files::pasted_server(section.unwrap_or(SECTIONS[0]), of_client)?;
    if let Value::Object(others) = translated(&others) {
        server.extend(others);
    }
    Ok(server.into())
}

/// A key that is not known here stays, so that the gateway names it. It may be a restriction, such as `disabledTools`.
fn translated(entry: &Map<String, Value>) -> Value {
    let is_needless = |key: &str, value: &Value| {
        OF_CLIENTS.contains(&key)
            || *value == json!([]) && key.ends_with("Tools")
            || key == "transport" && value == "stdio"
    };
    let kept = entry.iter().filter(|(key, value)| !is_needless(key, value));
    let renamed = kept.map(|(key, value)| {
        (
            RENAMED
                .iter()
                .find(|(theirs, _)| theirs == key)
                .map_or(&**key, |(_, ours)| ours),
            value.clone(),
        )
    });
    renamed.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_is_read_however_much_of_it_was_copied() {
        let entry =
            r#""m": { "type": "stdio", "command": "npx", "cwd": "/srv", "disabledTools": [] }"#;
        for text in [
            format!(
                r#"{{ "mcpServers": {{ {entry}, "off": {{ "command": "x", "disabled": true }} }} }}"#
            ),
            format!(r#"{{ "mcp": {{ "servers": {{ {entry} }} }} }}"#),
            format!("\"mcpServers\": {{\n{entry}\n}},"),
            format!("{entry},"),
        ] {
            let [(name, server)] = &document(&text).unwrap()[..] else {
                panic!("{text}");
            };
            assert_eq!(
                json!([name, server["command"], server["dir"], server["state"]]),
                json!(["m", "npx", "/srv", "client"]),
                "{text}"
            );
            assert!(!is_command(&text));
        }
    }

    #[test]
    fn a_server_is_named_after_its_package_or_host() {
        let url = |url: &str| json!({ "url": url });
        for (server, name) in [
            (
                command("npx -y @modelcontextprotocol/server-memory").unwrap(),
                Some("memory"),
            ),
            (
                command("npx @playwright/mcp@latest").unwrap(),
                Some("playwright"),
            ),
            (
                command("uvx mcp-server-git --key s3cr3t").unwrap(),
                Some("git"),
            ),
            (command("/opt/bin/notes s3cr3t").unwrap(), Some("notes")),
            (url("https://mcp.linear.app/mcp"), Some("linear")),
            (url("http://127.0.0.1:9000/mcp"), None),
        ] {
            assert_eq!(suggested_name(&server).as_deref(), name);
        }
    }

    #[test]
    fn a_command_line_may_set_variables() {
        let line = "API_URL=http://a npx -y 'a b'";
        assert!(is_command(line) && !is_command("url: http://a") && !is_command("crm.example.com"));
        assert_eq!(
            command(line),
            Ok(
                json!({ "command": "npx", "args": ["-y", "a b"], "env": { "API_URL": "http://a" } })
            )
        );
    }
}
