//! One resource of the cluster, read by the same code as its like in a file.
//!
//! Less is allowed than in a file, because every node has a copy, on its disk, in snapshots and in backups: no secret
//! in clear, no path that depends on where a file lies, no command unless this node's configuration allows it.

pub use super::command::NEEDS_SAME_USER;
use super::{
    AccessSet, DefinedIn, GrantDocument, PolicyDocument, Resolver, policies::CompileSettings,
    servers::is_secret_in_every_release,
};
use crate::{
    FileProblem, Loaded, Sources,
    documents::{
        DocumentFields as _,
        grant::{APPLIED, GENERATION},
    },
    keys::ConfigKey,
    raw,
    units::Text,
    watch::Seen,
};
use daemon_base::{bounds::Bounds, view::Server};
use proto::{
    admin::control::{kind_command, kind_word},
    doc::{Entry, Node, Pos, Spanned, Value},
    policy::dialect,
};
use proto_ledger::control::Kind;
use std::path::PathBuf;

/// What a resource is read with.
#[derive(Clone, Copy)]
pub struct Surroundings<'a> {
    /// Environment variables; nothing is built in.
    sources: Sources<'a>,
    /// Defaults of servers.
    bounds: &'a Bounds,
    compile: &'a CompileSettings,
    /// Whether a server of the cluster may be a command.
    commands: bool,
    /// The keys of `auth.vault_key`, and the data directory.
    sealing: Option<(
        &'a std::sync::Arc<[daemon_base::view::Hidden]>,
        &'a std::path::Path,
    )>,
    is_for_review: bool,
}

impl<'a> Surroundings<'a> {
    pub fn new(files: &'a Loaded) -> Self {
        Self {
            sources: Sources::default(),
            bounds: &files.view.bounds,
            compile: &files.resources.compile,
            commands: files.allows_stored_commands,
            sealing: Some((
                &files.view.auth.vault_keys,
                &files.settings.cluster.data_dir,
            )),
            is_for_review: files.is_for_review,
        }
    }
}

#[derive(Debug)]
pub struct Reading<T> {
    /// Its meaning; of a grant also where there are errors, because its tokens must be refused.
    pub value: Option<T>,
    /// With an error among them the resource is not activated.
    pub problems: Vec<FileProblem>,
    /// Files that were read for it, or could not be.
    pub seen: Vec<Seen>,
}

/// The name of a resource in messages, where a file would have its path.
pub fn place(kind: Kind, name: &str) -> String {
    format!("stored:{}/{name}", kind_command(kind))
}

/// Reads a server that is about to be put.
pub fn server(name: &str, body: &[u8], with: Surroundings<'_>) -> Reading<Server> {
    read_server(name, body, with, |_| false)
}

/// Reads a server that the cluster has. To the first release `${…}` is plain text and fewer names are secrets, and a
/// document does not say which release stored it. So one that fails only for these reasons is active, with warnings,
/// unless it shows that a later release stored it.
pub fn stored_server(name: &str, body: &[u8], with: Surroundings<'_>) -> Reading<Server> {
    let strict = server(name, body, with);
    if strict.value.is_some() {
        return strict;
    }
    let lenient = read_server(name, body, with, fits_first_release);
    if lenient.value.is_some() {
        lenient
    } else {
        strict
    }
}

/// Whether the first release accepts the keys of a server, and every text under the name of a header or variable.
fn fits_first_release(raw: &raw::Server) -> bool {
    let headers = || raw.headers.iter().flat_map(|values| values.value.iter());
    let env = raw.env.iter().flat_map(|values| values.value.iter());
    let mut values = (headers().map(|(name, header)| (name, header.value.fixed())))
        .chain(env.map(|(name, text)| (name, Some(&text.value))));
    let has_secret_text = values.any(|(name, text)| {
        matches!(text, Some(Text::Literal(_))) && is_secret_in_every_release(name)
    });
    let has_later_key = headers().any(|(_, header)| header.value.fixed().is_none())
        || raw.oauth.is_some()
        || raw.forward_headers.is_some()
        || raw.same_user.is_some()
        || raw.state.is_some()
        || raw.prefix.is_some()
        || raw.roots.is_some()
        || raw.transport.is_some()
        || raw.cert_file.is_some()
        || raw.proxy.is_some();
    !has_secret_text && !has_later_key
}

fn read_server(
    name: &str,
    body: &[u8],
    with: Surroundings<'_>,
    is_of_first_release: fn(&raw::Server) -> bool,
) -> Reading<Server> {
    read(Kind::Server, name, body, with, |resolver, node| {
        resolver.blank_bounds(node, ConfigKey::server);
        let raw: raw::Server = resolver.read(node)?;
        resolver.first_release = is_of_first_release(&raw);
        let name = Spanned {
            value: name.to_owned(),
            at: node.at,
        };
        resolver.one_server(&name, &raw, with.bounds, with.compile)
    })
}

/// Reads a policy that is about to be put.
pub fn policy(name: &str, body: &[u8], with: Surroundings<'_>) -> Reading<PolicyDocument> {
    read_text(Kind::Policy, name, body, with, |resolver, text| {
        resolver.policy(name, "", dialect::load(text), with.compile)
    })
}

/// Reads a policy that the cluster has; see [`dialect::load_stored`].
pub fn stored_policy(name: &str, body: &[u8], with: Surroundings<'_>) -> Reading<PolicyDocument> {
    read_text(Kind::Policy, name, body, with, |resolver, text| {
        resolver.policy(name, "", dialect::load_stored(text), with.compile)
    })
}

pub fn access(name: &str, body: &[u8], with: Surroundings<'_>) -> Reading<AccessSet> {
    read(Kind::Access, name, body, with, |resolver, node| {
        let raw: raw::Access = resolver.read(node)?;
        Some(resolver.access_set(node.at, &raw))
    })
}

/// Reads a grant; its name is its id.
pub fn grant(name: &str, body: &[u8], with: Surroundings<'_>) -> Reading<GrantDocument> {
    read(Kind::Grant, name, body, with, |resolver, node| {
        let mut node = node.clone();
        let at = node.at;
        let mut generation = None;
        if let Some(entry) = node
            .entries()
            .iter()
            .find(|entry| entry.key.eq_ignore_ascii_case("id"))
        {
            let message = "a stored grant has no `id`: its name is its id";
            resolver.error(entry.key_at, message);
        } else if let Value::Map(entries) = &mut node.value {
            raw::Grant::repair(entries);
            let written = entries
                .extract_if(.., |entry| entry.key == GENERATION)
                .next();
            entries.retain(|entry| entry.key != APPLIED);
            generation = written.and_then(|entry| resolver.read::<u64>(&entry.value));
            entries.push(Entry {
                key: "id".to_owned(),
                key_at: at,
                value: Node {
                    at,
                    value: Value::String(name.to_owned()),
                },
            });
        }
        resolver.blank_bounds(&node, ConfigKey::grant);
        let raw: raw::Grant = resolver.read(&node)?;
        let mut grant = resolver.grant_document(&raw);
        grant.generation = generation;
        Some(grant)
    })
}

fn read<T>(
    kind: Kind,
    name: &str,
    body: &[u8],
    with: Surroundings<'_>,
    step: impl FnOnce(&mut Resolver<'_>, &Node) -> Option<T>,
) -> Reading<T> {
    read_text(kind, name, body, with, |resolver, text| {
        let node = resolver.parse(text)?;
        let value = step(resolver, &node);
        resolver.fill_pointers(&node);
        value
    })
}

fn read_text<T>(
    kind: Kind,
    name: &str,
    body: &[u8],
    with: Surroundings<'_>,
    step: impl FnOnce(&mut Resolver<'_>, &str) -> Option<T>,
) -> Reading<T> {
    let mut resolver = Resolver::new(place(kind, name), PathBuf::from("/"), &with.sources);
    resolver.origin = DefinedIn::Cluster;
    resolver.commands = with.commands;
    resolver.is_for_review = with.is_for_review;
    resolver.secret_keys = with
        .sealing
        .map(|(keys, data_dir)| daemon_base::seal::secret::SecretKeys::new(keys, data_dir));
    let start = Pos { line: 1, column: 1 };
    let spanned = Spanned {
        value: name.to_owned(),
        at: start,
    };
    resolver.name(
        &spanned,
        if kind == Kind::Access {
            "set"
        } else {
            kind_word(kind)
        },
    );
    let text = proto::doc::decode_stored(body);
    let text = text.map_err(|problem| resolver.add_all(vec![problem])).ok();
    let mut value = text.and_then(|text| step(&mut resolver, &text));
    if let Err(problems) = resolver.settle() {
        resolver.problems = problems;
        value = value.filter(|_| kind == Kind::Grant);
    }
    Reading {
        value,
        problems: resolver.problems,
        seen: resolver.files.into_values().collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::environment;
    use daemon_base::settings::Secret;
    use proto_ledger::limit::HashKey;

    fn with<R>(test: impl FnOnce(Surroundings<'_>) -> R) -> R {
        let env = |name: &str| match name {
            "SET" => Some("hunter2".to_owned()),
            "PATH" => environment("PATH"),
            _ => None,
        };
        let sources = Sources {
            env: &env,
            builtin: &[],
        };
        let secret = Secret {
            key: HashKey([0; 16]),
            configured: true,
        };
        let bounds = Bounds::default();
        test(Surroundings {
            sealing: None,
            is_for_review: false,
            sources,
            bounds: &bounds,
            compile: &CompileSettings::new(&secret, &bounds),
            commands: false,
        })
    }

    fn is_fine<T>(reading: &Reading<T>) -> bool {
        !reading.problems.iter().any(FileProblem::is_error)
    }

    fn errors<T>(reading: &Reading<T>) -> String {
        let lines: Vec<_> = reading.problems.iter().map(ToString::to_string).collect();
        lines.join("\n")
    }

    #[test]
    fn a_server_is_read_like_one_of_a_file_and_may_refer_to_secrets() {
        let body = br#"{"url": "https://example.com/mcp",
            "headers": {"Authorization": {"env": "SET", "prefix": "Bearer "}}, "timeout": "7s"}"#;
        let reading = with(|with| server("flux", body, with));
        assert!(is_fine(&reading), "{}", errors(&reading));
        let server = reading.value.unwrap();
        assert_eq!((&*server.name, server.origin), ("flux", DefinedIn::Cluster));
        assert_eq!(server.timeout.as_secs(), 7);
    }

    #[test]
    fn what_a_server_of_the_cluster_may_not_be_is_reported_with_its_place() {
        for (body, wanted) in [
            ("{", "stored:server/flux:1:"),
            ("{\"url\": \"http://h/\", \"new\": 1}", "new"),
            (
                "{\"url\": \"http://h/\", \"headers\": {\"X-Api-Key\": \"sk-1\"}}",
                "looks like a secret",
            ),
            (
                "{\"url\": \"https://h/\", \"headers\": {\"X-Api-Key\": {\"env\": \"UNSET\"}}}",
                "environment variable `UNSET` is not set",
            ),
            (
                "{\"url\": \"https://h/\", \"headers\": {\"X-Api-Key\": {\"file\": \"key\"}}}",
                "has no directory of its own",
            ),
            ("{\"command\": \"cat\"}", "cluster.commands_from_cluster"),
            ("\u{0}", "error"),
        ] {
            let reading = with(|with| server("flux", body.as_bytes(), with));
            assert!(
                reading.value.is_none() && errors(&reading).contains(wanted),
                "{body}: {}",
                errors(&reading)
            );
        }
        let reading = with(|with| server("a b", b"{\"url\": \"http://h/\"}", with));
        assert!(!is_fine(&reading));
    }

    #[test]
    fn a_command_is_taken_where_the_node_allows_it() {
        fn allowed(with: Surroundings<'_>) -> Surroundings<'_> {
            Surroundings {
                sealing: None,
                is_for_review: false,
                commands: true,
                ..with
            }
        }
        let reading = with(|with| server("s", b"{\"command\": \"cat\"}", allowed(with)));
        assert!(is_fine(&reading), "{}", errors(&reading));
        let reading = with(|with| server("s", b"{\"command\": \"./cat\"}", allowed(with)));
        assert!(
            errors(&reading).contains("absolute"),
            "{}",
            errors(&reading)
        );
    }

    #[test]
    fn a_grant_that_cannot_be_read_whole_still_tells_its_tokens() {
        let hash = format!("sha256:{}", "ab".repeat(32));
        let fine = format!(r#"{{"token_sha256": "{hash}", "servers": {{"s": "p", "t": null}}}}"#);
        let reading = with(|with| grant("ci", fine.as_bytes(), with));
        assert!(is_fine(&reading), "{}", errors(&reading));
        let read = reading.value.unwrap();
        assert_eq!(&*read.id, "ci");
        let servers = read.servers.iter();
        let servers: Vec<_> = servers
            .map(|(server, policy)| (&*server.value, policy.as_ref().map(|policy| &*policy.value)))
            .collect();
        assert_eq!(servers, [("s", Some("p")), ("t", None)]);
        for bad in [
            fine.replace("\"servers\"", "\"later\": 1, \"servers\""),
            fine.replace("\"servers\"", "\"id\": \"x\", \"servers\""),
            fine.replace("\"servers\"", "\"expires\": \"soon\", \"servers\""),
        ] {
            let reading = with(|with| grant("ci", bad.as_bytes(), with));
            assert!(!is_fine(&reading), "{bad}");
            assert_eq!(reading.value.unwrap().tokens.len(), 1, "{bad}");
        }
        let unreadable = with(|with| grant("ci", b"[]", with));
        assert!(!is_fine(&unreadable));
    }
}
