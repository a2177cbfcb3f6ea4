//! `tollgate server`

pub(super) mod changes;
pub(super) mod health;
mod settle;

use super::{
    connections,
    resources::{self, Delete, Destination, List, Show},
    status::Gateway,
};
use anyhow::{bail, ensure};
use daemon_config::raw::Money;
use health::WithHealth;
use proto::{
    admin::{
        control::{Apply, Document, Folder, Resource},
        sentences,
        servers::{HealthList, TestServer},
    },
    doc,
};
use proto_ledger::control::Kind;
use std::{
    collections::HashSet,
    path::{Path, PathBuf},
    process::ExitCode,
};

/// Arguments of `tollgate server`.
#[derive(Debug, clap::Args)]
pub struct ServerArgs {
    /// What to do
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Store a server in the running gateway, which serves it at /mcp/<name>
    Put(Put),
    /// Delete a stored server; no stored grant may use it
    Delete(Delete),
    /// List servers with their health, those of the files and the stored ones
    List(List),
    /// Show a server and its health; with its document if it is stored
    Show(Show),
    /// Let the gateway connect to a server and list its tools; exit with 1 if that fails
    Test(Test),
    /// Show the tools, prompts and instructions of a server that are new or have changed
    Diff(changes::Diff),
    /// Accept the new and changed definitions of a server that `diff` has shown
    Accept(changes::Accept),
    /// Say once that a tool is harmless where the guess of its risk is not sure
    Settle(settle::Settle),
    /// List the tools whose doubt is settled
    Settled(settle::Settled),
    /// Print a link that connects a server with `oauth` to an account
    Connect(connections::Connect),
    /// End a connection to a server, or forget a personal key
    Disconnect(connections::Disconnect),
    /// List who has connected a server, or entered a key for it
    Connections(connections::Connections),
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tollgate server test tickets
  tollgate server test tickets tickets.yaml
  tollgate server test --url https://tickets.example.com/mcp")]
struct Test {
    /// A server of the gateway; with FILE or --url, the name that it would get
    #[arg(required_unless_present = "url")]
    name: Option<String>,
    /// A document as for `put`, which is tried and not stored; `-` for standard input
    file: Option<PathBuf>,
    /// A URL to try, instead of a document
    #[arg(long, conflicts_with = "file")]
    url: Option<String>,
    #[command(flatten)]
    gateway: Gateway,
}

#[derive(Debug, clap::Args)]
#[command(
    after_help = "The document replaces the stored one whole, also with --url. `tollgate server show NAME` prints the stored one.

Examples:
  tollgate server put tickets --url https://tickets.example.com/mcp
  tollgate server put tickets tickets.yaml --dry-run"
)]
struct Put {
    #[command(flatten)]
    destination: Destination,
    /// A file with what `servers` of a configuration has under its name, JSON or YAML; `-` for standard input
    #[arg(required_unless_present = "url")]
    file: Option<PathBuf>,
    /// Its URL, instead of a document
    #[arg(long, conflicts_with = "file")]
    url: Option<String>,
    /// With --url: what a call of a tool costs, such as 'upscale_*=0.25'. May be repeated
    #[arg(long = "price", value_name = "TOOL=AMOUNT", requires = "url", conflicts_with = "file", value_parser = price)]
    prices: Vec<(String, Money)>,
    /// Check the document and show what it changes, without storing it
    #[arg(long, conflicts_with = "if_version")]
    dry_run: bool,
}

fn price(text: &str) -> Result<(String, Money), String> {
    let (tool, amount) = text
        .rsplit_once('=')
        .ok_or("write TOOL=AMOUNT, such as generate_image=0.04")?;
    Ok((tool.to_owned(), amount.parse()?))
}

/// Runs `tollgate server`.
pub fn run(args: ServerArgs) -> anyhow::Result<ExitCode> {
    match args.command {
        Command::Put(args) => put(&args),
        Command::Delete(args) => resources::delete(Kind::Server, &args),
        Command::List(args) if args.gateway.reads_protected() => args.print_protected(Kind::Server),
        Command::List(args) => list(&args),
        Command::Show(args) => show(&args),
        Command::Test(args) => test(&args),
        Command::Diff(args) => changes::diff(&args),
        Command::Accept(args) => changes::accept(&args),
        Command::Settle(args) => settle::settle(&args),
        Command::Settled(args) => settle::list(&args),
        Command::Connect(args) => connections::connect(args),
        Command::Disconnect(args) => connections::disconnect(args),
        Command::Connections(args) => connections::list(args),
    }
}

fn put(args: &Put) -> anyhow::Result<ExitCode> {
    let (name, gateway) = (&args.destination.name, &args.destination.gateway);
    let text = match &args.file {
        Some(file) => read(file)?.to_string(),
        None => {
            let mut document = serde_json::json!({ "url": args.url });
            for (tool, amount) in &args.prices {
                ensure!(
                    document["prices"][tool].is_null(),
                    "--price names {tool} twice"
                );
                document["prices"][tool] = serde_json::json!(amount);
            }
            document.to_string()
        }
    };
    let documents = vec![Document {
        kind: Kind::Server,
        name: name.clone(),
        file: format!("server {name}"),
        text: text.clone(),
    }];
    let request = Apply {
        dry_run: true,
        prune: false,
        create: false,
        allow_shadow: false,
    };
    let tried = gateway.call_with(&request, serde_json::to_vec(&Folder { documents })?.into());
    if args.dry_run {
        let mut tried = tried?;
        tried
            .remarks
            .retain(|remark| !sentences::is_not_in_folder(remark));
        gateway.print(&tried, |tried| {
            let outcome = match tried.changes.first() {
                Some(change) => format!("would {} it; nothing was changed", change.action),
                None => "nothing changes".to_owned(),
            };
            let lines = tried.remarks.iter().map(|remark| format!("{remark}\n"));
            proto::printable::lines(&format!(
                "{}server {name}: {outcome}\n",
                String::from_iter(lines)
            ))
            .to_string()
        })?;
        return Ok(ExitCode::SUCCESS);
    }
    let to = &args.destination;
    let mut written = resources::put(
        Kind::Server,
        name,
        to.if_version,
        text.into_bytes(),
        gateway,
    )?;
    // The put has reported what is wrong with the document, so only the differences are new.
    if let Ok(tried) = tried
        && tried.changes.iter().all(|change| change.action != "create")
    {
        written.remarks.extend(tried.allowing_more);
    }
    resources::report(gateway, &format!("server {name}: put"), &written)
}

fn list(args: &List) -> anyhow::Result<ExitCode> {
    let gateway = &args.gateway;
    let listed = args.ask(Kind::Server)?;
    gateway.print(&WithHealth::ask(gateway, listed, None), |all| {
        let mut listed = all.reply.clone();
        let mut known = all.health.clone().unwrap_or_default();
        let names =
            HashSet::<&str>::from_iter(all.reply.resources.iter().map(|server| &*server.name));
        known
            .servers
            .retain(|health| names.contains(&*health.server));
        add_health(&mut listed.resources, &known);
        let lines = health::problems(&known).into_iter();
        lines.fold(resources::list_text(&listed), |text, line| {
            text + "\n" + &line + "\n"
        })
    })?;
    Ok(ExitCode::SUCCESS)
}

/// Says of each active server in few words how it is doing.
fn add_health(servers: &mut [Resource], known: &HealthList) {
    for server in servers.iter_mut().filter(|server| server.why.is_empty()) {
        if let Some(own) = known.servers.iter().find(|own| own.server == server.name) {
            server.summary = format!("{}; {}", server.summary, health::brief(own));
        }
    }
}

fn show(args: &Show) -> anyhow::Result<ExitCode> {
    let gateway = &args.gateway;
    let shown = args.ask(Kind::Server)?;
    gateway.print(
        &WithHealth::ask(gateway, shown, Some(args.name.clone())),
        |one| {
            let known = one.health.clone().unwrap_or_default();
            let grants = one.reply.grants.iter().map(super::who_can::grants_line);
            let parts = grants.chain(known.servers.iter().map(health::details));
            let parts = parts.chain(health::unheard(&known).map(|line| line + "\n"));
            parts.fold(resources::show_text(&one.reply), |text, part| {
                text + "\n" + &part
            })
        },
    )?;
    Ok(ExitCode::SUCCESS)
}

fn test(args: &Test) -> anyhow::Result<ExitCode> {
    let name = args.name.as_deref().unwrap_or("server");
    ensure!(
        !name.contains("://"),
        "that is a URL: tollgate server test --url {name}"
    );
    let document = match (&args.file, &args.url) {
        (Some(file), _) => read(file)?.to_string(),
        (None, Some(url)) => serde_json::json!({ "url": url }).to_string(),
        (None, None) => String::new(),
    };
    let request = TestServer { name: name.into() };
    let tested = args.gateway.call_with(&request, document.into())?;
    args.gateway.print(&tested, |tested| {
        let mut text = match &tested.error {
            Some(why) => format!("{name} FAILED: {}\n", proto::printable::lines(why)),
            None => format!(
                "{name} answered in {} ms; tools: {}\n",
                tested.took_ms, tested.tools
            ),
        };
        for warning in &tested.warnings {
            text += &format!("warning: {}\n", proto::printable::line(warning));
        }
        for address in &tested.addresses {
            text += &format!("  {}\n", proto::printable::line(&address.sentence()));
        }
        text
    })?;
    Ok(ExitCode::from(u8::from(tested.error.is_some())))
}

/// A document is replicated as JSON, whatever it was written in.
pub(super) fn read(file: &Path) -> anyhow::Result<serde_json::Value> {
    match doc::parse(&resources::read(file)?).and_then(|node| doc::from_node(&node)) {
        Ok(document) => Ok(document),
        Err(problems) => {
            let file = file.display();
            let lines: Vec<_> = problems
                .iter()
                .map(|found| format!("{file}:{}: {}", found.at, found.message))
                .collect();
            bail!("{}", lines.join("\n"))
        }
    }
}
