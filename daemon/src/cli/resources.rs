//! What grants, policies and servers of the cluster have in common on the command line.

use super::{
    status::Gateway,
    table::{plain, table},
};
use anyhow::Context as _;
use bytes::Bytes;
use daemon_api::client::written::explain;
use daemon_base::{file, terminal::print_json};
use daemon_laptop::protect::overview;
use proto::{
    admin::{
        control::{self as api, Resource, Resources, Shown, Written, kind_word},
        stop::Confirmed,
    },
    printable,
};
use proto_ledger::control::Kind;
use std::{io, path::Path, process::ExitCode};

/// Arguments of listing.
#[derive(Debug, clap::Args)]
pub(super) struct List {
    /// Only those whose name contains this, or matches it if it has `*`
    filter: Option<String>,
    #[command(flatten)]
    pub(super) gateway: Gateway,
}

/// Arguments of showing one.
#[derive(Debug, clap::Args)]
pub(super) struct Show {
    /// Its name
    pub(super) name: String,
    #[command(flatten)]
    pub(super) gateway: Gateway,
}

/// What a document is put under.
#[derive(Debug, clap::Args)]
pub(super) struct Destination {
    /// Its name, 1 to 64 of A-Z a-z 0-9 _ . -
    pub(super) name: String,
    /// Only if it was not changed since: its version, as `list` shows it; 0: only if there is none
    #[arg(long, value_name = "VERSION")]
    pub(super) if_version: Option<u64>,
    #[command(flatten)]
    pub(super) gateway: Gateway,
}

/// Arguments of deleting one.
#[derive(Debug, clap::Args)]
pub(super) struct Delete {
    /// Its name
    name: String,
    /// Only if it was not changed since: its version, as `list` shows it
    #[arg(long, value_name = "VERSION")]
    if_version: Option<u64>,
    #[command(flatten)]
    gateway: Gateway,
}

impl List {
    /// Lists the protected servers or their policies, which have neither versions nor authors.
    pub(super) fn print_protected(&self, kind: Kind) -> anyhow::Result<ExitCode> {
        let mut all = overview::resources(kind)?;
        all.resources
            .retain(|own| super::filter::matches(self.filter.as_deref(), [&*own.name]));
        self.gateway.print(&all, |all| {
            let rows = all
                .resources
                .iter()
                .map(|own| [&own.name, &own.state, &own.summary]);
            let problems = all.resources.iter().flat_map(|own| {
                own.why
                    .iter()
                    .map(move |why| format!("\n{}: {}\n", plain(&own.name), printable::lines(why)))
            });
            table(&["NAME", "STATE", "WHAT"], &[], rows) + &String::from_iter(problems)
        })?;
        Ok(ExitCode::SUCCESS)
    }

    pub(super) fn ask(&self, kind: Kind) -> anyhow::Result<Resources> {
        let mut reply = self.gateway.call(&api::List { kind })?;
        reply
            .resources
            .retain(|resource| super::filter::matches(self.filter.as_deref(), [&*resource.name]));
        self.gateway.name_origins(
            reply
                .resources
                .iter_mut()
                .map(|resource| &mut resource.origin),
        );
        Ok(reply)
    }
}

impl Show {
    pub(super) fn ask(&self, kind: Kind) -> anyhow::Result<Shown> {
        let mut reply = self.gateway.call(&api::Show {
            kind,
            name: self.name.clone(),
        })?;
        self.gateway.name_origins(
            reply
                .resources
                .iter_mut()
                .map(|resource| &mut resource.origin),
        );
        Ok(reply)
    }
}

pub(super) fn list(kind: Kind, args: &List) -> anyhow::Result<ExitCode> {
    list_some(kind, args, |_| true)
}

/// Lists those that are wanted.
pub(super) fn list_some(
    kind: Kind,
    args: &List,
    wanted: impl Fn(&Resource) -> bool,
) -> anyhow::Result<ExitCode> {
    let mut reply = args.ask(kind)?;
    reply.resources.retain(wanted);
    args.gateway.print(&reply, list_text)?;
    Ok(ExitCode::SUCCESS)
}

pub(super) fn show(kind: Kind, args: &Show) -> anyhow::Result<ExitCode> {
    args.gateway.print(&args.ask(kind)?, show_text)?;
    Ok(ExitCode::SUCCESS)
}

pub(super) fn delete(kind: Kind, args: &Delete) -> anyhow::Result<ExitCode> {
    let written = args.gateway.call(&api::Delete {
        kind,
        name: args.name.clone(),
        if_version: args.if_version,
    })?;
    let done = format!("{} {}: deleted", kind_word(kind), args.name);
    report(&args.gateway, &done, &written)
}

/// Puts a document.
pub(super) fn put(
    kind: Kind,
    name: &str,
    if_version: Option<u64>,
    body: Vec<u8>,
    gateway: &Gateway,
) -> anyhow::Result<Written> {
    let request = api::Put {
        kind,
        name: name.to_owned(),
        if_version,
        allow_shadow: false,
    };
    gateway.call_with(&request, Bytes::from(body))
}

/// Puts a document and reports it.
pub(super) fn put_at(kind: Kind, to: &Destination, body: Vec<u8>) -> anyhow::Result<ExitCode> {
    let (name, gateway) = (&to.name, &to.gateway);
    let written = put(kind, name, to.if_version, body, gateway)?;
    let done = format!("{} {name}: put", kind_word(kind));
    report(gateway, &done, &written)
}

/// Reports a change: as JSON on standard output, or as text on standard error.
pub(super) fn report(gateway: &Gateway, done: &str, written: &Written) -> anyhow::Result<ExitCode> {
    if gateway.json() {
        print_json(written)?;
    } else {
        explain(done, written);
    }
    Ok(exit_code(written.nodes.as_ref()))
}

/// A revocation or a rotation has succeeded only once every node has confirmed it.
pub(super) fn exit_code(nodes: Option<&Confirmed>) -> ExitCode {
    ExitCode::from(u8::from(
        nodes.is_some_and(|nodes| !nodes.unheard.is_empty()),
    ))
}

/// A file's content, or that of standard input for `-`.
pub(super) fn read(path: &Path) -> anyhow::Result<String> {
    let read = match path == Path::new("-") {
        true => file::text(io::stdin(), file::DOCUMENT_BYTES),
        false => file::document(path),
    };
    read.with_context(|| path.display().to_string())
}

fn row(resource: &Resource) -> Vec<String> {
    let mut row = vec![
        resource.name.clone(),
        resource.origin.clone(),
        resource.version.map_or_else(String::new, |v| v.to_string()),
        resource.state.clone(),
        resource.changed.clone().unwrap_or_default(),
        resource.by.clone().unwrap_or_default(),
        resource.summary.clone(),
    ];
    if resource.kind == Kind::Grant {
        let label = resource.label.clone().unwrap_or_default();
        let expires = resource.expires.clone().unwrap_or_else(|| "never".into());
        row.splice(4..4, [label, expires]);
    }
    row
}

fn resources_text(resources: &[Resource]) -> String {
    let mut heading = vec!["NAME", "FROM", "VERSION", "STATE", "CHANGED", "BY", "WHAT"];
    if resources.iter().any(|found| found.kind == Kind::Grant) {
        heading.splice(4..4, ["LABEL", "EXPIRES"]);
    }
    let text = table(&heading, &[2], resources.iter().map(row));
    let broken = resources.iter().filter(|resource| !resource.why.is_empty());
    let lines = broken.map(|resource| {
        let why = resource.why.join("\n  ");
        format!("\n{}: not active on this node:\n  {why}\n", resource.name)
    });
    text + &lines.collect::<String>()
}

pub(super) fn list_text(all: &Resources) -> String {
    let text = if all.resources.is_empty() {
        "none\n".to_owned()
    } else {
        resources_text(&all.resources)
    };
    match all.age_ms {
        Some(_) => text,
        None => text + "\nno leader of the cluster has replied to this node yet: this may be old\n",
    }
}

pub(super) fn show_text(shown: &Shown) -> String {
    let text = resources_text(&shown.resources);
    match &shown.document {
        Some(document) => format!("{text}\n{}\n", document.trim_end()),
        None => text + "\nit is in the node's files\n",
    }
}
