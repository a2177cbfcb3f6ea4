//! Many grants at once: made from a table, and revoked by their label.

use super::{New, NewGrant, sheet};
use crate::cli::{resources, status::Gateway};
use anyhow::{Context as _, bail, ensure};
use daemon_api::client::ClientError;
use daemon_base::{
    clock, hash::mint_token, remark, sys::guarded_child::EndSignals, terminal::print_json,
};
use http::StatusCode;
use proto::{
    admin::control::{Apply, Document, Folder, List, Resource, Revoke},
    policy::Glob,
    printable,
};
use proto_ledger::control::{BODY_BYTES_MAX, Kind};
use serde_json::json;
use std::{
    collections::HashMap,
    io::{self, Write as _},
    path::Path,
    process::ExitCode,
    time::Duration,
};
use tokio::time::timeout;

/// Most rows whose errors are listed.
const ERRORS_MAX: usize = 20;
/// Most grants that are stored in one step, and the most bytes of their documents.
const BATCH_MAX: usize = 200;
const BATCH_BYTES_MAX: usize = BODY_BYTES_MAX / 2;

struct Minted {
    row: usize,
    id: String,
    token: String,
    new: NewGrant,
}

impl Minted {
    fn label(&self) -> Option<&str> {
        Some(self.new.document.fields.label.as_ref()?)
    }

    fn sets(&self) -> impl Iterator<Item = &str> {
        let access = self.new.document.fields.access.iter();
        access.flat_map(|sets| &sets.0).map(|set| set.as_str())
    }
}

/// A grant for each row. Errors: every row that is wrong.
fn mint_all(path: &Path, defaults: &New) -> anyhow::Result<Vec<Minted>> {
    let (mut minted, mut errors, mut rows) = (Vec::new(), Vec::new(), HashMap::new());
    for (row, new) in sheet::read(path, defaults)? {
        let ((token, hash), id) = (mint_token(), new.id.clone().unwrap_or_default());
        if let Some(first) = rows.insert(id.clone(), row) {
            errors.push(format!("row {row}: row {first} has the id `{id}` too"));
        }
        match new.grant(hash, clock::now().unix_ms) {
            Ok(new) => minted.push(Minted {
                row,
                id,
                token,
                new,
            }),
            Err(error) => {
                let mut line = format!("row {row}: {error}");
                for column in ["expires", "label", "access"] {
                    line = line.replace(&format!("--{column}"), &format!("`{column}`"));
                }
                errors.push(line);
            }
        }
    }
    let lines: Vec<_> = errors
        .iter()
        .take(ERRORS_MAX)
        .map(|line| printable::line(line))
        .collect();
    ensure!(
        errors.is_empty(),
        "{}: no grant was made:\n{}",
        path.display(),
        lines.join("\n")
    );
    Ok(minted)
}

/// Prints each token at once: nobody else has it. Unlike other output, a closed pipe ends the work.
struct Tokens {
    is_json: bool,
    has_heading: bool,
}

impl Tokens {
    fn new(is_json: bool) -> Self {
        Self {
            is_json,
            has_heading: false,
        }
    }

    fn print(&mut self, grant: &Minted) -> anyhow::Result<()> {
        let label = grant.label();
        if self.is_json {
            let line = json!({ "id": grant.id, "label": label, "token": grant.token });
            return Ok(writeln!(io::stdout(), "{line}")?);
        }
        let mut out = csv::Writer::from_writer(io::stdout());
        if !std::mem::replace(&mut self.has_heading, true) {
            out.write_record(["id", "label", "token"])?;
        }
        let cells = [&grant.id, label.unwrap_or_default(), &grant.token];
        out.write_record(cells.map(printable::cell))?;
        Ok(out.flush()?)
    }
}

/// `tollgate grant new --csv`
pub(super) fn for_files(path: &Path, defaults: &New) -> anyhow::Result<ExitCode> {
    let (minted, mut tokens) = (mint_all(path, defaults)?, Tokens::new(false));

    let stanzas: Vec<_> = minted.iter().map(|grant| grant.new.stanza()).collect();
    let text = format!(
        "# Save this as a file of `grants_files`.\n{}",
        daemon_config::yaml(&stanzas)
    );
    let files = text.len().div_ceil(proto::doc::BYTES_MAX);
    ensure!(
        files == 1,
        "{}: no grant was made: a file of grants has at most 4 MiB, so split the table into {files} parts",
        path.display()
    );
    eprint!("{text}");
    minted.iter().try_for_each(|grant| tokens.print(grant))?;
    Ok(ExitCode::SUCCESS)
}

/// `tollgate grant create --csv`. Grants that exist are left alone, so the same command completes an interrupted one.
pub(super) fn create(path: &Path, defaults: &New, gateway: &Gateway) -> anyhow::Result<ExitCode> {
    let mut minted = mint_all(path, defaults)?;
    let existing: HashMap<_, _> = grants(gateway)?
        .map(|grant| (grant.name.clone(), grant))
        .collect();
    check(&minted, &existing, gateway)
        .with_context(|| format!("{}: no grant was made", path.display()))?;
    let rows = minted.len();
    minted.retain(|grant| {
        let found = existing.get(&grant.id);
        if let Some(Resource { name, state, .. }) = found {
            remark!(
                "row {}: the grant {name} exists ({state}), and is left as it is",
                grant.row
            );
        }
        found.is_none()
    });
    let (mut tokens, all) = (Tokens::new(gateway.json()), minted.len());
    let mut interruption = Interruption::catch()?;
    let mut done = 0;
    while done < all {
        let stopped = format!(
            "stopped after {done} of {all} grants. Keep the tokens that were printed. The same command makes the rest"
        );
        ensure!(!interruption.has_come(), stopped);
        // The first batch has one grant, so a closed pipe loses only that grant's token.
        let most = if done == 0 { 1 } else { BATCH_MAX };
        let documents = batch(&minted[done..], most);
        let batch = &minted[done..done + documents.len()];
        let request = Apply {
            dry_run: false,
            prune: false,
            create: true,
            allow_shadow: false,
        };
        let stored = gateway.call_with(&request, serde_json::to_vec(&Folder { documents })?.into());
        if stored.as_ref().err().is_none_or(may_be_done) {
            for (at, grant) in batch.iter().enumerate() {
                tokens
                    .print(grant)
                    .with_context(|| unprinted(&batch[at..]))?;
            }
        }
        let stored = stored.map_err(|error| explained(error, batch).context(stopped))?;
        stored.remarks.iter().for_each(|line| remark!("{line}"));
        done += batch.len();
        if done > 1 && done < all {
            remark!("{done} of {all} grants");
        }
    }
    if all < rows {
        remark!(
            "no token is printed twice: for one that is lost, `tollgate grant rotate ID` gives another"
        );
    }
    remark!("grants created: {all}");
    Ok(ExitCode::SUCCESS)
}

/// The documents of the first grants, as many as one step stores.
fn batch(grants: &[Minted], most: usize) -> Vec<Document> {
    let documents = grants.iter().take(most).map(|grant| Document {
        kind: Kind::Grant,
        name: grant.id.clone(),
        file: format!("row {}, grant {}", grant.row, grant.id),
        text: grant.new.document.to_json().to_string(),
    });
    let mut bytes = 0;
    let fits = |document: &Document| {
        let has_room = bytes < BATCH_BYTES_MAX;
        bytes += document.text.len();
        has_room
    };
    documents.take_while(fits).collect()
}

/// Says what a failure means for the grants of its batch.
fn explained(error: anyhow::Error, batch: &[Minted]) -> anyhow::Error {
    match (error.downcast_ref(), batch.first().zip(batch.last())) {
        (_, Some((first, last))) if may_be_done(&error) => error.context(format!(
            "it is not known whether the grants from {} to {} were stored. If the same command prints them again, their first tokens are void",
            first.id, last.id
        )),
        // The query is all that the gateway can call malformed.
        (Some(ClientError::Rejected { status, .. }), _) if *status == StatusCode::BAD_REQUEST => {
            error.context("the gateway may be of an earlier release: upgrade it, or use its own command")
        }
        _ => error,
    }
}

/// Holds back Ctrl-C and SIGTERM, which would otherwise lose the tokens of the batch in flight.
struct Interruption {
    signals: EndSignals,
    runtime: tokio::runtime::Runtime,
}

impl Interruption {
    fn catch() -> io::Result<Self> {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().build()?;
        let signals = runtime.block_on(async { EndSignals::catch() })?;
        Ok(Self { signals, runtime })
    }

    fn has_come(&mut self) -> bool {
        let signal = async { timeout(Duration::from_millis(1), self.signals.next()).await };
        self.runtime.block_on(signal).is_ok()
    }
}

/// What to do about stored grants whose tokens nobody has.
fn unprinted(grants: &[Minted]) -> String {
    let ids: Vec<_> = grants.iter().map(|grant| &*grant.id).collect();
    format!(
        "the tokens of these grants could not be printed, and `tollgate grant rotate ID` gives others: {}",
        ids.join(", ")
    )
}

/// Finds the mistakes that are common in tables and that only the gateway's names show.
fn check(
    minted: &[Minted],
    existing: &HashMap<String, Resource>,
    gateway: &Gateway,
) -> anyhow::Result<()> {
    let names_sets = minted.iter().any(|grant| grant.sets().next().is_some());
    let kind = Kind::Access;
    let sets = names_sets
        .then(|| gateway.call(&List { kind }))
        .transpose()?;
    let sets: Vec<_> = sets
        .into_iter()
        .flat_map(|all| all.resources)
        .map(|set| set.name)
        .collect();
    for grant @ Minted { row, id, .. } in minted {
        let has_other_label = |other: &Resource| other.label.as_deref() != grant.label();
        ensure!(
            !existing.get(id).is_some_and(has_other_label),
            "row {row}: a grant {id} exists, with another label: give this one another id"
        );
        for set in grant.sets() {
            ensure!(
                sets.iter().any(|known| known == set),
                "row {row}: there is no access set `{set}`: `tollgate access list` shows them"
            );
        }
    }
    Ok(())
}

fn may_be_done(error: &anyhow::Error) -> bool {
    match error.downcast_ref() {
        Some(ClientError::UnknownReply { .. } | ClientError::NoReply { .. }) => true,
        Some(ClientError::Rejected { status, .. }) => *status == StatusCode::GATEWAY_TIMEOUT,
        _ => false,
    }
}

fn grants(gateway: &Gateway) -> anyhow::Result<impl Iterator<Item = Resource>> {
    let kind = Kind::Grant;
    Ok(gateway.call(&List { kind })?.resources.into_iter())
}

/// `tollgate grant revoke --label`. It fails if a grant with that label stays in force.
pub(super) fn revoke(label: &str, dry_run: bool, gateway: &Gateway) -> anyhow::Result<ExitCode> {
    let glob = Glob::new(label);
    let has_label = |grant: &Resource| {
        grant
            .label
            .as_ref()
            .is_some_and(|label| glob.matches(label))
    };
    let mut found: Vec<_> = grants(gateway)?.filter(has_label).collect();
    if found.is_empty() {
        bail!(
            "no grant has the label `{label}`: it must match whole, and `*` stands for any characters; `tollgate grant list` shows the labels"
        );
    }
    let (mut revoked, mut left) = (Vec::new(), Vec::new());
    found.retain(|grant| grant.state != "revoked");
    // Only the last one waits for the nodes, so that a silent node delays no revocation.
    let is_changeable = |grant: &Resource| {
        grant.version.is_some() || proto::grant::is_imported(grant.label.as_deref())
    };
    let last = found.iter().rposition(is_changeable);
    let has_imported = found
        .iter()
        .any(|grant| proto::grant::is_imported(grant.label.as_deref()));
    let mut nodes = None;
    for (at, grant) in found.into_iter().enumerate() {
        let can_revoke = is_changeable(&grant);
        let name = grant.name;
        let result = match (can_revoke, dry_run) {
            (false, _) => Err("it is in the node's files: set `revoked: true` there".to_owned()),
            (true, true) => Ok("would be revoked"),
            (true, false) => {
                let written = gateway.call(&Revoke {
                    name: name.clone(),
                    skip_confirmation: Some(at) != last,
                });
                written
                    .map(|written| {
                        written.remarks.iter().for_each(|line| remark!("{line}"));
                        nodes = written.nodes;
                        "revoked"
                    })
                    .map_err(|error| error.to_string())
            }
        };
        let label = grant.label.unwrap_or_default();
        match result {
            Ok(done) => {
                remark!("grant {name} ({label}): {done}");
                revoked.push(name);
            }
            Err(why) => {
                remark!("grant {name} ({label}): NOT revoked: {why}");
                left.push(name);
            }
        }
    }
    if revoked.len() > 1
        && has_imported
        && nodes
            .as_ref()
            .is_some_and(|all| all.confirmed.len() + all.unheard.len() > 1)
    {
        remark!(
            "`tollgate status` on each node names all of these grants that its files still have"
        );
    }
    daemon_api::client::written::explain_nodes(nodes.as_ref());
    if gateway.json() {
        print_json(
            &json!({ "revoked": revoked, "not_revoked": left, "dry_run": dry_run, "nodes": nodes }),
        )?;
    } else if revoked.is_empty() && left.is_empty() {
        remark!("every grant with this label is revoked already");
    }
    Ok(if left.is_empty() {
        resources::exit_code(nodes.as_ref())
    } else {
        ExitCode::FAILURE
    })
}
