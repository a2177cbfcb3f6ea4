//! Grants of the cluster for people who sign in at an issuer, and the revocation of people.

use crate::cli::{resources, status::Gateway, table::plain};
use anyhow::{anyhow, ensure};
use daemon_config::documents::StoredGrant;
use proto::{
    admin::{
        GetStatus,
        people::{GetPeople, GetPerson, Person},
    },
    identity::Who,
};
use proto_ledger::control::Kind;
use std::process::ExitCode;

/// Most people whom a revocation names.
const NAMED_MAX: usize = 20;

pub(super) fn who(pairs: &[String]) -> anyhow::Result<Who> {
    ensure!(
        pairs
            .iter()
            .all(|pair| proto::grant::without_tokens(pair) == *pair),
        "--who takes claims, such as sub=alice, and no token. To end a grant's token, revoke or rotate that grant by its id"
    );
    Who::from_pairs(pairs).map_err(|why| anyhow!("--who: {why}"))
}

/// Puts a grant into the cluster.
pub(super) fn create(
    id: &str,
    document: &StoredGrant,
    gateway: &Gateway,
) -> anyhow::Result<ExitCode> {
    let body = document.to_bytes();
    let mut written = resources::put(Kind::Grant, id, Some(0), body, gateway)?;
    let who = document.who();
    let subjects = who.iter().flat_map(|who| who.values("sub"));
    let addresses = subjects.filter(|value| value.contains('@'));
    let doubts = addresses
        .take(NAMED_MAX)
        .filter_map(|address| address_as_subject(address, gateway));
    written.remarks.extend(doubts);
    resources::report(gateway, &format!("grant {id}: created"), &written)
}

/// Warns of an address that is given as a subject, unless a known person has it as theirs.
fn address_as_subject(address: &str, gateway: &Gateway) -> Option<String> {
    let person = address.to_owned();
    let advice = match gateway.call(&GetPerson { person }) {
        Ok(found) if found.person.subject == address => return None,
        Ok(found) => format!(
            "The person with that address has the subject `{}`",
            found.person.subject
        ),
        Err(_) => "`tollgate auth people NAME` shows a person's subject".to_owned(),
    };
    let warning = format!(
        "warning: `sub={address}` looks like an address, and matches only if the provider uses addresses as subjects. {advice}"
    );
    Some(plain(&warning).to_string())
}

/// Stores a revoked grant, which wins over all others. Its id follows from the claims, so a second run changes nothing.
pub(super) fn revoke(pairs: &[String], gateway: &Gateway) -> anyhow::Result<ExitCode> {
    let who = who(pairs)?;
    check_issuer(&who, gateway)?;
    let (id, document) = StoredGrant::revocation(&who, pairs);
    let written = resources::put(Kind::Grant, &id, None, document.to_bytes(), gateway)?;
    let code = resources::report(gateway, &format!("{who}: revoked"), &written)?;
    if !gateway.json() {
        eprintln!("{}", plain(&matched_text(&id, gateway)));
        eprintln!(
            "Their stored keys and connections cannot be used now, and are deleted where their owners are known to match: `tollgate server connections SERVER` shows what is left"
        );
        eprintln!("To let them in again: tollgate grant delete {id}");
    }
    Ok(code)
}

/// A revocation that names an issuer which the gateway does not have would match nobody.
fn check_issuer(who: &Who, gateway: &Gateway) -> anyhow::Result<()> {
    if who.values("iss").is_empty() {
        return Ok(());
    }
    let issuers = gateway.call(&GetStatus {})?.issuers;
    let issuers: Vec<_> = issuers
        .iter()
        .map(|status| status.issuer.as_str())
        .collect();
    for named in who.values("iss") {
        ensure!(
            issuers.iter().any(|issuer| Who::is_issuer(named, issuer)),
            "nobody was revoked: `{named}` is no issuer of this gateway, which has [{}]. Without `iss` a revocation holds for all",
            issuers.join(", ")
        );
    }
    Ok(())
}

/// Names the people whom the revocation with this id matches, among those who have called lately.
pub(in crate::cli) fn matched_text(id: &str, gateway: &Gateway) -> String {
    let request = GetPeople {
        revoked_by: Some(id.to_owned()),
        limit: Some(NAMED_MAX),
        ..GetPeople::default()
    };
    let Ok(found) = gateway.call(&request) else {
        return "warning: this gateway cannot say whom it matches: `tollgate auth people` shows who is revoked".into();
    };
    let unheard: String = found
        .unheard
        .iter()
        .map(|node| format!("; {} was not heard", node.node))
        .collect();
    let name = |person: &Person| match &person.name {
        Some(name) => format!("{} ({name})", person.subject),
        None => person.subject.clone(),
    };
    let names = found.people.iter().map(name).collect::<Vec<_>>().join(", ");
    match found.total.saturating_sub(found.people.len()) {
        _ if found.people.is_empty() => format!(
            "warning: it matches NOBODY who has called lately{unheard}. `tollgate auth people NAME` shows a person's subject"
        ),
        0 => format!("Of those who have called lately it matches {names}{unheard}"),
        more => format!(
            "Of those who have called lately it matches {names} and at least {more} more{unheard}"
        ),
    }
}
