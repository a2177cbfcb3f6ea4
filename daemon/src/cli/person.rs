//! `tollgate person` and `tollgate whoami`

use super::{status::Gateway, table::plain};
use anyhow::{Context as _, ensure};
use daemon_base::{
    hash::{hash_token, mint_token},
    net::tls,
    view::is_name,
};
use proto::admin::people::{GetMe, GetRoles};
use serde_json::json;
use std::{path::PathBuf, process::ExitCode};

pub const EXAMPLES: &str = "Examples:
  tollgate person new ana --role operator > ana.token
  tollgate person new ben --role viewer --certificate ben.pem";

pub const WHOAMI_EXAMPLES: &str = "Examples:
  tollgate whoami
  tollgate whoami --admin-url https://gate.example.com:7422 --admin-token-file ana.token";

/// Arguments of `tollgate person`.
#[derive(Debug, clap::Args)]
pub struct PersonArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Make a person's token: it goes to standard output, once; the entry for `admin.people` to standard error
    #[command(after_help = EXAMPLES)]
    New {
        /// The name in audit lines and approvals, 1 to 64 of A-Z a-z 0-9 _ . -
        name: String,
        /// Each role includes those before it
        #[arg(long, value_parser = ["viewer", "approver", "operator", "admin"])]
        role: String,
        /// The person's client certificate, PEM; no token is made then
        #[arg(long, value_name = "FILE")]
        certificate: Option<PathBuf>,
        /// Print the token and the entry as one JSON object
        #[arg(long)]
        json: bool,
    },
    /// List the people who have a role at the running gateway
    #[command(alias = "show")]
    List {
        /// Only those whose name contains this, or matches it if it has `*`
        filter: Option<String>,
        #[command(flatten)]
        gateway: Gateway,
    },
}

/// Arguments of `tollgate whoami`.
#[derive(Debug, clap::Args)]
pub struct WhoamiArgs {
    #[command(flatten)]
    gateway: Gateway,
}

/// Runs `tollgate person`.
pub fn run(args: PersonArgs) -> anyhow::Result<ExitCode> {
    match args.command {
        Command::New {
            name,
            role,
            certificate,
            json,
        } => new(&name, &role, certificate, json),
        Command::List { filter, gateway } => {
            let mut found = gateway.call(&GetRoles {})?;
            let unmatched = super::filter::narrow(&mut found.people, filter.as_deref(), |person| {
                [person.name.clone()]
            });
            gateway.print(&found, |found| {
                let rows = found
                    .people
                    .iter()
                    .map(|person| [&*person.name, person.role.as_str()]);
                unmatched.unwrap_or_else(|| super::table::table(&["NAME", "ROLE"], &[], rows))
            })?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

fn new(
    name: &str,
    role: &str,
    certificate: Option<PathBuf>,
    json: bool,
) -> anyhow::Result<ExitCode> {
    ensure!(
        is_name(name),
        "`{name}`: a name is 1 to 64 of A-Z a-z 0-9 _ . -"
    );
    let mut entry = json!({ "name": name, "role": role });
    let mut token = None;
    if let Some(file) = &certificate {
        let chain = tls::certificates(file)?;
        let own = chain.first().context("the file holds no certificate")?;
        entry["certificate_sha256"] = hash_token(own.as_ref()).to_string().into();
    } else {
        let (text, hash) = mint_token();
        entry["token_sha256"] = hash.to_string().into();
        token = Some(text);
    }
    if json {
        daemon_base::terminal::print_json(&json!({ "token": token, "entry": entry }))?;
        return Ok(ExitCode::SUCCESS);
    }
    eprintln!("# Put this under `admin.people` in the configuration.");
    eprint!("{}", daemon_config::yaml(&[entry]));
    if let Some(token) = token {
        println!("{token}");
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs `tollgate whoami`.
pub fn whoami(args: &WhoamiArgs) -> anyhow::Result<ExitCode> {
    args.gateway.show(&GetMe {}, |me| {
        format!("{}, role {}\n", plain(&me.name), me.role.as_str())
    })?;
    Ok(ExitCode::SUCCESS)
}
