//! The grant's token of `connect` and `call`, and the URLs to which it is sent.

use super::LOCAL_ENDPOINTS;
use anyhow::Context as _;
use daemon_config::environment;
use std::path::Path;
use url::Url;

/// Adds the header with a grant's token, which is in this file or else in the environment.
/// `foreign_url` is the server's URL, unless the user has named a server of the local gateway.
///
/// Returns what to tell the user after a 401, if the token in the environment is kept back.
pub(super) fn add_header(
    headers: &mut Vec<String>,
    token_file: Option<&Path>,
    foreign_url: Option<&str>,
) -> anyhow::Result<Option<String>> {
    let is_authorization = |header: &String| header.to_lowercase().starts_with("authorization");
    let token = if let Some(path) = token_file {
        daemon_base::file::token(path)
            .with_context(|| format!("cannot read the token in {}", path.display()))?
    } else if let Some(token) = environment("TOLLGATE_TOKEN")
        // Other credentials are for another server, which must not see the grant's token.
        && !headers.iter().any(is_authorization)
    {
        let gateways = environment("TOLLGATE_URL").unwrap_or_default();
        if let Some(url) = foreign_url.filter(|url| !is_at_gateway(url, &gateways)) {
            return Ok(Some(advice(url)));
        }
        token
    } else {
        return Ok(None);
    };
    headers.push(format!("Authorization: Bearer {}", token.trim()));
    Ok(None)
}

/// A URL with a placeholder has none, since a variable could lead it to any host.
fn origin(url: &str) -> Option<String> {
    let authority = url.split('/').nth(2)?;
    let origin = Url::parse(url).ok()?.origin();
    (origin.is_tuple() && !authority.contains("${")).then(|| origin.ascii_serialization())
}

/// `gateways` has URLs, with commas or spaces between them.
fn is_at_gateway(url: &str, gateways: &str) -> bool {
    let gateways = gateways.split([',', ' ']).chain([LOCAL_ENDPOINTS]);
    let mut origins = gateways.filter_map(origin);
    origin(url).is_some_and(|wanted| origins.any(|origin| origin == wanted))
}

fn advice(url: &str) -> String {
    let Some(origin) = origin(url) else {
        return "TOLLGATE_TOKEN was not sent: write the URL's host out, or use --token-file".into();
    };
    format!(
        "TOLLGATE_TOKEN was not sent. If this is your gateway, add \"TOLLGATE_URL\": \"{origin}\" \
         to the `env` of the client's entry, or in a shell: export TOLLGATE_URL={origin}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_scheme_host_and_port_of_a_gateway_get_the_token() {
        let gateways = "https://a.example/mcp/x, https://b.example:8443";
        for (url, is_sent) in [
            ("https://A.example:443/mcp/y", true),
            ("https://b.example:8443/mcp", true),
            ("http://127.0.0.1:7420/mcp/y", true),
            ("http://127.0.0.1:7421/mcp/y", false),
            ("http://a.example/mcp/x", false),
            ("https://b.example/mcp", false),
            ("https://a.example.org/mcp/x", false),
            ("https://a.example@c.example/mcp/x", false),
            ("https://${USER}@a.example/mcp/x", false),
        ] {
            assert_eq!(is_at_gateway(url, gateways), is_sent, "{url}");
        }
    }
}
