//! What an endpoint for several servers changes in messages and reads from them, so that a later request finds its server.

use crate::scan::{Envelope, Object, Value};
use memchr::memmem::Finder;
use std::sync::LazyLock;

/// The key of `_meta` by which a message of 2025-11-25 names its task.
const META_TASK: &str = "io.modelcontextprotocol/related-task";
/// Stands between the server and its own id in the id of a task. No server has it in its name.
const SEPARATOR: char = ':';
/// Most links that are read from one result.
const LINKS_MAX: usize = 64;

/// A request with another `params.name`, and all its other bytes. `None`: it has no name.
pub fn renamed(request: &Envelope<'_>, name: &str) -> Option<Vec<u8>> {
    let old = request.param("name")?.raw();
    let at = request.raw.element_offset(old.first()?)?;
    let mut renamed = Vec::with_capacity(request.raw.len() + name.len());
    renamed.extend_from_slice(&request.raw[..at]);
    serde_json::to_writer(&mut renamed, name).ok()?;
    renamed.extend_from_slice(&request.raw[at + old.len()..]);
    Some(renamed)
}

/// The server that the id of a task names.
pub fn task_server(id: &str) -> Option<&str> {
    Some(id.split_once(SEPARATOR)?.0)
}

/// A server's message with its name before the ids of its tasks: two servers may choose the same id.
pub fn with_task_server(message: Vec<u8>, server: &str) -> Vec<u8> {
    with_task_ids(message, |id| Some(format!("{server}{SEPARATOR}{id}")))
}

/// A client's message with the ids of tasks as this server knows them.
pub fn without_task_server(message: Vec<u8>, server: &str) -> Vec<u8> {
    with_task_ids(message, |id| {
        Some(id.strip_prefix(server)?.strip_prefix(SEPARATOR)?.into())
    })
}

fn with_task_ids(message: Vec<u8>, change: impl Fn(&str) -> Option<String>) -> Vec<u8> {
    static KEY: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(r#""taskId""#));
    static ESCAPE: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(r"\u00"));
    let is_letter = |at: usize| matches!(message.get(at + 4), Some(b'4'..=b'7'));
    if KEY.find(&message).is_none() && !ESCAPE.find_iter(&message).any(is_letter) {
        return message;
    }
    let id = |task: &mut Object<'_>| {
        if let Some(id) = task.text("taskId").and_then(|id| change(&id)) {
            task.set_text("taskId", &id);
        }
    };
    Object::edited(&message, |message| {
        for key in ["params", "result"] {
            message.edit(key, |part| {
                id(part);
                part.edit("task", id);
                part.edit("_meta", |meta| meta.edit(META_TASK, id));
            });
        }
    })
}

/// The URIs that the result of a tool or a prompt links to. The result was scanned.
pub fn links(result: &[u8]) -> Vec<String> {
    static LINK: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new("resource_link"));
    if LINK.find(result).is_none() {
        return Vec::new();
    }
    let elements = |key| {
        Value::new(result)
            .get(key)
            .into_iter()
            .flat_map(|all| all.elements())
    };
    let of_prompt = elements("messages").filter_map(|message| message.get("content"));
    let uri = |block: Value<'_>| {
        let is_link = block.get("type")?.as_str()? == "resource_link";
        Some(block.get("uri").filter(|_| is_link)?.as_str()?.into_owned())
    };
    let blocks = elements("content").chain(of_prompt);
    blocks.filter_map(uri).take(LINKS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_names_its_server_however_its_key_is_spelled() {
        for key in ["taskId", r"task\u0049d"] {
            let reply = format!(r#"{{"result":{{"{key}":"7"}}}}"#);
            let named = with_task_server(reply.into(), "s");
            assert_eq!(named, br#"{"result":{"taskId":"s:7"}}"#, "{key}");
        }
    }
}
