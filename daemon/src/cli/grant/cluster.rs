//! Grants of the cluster. Tokens are made here: only their hashes are sent.

use super::{New, NewGrant, bindings, checked, end, many, people};
use crate::cli::{
    resources::{self, Delete, List, Show},
    status::Gateway,
};
use daemon_admin::nodes::show::shortened;
use daemon_api::client::ClientError;
use daemon_base::{
    clock,
    hash::{hash_token, mint_token},
    remark,
    terminal::{print, print_json},
};
use daemon_config::{documents::unplaced, units::HumanDuration};
use http::StatusCode;
use proto::admin::control::{Amend, Revoke, Rotate, Written};
use proto_ledger::{control::Kind, time::parse_rfc3339};
use serde_json::json;
use std::process::ExitCode;

#[derive(Debug, clap::Subcommand)]
pub(super) enum ClusterGrantCommand {
    /// Create a grant in the running gateway. Its token is printed once, to standard output
    #[command(visible_alias = "add")]
    Create(Create),
    /// Change a stored grant's servers, budget, label or expiry. Its token stays the same
    Set(Set),
    /// Replace a stored grant's token. The new token is printed once, to standard output
    Rotate(Renew),
    /// End a stored grant's access for good, on every node. The grant stays in the list as revoked
    Revoke(End),
    /// Delete a stored grant, so that its id can be used again
    Delete(Delete),
    /// List all grants, both those in configuration files and those stored in the gateway
    List(ListGrants),
    /// Show a grant, and its document if it is stored. The hashes of its tokens are shortened
    Show(Show),
}

#[derive(Debug, clap::Args)]
pub(super) struct Create {
    #[command(flatten)]
    new: New,
    /// With --who: if several stored grants match a person, the one with the lowest rank applies [default: after all ranked grants, in the order of ids]
    #[arg(long, value_name = "N", requires = "who", conflicts_with_all = ["restricts", "extends"])]
    rank: Option<u32>,
    #[command(flatten)]
    gateway: Gateway,
}

#[derive(Debug, clap::Args)]
#[group(id = "change", required = true, multiple = true, args = ["servers", "without", "access", "label", "expires", "rank", "hold_max", "budget", "budget_per_person", "budget_window"])]
pub(super) struct Set {
    /// The grant's id
    id: String,
    /// One more server with its policy, or another policy for a server that it has. May be repeated
    #[arg(long = "server", value_name = "SERVER[=POLICY]")]
    servers: Vec<String>,
    /// A server that it may no longer use. May be repeated
    #[arg(long, value_name = "SERVER")]
    without: Vec<String>,
    /// Replace the grant's access sets with these, separated by commas. Without a value, remove them all
    #[arg(long, value_name = "SET", num_args = 0..=1, value_delimiter = ',')]
    access: Option<Vec<String>>,
    /// A description to show in lists, at most 128 bytes
    #[arg(long)]
    label: Option<String>,
    /// When the grant expires: a date and time (2027-01-31T00:00:00Z), a time from now (90d), or `never`
    #[arg(long, value_name = "WHEN")]
    expires: Option<String>,
    /// For a grant with `who`: if several grants match a person, the one with the lowest rank applies. 0 removes the rank
    #[arg(long, value_name = "N")]
    rank: Option<u32>,
    /// How long a call waits for an approval before the agent is told to call again later, e.g. 45s, or `none`
    #[arg(long, value_name = "TIME")]
    hold_max: Option<String>,
    #[command(flatten)]
    budget: super::BudgetArgs,
    #[command(flatten)]
    gateway: Gateway,
}

#[derive(Debug, clap::Args)]
pub(super) struct ListGrants {
    /// Only grants whose label contains this, or matches it if it has `*`
    #[arg(long, value_name = "TEXT")]
    label: Option<String>,
    /// Only grants that end within this time, e.g. 14d, and those that have ended
    #[arg(long, value_name = "TIME")]
    expiring: Option<HumanDuration>,
    #[command(flatten)]
    list: List,
}

#[derive(Debug, clap::Args)]
pub(super) struct Renew {
    /// The grant's id
    id: String,
    /// How long the old token stays valid beside the new one, e.g. 24h; without this it is refused at once
    #[arg(long, value_name = "TIME", default_value = "0s")]
    overlap: HumanDuration,
    #[command(flatten)]
    gateway: Gateway,
}

#[derive(Debug, clap::Args)]
pub(super) struct End {
    /// The grant's id
    #[arg(required_unless_present_any = ["label", "who"])]
    id: Option<String>,
    /// Every grant with this label, in which `*` stands for any characters
    #[arg(long, value_name = "TEXT", conflicts_with = "id")]
    label: Option<String>,
    /// With --label: list them, and change nothing
    #[arg(long, requires = "label", conflicts_with_all = ["id", "who"])]
    dry_run: bool,
    /// Refuses the people whose tokens have this claim, such as sub=alice, under every grant. May be repeated: all claims must
    /// hold. It prints how to let them in again
    #[arg(long, value_name = "CLAIM=VALUE", conflicts_with_all = ["id", "label"])]
    who: Vec<String>,
    #[command(flatten)]
    gateway: Gateway,
}

pub(super) fn run(command: ClusterGrantCommand) -> anyhow::Result<ExitCode> {
    match command {
        ClusterGrantCommand::Create(args) => create(&args),
        ClusterGrantCommand::Set(args) => set(args),
        ClusterGrantCommand::Rotate(args) => rotate(&args),
        ClusterGrantCommand::Revoke(args) => revoke(&args),
        ClusterGrantCommand::Delete(args) => resources::delete(Kind::Grant, &args),
        ClusterGrantCommand::List(args) => list(&args),
        ClusterGrantCommand::Show(args) => resources::show(Kind::Grant, &args),
    }
}

fn create(args: &Create) -> anyhow::Result<ExitCode> {
    if let Some(table) = &args.new.csv {
        anyhow::ensure!(
            args.new.who.is_empty(),
            "a table makes grants with tokens: leave out --who"
        );
        return many::create(table, &args.new, &args.gateway);
    }
    let (token, hash) = mint_token();
    let NewGrant { id, mut document } = args.new.grant(hash, clock::now().unix_ms)?;
    if document.is_for_people() {
        document.fields.rank = args.rank.map(unplaced);
        return people::create(&id, &document, &args.gateway);
    }
    let written = resources::put(
        Kind::Grant,
        &id,
        Some(0),
        document.to_bytes(),
        &args.gateway,
    );
    hand_over(&args.gateway, &id, "created", &token, written)
}

fn set(args: Set) -> anyhow::Result<ExitCode> {
    let amend = Amend {
        name: args.id.clone(),
        servers: bindings(&args.servers, true)?,
        without: args.without,
        access: args.access,
        label: args.label,
        expires: end(args.expires.as_deref(), clock::now().unix_ms)?,
        rank: args.rank,
        hold_max: args.hold_max,
        budget: args.budget.change(),
    };
    checked(&amend)?;
    let written = args.gateway.call(&amend)?;
    if args.budget.budget_window.is_some() {
        remark!("note: with another window than before, the budget's count starts at zero");
    }
    let done = format!("grant {}: changed", args.id);
    resources::report(&args.gateway, &done, &written)
}

fn list(args: &ListGrants) -> anyhow::Result<ExitCode> {
    let now_ms = clock::now().unix_ms;
    let until_ms = args.expiring.map(|within| {
        now_ms.saturating_add(u64::try_from(within.0.as_millis()).unwrap_or(u64::MAX))
    });
    resources::list_some(Kind::Grant, &args.list, |grant| {
        let ends_ms = grant
            .expires
            .as_deref()
            .and_then(|at| parse_rfc3339(at).ok());
        let label = grant.label.as_deref().unwrap_or_default();
        crate::cli::filter::matches(args.label.as_deref(), [label])
            && until_ms.is_none_or(|until| ends_ms.is_some_and(|ends| ends <= until))
    })
}

fn rotate(args: &Renew) -> anyhow::Result<ExitCode> {
    let (token, hash) = mint_token();
    let written = args.gateway.call(&Rotate {
        name: args.id.clone(),
        token_sha256: hash.to_string(),
        overlap_ms: u64::try_from(args.overlap.0.as_millis())?,
    });
    let done = match args.overlap.0.is_zero() {
        true => "rotated, the old token is refused".to_owned(),
        false => format!("rotated, the old token stays valid for {}", args.overlap),
    };
    hand_over(&args.gateway, &args.id, &done, &token, written)
}

fn revoke(args: &End) -> anyhow::Result<ExitCode> {
    if let Some(label) = &args.label {
        return many::revoke(label, args.dry_run, &args.gateway);
    }
    let Some(name) = args.id.clone() else {
        return people::revoke(&args.who, &args.gateway);
    };
    let done = format!("grant {name}: revoked");
    let written = args.gateway.call(&Revoke {
        name,
        skip_confirmation: false,
    })?;
    resources::report(&args.gateway, &done, &written)
}

/// The token goes to standard output and nowhere else. It is printed unless the gateway has certainly not taken it:
/// nobody else has it, and after a rotation the old one is refused.
fn hand_over(
    gateway: &Gateway,
    id: &str,
    done: &str,
    token: &str,
    written: anyhow::Result<Written>,
) -> anyhow::Result<ExitCode> {
    let print_token = |written: Option<&Written>| {
        if !gateway.json() {
            return Ok(print(format!("{token}\n").as_bytes())?);
        }
        print_json(&json!({
            "id": id,
            "token": token,
            "version": written.map(|written| written.version),
            "active": written.map(|written| written.active),
            "in_force": written.map(|written| written.in_force),
            "remarks": written.map_or(&[][..], |written| &written.remarks),
            "nodes": written.and_then(|written| written.nodes.as_ref()),
        }))
    };
    let error = match written {
        Ok(written) => {
            if !gateway.json() {
                daemon_api::client::written::explain(&format!("grant {id}: {done}"), &written);
            }
            return print_token(Some(&written))
                .map(|()| resources::exit_code(written.nodes.as_ref()));
        }
        Err(error) => error,
    };
    match error.downcast_ref() {
        Some(ClientError::UnknownReply { .. }) => {
            eprintln!("grant {id}: {done}\nwarning: {error}");
            print_token(None).map(|()| ExitCode::SUCCESS)
        }
        Some(
            ClientError::NoReply { .. }
            | ClientError::Rejected {
                status: StatusCode::GATEWAY_TIMEOUT,
                ..
            },
        ) => {
            print_token(None)?;
            let hash = shortened(&hash_token(token.as_bytes()).to_string());
            Err(error.context(format!(
                "keep the token that was printed: it is valid if `tollgate grant show {id}` shows {hash}"
            )))
        }
        Some(
            ClientError::Rejected { .. }
            | ClientError::NoGateway { .. }
            | ClientError::NotConnected { .. }
            | ClientError::NoRoute { .. },
        )
        | None => Err(error),
    }
}
