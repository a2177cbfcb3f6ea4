//! The credentials that Claude Code reads as empty in a URL and its headers, so that no project's
//! file can send them to a server. It fills most of them in for a command, and so would a gateway.

use super::{app, clients::App, document::members, placeholders::is_word};
use proto::policy::Glob;
use serde_json::Value;

/// Claude Code publishes only examples. These patterns cover the names that version 2.1.358 was
/// seen to withhold, and their relatives.
#[rustfmt::skip]
const WITHHELD: &[&str] = &[
    // Its own credentials and its connections.
    "ANTHROPIC_*", "CLAUDE_CODE_*", "CLAUDE_BG_*", "CLAUDE_*TOKEN*", "CCR_*", "AGENT_PROXY_*", "SELF_HOSTED_RUNNER_*",
    "ENVIRONMENT_SERVICE_KEY", "MCP_CLIENT_SECRET", "MCP_XAA_*", "OTEL_*", "HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY",
    // Clouds and stores of secrets.
    "AWS_SECRET_*", "AWS_SESSION_TOKEN", "AWS_BEARER_TOKEN_*", "AWS_CONTAINER_*", "AWS_WEB_IDENTITY_*",
    "AZURE_CLIENT_SECRET", "AZURE_CLIENT_CERTIFICATE_*", "AZURE_PASSWORD", "AZURE_FEDERATED_*", "AZURE_AUTH_LOCATION",
    "MSI_SECRET", "IDENTITY_HEADER", "GOOGLE_APPLICATION_CREDENTIALS", "GOOGLE_OAUTH_ACCESS_TOKEN", "GOOGLE_GHA_*",
    "CLOUDSDK_AUTH_*", "VAULT_TOKEN", "VAULT_AUTH_*", "VAULT_*_ID", "CONSUL_HTTP_TOKEN", "CONSUL_HTTP_AUTH",
    "NOMAD_TOKEN", "NOMAD_HTTP_AUTH",
    // Registries of packages.
    "NPM_TOKEN", "NODE_AUTH_TOKEN", "CARGO_REGISTR*_TOKEN", "PYPI_*TOKEN", "PIP_*INDEX_URL", "UV_*INDEX*", "UV_PUBLISH_*",
    "TWINE_*", "POETRY_*", "FLIT_*", "HATCH_INDEX_*", "MATURIN_*", "ANACONDA_API_TOKEN", "BINSTAR_API_TOKEN", "CONAN_*",
    "GOPROXY", "GOAUTH", "GEM_HOST_API_KEY", "BUNDLE_*__*", "COMPOSER_AUTH", "NUGET_AUTH_TOKEN", "VSS_NUGET_*",
    "ARTIFACTS_CREDENTIALPROVIDER_*", "CODEARTIFACT_AUTH_TOKEN",
    // Continuous integration.
    "ACTIONS_*", "ALL_INPUTS", "DEFAULT_WORKFLOW_TOKEN", "OVERRIDE_GITHUB_TOKEN", "GIT_CONFIG_*", "SSH_SIGNING_KEY",
    "SONAR_TOKEN", "SLACK_WEBHOOK*", "DISCORD_WEBHOOK*", "*TEAMS_WEBHOOK*",
];

/// The first variable that an entry names for its server, and that its client does not send there.
pub(super) fn variable(app: App, entry: &Value) -> Option<&str> {
    let headers = members(&entry["headers"]).filter_map(|(_, value)| value.as_str());
    let texts = app::url(entry).into_iter().chain(headers);
    let placeholders = texts.flat_map(|text| text.split("${").skip(1));
    let mut names = placeholders.filter_map(|inside| {
        let inside = inside.strip_prefix("env:").unwrap_or(inside);
        inside.split(|c| !is_word(c)).next()
    });
    names.find(|name| app.host() == App::ClaudeCode && is_withheld(name))
}

fn is_withheld(name: &str) -> bool {
    let name = name.to_ascii_uppercase();
    // A GitHub Action gets its inputs under this prefix.
    let name = name.strip_prefix("INPUT_").unwrap_or(&name);
    WITHHELD.iter().any(|own| Glob::new(own).matches(name))
}
