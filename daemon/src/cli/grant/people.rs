//! Grants of the cluster for people who sign in at an issuer, and the revocation of people.

use crate::{
    cli::{resources, status::Gateway},
    hash::fingerprint,
};
use anyhow::anyhow;
use proto::{control::Kind, identity::Who};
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
        eprintln!("To let them in again: tollgate grant delete {id}");
    }
    Ok(code)
}
