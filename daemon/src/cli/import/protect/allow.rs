//! `tollgate protect --allow`, `--unmask` and `--revoke`.

use super::{
    change::{FreesAnyCode, misspelt},
    confirm,
    named::NamedServer,
    server::{ProtectedServer, StartedSetup},
    shown,
    targets::{PresentTarget, described},
};
use crate::cli::import::document::Document;
use anyhow::{Context as _, ensure};
use proto::policy::outlook::{
    ExceptedCall, ExceptionState, Exemption, ListedException, RuleChange,
};
use serde_json::{Map, Value};
use std::process::ExitCode;

const OTHER_OPTIONS: [&str; 6] = ["posture", "include", "undo", "yes", "dry_run", "json"];

#[derive(Debug, Default, clap::Args)]
#[group(conflicts_with_all = OTHER_OPTIONS)]
pub(super) struct ExceptionArgs {
    /// Let one tool of a protected server pass without asking, until its command, URL or
    /// variables change
    #[arg(long, value_name = "SERVER/TOOL")]
    allow: Option<String>,
    /// Allow only the call with exactly these arguments. May be repeated
    #[arg(long, value_name = "NAME=VALUE", requires = "allow")]
    with: Vec<String>,
    /// An argument of that call that may have any value, or be left out. May be repeated
    #[arg(long, value_name = "NAME", requires = "with")]
    with_any: Vec<String>,
    /// Allow the tool although it can run any code
    #[arg(long, requires = "allow")]
    any_code: bool,
    /// Lift the baseline's mask for a server, or for one of its fields
    #[arg(long, value_name = "SERVER[/FIELD]", conflicts_with_all = ["allow", "with", "any_code"])]
    unmask: Option<String>,
    /// Remove the exceptions of a server, or those for one tool or field
    #[arg(long, value_name = "SERVER[/NAME]", conflicts_with_all = ["allow", "with", "any_code", "unmask"])]
    revoke: Option<String>,
}

impl ExceptionArgs {
    pub(super) fn is_given(&self) -> bool {
        self.named().is_some()
    }

    fn named(&self) -> Option<&str> {
        self.allow
            .as_deref()
            .or(self.unmask.as_deref())
            .or(self.revoke.as_deref())
    }

    fn for_tool(&self, server: &ProtectedServer, tool: &str) -> anyhow::Result<Exemption> {
        if self.with.is_empty() {
            return Ok(Exemption::Tool(tool.to_owned()));
        }
        let tools = server.tools().unwrap_or_default();
        let listed = tools.iter().find(|own| own.name == tool);
        let declared = listed.map_or(&Value::Null, |own| &own.input_schema["properties"]);
        let mut arguments = Map::new();
        for pair in &self.with {
            let (name, typed) = pair.split_once('=').context("write --with NAME=VALUE")?;
            let json = serde_json::from_str(typed)
                .ok()
                .filter(|_| declared[name]["type"] != "string");
            let earlier =
                arguments.insert(name.to_owned(), json.unwrap_or_else(|| Value::from(typed)));
            ensure!(
                earlier.is_none() && !self.with_any.iter().any(|own| own == name),
                "`{name}` is given twice: run the command once for each value"
            );
        }
        if let Some(known) = declared.as_object()
            && let Some(name) = arguments
                .keys()
                .chain(&self.with_any)
                .find(|own| !known.contains_key(*own))
        {
            return Err(misspelt("argument", name, known.keys().map(String::as_str)));
        }
        let mut call = ExceptedCall::of(tool, &Value::from(arguments).to_string()).with_context(|| {
            format!(
                "an exception keeps no secret, and at most {} bytes: name such an argument with --with-any",
                ExceptedCall::BYTES_MAX
            )
        })?;
        call.any.clone_from(&self.with_any);
        Ok(Exemption::Call(call))
    }
}

pub(super) fn run(args: &ExceptionArgs, files: &[Document]) -> anyhow::Result<ExitCode> {
    let named = args.named().unwrap_or_default();
    let titled = ProtectedServer::titled()?;
    // The name of a server may have a slash in it.
    let is_server = args.allow.is_none() && titled.iter().any(|(_, own)| own.name == named);
    let parts = named.rsplit_once('/').filter(|_| !is_server);
    let (name, part) = parts.map_or((named, None), |(name, part)| (name, Some(part)));
    ensure!(
        part.is_some() || args.allow.is_none(),
        "write --allow SERVER/TOOL"
    );
    let found = NamedServer::find(name, files)?;
    if args.revoke.is_some() {
        return revoke(&found.servers, named, part);
    }
    let option = args.allow.as_ref().map_or("--unmask", |_| "--allow");
    let PresentTarget { listed, rules } = found.only_target(name, &format!("{option} {named}"))?;
    let server = &rules.servers[0];
    let what = match part {
        Some(tool) if args.allow.is_some() => args.for_tool(server, tool)?,
        Some(field) => Exemption::MaskOfField(field.to_owned()),
        None => Exemption::Mask,
    };
    let change = RuleChange::Except(what.clone());
    let objection = rules.draft(&change, args.any_code).err();
    let second_step = objection
        .map(anyhow::Error::downcast::<FreesAnyCode>)
        .transpose()?;
    if let Some(tool) = what.tool()
        && server
            .tools()
            .unwrap_or_default()
            .iter()
            .all(|own| own.name != tool)
    {
        remark!("warning: {name} has not listed a tool `{tool}`, so check its spelling");
    }
    let (action, effect) = match &what {
        Exemption::Tool(_) | Exemption::Call(_) => (
            format!("Let {what} always run without asking you"),
            format!("asks about {what}"),
        ),
        Exemption::Mask => (
            "Show all secrets to your agent".to_owned(),
            format!("masks anything of {name}"),
        ),
        Exemption::MaskOfField(field) => (
            format!("Show the field {field} to your agent"),
            format!("masks {field}"),
        ),
    };
    let place = described(listed);
    let reach = rules.setup.as_ref().map(reach).unwrap_or_default();
    let otherwise = "a person gives an exception, so run this in a terminal";
    confirm(
        &format!("{reach} {action}, at {name} ({place})?"),
        otherwise,
    )?;
    if let Some(risk) = &second_step {
        confirm(
            &format!("{risk}; --with NAME=VALUE alone would allow only one call. Allow any code?"),
            otherwise,
        )?;
    }
    rules.change(&change, args.any_code || second_step.is_some())?;
    report!(
        "The baseline no longer {effect}. {} has the exception, and --revoke removes it. Rules in the server's own policy still apply.",
        shown(&server.policy())
    );
    Ok(ExitCode::SUCCESS)
}

/// Values are stored only as a hash, so a person can tell them only by their start.
fn reach(setup: &StartedSetup) -> String {
    let folder = setup.folder().map(shown).unwrap_or_default();
    let extent = if setup.is_outside {
        "only there"
    } else if setup.project.is_some() || setup.target.folder.is_some() {
        "there and in its worktrees"
    } else {
        "wherever it starts with the same URL and variables"
    };
    format!("This is for the server as it last started in {folder}, and holds {extent}.")
}

/// An exception of the first format has no client.
fn with_origin(exception: &ListedException) -> String {
    let what = &exception.what;
    let project = exception.project.as_deref().unwrap_or("every project");
    match &exception.client {
        Some(client) => format!("{what} ({client} in {project})"),
        None => what.to_string(),
    }
}

/// This only restricts, so it needs no person, and covers all clones.
fn revoke(
    servers: &[ProtectedServer],
    named: &str,
    part: Option<&str>,
) -> anyhow::Result<ExitCode> {
    let mut removed = Vec::new();
    for server in servers {
        for own in server.stored_exceptions()? {
            let what = own.what();
            let is_meant = part.is_none_or(|part| {
                what.tool() == Some(part) || what == Exemption::MaskOfField(part.to_owned())
            });
            let change = RuleChange::Remove { id: own.id() };
            if is_meant && server.stored_exceptions()?.contains(&own) {
                server.restrictions()?.change(&change, false)?;
                removed.push(with_origin(&own.listed(ExceptionState::Lapsed)));
            }
        }
    }
    ensure!(
        !removed.is_empty(),
        "{named} has no exception: `tollgate status` lists them all"
    );
    report!(
        "These exceptions of {} were removed: {}.",
        servers[0].label,
        removed.join("; ")
    );
    Ok(ExitCode::SUCCESS)
}
