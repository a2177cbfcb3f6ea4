//! Turns an entry with a URL into one that starts `tollgate wrap --upstream`.

use super::WrapChecks;
use anyhow::{Context as _, bail, ensure};
use daemon_config::{
    client_files::{
        app::{self, TRANSPORT_KEYS},
        clients::App,
        command_line::CommandLine,
        connection::{self, URL_VARIABLE},
        document::members,
        headers::{self, HeaderSource},
        obstacles::{SIGN_IN_KEYS, is_set},
    },
    inline_secrets,
};
use serde_json::{Value, json};

/// The clients that fill in the same placeholders in variables as in URLs and headers.
const FILL_ALIKE: [App; 5] = [
    App::ClaudeCode,
    App::Cursor,
    App::Gemini,
    App::Opencode,
    App::Vscode,
];

/// Why an entry may not work through `wrap`, with the way out. `None`: it is sure to.
pub(super) fn doubt(entry: &Value, name: &str, checks: WrapChecks) -> Option<String> {
    let url = app::url(entry).filter(|_| entry["command"].is_null())?;
    let mut words = url.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let is_secret = has_placeholder(url) && words.any(proto::mask::names_secret)
        || !inline_secrets::values_in(&[url]).is_empty();
    let headers = headers::of(entry).unwrap_or_default();
    let has_key = headers
        .iter()
        .any(|header| proto::mask::names_secret(header.name));
    let signs_in = SIGN_IN_KEYS.iter().any(|key| is_set(&entry[key]));
    if !signs_in && (has_key || is_secret || is_loopback(url)) {
        return None;
    }
    let include = format!("`tollgate protect --include {}`", quoted(name));
    if is_secret || has_placeholder(url) {
        return Some(format!(
            "its client may sign in for it: {include} lets Tollgate sign in instead"
        ));
    }
    (!(checks.is_signed_in)(url)).then(|| {
        let login = format!("`tollgate login {}`", quoted(url));
        format!("it may sign in by itself: run {login} and then `tollgate protect`, or {include} if it needs no sign-in")
    })
}

/// Returns the entry without its URL and its headers, and adds the options of `wrap` that take
/// their place. Secrets and placeholders go into variables, which the client still fills in.
pub(super) fn as_command(
    app: App,
    entry: &Value,
    words: &mut Vec<String>,
) -> anyhow::Result<Value> {
    let url = app::url(entry).context("it has neither a command nor a URL")?;
    ensure!(
        url.starts_with("http://") || url.starts_with("https://") || url.starts_with(['$', '{']),
        "its URL is not one of HTTP: put a command before it that speaks MCP on standard input"
    );
    ensure!(
        !url.split('/').nth(2).is_some_and(|host| host.contains('@')),
        "its URL has a user's name: write an `Authorization` header instead"
    );
    let is_kept = |key: &str| !TRANSPORT_KEYS.contains(&key) && !SIGN_IN_KEYS.contains(&key);
    let kept = members(entry).filter(|(key, _)| is_kept(key));
    let mut new = Value::from_iter(kept.map(|(key, value)| (key.clone(), value.clone())));
    if !entry["type"].is_null() {
        new["type"] = json!(if app == App::Opencode {
            "local"
        } else {
            "stdio"
        });
    }
    let mut set = |name: &str, value: &str| {
        if has_placeholder(value) && !FILL_ALIKE.contains(&app) && app != App::Codex {
            bail!(
                "its client may not fill in the placeholders of its URL or headers for a command: write `tollgate wrap --upstream` by hand"
            );
        }
        new["env"][name] = json!(value);
        Ok(())
    };
    if has_placeholder(url) || !inline_secrets::values_in(&[url]).is_empty() {
        set(URL_VARIABLE, url)?;
        words.extend(["--upstream-env", URL_VARIABLE].map(String::from));
    } else {
        words.extend(["--upstream", url].map(String::from));
    }
    let mut passed = Vec::new();
    let mut written = 0;
    for header in headers::of(entry)? {
        let name = header.name;
        written += usize::from(matches!(header.source, HeaderSource::Written(_)));
        if header.is_of_protocol() {
            continue;
        }
        let (option, value) = match header.source {
            HeaderSource::Written(text) => {
                let variable = format!("TOLLGATE_HEADER_{written}");
                set(&variable, &text)?;
                ("--header-env", format!("{name}={variable}"))
            }
            HeaderSource::Variable(variable) => {
                passed.push(variable);
                ("--header", format!("{name}: ${{{variable}:-}}"))
            }
            HeaderSource::BearerVariable(variable) => {
                passed.push(variable);
                ("--header", format!("{name}: Bearer ${{{variable}:-}}"))
            }
        };
        words.extend([option.to_owned(), value]);
    }
    if let Some(transport) = app.transport(entry) {
        words.extend(["--transport", transport].map(String::from));
    }
    // Codex passes on only the variables under `env_vars`.
    if app == App::Codex {
        passed.extend(connection::kept_from_commands(app));
    }
    if !passed.is_empty() {
        new["env_vars"] = json!(passed);
    }
    Ok(new)
}

/// The variables for its connection that a protected URL would not get from its client.
fn missing_variables(app: App, entry: &Value) -> Vec<&'static str> {
    let words = CommandLine::words(entry).unwrap_or_default();
    let url = option_value(&words, "--upstream");
    if url.is_some_and(|url| url.starts_with("http://") && is_loopback(url)) {
        return Vec::new();
    }
    let passed = entry["env_vars"].as_array().map_or(&[][..], Vec::as_slice);
    let mut names = connection::kept_from_commands(app);
    names.retain(|name| entry["env"].get(name).is_none() && passed.iter().all(|own| own != name));
    names
}

/// The first of those variables whose value here its client would keep from a protected URL.
pub(super) fn lost_variable(app: App, entry: &Value) -> Option<&'static str> {
    missing_variables(app, entry).into_iter().find(|name| {
        // Gemini CLI holds back only what looks like a secret.
        connection::setting(name)
            .is_some_and(|value| app != App::Gemini || name.contains("CERT") || value.contains('@'))
    })
}

/// A protected URL that asks its client for the variables of its connection. It names them, and
/// has none of their values.
pub(super) fn with_connection(app: App, entry: &Value) -> Value {
    let mut new = entry.clone();
    if !new["env"].is_object() && !new["env"].is_null() {
        return new;
    }
    for name in missing_variables(app, entry) {
        match app {
            App::Codex => {
                let mut passed = new["env_vars"].as_array().cloned().unwrap_or_default();
                passed.push(json!(name));
                new["env_vars"] = passed.into();
            }
            App::Gemini => new["env"][name] = json!(format!("${{{name}:-}}")),
            _ => new["env"][name] = json!(format!("${{env:{name}}}")),
        }
    }
    new
}

/// A protected URL of Claude Code as it must have been, for a machine that has no copy of it.
pub(super) fn presumed_first_form(app: App, now: &Value) -> Option<Value> {
    let words = CommandLine::words(now).ok()?;
    let first = json!({ "type": option_value(&words, "--transport").unwrap_or("http"), "url": "" });
    let entry = with_present_values(&first, now, &words);
    (app == App::ClaudeCode && entry["url"] != "").then_some(entry)
}

fn option_value<'w>(words: &'w [String], option: &str) -> Option<&'w str> {
    let pair = words.windows(2).find(|pair| pair[0] == option)?;
    Some(&pair[1])
}

/// The entry as it was before [`as_command`], with the URL and the headers' values that it has now.
pub(super) fn with_present_values(first: &Value, now: &Value, words: &[String]) -> Value {
    let mut entry = first.clone();
    let variable = |name: &str| now["env"].get(name).cloned();
    let url = option_value(words, "--upstream")
        .map(Value::from)
        .or_else(|| variable(URL_VARIABLE));
    let key = app::URL_KEYS.into_iter().find(|key| first[key].is_string());
    if let Some((key, url)) = key.zip(url) {
        entry[key] = url;
    }
    let options = words.windows(2).filter(|pair| pair[0] == "--header-env");
    for (header, name) in options.filter_map(|pair| pair[1].split_once('=')) {
        let Some(value) = variable(name) else {
            continue;
        };
        let token = value
            .as_str()
            .and_then(|value| value.strip_prefix("Bearer "));
        match token.filter(|_| header == "Authorization" && first["bearer_token"].is_string()) {
            Some(token) => entry["bearer_token"] = json!(token),
            None if first["http_headers"].is_object() => entry["http_headers"][header] = value,
            None => entry["headers"][header] = value,
        }
    }
    for (key, value) in members(now).filter(|(key, _)| !TRANSPORT_KEYS.contains(&key.as_str())) {
        entry[key] = value.clone();
    }
    entry
}

fn has_placeholder(text: &str) -> bool {
    text.contains('$') || text.contains("{env:") || text.contains("{file:")
}

fn is_loopback(url: &str) -> bool {
    let host = url
        .parse::<http::Uri>()
        .ok()
        .and_then(|url| url.host().map(str::to_owned));
    host.is_some_and(|host| ["localhost", "127.0.0.1", "[::1]"].contains(&&*host))
}

fn quoted(text: &str) -> String {
    daemon_config::client_files::quoted(text.as_ref())
}
