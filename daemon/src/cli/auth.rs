//! `tollgate auth`

use super::{status::Gateway, table::table, who_can};
use anyhow::{Context as _, ensure};
use daemon_api::client::ClientError;
use daemon_base::{file, remark};
use http::StatusCode;
use proto::{
    admin::people::{
        ExplainToken, Explanation, GetPeople, GetPerson, IssuerStatus, People, Person,
    },
    identity::TOKEN_BYTES_MAX,
    printable,
};
use proto_ledger::time::span;
use std::{
    io::{self, IsTerminal as _},
    process::ExitCode,
};

pub const EXAMPLES: &str = "Examples:
  tollgate auth explain < token.txt
  kubectl create token agent --audience https://gate.example.com | tollgate auth explain
  tollgate auth explain --url https://gate.example.com/mcp/tickets < token.txt
  tollgate auth people alice
  tollgate auth offboard alice";

/// Arguments of `tollgate auth`.
#[derive(Debug, clap::Args)]
pub struct AuthArgs {
    #[command(flatten)]
    gateway: Gateway,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Say step by step what becomes of the token on standard input; the exit code is 1 if it opens nothing
    #[command(after_help = EXAMPLES)]
    Explain {
        /// The endpoint that the client calls [default: the one that the token names]
        #[arg(long)]
        url: Option<String>,
    },
    /// List the people who have called lately, on all nodes
    #[command(after_help = EXAMPLES)]
    #[command(visible_alias = "list", alias = "show")]
    People {
        /// Only those whose subject, name, address or key contains this, or matches it if it has `*`
        filter: Option<String>,
        /// At most so many, the latest first; up to 1000 [default: 100]
        #[arg(long, value_name = "N")]
        limit: Option<usize>,
    },
    #[command(flatten)]
    SignIns(super::sign_ins::SignInCommand),
    /// List by name who can call a tool, and why
    #[command(after_help = who_can::EXAMPLES)]
    WhoCan(who_can::WhoCan),
}

/// Runs `tollgate auth`.
pub fn run(args: AuthArgs) -> anyhow::Result<ExitCode> {
    match args.command {
        Command::SignIns(command) => super::sign_ins::run(command, &args.gateway),
        Command::WhoCan(question) => who_can::run(&args.gateway, question),
        Command::Explain { url } => {
            let explanation = args
                .gateway
                .call_with(&ExplainToken { url }, token()?.into())?;
            args.gateway.print(&explanation, explanation_text)?;
            Ok(ExitCode::from(u8::from(!explanation.accepted)))
        }
        Command::People { filter, limit } => {
            let (filter, pattern) = super::filter::split(filter);
            let request = GetPeople {
                filter,
                limit,
                local: false,
                revoked_by: None,
            };
            let mut found = args.gateway.call(&request)?;
            let unwanted = found.people.extract_if(.., |person| {
                let name = person.name.as_deref().unwrap_or_default();
                let address = person.email.as_deref().unwrap_or_default();
                !super::filter::matches(
                    pattern.as_deref(),
                    [&*person.subject, name, address, &person.key],
                )
            });
            found.total = found.total.saturating_sub(unwanted.count());
            args.gateway.print(&found, people_text)?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

/// The person whom a command is about to change something for. Anybody may have chosen a name, so
/// the operator confirms the subject that one has led to, unless `is_confirmed`.
pub(super) fn confirmed_person(
    gateway: &Gateway,
    text: &str,
    is_confirmed: bool,
) -> anyhow::Result<Person> {
    let request = GetPerson {
        person: text.to_owned(),
    };
    let found = gateway.call(&request)?;
    if found.is_by_name {
        remark!("That is {}.", found.person.described());
        if !is_confirmed {
            super::protect::confirm("Is this the person?", "give the subject, or add --yes")?;
        }
    }
    Ok(found.person)
}

/// The same where the text may name something else too, such as a grant. `None`: it is no
/// person's name or address.
pub(super) fn person_by_name(
    gateway: &Gateway,
    text: &str,
    is_confirmed: bool,
) -> anyhow::Result<Option<Person>> {
    let request = GetPerson {
        person: text.to_owned(),
    };
    match gateway.call(&request) {
        Ok(found) if found.is_by_name => confirmed_person(gateway, text, is_confirmed).map(Some),
        Err(error) if is_ambiguous(&error) => Err(error),
        Ok(_) | Err(_) => Ok(None),
    }
}

fn is_ambiguous(error: &anyhow::Error) -> bool {
    matches!(
        error.downcast_ref(),
        Some(ClientError::Rejected {
            status: StatusCode::CONFLICT,
            ..
        })
    )
}

/// Also takes a whole header, and a provider's whole answer, as people copy them.
fn token() -> anyhow::Result<String> {
    if io::stdin().is_terminal() {
        eprintln!("Paste the token, then press Enter and Ctrl-D.");
    }
    let text = file::text(io::stdin(), 4 * TOKEN_BYTES_MAX as u64).context("standard input")?;
    let answer: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
    let text = answer["access_token"]
        .as_str()
        .or(answer.as_str())
        .unwrap_or(&text);
    let is_label =
        |word: &&str| ["authorization:", "bearer"].contains(&&*word.to_ascii_lowercase());
    let token: String = text.split_whitespace().skip_while(is_label).collect();
    ensure!(
        !token.is_empty(),
        "standard input is empty: tollgate auth explain < token.txt"
    );
    Ok(token)
}

fn explanation_text(explanation: &Explanation) -> String {
    let lines = explanation.steps.iter().map(|step| {
        let mark = if step.passed { "ok" } else { "NO" };
        format!(
            "{mark}  {:<9} {}\n",
            step.about,
            printable::line(&step.text)
        )
    });
    lines.collect::<String>()
        + if explanation.accepted {
            "accepted\n"
        } else {
            "not accepted\n"
        }
}

fn people_text(found: &People) -> String {
    let rows = found.people.iter().map(|person| {
        let state = person
            .revoked_by
            .as_ref()
            .map(|grant| format!("revoked by {grant}"));
        [
            printable::line(&person.subject).into_owned(),
            printable::line(person.name.as_deref().unwrap_or_default()).into_owned(),
            state
                .or(person.grant.clone())
                .unwrap_or_else(|| "(none)".into()),
            person.last_seen.clone(),
            person.key.clone(),
            person.issuer.clone(),
            person.email.clone().unwrap_or_default(),
        ]
    });
    let mut text = match found.people.is_empty() {
        true => "nobody like that has called with a token of an issuer\n".into(),
        false => table(
            &[
                "SUBJECT",
                "NAME",
                "GRANT",
                "LAST SEEN",
                "KEY",
                "ISSUER",
                "ADDRESS",
            ],
            &[],
            rows,
        ),
    };
    if found.total > found.people.len() {
        let (shown, total) = (found.people.len(), found.total);
        text += &format!("{shown} of at least {total}: give a filter, or --limit\n");
    }
    for node in &found.unheard {
        text += &format!(
            "without the node {}: {}\n",
            node.node,
            printable::line(&node.why)
        );
    }
    text
}

/// An issuer's lines in `tollgate status`.
pub(super) fn issuer_text(status: &IssuerStatus) -> String {
    let keys = match (status.keys, status.age_s) {
        (0, None) => "NO KEYS, its tokens get 503".into(),
        (keys, None) => format!("{keys} keys from a file"),
        (keys, Some(age_s)) => format!("{keys} keys, fetched {} ago", span(age_s)),
    };
    let problem = status.problem.as_deref();
    let problem = problem.map(|why| format!("          {}\n", printable::line(why)));
    format!(
        "issuer    {}: {keys}\n{}",
        status.issuer,
        problem.unwrap_or_default()
    )
}
