//! `tollgate grant`

mod cluster;
mod many;
pub(super) mod people;
mod sheet;

use anyhow::{anyhow, ensure};
use daemon_base::{clock, hash::mint_token, view::is_name};
use daemon_config::{
    documents::{
        StoredGrant,
        change::{GrantChange, typed_end},
        unplaced,
    },
    units::HumanDuration,
};
use proto::{
    admin::{
        FieldError,
        control::{Amend, BudgetChange},
    },
    grant::TokenHash,
};
use serde_json::{Value, json};
use std::{collections::BTreeMap, path::PathBuf, process::ExitCode};

pub const EXAMPLES: &str = "Examples:
  tollgate grant create --label 'Support bot' --server tickets=support --expires 90d
  tollgate grant create --csv agents.csv --access support >> tokens.csv
  tollgate grant revoke --label 'Support *' --dry-run
  tollgate grant add --id support --who groups=support --server tickets=support
  tollgate grant add --id design --who groups=design --server images=all --budget 500 --budget-per-person 50
  tollgate grant add --id contractors --who groups=contractors --restricts --server '*=read-only'
  tollgate grant add --who sub=u7 --extends design --server video=all --budget-per-person 40 --expires 7d
  tollgate grant revoke --who sub=alice";

/// Arguments of `tollgate grant`.
#[derive(Debug, clap::Args)]
pub struct GrantArgs {
    /// What to do
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Make a grant for a configuration file. The token is printed once to standard output, and the file's entry to standard error
    New {
        #[command(flatten)]
        new: New,
        /// Print the token and the entry as one JSON object
        #[arg(long, conflicts_with = "csv")]
        json: bool,
    },
    /// Store a grant's personal key for a server, from standard input
    Secret(super::connections::SecretArgs),
    #[command(flatten)]
    Cluster(self::cluster::ClusterGrantCommand),
}

#[derive(Clone, Debug, Default, clap::Args)]
struct BudgetArgs {
    /// The total that all callers of the grant may spend on tools with prices, each month or --budget-window: an amount such as 500, or `none`
    #[arg(long, value_name = "AMOUNT")]
    budget: Option<String>,
    /// The amount that each person may spend in the same period, or `none`
    #[arg(long, value_name = "AMOUNT")]
    budget_per_person: Option<String>,
    /// How often the budget is renewed: day, week, month, or a duration such as 12h [default: month]
    #[arg(long, value_name = "WINDOW")]
    budget_window: Option<String>,
}

impl BudgetArgs {
    fn change(&self) -> BudgetChange {
        BudgetChange {
            max: self.budget.clone(),
            per_person: self.budget_per_person.clone(),
            window: self.budget_window.clone(),
        }
    }
}

#[derive(Clone, Debug, Default, clap::Args)]
struct New {
    /// The grant's id, 1 to 64 of A-Z a-z 0-9 _ . - [default: from the label, or random]
    #[arg(long)]
    id: Option<String>,
    /// A description to show in lists, at most 128 bytes
    #[arg(long)]
    label: Option<String>,
    /// A server that the grant may use, and the policy for its calls there; without `=POLICY` every call is denied. May be repeated
    #[arg(long = "server", value_name = "SERVER[=POLICY]")]
    servers: Vec<String>,
    /// An access set, which is a named list of servers and policies, for the grant to use. May be repeated
    #[arg(long, value_name = "SET")]
    access: Vec<String>,
    /// Give the grant to people who sign in, instead of making a token: `everyone`, or a claim from the identity
    /// provider, such as groups=support. If repeated, a person needs one of the given values for each claim
    #[arg(long, value_name = "CLAIM=VALUE")]
    who: Vec<String>,
    /// With --who: make a restriction. It gives no access, and these people's calls must pass its policies
    /// as well as those of their grants. --server then takes patterns, such as '*=read-only'
    #[arg(long, requires = "who", conflicts_with_all = ["expires", "hold_max", "csv"])]
    restricts: bool,
    /// With --who sub=SUBJECT and --expires: make an exception, which gives one person of GRANT
    /// more for a while. What they spend still counts against the total budget of GRANT
    #[arg(long, value_name = "GRANT", requires_all = ["who", "expires"], conflicts_with_all = ["restricts", "budget", "budget_window", "csv"])]
    extends: Option<String>,
    /// With --extends: a restriction from which the exception frees the person. May be repeated
    #[arg(long, value_name = "RESTRICTION", requires = "extends")]
    lifts: Vec<String>,
    /// When the grant expires: a date and time (2027-01-31T00:00:00Z) or a time from now (90d)
    #[arg(long, value_name = "WHEN")]
    expires: Option<String>,
    /// How long a call waits for an approval before the agent is told to call again later, e.g. 45s
    #[arg(long, value_name = "TIME", value_parser = daemon_config::units::hold_max)]
    hold_max: Option<HumanDuration>,
    #[command(flatten)]
    budget: BudgetArgs,
    /// Make a grant for each row of a table with some of the columns id, label, access, servers and expires; the other
    /// options fill its empty cells, and the tokens go to standard output as CSV
    #[arg(long, value_name = "FILE", conflicts_with = "id")]
    csv: Option<PathBuf>,
}

/// Runs `tollgate grant`.
pub fn run(args: GrantArgs) -> anyhow::Result<ExitCode> {
    let (new, json) = match args.command {
        Command::New { new, json } => (new, json),
        Command::Secret(args) => return super::connections::secret(args),
        Command::Cluster(command) => return self::cluster::run(command),
    };
    if let Some(table) = &new.csv {
        return many::for_files(table, &new);
    }
    let (token, hash) = mint_token();
    let stanza = new.grant(hash, clock::now().unix_ms)?.stanza();
    if json {
        daemon_base::terminal::print_json(
            &json!({ "token": new.who.is_empty().then_some(token), "entry": stanza }),
        )?;
        return Ok(ExitCode::SUCCESS);
    }
    eprintln!("# Put this under `grants` in the configuration, or into a file of `grants_files`.");
    eprint!("{}", daemon_config::yaml(&[stanza]));
    if new.who.is_empty() {
        println!("{token}");
    }
    Ok(ExitCode::SUCCESS)
}

#[derive(Debug)]
struct NewGrant {
    id: String,
    document: StoredGrant,
}

impl NewGrant {
    /// Its entry in a file.
    fn stanza(&self) -> Value {
        let mut entry = self.document.clone();
        entry.fields.id = unplaced(self.id.clone());
        let mut stanza = entry.to_json();
        stanza["servers"] = json!(entry.fields.servers);
        stanza
    }
}

impl New {
    /// `hash` is that of its token, unless it is for people.
    fn grant(&self, hash: TokenHash, now_ms: u64) -> anyhow::Result<NewGrant> {
        let id = match (&self.id, &self.label) {
            (Some(id), _) => id.clone(),
            (None, label) => fresh_id(label.as_deref().unwrap_or("grant")),
        };
        ensure!(
            is_name(&id),
            "`{id}`: an id is 1 to 64 of A-Z a-z 0-9 _ . -"
        );
        let terms = Amend {
            servers: bindings(&self.servers, self.restricts)?,
            access: Some(self.access.clone()),
            label: self.label.clone(),
            expires: end(self.expires.as_deref(), now_ms)?,
            hold_max: self.hold_max.map(|hold| hold.to_string()),
            budget: self.budget.change(),
            ..Amend::default()
        };
        let mut document = checked(&terms)?.new_grant()?;
        if self.who.is_empty() {
            document.set_token(hash);
        } else {
            document.set_who(&people::who(&self.who)?);
        }
        document.fields.restricts = self.restricts;
        document.fields.extends = self.extends.clone().map(unplaced);
        document.fields.lifts.0 = self.lifts.iter().cloned().map(unplaced).collect();
        Ok(NewGrant { id, document })
    }
}

fn flag_error(error: &FieldError) -> String {
    format!("--{}: {}", error.field.replace('_', "-"), error.message)
}

fn checked(terms: &Amend) -> anyhow::Result<GrantChange> {
    GrantChange::read(terms).map_err(|errors| {
        let lines: Vec<_> = errors.iter().map(flag_error).collect();
        anyhow!(lines.join("; "))
    })
}

fn end(typed: Option<&str>, now_ms: u64) -> anyhow::Result<Option<String>> {
    let end = typed.map(|text| typed_end(text, now_ms)).transpose();
    end.map_err(|error| anyhow!(flag_error(&error)))
}

/// Servers with their policies, from `SERVER` and `SERVER=POLICY`.
fn bindings(
    written: &[String],
    takes_patterns: bool,
) -> anyhow::Result<BTreeMap<String, Option<String>>> {
    let mut servers = BTreeMap::new();
    for server in written {
        let (name, policy) = match server.split_once('=') {
            Some((name, policy)) => (name, Some(policy)),
            None => (server.as_str(), None),
        };
        let is_pattern = takes_patterns && is_name(&name.replace('*', "x"));
        for name in [(!is_pattern).then_some(name), policy]
            .into_iter()
            .flatten()
        {
            ensure!(
                is_name(name),
                "`{name}`: a name is 1 to 64 of A-Z a-z 0-9 _ . -"
            );
        }
        let before = servers.insert(name.to_owned(), policy.map(str::to_owned));
        ensure!(before.is_none(), "the server `{name}` is given twice");
    }
    Ok(servers)
}

/// A label's letters and digits, and a random number so that two grants with one label differ.
fn fresh_id(label: &str) -> String {
    let words = Some(id_words(label)).filter(|words| !words.is_empty());
    let words: String = words
        .as_deref()
        .unwrap_or("grant")
        .chars()
        .take(40)
        .collect();
    let random = u32::from_le_bytes(clock::random());
    format!("{words}-{random:08x}")
}

fn id_words(label: &str) -> String {
    let words: Vec<_> = label
        .split(|c: char| !c.is_ascii_alphanumeric())
        .filter(|word| !word.is_empty())
        .map(str::to_ascii_lowercase)
        .collect();
    words.join("-").chars().take(64).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    fn new(label: Option<&str>, servers: &[&str], expires: Option<&str>) -> New {
        New {
            id: None,
            who: Vec::new(),
            label: label.map(str::to_owned),
            servers: servers.iter().map(|s| (*s).to_owned()).collect(),
            expires: expires.map(str::to_owned),
            ..New::default()
        }
    }

    #[test]
    fn a_stanza_is_what_the_configuration_reads() {
        let (token, hash) = mint_token();
        assert!(proto::grant::is_token_shaped(token.as_bytes()));
        let new = new(Some("Ada's \"laptop\""), &["a", "b"], Some("90d"));
        let stanza = new.grant(hash, 1_785_230_400_125).unwrap().stanza();
        let servers = json!({ "a": { "command": "cat" }, "b": { "command": "cat" } });
        let text = daemon_config::yaml(&json!({ "servers": servers, "grants": [stanza] }));
        let loaded = daemon_config::load_text(&text, Path::new("/"), 1).unwrap();
        let grant = &loaded.view.grants[&hash];
        assert!(grant.id.starts_with("ada-s-laptop-"), "{}", grant.id);
        assert_eq!(grant.label.as_deref(), Some("Ada's \"laptop\""));
        assert_eq!(grant.expires_ms, Some(1_785_230_400_000 + 90 * 86_400_000));
        assert_eq!(grant.servers.len(), 2);
    }

    #[test]
    fn wrong_arguments_are_refused() {
        let (_, hash) = mint_token();
        for (new, why) in [
            (new(None, &["a b"], None), "a name is 1 to 64"),
            (new(None, &["a=", "b"], None), "a name is 1 to 64"),
            (new(None, &["a=x", "a"], None), "given twice"),
            (new(None, &[], Some("soon")), "not a date"),
            (new(None, &[], Some("2001-01-01T00:00:00Z")), "in the past"),
            (new(Some("a\nb"), &[], None), "control characters"),
        ] {
            let error = new.grant(hash, 1_785_230_400_125).unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
        assert!(is_name(&fresh_id("")) && is_name(&fresh_id("é…")));
    }
}
