//! Grants of the cluster for people who sign in at an issuer, and the revocation of people.

use crate::{
    cli::{resources, status::Gateway},
    hash::fingerprint,
};
use anyhow::anyhow;
use proto::{
    admin::people::{GetPeople, PEOPLE_MAX},
    control::Kind,
    identity::Who,
};
use serde_json::{Value, json};
use std::process::ExitCode;

pub(super) fn who(pairs: &[String]) -> anyhow::Result<Who> {
    Who::from_pairs(pairs).map_err(|why| anyhow!("--who: {why}"))
}

/// Puts a grant's stanza into the cluster.
pub(super) fn create(id: &str, document: &Value, gateway: &Gateway) -> anyhow::Result<ExitCode> {
    let body = document.to_string().into_bytes();
    let written = resources::put(Kind::Grant, id, Some(0), body, gateway)?;
    resources::report(gateway, &format!("grant {id}: created"), &written)
}

/// Stores a revoked grant, which wins over all others. Its id follows from the claims, so a second run changes nothing.
pub(super) fn revoke(pairs: &[String], gateway: &Gateway) -> anyhow::Result<ExitCode> {
    let who = who(pairs)?;
    let value = pairs[0]
        .split_once('=')
        .map_or("everyone", |(_, value)| value);
    let word: String = value
        .chars()
        .filter(char::is_ascii_alphanumeric)
        .take(24)
        .collect();
    let id = format!(
        "revoked-{word}-{}",
        fingerprint(&who.to_value().to_string())
    );
    let document = json!({ "who": who.to_value(), "revoked": true });
    let written = resources::put(
        Kind::Grant,
        &id,
        None,
        document.to_string().into_bytes(),
        gateway,
    )?;
    let code = resources::report(gateway, &format!("{who}: revoked"), &written)?;
    if !gateway.json() {
        for subject in who
            .values("sub")
            .iter()
            .filter(|subject| !has_called(subject, gateway))
        {
            eprintln!(
                "warning: nobody with the subject `{subject}` has called lately: `tollgate auth people NAME` shows a person's subject"
            );
        }
        eprintln!("To let them in again: tollgate grant delete {id}");
    }
    Ok(code)
}

/// A name or an e-mail address in the place of the subject revokes nobody. Where the gateway cannot say, there is no doubt.
fn has_called(subject: &str, gateway: &Gateway) -> bool {
    let found = gateway.call(&GetPeople {
        filter: Some(subject.into()),
        limit: Some(PEOPLE_MAX),
        local: false,
    });
    found
        .ok()
        .is_none_or(|found| found.people.iter().any(|person| person.subject == subject))
}
