//! Where known providers depart from the specifications. A source of the form `owner/name#1` is an issue at GitHub.

use daemon_base::view::{AssertionAudience, KnownProvider};
use url::Url;

/// One row of the table of providers.
#[derive(Debug)]
pub struct Habits {
    pub provider: KnownProvider,
    /// The hosts of its issuers. A `*` stands for one label.
    hosts: &'static [&'static str],
    /// It checks S256 although its metadata list no method.
    pub has_unlisted_pkce: bool,
    /// Its metadata name another of its own URLs as their issuer.
    has_issuer_alias: bool,
    /// Its issuers with this in their path refuse the parameter `resource`.
    refuses_resource_at: Option<&'static str>,
    pub refuses_consent_prompt: bool,
    /// It may end a sign-in that asks for `offline_access` at a page of its own, from which the
    /// browser does not come back.
    pub refuses_offline_scope: bool,
    /// What an authorization request needs for a refresh token.
    pub offline_parameters: &'static [(&'static str, &'static str)],
    /// A redirect URI on loopback must have the host `localhost`.
    pub wants_localhost: bool,
    pub assertion_audience: AssertionAudience,
    /// The claim of its access tokens whose value its ID tokens have in `sub`.
    pub subject_of_id_tokens: Option<&'static str>,
    /// It exchanges tokens in the on-behalf-of form, and not by RFC 8693.
    pub exchanges_on_behalf: bool,
    /// Its userinfo endpoint has nothing that its ID tokens lack, and refuses tokens for other
    /// APIs.
    pub has_needless_userinfo: bool,
    /// It keeps one refresh token for each person and client, and a sign-in replaces that.
    pub keeps_one_refresh_token: bool,
    /// A program must ask for the scope that is an API's audience with this ending.
    pub ending_of_programs_scope: Option<&'static str>,
}

const STANDARD: Habits = Habits {
    provider: KnownProvider::None,
    hosts: &[],
    has_unlisted_pkce: false,
    has_issuer_alias: false,
    refuses_resource_at: None,
    refuses_consent_prompt: false,
    refuses_offline_scope: false,
    offline_parameters: &[],
    wants_localhost: false,
    assertion_audience: AssertionAudience::Issuer,
    subject_of_id_tokens: None,
    exchanges_on_behalf: false,
    has_needless_userinfo: false,
    keeps_one_refresh_token: false,
    ending_of_programs_scope: None,
};

const KNOWN: &[Habits] = &[
    Habits {
        provider: KnownProvider::Atlassian,
        hosts: &[
            "auth.atlassian.com",
            "mcp.atlassian.com",
            "cf.mcp.atlassian.com",
        ],
        // atlassian/atlassian-mcp-server#205
        has_issuer_alias: true,
        ..STANDARD
    },
    Habits {
        provider: KnownProvider::Cognito,
        hosts: &[
            "cognito-idp.*.amazonaws.com",
            "issuer-cognito-idp.*.amazonaws.com",
        ],
        // anthropics/claude-code#13275
        has_unlisted_pkce: true,
        // mintel/dex-k8s-authenticator#168
        refuses_offline_scope: true,
        ..STANDARD
    },
    Habits {
        provider: KnownProvider::Dex,
        // dexidp/dex#973
        keeps_one_refresh_token: true,
        ..STANDARD
    },
    Habits {
        provider: KnownProvider::Dropbox,
        hosts: &["dropbox.com", "*.dropbox.com"],
        // NousResearch/hermes-agent#102509
        offline_parameters: &[("token_access_type", "offline")],
        ..STANDARD
    },
    Habits {
        provider: KnownProvider::Entra,
        hosts: &[
            "login.microsoftonline.com",
            "login.microsoftonline.us",
            "sts.windows.net",
        ],
        // modelcontextprotocol/typescript-sdk#832
        has_unlisted_pkce: true,
        // openai/codex#38973
        has_issuer_alias: true,
        // microsoft/powerbi-modeling-mcp#68
        refuses_resource_at: Some("/v2.0"),
        // anomalyco/opencode#46361
        refuses_consent_prompt: true,
        // MicrosoftDocs/entra-docs, docs/identity-platform/certificate-credentials.md
        assertion_audience: AssertionAudience::Endpoint,
        exchanges_on_behalf: true,
        // MicrosoftDocs/entra-docs, docs/identity-platform/userinfo.md
        has_needless_userinfo: true,
        // MicrosoftDocs/entra-docs, docs/identity-platform/v2-oauth2-client-creds-grant-flow.md
        ending_of_programs_scope: Some("/.default"),
        ..STANDARD
    },
    Habits {
        provider: KnownProvider::Gitlab,
        hosts: &["gitlab.com"],
        // lukaszraczylo/traefikoidc#61
        refuses_offline_scope: true,
        ..STANDARD
    },
    Habits {
        provider: KnownProvider::Google,
        hosts: &["accounts.google.com"],
        // PrefectHQ/fastmcp#2438
        offline_parameters: &[("access_type", "offline"), ("prompt", "consent")],
        // akuity/kargo#3005
        refuses_offline_scope: true,
        ..STANDARD
    },
    Habits {
        provider: KnownProvider::Meta,
        hosts: &["mcp.facebook.com", "www.facebook.com"],
        // openai/codex#38944
        has_issuer_alias: true,
        ..STANDARD
    },
    Habits {
        provider: KnownProvider::Okta,
        hosts: &["*.okta.com"],
        // support.okta.com/help/s/article/the-audience-claim-for-client-assertion-must-be-the-endpoint-invoked-for-the-request
        assertion_audience: AssertionAudience::Endpoint,
        // support.okta.com/help/s/article/sub-claim-limitation
        subject_of_id_tokens: Some("uid"),
        ..STANDARD
    },
    Habits {
        provider: KnownProvider::Pagerduty,
        hosts: &["mcp.pagerduty.com", "app.pagerduty.com"],
        // PagerDuty/pagerduty-mcp-server#169
        has_issuer_alias: true,
        ..STANDARD
    },
    Habits {
        provider: KnownProvider::Salesforce,
        hosts: &["api.salesforce.com", "login.salesforce.com"],
        // forcedotcom/mcp-hosted#44
        has_issuer_alias: true,
        // anthropics/claude-code#86233
        wants_localhost: true,
        ..STANDARD
    },
    Habits {
        provider: KnownProvider::Slack,
        hosts: &["mcp.slack.com", "slack.com"],
        // microsoft/vscode#293533
        has_issuer_alias: true,
        // slackapi/slack-skills-plugin#120
        wants_localhost: true,
        ..STANDARD
    },
];

impl Habits {
    /// Those of the provider that the operator has named, or else of the issuer's host. `issuer` must be the URL whose metadata
    /// were read, and never what those say about themselves.
    pub fn of(issuer: &str, named: Option<KnownProvider>) -> &'static Self {
        let url = Url::parse(issuer).ok();
        let fits = |habits: &&Self| match named {
            Some(provider) => habits.provider == provider,
            None => url.as_ref().is_some_and(|url| habits.owns(url)),
        };
        KNOWN.iter().find(fits).unwrap_or(&STANDARD)
    }

    /// Whether the metadata of `issuer` may call it `alias`.
    pub fn accepts_alias(&self, issuer: &str, alias: &str) -> bool {
        let (Ok(issuer), Ok(alias)) = (Url::parse(issuer), Url::parse(alias)) else {
            return false;
        };
        self.has_issuer_alias
            && (issuer.origin() == alias.origin() || self.owns(&issuer) && self.owns(&alias))
    }

    pub fn refuses_resource(&self, issuer: &str) -> bool {
        self.refuses_resource_at
            .is_some_and(|version| issuer.contains(version))
    }

    fn owns(&self, url: &Url) -> bool {
        let labels = || url.host_str().unwrap_or_default().split('.');
        url.scheme() == "https"
            && self.hosts.iter().any(|host| {
                host.split('.').count() == labels().count()
                    && host
                        .split('.')
                        .zip(labels())
                        .all(|(own, label)| own == "*" || own == label)
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_provider_is_recognised_by_its_whole_host() {
        for (issuer, provider) in [
            ("https://accounts.google.com/", KnownProvider::Google),
            (
                "https://cognito-idp.eu-west-1.amazonaws.com/pool",
                KnownProvider::Cognito,
            ),
            (
                "https://company.okta.com/oauth2/default",
                KnownProvider::Okta,
            ),
            ("https://accounts.google.com.example", KnownProvider::None),
            ("https://a.example/accounts.google.com", KnownProvider::None),
            ("http://accounts.google.com", KnownProvider::None),
        ] {
            assert_eq!(Habits::of(issuer, None).provider, provider, "{issuer}");
        }
    }

    #[test]
    fn an_alias_stays_among_the_hosts_of_one_provider() {
        for (issuer, alias, is_accepted) in [
            (
                "login.microsoftonline.com/organizations/v2.0",
                "login.microsoftonline.com/{tenantid}/v2.0",
                true,
            ),
            ("mcp.atlassian.com/", "cf.mcp.atlassian.com", true),
            ("auth.atlassian.com/tenant", "auth.atlassian.com", true),
            ("mcp.slack.com", "slack.com", true),
            (
                "mcp.pagerduty.com/",
                "app.pagerduty.com/global/oauth/anonymous",
                true,
            ),
            (
                "api.salesforce.com:443/platform/mcp/v1",
                "login.salesforce.com",
                true,
            ),
            ("mcp.facebook.com/ads", "www.facebook.com", true),
            ("a.example", "slack.com", false),
            ("a.example/one", "a.example/two", false),
            ("mcp.slack.com", "login.salesforce.com", false),
            ("one.okta.com", "two.okta.com", false),
        ] {
            let [issuer, alias] = [issuer, alias].map(|rest| format!("https://{rest}"));
            assert_eq!(
                Habits::of(&issuer, None).accepts_alias(&issuer, &alias),
                is_accepted,
                "{issuer}"
            );
        }
    }
}
