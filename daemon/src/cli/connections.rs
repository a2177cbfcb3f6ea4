//! `tollgate server connect`, `disconnect` and `connections`, and `tollgate grant secret`.

use super::{status::Gateway, table::table};
use anyhow::{Context as _, ensure};
use daemon_base::{
    file::{self, SECRET_BYTES},
    remark,
};
use daemon_core::auth::credentials::{SHARED, person_holder};
use proto::admin::connections::{
    ConnectServer, Connection, DisconnectServer, GetConnections, PutSecret,
};
use std::{
    io::{self, IsTerminal as _},
    process::ExitCode,
};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Whoever opens the link decides whose account the gateway uses. It is good once, for 10 minutes. Examples:
  tollgate server connect github
  tollgate server connect notes --grant nightly --url https://gate.example.com"
)]
pub(super) struct Connect {
    /// A server with `oauth: shared`, or with `oauth: person` for --grant
    server: String,
    /// Connect it for this grant with a token alone
    #[arg(long, value_name = "ID")]
    grant: Option<String>,
    /// The gateway's URL as your browser reaches it [default: `auth.url`, or the first listener]
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    #[command(flatten)]
    gateway: Gateway,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tollgate server disconnect github
  tollgate server disconnect notes --owner grant/nightly
  tollgate server disconnect notes --all")]
pub(super) struct Disconnect {
    /// The server's name
    server: String,
    /// Whose connection or key, as `tollgate server connections` names it, or a person's subject,
    /// name or address [default: shared]
    #[arg(long = "owner", visible_alias = "holder", value_name = "OWNER")]
    holder: Option<String>,
    /// End everybody's. Those of a server that is gone are deleted, but cannot be revoked
    #[arg(long, conflicts_with = "holder")]
    all: bool,
    /// Do not ask whether a name has led to the right person
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    gateway: Gateway,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:
  tollgate server connections github")]
pub(super) struct Connections {
    /// The server's name
    server: String,
    #[command(flatten)]
    gateway: Gateway,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "People enter theirs at <url>/connect/<server>. Example:
  tollgate grant secret nightly search < search.key")]
pub(super) struct SecretArgs {
    /// The id of a grant with a token
    grant: String,
    /// A server with `personal` in its `headers`
    server: String,
    /// Which of its headers, if several are personal
    #[arg(long, value_name = "NAME")]
    header: Option<String>,
    #[command(flatten)]
    gateway: Gateway,
}

pub(super) fn connect(args: Connect) -> anyhow::Result<ExitCode> {
    let Connect {
        server,
        grant,
        url,
        gateway,
    } = args;
    let request = ConnectServer { server, grant, url };
    gateway.show(&request, |begun| {
        remark!("Open this link within 10 minutes, and sign in with the account that the gateway is to use.");
        remark!("Your browser then returns to {}", begun.redirect_uri);
        format!("{}\n", begun.link)
    })?;
    Ok(ExitCode::SUCCESS)
}

pub(super) fn disconnect(args: Disconnect) -> anyhow::Result<ExitCode> {
    let Disconnect {
        server,
        mut holder,
        all,
        yes,
        gateway,
    } = args;
    let is_person = |text: &&mut String| *text != SHARED && !text.contains('/');
    if let Some(text) = holder.as_mut().filter(is_person) {
        *text = person_holder(&super::auth::confirmed_person(&gateway, text, yes)?.key);
    }
    let request = DisconnectServer {
        server,
        holder,
        all,
    };
    gateway.show(&request, |done| {
        if let Some(count @ 1..) = done.unrevoked {
            remark!("{count} of them could not be revoked: end their access at the provider.");
        }
        format!("disconnected: {}\n", done.disconnected)
    })?;
    Ok(ExitCode::SUCCESS)
}

pub(super) fn list(args: Connections) -> anyhow::Result<ExitCode> {
    let mut request = GetConnections {
        server: args.server,
        after: None,
    };
    let mut all = args.gateway.call(&request)?;
    while all.next.is_some() {
        request.after = all.next.take();
        let page = args.gateway.call(&request)?;
        all.connections.extend(page.connections);
        all.next = page.next;
    }
    let row = |one: &Connection| {
        [
            one.holder.clone(),
            one.name.clone(),
            one.state.as_str().to_owned(),
            one.since.clone().unwrap_or_default(),
            one.remark()
                .unwrap_or_else(|| [&one.scopes[..], &one.keys].concat().join(" ")),
        ]
    };
    args.gateway
        .print(&all, |all| match all.connections.is_empty() {
            true => "nobody has connected this server\n".to_owned(),
            false => {
                let head = ["OWNER", "NAME", "STATE", "SINCE", "DETAIL"];
                table(&head, &[], all.connections.iter().map(row))
            }
        })?;
    Ok(ExitCode::SUCCESS)
}

pub(super) fn secret(args: SecretArgs) -> anyhow::Result<ExitCode> {
    let SecretArgs {
        grant,
        server,
        header,
        gateway,
    } = args;
    ensure!(
        !io::stdin().is_terminal(),
        "the key comes from standard input, so that no terminal shows it: add `< FILE`, or use a pipe"
    );
    let key = file::text(io::stdin(), SECRET_BYTES).context("cannot read the key")?;
    let done = format!("stored the key of {grant} for {server}\n");
    gateway.show(
        &PutSecret {
            grant,
            server,
            header,
            key,
        },
        |_| done,
    )?;
    Ok(ExitCode::SUCCESS)
}
