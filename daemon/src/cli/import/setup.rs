//! The gateway's side of an import: servers, policies and grants in its configuration, and secrets in files beside it.

use super::{
    client::{self, Found, Setting, Target, unreadable},
    edit::{add_to_section, members},
};
use crate::{cli::grant::mint, clock, hash::fingerprint};
use proto::{doc, grant::encode_token};
use serde_json::{Map, Value, json};

/// Directory of secrets beside the configuration.
pub(super) const SECRETS: &str = "secrets";
/// The policy of a server for which none was named.
const POLICY: &str = "allow-all";
/// Longest label of a grant.
const LABEL_BYTES: usize = 128;

/// Variables without which commands do not reach the network where there is a proxy or an authority of one's own. The
/// client passed them on, and the gateway only does if they are named.
const NETWORK: [&str; 12] = [
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "ALL_PROXY",
    "NO_PROXY",
    "http_proxy",
    "https_proxy",
    "all_proxy",
    "no_proxy",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
    "NODE_EXTRA_CA_CERTS",
    "REQUESTS_CA_BUNDLE",
];

pub(super) struct Setup {
    pub config: String,
    /// New files under [`SECRETS`]: names and contents.
    pub secrets: Vec<(String, String)>,
    pub remarks: Vec<String>,
}

impl Setup {
    /// Continues a configuration, or begins one.
    pub(super) fn new(config: Option<String>) -> Self {
        let mut secrets = Vec::new();
        let config = config.unwrap_or_else(|| {
            secrets.push(("identity".to_owned(), encode_token(&clock::random())));
            format!(
                "# Begun by `tollgate import`. `tollgate check` shows what it means; config/full.yaml has every key.\n\
                 # The tokens of the grants are in the client's configuration, only their hashes are here.\n\
                 # `same_user`: commands run as you, as your client ran them. Delete it where the gateway is a service.\n\n\
                 identity_secret: {{ file: {SECRETS}/identity }}\n"
            )
        });
        Self {
            config,
            secrets,
            remarks: Vec::new(),
        }
    }

    /// Adds a server of the client's file `from` with a grant. Returns the server's name and the grant's token.
    pub(super) fn add(
        &mut self,
        server: &Found,
        from: &str,
        policy_file: Option<&str>,
    ) -> anyhow::Result<(String, String)> {
        let known: Value = doc::parse(&self.config)
            .and_then(|root| doc::from_node(&root))
            .map_err(unreadable)?;
        let mut add = |section, new: Value| {
            add_to_section(
                &mut self.config,
                section,
                known.get(section).is_some(),
                &new,
            )
        };
        let unused = |section: &str| {
            client::unused(server.name.clone(), |name| {
                known[section].get(name).is_some()
            })
        };
        let grants = known["grants"].as_array().map_or(&[][..], Vec::as_slice);
        let label = label(from, &server.written);
        // Its token cannot be shown again, and its policy may have been tightened since.
        let earlier = grants.iter().find(|grant| grant["label"] == label);
        let earlier = earlier.and_then(|grant| members(&grant["servers"]).next());
        let name = earlier.map_or_else(|| unused("servers"), |(name, _)| name.clone());
        match earlier {
            Some(_) => self.remarks.push(format!("{name}: was imported before and gets a further grant; if you have changed its entry since, change the gateway's files too")),
            None => add("servers", json!({ &name: target(&name, &server.target, &mut self.secrets) }))?,
        }
        let policy = match (policy_file, earlier) {
            (Some(file), _) => {
                let policy = unused("policies");
                add("policies", json!({ &policy: { "file": file } }))?;
                json!(policy)
            }
            (None, Some((_, policy))) => policy.clone(),
            (None, None) => {
                if known["policies"].get(POLICY).is_none() {
                    add("policies", json!({ POLICY: { "inline": allow_all() } }))?;
                }
                self.remarks.push(format!("{name}: has the policy `{POLICY}`; `tollgate policy draft {name}` prints a stricter one"));
                json!(POLICY)
            }
        };
        if known.get("listeners").is_some() {
            self.remarks.push(format!(
                "{name}: the client's entry has the default address; compare it with `listeners`"
            ));
        }
        let id = client::unused(name.clone(), |id| {
            grants.iter().any(|grant| grant["id"] == id)
        });
        let (token, hash) = mint();
        add(
            "grants",
            json!([{ "id": id, "label": label, "token_sha256": hash.to_string(), "servers": { &name: policy } }]),
        )?;
        Ok((name, token))
    }
}

pub(super) fn allow_all() -> Value {
    json!({ "version": "1", "default": "allow", "tools": {} })
}

fn label(from: &str, written: &str) -> String {
    let mut label = format!("{written} (imported from {from})");
    label.retain(|c| !proto::printable::is_active(c));
    if label.len() > LABEL_BYTES {
        // A later import finds the grant by its label.
        let end = format!("… {}", fingerprint(&label));
        label.truncate(label.floor_char_boundary(LABEL_BYTES - end.len()));
        label += &end;
    }
    label
}

fn target(server: &str, target: &Target, secrets: &mut Vec<(String, String)>) -> Value {
    let mut settings = |settings: &[(String, Setting)]| -> Map<String, Value> {
        let mut written = |(name, setting): &(String, Setting)| {
            let value = match setting {
                Setting::Plain(value) => json!(value),
                Setting::Secret(value) => {
                    let file = secret_name(server, name, secrets);
                    secrets.push((file.clone(), value.clone()));
                    json!({ "file": format!("{SECRETS}/{file}") })
                }
            };
            (name.clone(), value)
        };
        settings.iter().map(&mut written).collect()
    };
    let mut target = match target {
        Target::Http { url, headers } => json!({ "url": url, "headers": settings(headers) }),
        Target::Stdio {
            command,
            args,
            env,
            dir,
            ..
        } => {
            let is_new = |name: &&str| !env.iter().any(|(known, _)| known == name);
            let passed = NETWORK.iter().copied().filter(is_new);
            let passed = passed.filter(|name| std::env::var_os(name).is_some());
            let passed: Vec<&str> = passed.collect();
            json!({
                "command": command, "args": args, "env": settings(env), "pass_env": passed, "dir": dir,
                "same_user": true,
            })
        }
    };
    if let Some(target) = target.as_object_mut() {
        let empty = |value: &Value| {
            matches!(value, Value::Null) || *value == json!({}) || *value == json!([])
        };
        target.retain(|_, value| !empty(value));
    }
    target
}

/// A file's name that no other secret has.
fn secret_name(server: &str, name: &str, secrets: &[(String, String)]) -> String {
    let name = client::plain(name, "_-", 100);
    client::unused(format!("{server}.{name}"), |name| {
        let mut names = secrets.iter().map(|(name, _)| name);
        names.any(|other| other.eq_ignore_ascii_case(name))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_is_cut_at_a_character() {
        assert!(label(&"é".repeat(300), "x\ny").len() <= 128);
        let long = "é".repeat(300);
        assert_ne!(
            label(&format!("{long}a"), "x"),
            label(&format!("{long}b"), "x")
        );
    }
}
