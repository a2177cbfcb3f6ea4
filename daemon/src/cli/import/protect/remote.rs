//! Turns an entry with a URL into one that starts `tollgate wrap --upstream`.

use crate::{
    cli::{
        import::{
            app::{self, TRANSPORT_KEYS},
            clients::App,
            document::members,
        },
        login,
    },
    config::{environment, inline_secrets},
};
use anyhow::{Context as _, bail, ensure};
use serde_json::{Value, json};

/// Keys with which a client signs in, or gets its headers, in a way of its own.
const OWN_SIGN_IN: [&str; 7] = [
    "oauth",
    "auth",
    "authProviderType",
    "headersHelper",
    "oauth_resource",
    "scopes",
    "targetAudience",
];
/// The clients that fill in the same placeholders in variables as in URLs and headers.
const FILL_ALIKE: [App; 5] = [
    App::ClaudeCode,
    App::Cursor,
    App::Gemini,
    App::Opencode,
    App::Vscode,
];
const URL_VARIABLE: &str = "TOLLGATE_UPSTREAM";

/// Why an entry may not work through `wrap`, with the way out. `None`: it is sure to.
pub(super) fn doubt(entry: &Value, name: &str) -> Option<String> {
    let url = app::url(entry).filter(|_| entry["command"].is_null())?;
    let mut words = url.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let is_secret = has_placeholder(url) && words.any(proto::mask::names_secret)
        || !inline_secrets::values_in(&[url]).is_empty();
    let keys = ["headers", "http_headers", "env_http_headers"].into_iter();
    let headers = keys.flat_map(|key| members(&entry[key]));
    let has_key = headers
        .into_iter()
        .any(|(header, _)| proto::mask::names_secret(header))
        || ["bearer_token", "bearer_token_env_var"]
            .iter()
            .any(|key| entry[key].is_string());
    let signs_in = OWN_SIGN_IN
        .iter()
        .any(|key| !entry[key].is_null() && entry[key] != false);
    if !signs_in && (has_key || is_secret || is_loopback(url)) {
        return None;
    }
    let include = format!("`tollgate protect --include {}`", quoted(name));
    if is_secret || has_placeholder(url) {
        return Some(format!(
            "its client may sign in for it: {include} lets Tollgate sign in instead"
        ));
    }
    (!login::is_signed_in(url)).then(|| {
        let login = format!("`tollgate login {}`", quoted(url));
        format!("it may sign in by itself: run {login} and then this again, or {include} if it needs no sign-in")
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
    ensure!(
        entry["headersHelper"].is_null(),
        "its `headersHelper` works only in its client: write `headers` instead"
    );
    let is_kept = |key: &str| !TRANSPORT_KEYS.contains(&key) && !OWN_SIGN_IN.contains(&key);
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
    let bearer = entry["bearer_token"]
        .as_str()
        .map(|token| json!(format!("Bearer {token}")));
    let written = members(&entry["headers"]).chain(members(&entry["http_headers"]));
    let written = written.map(|(name, value)| (&**name, value));
    for (number, (name, value)) in
        (1..).zip(written.chain(bearer.iter().map(|value| ("Authorization", value))))
    {
        let variable = format!("TOLLGATE_HEADER_{number}");
        set(
            &variable,
            value
                .as_str()
                .with_context(|| format!("its header {name} is not text"))?,
        )?;
        words.extend(["--header-env".to_owned(), format!("{name}={variable}")]);
    }
    // Codex names variables of its own environment, and passes on only those under `env_vars`.
    let named = members(&entry["env_http_headers"])
        .filter_map(|(name, variable)| Some((format!("{name}: "), variable.as_str()?)));
    let of_bearer = entry["bearer_token_env_var"]
        .as_str()
        .map(|variable| ("Authorization: Bearer ".to_owned(), variable));
    let mut passed = Vec::new();
    for (beginning, variable) in named.chain(of_bearer) {
        words.extend([
            "--header".to_owned(),
            format!("{beginning}${{{variable}:-}}"),
        ]);
        passed.push(variable);
    }
    if let Some(transport) = app.transport(entry) {
        words.extend(["--transport", transport].map(String::from));
    }
    let proxies = [
        "HTTPS_PROXY",
        "https_proxy",
        "HTTP_PROXY",
        "http_proxy",
        "NO_PROXY",
        "no_proxy",
    ];
    if !is_loopback(url) && proxies.iter().any(|name| environment(name).is_some()) {
        words.extend(["--proxy", "env"].map(String::from));
        passed.extend(proxies.into_iter().filter(|_| app == App::Codex));
    }
    if !passed.is_empty() {
        new["env_vars"] = json!(passed);
    }
    Ok(new)
}

/// The entry as it was before [`as_command`], with the URL and the headers' values that it has now.
pub(super) fn with_present_values(first: &Value, now: &Value, words: &[String]) -> Value {
    let mut entry = first.clone();
    let variable = |name: &str| now["env"].get(name).cloned();
    let named = words.windows(2).find(|pair| pair[0] == "--upstream");
    let url = named
        .map(|pair| json!(pair[1]))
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
    crate::cli::import::quoted(text.as_ref())
}
