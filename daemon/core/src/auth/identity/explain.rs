//! Says step by step what becomes of a token, with the checks that a request gets.

use super::{Base, Identities, TokenError, endpoint_path, resource::is_endpoint};
use daemon_base::{
    hash::hash_token,
    view::{ALL_SERVERS, AccessDenied, Credential, Grant, Identity, View},
};
use proto::{
    admin::people::{Explanation, Step},
    grant::TOKEN_PREFIX,
    identity::{Claims, Fit, LEEWAY_MS, Resource, is_bearer_token, quoted},
    oauth::ACCESS_PREFIX,
    printable,
};
use proto_ledger::time::rfc3339;
use url::{Position, Url};

/// Most grants of which it is said why they do not match.
const MISSES_MAX: usize = 20;

#[derive(Default)]
struct Steps(Vec<Step>);

impl Steps {
    fn add(&mut self, about: &str, passed: bool, text: impl AsRef<str>) -> bool {
        self.0.push(Step {
            about: about.into(),
            passed,
            text: printable::line(text.as_ref()).into(),
        });
        passed
    }
}

impl Identities {
    /// `url` is the endpoint that the client calls; without it, the one that the token names.
    pub async fn explain(
        &self,
        view: &View,
        token: &str,
        url: Option<&str>,
        at_ms: u64,
    ) -> Explanation {
        let mut steps = Steps::default();
        let accepted = if token.starts_with(TOKEN_PREFIX) {
            grant_token(view, token, at_ms, &mut steps)
        } else if !view.auth.is_configured() {
            steps.add(
                "token",
                false,
                "it is no grant's token, and the configuration has no `auth`",
            )
        } else if !is_bearer_token(token) {
            let why = "this is not a token: give only what follows `Bearer`, at most 16 KiB, without quotes or spaces";
            steps.add("token", false, why)
        } else {
            match self.verify(&view.auth, token, at_ms).await {
                Ok(identity) => {
                    let issuer = &identity.issuer;
                    let (whose, until_ms) = if token.starts_with(ACCESS_PREFIX) {
                        (
                            format!("this gateway, for a person of {issuer}"),
                            identity.expires_ms,
                        )
                    } else {
                        (
                            issuer.to_string(),
                            identity.expires_ms.saturating_sub(LEEWAY_MS),
                        )
                    };
                    let until = rfc3339(until_ms);
                    steps.add(
                        "token",
                        true,
                        format!("an access token of {whose}, valid until {until}"),
                    );
                    person(view, &identity, (url, &self.ports), at_ms, &mut steps)
                }
                Err(TokenError::Refused(refusal)) => {
                    steps.add(refusal.rule, false, refusal.why + " (401)")
                }
                Err(error) => steps.add("provider", false, format!("{error} (503)")),
            }
        };
        Explanation {
            accepted,
            steps: steps.0,
        }
    }
}

fn grant_token(view: &View, token: &str, at_ms: u64, steps: &mut Steps) -> bool {
    let hash = hash_token(token.as_bytes());
    let Some(grant) = view.grants.get(&hash) else {
        return steps.add("token", false, "no grant has this token (401)");
    };
    let state = match view.grant(&Credential::Token(hash), at_ms).err() {
        None => {
            return steps.add(
                "grant",
                true,
                format!("it is the token of the grant `{}`", grant.id),
            );
        }
        Some(AccessDenied::Revoked) => "is revoked (401)",
        Some(AccessDenied::Expired) => "has expired, or has another token now (401)",
        Some(_) => "cannot be used on this node: see `tollgate status` (503)",
    };
    steps.add("grant", false, format!("the grant `{}` {state}", grant.id))
}

fn person(
    view: &View,
    identity: &Identity,
    asked: (Option<&str>, &[u16]),
    at_ms: u64,
    steps: &mut Steps,
) -> bool {
    let (claims, issuer) = (identity.claims(), view.auth.issuer(&identity.issuer));
    steps.add(
        "person",
        true,
        format!("{}, counted as {}", quoted(&identity.subject), identity.key),
    );
    let configured = issuer.map_or(&[][..], |issuer| &issuer.audiences);
    let Some(endpoint) = audience(view, identity, configured, asked, steps) else {
        return false;
    };
    if let Some(grant) = view.revocation(&claims) {
        let why = format!(
            "the revoked grant `{0}` matches: `tollgate grant delete {0}` ends that (403)",
            grant.id
        );
        return steps.add("revoked", false, why);
    }
    let mut scopes = issuer.iter().flat_map(|issuer| &issuer.scopes);
    if let Some(scope) = scopes.find(|scope| !claims.has_scope(scope)) {
        let why = format!(
            "`auth.scopes` asks for `{scope}`, and the token has {} (403)",
            shown(&claims, "scope")
        );
        return steps.add("scopes", false, why);
    }
    let one = view
        .servers
        .contains_key(endpoint.as_str())
        .then_some(endpoint.as_str());
    let merged = view.endpoints.get(endpoint.as_str());
    let servers = view.servers.values().filter(|server| match one {
        Some(one) => *server.name == *one,
        None => merged.is_some_and(|merged| merged.has(server)),
    });
    let mut is_covered = false;
    let mut is_undecided = false;
    for server in servers {
        let name = &server.name;
        match view.binding_of(identity, name, at_ms) {
            Ok((grant, _)) => {
                let served = format!("the grant `{}`, with {}", grant.id, policy_at(grant, name));
                is_covered = steps.add("server", true, format!("{name}: {served}"));
                for restriction in view.restrictions_of(identity, Some(name)) {
                    let id = &restriction.id;
                    let policy = policy_at(restriction, name);
                    steps.add(
                        "restricted",
                        true,
                        format!("{name}: by `{id}`, with {policy}"),
                    );
                }
                let others = view.grants_for(identity, at_ms).into_iter();
                for loss in others.filter_map(|other| grant.withholds_from(other, name)) {
                    steps.add("note", true, format!("{name}: {loss}"));
                }
            }
            Err(AccessDenied::Unresolved) => {
                let why = format!(
                    "{name}: its grant or a restriction cannot be used on this node: see `tollgate status` (503)"
                );
                steps.add("server", false, why);
            }
            Err(AccessDenied::ClaimWithheld) => {
                let undecided = view.undecided(identity, Some(name), at_ms);
                let why = undecided.and_then(|grant| withheld(grant, &claims));
                steps.add(
                    "server",
                    false,
                    format!("{name}: {} (403)", why.unwrap_or_default()),
                );
                is_undecided = true;
            }
            Err(_) => {}
        }
    }
    if is_covered || is_undecided {
        return is_covered;
    }
    for grant in view
        .grants_of_people()
        .filter(|grant| !grant.revoked)
        .take(MISSES_MAX)
    {
        steps.add(
            "grant",
            false,
            format!("`{}` {}", grant.id, miss(grant, &claims, at_ms)),
        );
    }
    let path = endpoint_path(&endpoint);
    steps.add(
        "server",
        false,
        format!("no grant with `who` gives this person a server at {path} (403)"),
    )
}

fn policy_at(grant: &Grant, server: &str) -> String {
    let binding = grant.servers.get(server);
    match binding.and_then(|binding| binding.policy.as_ref()) {
        Some(policy) => format!("the policy `{}`", policy.name),
        None => "no policy, so every call is denied".into(),
    }
}

/// The name of the endpoint, if the token is for it.
fn audience(
    view: &View,
    identity: &Identity,
    configured: &[String],
    (url, ports): (Option<&str>, &[u16]),
    steps: &mut Steps,
) -> Option<String> {
    let asked = match url {
        Some(url) => {
            let asked = located(view, url, ports);
            if asked.is_none() {
                let base = view
                    .auth
                    .url
                    .as_deref()
                    .unwrap_or("https://gate.example.com");
                steps.add(
                    "url",
                    false,
                    format!("{} is no endpoint, such as {base}/mcp", quoted(url)),
                );
                return None;
            }
            asked
        }
        None => {
            let mut named = identity
                .audiences
                .iter()
                .filter_map(|audience| located(view, audience, ports));
            named.find(|(base, _)| base.is_trusted)
        }
    };
    let (base, endpoint) = asked.map_or(
        (view.auth.url.clone(), ALL_SERVERS.into()),
        |(base, endpoint)| (base.is_trusted.then_some(base.url), endpoint),
    );
    let (base, path) = (base.as_deref(), &endpoint_path(&endpoint));
    let passed = match (Resource { base, path }).check(&identity.audiences, configured) {
        Ok(()) => steps.add(
            "audience",
            true,
            format!("good at {}{path}", base.unwrap_or_default()),
        ),
        Err(refusal) => steps.add("audience", false, refusal.why + " (401)"),
    };
    passed.then_some(endpoint)
}

/// What a request to this URL would be taken for.
fn located(view: &View, text: &str, ports: &[u16]) -> Option<(Base, String)> {
    let url = Url::parse(text).ok()?;
    let host = &url[Position::BeforeHost..Position::AfterPort];
    let base = Base::of(view, host, url.scheme() == "https", true, ports);
    let path = match &view.auth.url {
        Some(own) => text.strip_prefix(&**own)?,
        None => url.path(),
    };
    let name = path
        .strip_prefix("/mcp/")
        .and_then(|rest| rest.split('/').next());
    let name = name
        .filter(|name| !matches!(*name, "" | "sse"))
        .unwrap_or(ALL_SERVERS);
    is_endpoint(path).then(|| (base, name.to_owned()))
}

fn withheld(grant: &Grant, claims: &Claims) -> Option<String> {
    let who = grant.who.as_ref()?;
    let claim = who.undecided_by(claims, grant.revoked)?;
    let verb = if grant.revoked { "revokes" } else { "is for" };
    Some(format!(
        "the grant `{}` {verb} {who}, and the provider left `{claim}` out because there are too many: match `roles`",
        grant.id
    ))
}

fn miss(grant: &Grant, claims: &Claims, at_ms: u64) -> String {
    let Some(who) = &grant.who else {
        return String::new();
    };
    match who.fit(claims) {
        Fit::No(claim) if claims.is_unverified(claim) => {
            format!("is for {who}, and the provider has not verified the token's `{claim}`")
        }
        Fit::No(claim) => format!(
            "is for {who}, and for `{claim}` the token has {}",
            shown(claims, claim)
        ),
        Fit::LacksScope(scope) => format!(
            "asks for the scope `{scope}`, and the token has {}",
            shown(claims, "scope")
        ),
        Fit::Yes if !grant.lives(at_ms) => "matches, but has expired".into(),
        Fit::Yes => "matches, but has no server there".into(),
    }
}

fn shown(claims: &Claims, name: &str) -> String {
    let value = claims
        .get(name)
        .or(claims.get("scp").filter(|_| name == "scope"));
    value.map_or("none".into(), |value| quoted(&value.to_string()))
}
