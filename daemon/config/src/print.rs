//! The active configuration with every default filled in. Secrets appear as where they come from.

use super::{
    Loaded,
    raw::{self, Config},
    resolve::{beside, is_harmless},
    units::{ByteSize, HumanDuration, SecretRef, Text},
};
use daemon_base::{
    settings::{
        AdminSettings, AuditSettings, AuditSink, ClusterSettings, Listener, TelemetrySettings,
    },
    view::{HIDDEN, Server, Transport, View, without_secrets},
};
use proto::{
    doc::{Entries, OneOrMany, Pos, Spanned},
    mask::{is_secret_setting, names_secret},
};
use proto_ledger::time::rfc3339;
use serde::Serialize;
use serde_json::Value;
use std::{collections::BTreeMap, path::Path};

/// Writes plain data as YAML.
pub fn yaml(value: &impl Serialize) -> String {
    serde_saphyr::to_string(value)
        .expect("invariant: plain structs of texts and numbers are written to memory")
}

/// Prints the active configuration as YAML that loads to the same, except that values of headers, variables, arguments
/// and queries are hidden unless they are certainly no secrets.
pub fn print_config(loaded: &Loaded) -> String {
    let mut out = String::from("# The active configuration, defaults filled in.\n");
    for file in &loaded.files {
        out.push_str(&format!("# read: {}\n", file.display()));
    }
    let mut config = serde_json::to_value(active(loaded))
        .expect("invariant: plain structs of texts and numbers are written to memory");
    drop_unset(&mut config);
    out + &yaml(&config)
}

/// Removes keys without a value.
fn drop_unset(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.retain(|_, value| !value.is_null());
            for (key, value) in map {
                match (key.as_str(), &value) {
                    // A policy's document stays as it was written.
                    ("inline", _) => {}
                    // In a grant, a server without a value is one without a policy.
                    ("servers", Value::Object(servers))
                        if !servers.values().any(Value::is_object) => {}
                    _ => drop_unset(value),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(drop_unset),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

fn at<T>(value: T) -> Spanned<T> {
    Spanned {
        value,
        at: Pos::default(),
    }
}

fn some<T>(value: T) -> Option<Spanned<T>> {
    Some(at(value))
}

fn path(path: &Path) -> Spanned<String> {
    at(path.display().to_string())
}

fn active(loaded: &Loaded) -> Config {
    let (settings, view) = (&loaded.settings, &loaded.view);
    let (mut typed, base) = (loaded.config.clone(), &loaded.base);
    for (_, policy) in &mut typed.policies.0 {
        if let Some(file) = &mut policy.file {
            make_absolute(file, base);
        }
    }
    if let Some(secret) = &mut typed.identity_secret {
        locate(&mut secret.value, base);
    }
    fill_approvals(&mut typed.approvals, view, base);
    for (name, raw) in &mut typed.deciders.0 {
        if let Some(decider) = view.deciders.get(&name.value) {
            fill_decider(raw, decider, base);
        }
    }
    for (name, raw) in &mut typed.scanners.0 {
        if let Some(scanner) = view.scanners.get(&name.value) {
            fill_scanner(raw, scanner, base);
        }
    }
    for issuer in &mut typed.auth.0 {
        keep_removals(&mut issuer.oauth_params);
        fill_issuer(issuer, base);
    }
    fill_audit(&mut typed.audit, &settings.audit, base);
    fill_admin(&mut typed.admin, &settings.admin, base);
    fill_telemetry(&mut typed.telemetry, settings.telemetry.as_ref(), base);
    fill_cluster(&mut typed.cluster, &settings.cluster, base);
    for (name, raw) in &mut typed.servers.0 {
        if let Some(server) = view.servers.get(name.value.as_str()) {
            fill_server(raw, server, base);
        }
    }
    Config {
        listeners: some(settings.listeners.iter().map(listener).collect()),
        grants: grants(loaded),
        grants_files: Vec::new(),
        data_dir: None,
        bounds: (&*view.bounds).into(),
        log: raw::Log {
            format: Some(match settings.log.json {
                true => raw::LogFormat::Json,
                false => raw::LogFormat::Human,
            }),
            level: some(settings.log.level.clone()),
        },
        runtimes: some(settings.runtimes as u64),
        reload_interval: some(HumanDuration(settings.reload_interval.unwrap_or_default())),
        ..typed
    }
}

fn listener(listener: &Listener) -> raw::Listener {
    let serve = listener.serve;
    let surfaces = [
        (serve.mcp, raw::Surface::Mcp),
        (serve.health, raw::Surface::Health),
        (serve.metrics, raw::Surface::Metrics),
    ];
    let surfaces = surfaces.into_iter().filter(|(on, _)| *on);
    raw::Listener {
        address: at(listener.address.to_string()),
        tls: listener.tls.as_ref().map(|tls| raw::ListenerTls {
            cert: path(&tls.cert),
            key: path(&tls.key),
            client_ca: tls.client_ca.as_deref().map(path),
            client_auth: tls.client_ca.as_ref().map(|_| {
                at(match tls.client_required {
                    true => raw::ClientAuth::Required,
                    false => raw::ClientAuth::Optional,
                })
            }),
        }),
        insecure: listener.tls.is_none() && !listener.address.ip().to_canonical().is_loopback(),
        serve: some(surfaces.map(|(_, surface)| surface).collect()),
        proxy_protocol: (listener.proxies.iter())
            .map(|network| at(network.to_string()))
            .collect(),
        trusted_proxies: (listener.trusted_proxies.iter())
            .map(|network| at(network.to_string()))
            .collect(),
    }
}

fn fill_telemetry(raw: &mut raw::Telemetry, active: Option<&TelemetrySettings>, base: &Path) {
    for (_, text) in raw.headers.iter_mut().flat_map(|all| &mut all.value.0) {
        match &mut text.value {
            Text::From(reference) => locate(reference, base),
            Text::Literal(value) => *value = HIDDEN.to_owned(),
        }
    }
    let Some(active) = active else {
        raw.otlp = some("none".to_owned());
        return;
    };
    // What was filled in may be a secret.
    let typed = raw.otlp.take().filter(|url| url.contains("${"));
    let url = typed.map_or_else(|| active.url.to_string(), |url| url.value);
    raw.otlp = some(without_secrets(&url));
    raw.sample = some(active.sample);
    raw.service = active.service.clone().map(at);
    raw.ca_file = active.ca_file.as_deref().map(path);
    raw.timeout = some(HumanDuration(active.timeout));
    raw.queue = some(active.queue as u64);
}

fn fill_approvals(raw: &mut raw::Approvals, view: &View, base: &Path) {
    raw.hold = some(HumanDuration(view.approvals.hold));
    for webhook in &mut raw.notify {
        webhook.url.value = without_secrets(&webhook.url);
        webhook.proxy = webhook
            .proxy
            .take()
            .map(|proxy| at(without_credentials(&proxy)));
        if let Some(secret) = &mut webhook.secret {
            locate(&mut secret.value, base);
        }
        if let Some(file) = &mut webhook.ca_file {
            make_absolute(file, base);
        }
    }
}

fn fill_decider(raw: &mut raw::Decider, decider: &daemon_base::view::Decider, base: &Path) {
    raw.timeout = some(HumanDuration(decider.timeout));
    raw.cache = some(HumanDuration(decider.cache));
    hide_address(&mut raw.url, &mut raw.proxy, &mut raw.headers, base);
    raw.ca_file
        .iter_mut()
        .for_each(|file| make_absolute(file, base));
}

fn fill_scanner(raw: &mut raw::Scanner, scanner: &daemon_base::view::Scanner, base: &Path) {
    raw.timeout = some(HumanDuration(scanner.timeout));
    raw.text_max = some(ByteSize(scanner.text_bytes_max as u64));
    hide_address(&mut raw.url, &mut raw.proxy, &mut raw.headers, base);
    raw.ca_file
        .iter_mut()
        .for_each(|file| make_absolute(file, base));
}

/// Takes the secrets out of the keys that say how a decider or a scanner is reached.
fn hide_address(
    url: &mut Spanned<String>,
    proxy: &mut Option<Spanned<String>>,
    headers: &mut Entries<Spanned<Text>>,
    base: &Path,
) {
    url.value = without_secrets(url);
    *proxy = proxy.take().map(|proxy| at(without_credentials(&proxy)));
    for (name, text) in &mut headers.0 {
        hide(name, &mut text.value, base);
    }
}

fn hide(name: &str, text: &mut Text, base: &Path) {
    match text {
        Text::From(reference) => locate(reference, base),
        Text::Literal(value) if is_secret_setting(name, value) || !is_harmless(value) => {
            *value = HIDDEN.to_owned()
        }
        Text::Literal(_) => {}
    }
}

fn fill_server(raw: &mut raw::Server, server: &Server, base: &Path) {
    raw.timeout = some(HumanDuration(server.timeout));
    raw.state = some(server.state);
    raw.calls = some(server.calls as u64);
    raw.pin = some(server.rules.pin);
    let hide = |name: &str, text: &mut Text| hide(name, text, base);
    for (name, header) in raw
        .headers
        .iter_mut()
        .flat_map(|values| &mut values.value.0)
    {
        if let raw::Header::Fixed(text) = &mut header.value {
            hide(name, text);
        }
    }
    for (name, text) in raw.env.iter_mut().flat_map(|values| &mut values.value.0) {
        hide(name, &mut text.value);
    }
    if let Some(secret) = &mut raw.client_secret {
        hide("client_secret", &mut secret.value);
    }
    keep_removals(&mut raw.oauth_params);
    if let Some(file) = &mut raw.client_key_file {
        file.value = base.join(&file.value).display().to_string();
    }
    if let Some(args) = &mut raw.args {
        let mut of_secret = false;
        for arg in &mut args.value {
            let option = is_option(arg);
            let hidden = !option && (of_secret || !is_harmless(arg));
            of_secret = option && names_secret(arg);
            if hidden {
                *arg = HIDDEN.to_owned();
            }
        }
    }
    match &server.transport {
        Transport::Http(target) => {
            // What was filled in may be a secret.
            let typed = raw.url.take().filter(|url| url.contains("${"));
            let url = typed.map_or_else(|| target.url.to_string(), |url| url.value);
            raw.url = some(without_secrets(&url));
            raw.transport = some(target.transport);
            let files = &target.pool.files;
            raw.ca_file = files.ca_file.as_deref().map(path);
            (raw.cert_file, raw.key_file) = (files.identity.as_ref())
                .map(|(cert, key)| (path(cert), path(key)))
                .unzip();
            let proxy = raw.proxy.take().map(|proxy| without_credentials(&proxy));
            raw.proxy = some(proxy.unwrap_or_else(|| "none".to_owned()));
        }
        Transport::Stdio(target) => {
            raw.command = target.command.first().cloned().map(at);
            raw.dir = target.dir.as_deref().map(path);
            raw.processes_max = some(target.processes_max as u64);
        }
    }
}

/// A proxy's URL without a user and a password, unless a variable holds that.
fn without_credentials(typed: &str) -> String {
    match typed.rsplit_once('@') {
        Some((before, host)) if !before.ends_with('}') || before.contains(":-") => {
            let scheme = before.find("://").map_or("", |at| &before[..at + 3]);
            format!("{scheme}{HIDDEN}@{host}")
        }
        Some(_) | None => typed.to_owned(),
    }
}

/// Whether an argument is an option's name and no more: `-y`, `--read-only`.
fn is_option(arg: &str) -> bool {
    let word = |name: &str| name.bytes().all(|b| b.is_ascii_lowercase() || b == b'-');
    match arg.strip_prefix("--") {
        Some(name) => word(name),
        None => arg.starts_with('-') && arg.len() == 2,
    }
}

fn make_absolute(file: &mut Spanned<String>, base: &Path) {
    *file = path(&beside(base, &file.value));
}

/// Makes a secret's file independent of where the configuration is.
fn locate(reference: &mut SecretRef, base: &Path) {
    if let Some(file) = &mut reference.file {
        *file = beside(base, file).display().to_string();
    }
}

/// Grants of all files by id, then those with `who` in their order.
fn grants(loaded: &Loaded) -> Vec<raw::Grant> {
    let view = &loaded.view;
    let mut grants: BTreeMap<&str, raw::Grant> = BTreeMap::new();
    let mut tokens: Vec<_> = view.grants.iter().collect();
    tokens.sort_by_key(|(hash, grant)| (grant.former, hash.to_string()));
    for (hash, grant) in tokens {
        let hash = at(hash.to_string());
        let expires = grant.expires_ms.map(|ms| at(rfc3339(ms)));
        let entry = grants.entry(&grant.id).or_insert_with(|| {
            let mut servers: BTreeMap<_, _> = grant.servers.iter().collect();
            servers.retain(|server, _| !grant.inherits(server));
            let exception = grant.terms.exception.as_ref();
            let lifts = exception.iter().flat_map(|exception| &exception.lifts);
            let servers = servers.into_iter().map(|(server, binding)| {
                let policy = binding.policy.as_ref();
                (
                    at(server.to_string()),
                    policy.map(|policy| at(policy.name.to_string())),
                )
            });
            raw::Grant {
                rank: None,
                restricts: false,
                extends: grant.extends().map(|id| at(id.to_string())),
                lifts: OneOrMany(lifts.map(|id| at(id.to_string())).collect()),
                budget: raw::Budget::of(&grant.terms).map(at),
                hold_max: grant.terms.hold_max.map(|hold| at(HumanDuration(hold))),
                access: None,
                id: at(grant.id.to_string()),
                label: grant.label.as_ref().map(|label| at(label.to_string())),
                client: grant.client_name().map(|name| at(name.to_owned())),
                replaces: None,
                moved: false,
                token_sha256: OneOrMany::default(),
                who: grant.who.as_ref().map(|who| raw::Who(at(who.to_value()))),
                former_tokens: Vec::new(),
                expires: expires.clone(),
                revoked: grant.revoked,
                servers: Entries(servers.collect()),
            }
        });
        match (grant.former, expires) {
            _ if grant.who.is_some() => {}
            (true, Some(until)) => entry.former_tokens.push(raw::FormerToken {
                token_sha256: hash,
                until,
            }),
            _ => entry.token_sha256.0.push(hash),
        }
    }
    for restriction in &loaded.restrictions {
        if let Some(entry) = grants.get_mut(&*restriction.id) {
            entry.restricts = true;
            entry.servers = restriction.servers.clone();
            entry.access =
                Some(OneOrMany(restriction.access.clone())).filter(|own| !own.0.is_empty());
        }
    }
    let people = view.with_who();
    let people: Vec<_> = people
        .filter_map(|grant| grants.remove(&*grant.id))
        .collect();
    grants.into_values().chain(people).collect()
}

fn fill_issuer(raw: &mut raw::Issuer, base: &Path) {
    let files = [&mut raw.ca_file, &mut raw.jwks].into_iter().flatten();
    for file in files.filter(|file| !file.contains("://")) {
        make_absolute(file, base);
    }
    if let Some(proxy) = raw
        .proxy
        .as_mut()
        .filter(|proxy| super::has_password_in_clear(proxy))
    {
        proxy.value = HIDDEN.into();
    }
    let lent = raw
        .lend
        .as_mut()
        .and_then(|lend| lend.value.0.client_secret.as_mut());
    let keys = raw.vault_key.iter_mut().flat_map(|keys| &mut keys.0);
    for secret in raw.client_secret.iter_mut().chain(lent).chain(keys) {
        match &mut secret.value {
            Text::From(reference) => locate(reference, base),
            Text::Literal(text) => *text = HIDDEN.into(),
        }
    }
}

fn fill_audit(raw: &mut raw::Audit, active: &AuditSettings, base: &Path) {
    raw.queue = some(active.queue as u64);
    match (raw.sink.get_or_insert(raw::Sink::Stdout), &active.sink) {
        (raw::Sink::File(raw), AuditSink::File(file)) => {
            raw.path = path(&file.path);
            raw.rotate_bytes = some(ByteSize(file.rotate_bytes));
            raw.keep = some(file.keep as u64);
            raw.min_free = some(ByteSize(file.min_free));
            raw.retain.get_or_insert(at(raw::Retain::BestEffort));
        }
        (raw::Sink::Syslog(raw), _) => {
            if let Some(socket) = &mut raw.value.socket {
                make_absolute(socket, base);
            }
        }
        _ => {}
    }
}

fn fill_admin(raw: &mut raw::Admin, active: &AdminSettings, base: &Path) {
    raw.socket = Some(path(active.unix.as_deref().unwrap_or(Path::new("none"))));
    if let Some(tls) = raw.tcp.as_mut().and_then(|tcp| tcp.value.tls.as_mut()) {
        for file in [&mut tls.cert, &mut tls.key]
            .into_iter()
            .chain(&mut tls.client_ca)
        {
            make_absolute(file, base);
        }
    }
}

fn fill_cluster(raw: &mut raw::Cluster, active: &ClusterSettings, base: &Path) {
    raw.data_dir = Some(path(&active.data_dir));
    raw.name = some(active.name.clone());
    raw.listen = active.listen.map(|listen| at(listen.to_string()));
    raw.advertise = active.advertise.clone().map(at);
    raw.role.get_or_insert(at(raw::Role::Voter));
    raw.freshness_max = some(HumanDuration(active.freshness_max));
    raw.commands_from_cluster = Some(active.commands_from_cluster);
    raw.backups = active.backups.as_ref().map(|backups| raw::Backups {
        dir: path(&backups.dir),
        every: some(HumanDuration(backups.every)),
        keep: some(backups.keep as u64),
    });
    let join = raw.join.iter_mut().map(|join| &mut join.value);
    let admit = raw.admit.iter_mut().map(|admit| &mut admit.value);
    let tokens = join
        .flat_map(|join| [&mut join.token, &mut join.secret])
        .chain(admit.flat_map(|admit| [&mut admit.voters, &mut admit.clients]));
    for token in tokens.flatten() {
        locate(&mut token.value, base);
    }
}

/// Nulls are not printed, and an empty text removes a parameter just as well.
fn keep_removals(params: &mut Option<Spanned<proto::doc::Entries<Option<String>>>>) {
    for (_, value) in params.iter_mut().flat_map(|params| &mut params.value.0) {
        value.get_or_insert_default();
    }
}
