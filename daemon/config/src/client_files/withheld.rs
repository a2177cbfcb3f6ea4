//! The credentials that Claude Code reads as empty in a URL and its headers, so that no project's
//! file can send them to a server. It fills most of them in for a command, and so would a gateway.

use super::{app, clients::App, document::members, placeholders::is_word};
use proto::policy::Glob;
use serde_json::Value;

/// Claude Code publishes only examples. Version 2.1.358 was seen to withhold these names.
#[rustfmt::skip]
const WITHHELD: &[&str] = &[
    // Its own credentials and its connections.
    "ANTHROPIC_*API_KEY", "ANTHROPIC_*AUTH_TOKEN", "ANTHROPIC_CUSTOM_HEADERS", "ANTHROPIC_IDENTITY_TOKEN*",
    "CLAUDE_CODE_OAUTH_TOKEN", "CLAUDE_TRUSTED_DEVICE_TOKEN", "ENVIRONMENT_SERVICE_KEY", "MCP_CLIENT_SECRET", "OTEL_*",
    "CLAUDE_BRIDGE_OAUTH_TOKEN", "CLAUDE_CHROME_TAB_GROUP_KEY", "HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY",
    // Clouds and stores of secrets.
    "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_BEARER_TOKEN_BEDROCK", "AWS_CONTAINER_*", "AZURE_CLIENT_SECRET",
    "AZURE_PASSWORD", "AZURE_FEDERATED_TOKEN_FILE", "AZURE_AUTH_LOCATION", "MSI_SECRET", "IDENTITY_HEADER",
    "GOOGLE_APPLICATION_CREDENTIALS", "GOOGLE_OAUTH_ACCESS_TOKEN", "VAULT_TOKEN", "CONSUL_HTTP_TOKEN", "CONSUL_HTTP_AUTH",
    "NOMAD_TOKEN", "NOMAD_HTTP_AUTH", "VAULT_SECRET_ID", "CLOUDSDK_AUTH_ACCESS_TOKEN", "AZURE_CLIENT_CERTIFICATE_PASSWORD",
    // Registries of packages.
    "NPM_TOKEN", "NODE_AUTH_TOKEN", "CARGO_REGISTR*_TOKEN", "POETRY_PYPI_TOKEN_*", "POETRY_HTTP_BASIC_*",
    "CONAN_LOGIN_USERNAME*", "CONAN_PASSWORD*", "ANACONDA_API_TOKEN", "BINSTAR_API_TOKEN", "GOPROXY", "GOAUTH",
    "GEM_HOST_API_KEY", "BUNDLE_*__*", "COMPOSER_AUTH", "NUGET_AUTH_TOKEN", "CODEARTIFACT_AUTH_TOKEN", "JF_USER",
    "ORG_GRADLE_PROJECT_*TOKEN", "ORG_GRADLE_PROJECT_*PASSWORD", "ORG_GRADLE_PROJECT_*SECRET", "ORG_GRADLE_PROJECT_*USER",
    "TWINE_PASSWORD", "PYPI_TOKEN", "PYPI_API_TOKEN", "UV_PUBLISH_TOKEN", "PIP_INDEX_URL",
    // Continuous integration.
    "ALL_INPUTS", "DEFAULT_WORKFLOW_TOKEN", "OVERRIDE_GITHUB_TOKEN", "GIT_CONFIG_PARAMETERS", "GIT_CONFIG_VALUE_*",
    "SSH_SIGNING_KEY", "SONAR_TOKEN", "SONAR*_SCANNER_*PARAMS", "GIT_CONFIG_KEY_*", "ACTIONS_RUNTIME_TOKEN",
    "SLACK_WEBHOOK_URL",
];

/// It withholds some names of each of these families, and sends others.
#[rustfmt::skip]
const DOUBTFUL: &[&str] = &[
    "CLAUDE_CODE_*", "CLAUDE_BG_*", "CLAUDE_SESSION_*", "CCR_*", "AGENT_PROXY_*", "SELF_HOSTED_RUNNER_*", "MCP_XAA_*",
    "AWS_WEB_IDENTITY_*", "AZURE_CLIENT_CERTIFICATE_*", "GOOGLE_GHA_*", "CLOUDSDK_AUTH_*", "VAULT_AUTH_*", "VAULT_*_ID",
    "PYPI_*TOKEN", "PIP_*INDEX_URL", "UV_*INDEX*", "UV_PUBLISH_*", "TWINE_*", "FLIT_*", "HATCH_INDEX_*", "MATURIN_*",
    "VSS_NUGET_*", "ARTIFACTS_CREDENTIALPROVIDER_*", "ORG_GRADLE_PROJECT_*", "ACTIONS_*", "SLACK_WEBHOOK*",
    "DISCORD_WEBHOOK*", "*TEAMS_WEBHOOK*",
];

/// The first variable that an entry names for its server, and that its client does not send there.
pub(super) fn variable(app: App, entry: &Value) -> Option<&str> {
    first_among(WITHHELD, app, entry)
}

/// The first one that it may not send. That is a reason against a rewrite, but none to undo one.
pub(super) fn doubtful_variable(app: App, entry: &Value) -> Option<&str> {
    first_among(DOUBTFUL, app, entry)
}

fn first_among<'e>(patterns: &[&str], app: App, entry: &'e Value) -> Option<&'e str> {
    let headers = members(&entry["headers"]).filter_map(|(_, value)| value.as_str());
    let texts = app::url(entry).into_iter().chain(headers);
    let placeholders = texts.flat_map(|text| text.split("${").skip(1));
    let mut names = placeholders.filter_map(|inside| {
        let inside = inside.strip_prefix("env:").unwrap_or(inside);
        inside.split(|c| !is_word(c)).next()
    });
    names.find(|name| app.host() == App::ClaudeCode && is_among(patterns, name))
}

fn is_among(patterns: &[&str], name: &str) -> bool {
    let name = name.to_ascii_uppercase();
    // A GitHub Action gets its inputs under this prefix.
    let name = name.strip_prefix("INPUT_").unwrap_or(&name);
    patterns.iter().any(|own| Glob::new(own).matches(name))
}
