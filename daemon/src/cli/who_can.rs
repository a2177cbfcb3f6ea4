//! `tollgate auth who-can`

use super::{
    status::Gateway,
    table::{plain, table},
};
use anyhow::ensure;
use clap::builder::NonEmptyStringValueParser as NonEmpty;
use daemon_base::{remark, terminal::print};
use proto::admin::access::{AccessList, CallerKind, GetAccess, ServerGrants};
use std::process::ExitCode;

pub(super) const EXAMPLES: &str = "\
A row says yes, with approval, or under conditions. Whoever cannot call has no row.
People are judged by their last known claims. The exit code is 1 if rows are missing.

Examples:
  tollgate auth who-can billing refund
  tollgate auth who-can billing
  tollgate auth who-can billing refund --csv > review.csv";

#[derive(Debug, clap::Args)]
pub(super) struct WhoCan {
    /// The server's name
    server: String,
    /// The name that the server gives the tool [default: any of its tools]
    #[arg(value_parser = NonEmpty::new())]
    tool: Option<String>,
    /// Print CSV
    #[arg(long)]
    csv: bool,
}

pub(super) fn run(gateway: &Gateway, args: WhoCan) -> anyhow::Result<ExitCode> {
    ensure!(
        !(args.csv && gateway.json()),
        "give --csv or --json, not both"
    );
    let list = gateway.call(&GetAccess {
        server: args.server,
        tool: args.tool,
    })?;
    if args.csv {
        print(&daemon_api::csv::of_access(&list))?;
    } else {
        gateway.print(&list, text)?;
    }
    for remark in &list.remarks {
        remark!("note: {}", plain(remark));
    }
    Ok(u8::from(list.is_partial).into())
}

fn text(list: &AccessList) -> String {
    if list.rows.is_empty() && !list.is_partial {
        return "nobody can call this\n".to_owned();
    }
    let rows = list.rows.iter().map(|row| {
        let caller = match row.kind {
            CallerKind::Person => row.names.short(&row.caller),
            CallerKind::Who | CallerKind::Token => row.caller.clone(),
        };
        let time = row.claims_time.as_deref().unwrap_or_default();
        [
            row.kind.as_str().to_owned(),
            caller,
            row.access.as_str().to_owned(),
            row.grant.clone(),
            row.restrictions.join(", "),
            time.split('T').next().unwrap_or_default().to_owned(),
            row.details.join("; "),
        ]
    });
    let heading = [
        "KIND",
        "CALLER",
        "CAN CALL",
        "GRANT",
        "RESTRICTIONS",
        "CLAIMS OF",
        "DETAILS",
    ];
    table(&heading, &[], rows)
}

/// The line of `tollgate server show`.
pub(super) fn grants_line(grants: &ServerGrants) -> String {
    let ids = plain(&grants.ids.join(", "));
    match grants.more {
        0 if ids.is_empty() => "no grant has this server\n".to_owned(),
        0 => format!("grants: {ids}\n"),
        more => format!("grants: {ids} and {more} more, which `tollgate auth who-can` lists\n"),
    }
}
