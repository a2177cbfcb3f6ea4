//! Gives and removes the exceptions that a command names, and settles the doubts of a server.

use super::{
    change::{FreesAnyCode, misspelt},
    discovery,
    named::NamedServer,
    registry::Applicable,
    server::{ProtectedServer, StartedSetup},
    shown,
    targets::{PresentTarget, described},
};
use anyhow::{Context as _, ensure};
use daemon_base::remark;
use proto::{
    admin::servers::Tool,
    policy::outlook::{
        ExceptedCall, ExceptionState, Exemption, ListedException, RuleChange, exception_reach,
    },
};
use serde_json::{Map, Value};
use std::path::PathBuf;

/// An exception as a command names it.
pub struct WantedException<'a> {
    /// `SERVER/TOOL`, or for a mask `SERVER` or `SERVER/FIELD`.
    pub named: &'a str,
    /// It lets a tool pass. Otherwise it lifts a mask.
    pub is_for_tool: bool,
    /// The arguments of the one call that it covers, each as `NAME=VALUE`.
    pub with: &'a [String],
    pub with_any: &'a [String],
    pub any_code: bool,
    /// The id of a target under the hook, which takes the place of the search for the server.
    pub target: Option<&'a str>,
}

/// An exception that has been checked, and lacks only its user's approval.
pub struct ProposedException {
    pub question: String,
    /// It needs a second approval, for this reason.
    pub risk: Option<String>,
    /// What the baseline no longer does once it is given.
    pub effect: String,
    rules: Applicable,
    change: RuleChange,
    any_code: bool,
}

impl WantedException<'_> {
    /// `files` are those that the command names.
    pub fn propose(&self, files: &[PathBuf]) -> anyhow::Result<ProposedException> {
        let files = discovery::files(files)?.documents;
        let named = self.named;
        let by_target = self.target.map(|id| NamedServer::of_target(named, id));
        let by_target = by_target.transpose()?;
        let (name, part) = match &by_target {
            // The name of a tool may have a slash in it too.
            Some(found) => {
                let (name, rest) = named.split_at(found.servers[0].name.len());
                (name, rest.strip_prefix('/'))
            }
            None => server_and_part(named, !self.is_for_tool)?,
        };
        ensure!(
            part.is_some() || !self.is_for_tool,
            "write --allow SERVER/TOOL"
        );
        let found = by_target.map_or_else(|| NamedServer::find(name, &files), Ok)?;
        let option = if self.is_for_tool {
            "--allow"
        } else {
            "--unmask"
        };
        let target = found.only_target(name, &format!("{option} {named}"))?;
        let PresentTarget { listed, rules } = target;
        let server = &rules.servers[0];
        let what = match part {
            Some(tool) if self.is_for_tool => self.for_tool(server, tool)?,
            Some(field) => Exemption::MaskOfField(field.to_owned()),
            None => Exemption::Mask,
        };
        let change = RuleChange::Except(what.clone());
        let objection = rules.draft(&change, self.any_code).err();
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
        let start = rules.setup.as_ref().map(reach).unwrap_or_default();
        let clients = exception_reach(&target.clients_among(&server.targets()?));
        let reach = target
            .reach_under_hook()
            .unwrap_or(format!("{start} {clients}"));
        Ok(ProposedException {
            question: format!("{reach} {action}, at {name} ({place})?"),
            any_code: self.any_code || second_step.is_some(),
            risk: second_step.map(|risk| risk.to_string()),
            effect,
            rules: rules.clone(),
            change,
        })
    }

    fn for_tool(&self, server: &ProtectedServer, tool: &str) -> anyhow::Result<Exemption> {
        if self.with.is_empty() {
            return Ok(Exemption::Tool(tool.to_owned()));
        }
        let tools = server.tools().unwrap_or_default();
        let listed = tools.iter().find(|own| own.name == tool);
        let declared = listed.map_or(&Value::Null, |own| &own.input_schema["properties"]);
        let mut arguments = Map::new();
        for pair in self.with {
            let (name, typed) = pair.split_once('=').context("write --with NAME=VALUE")?;
            let json = serde_json::from_str::<Value>(typed).ok();
            let json = json.filter(|own| !takes_only_text(&declared[name], own.is_null()));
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
                .chain(self.with_any)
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
        call.any = self.with_any.to_vec();
        Ok(Exemption::Call(call))
    }
}

impl ProposedException {
    /// Stores the exception, and returns the file that has it.
    pub fn give(&self) -> anyhow::Result<PathBuf> {
        self.rules.change(&self.change, self.any_code)?;
        Ok(self.rules.servers[0].policy())
    }
}

/// The tools of one server that ask only because the guess is not sure of them.
pub struct ServerDoubts {
    pub tools: Vec<Tool>,
    server: ProtectedServer,
}

impl ServerDoubts {
    /// `files` are those that the command names.
    pub fn find(name: &str, files: &[PathBuf]) -> anyhow::Result<Self> {
        let mut found = NamedServer::find(name, &discovery::files(files)?.documents)?;
        let rules = found.targets.first().map(|own| &own.rules);
        ensure!(
            rules.is_none_or(|own| !own.is_of_hook()),
            "under the hook, nothing shows when a definition of {name} changes, so let each tool pass with `tollgate protect --allow {name}/TOOL`"
        );
        ensure!(
            rules.is_none_or(|own| own.can_settle()),
            "{name} has last started with another command, URL or variable: start its client here first"
        );
        let server = found.servers.remove(0);
        let mut tools = server
            .tools()
            .with_context(|| format!("the tools of {name} are not known"))?;
        let mut outlooks = server
            .outlook(&found.targets, None, &tools)?
            .tools
            .into_iter();
        tools.retain(|_| outlooks.next().is_some_and(|own| own.doubt.is_some()));
        Ok(Self { tools, server })
    }

    /// A definition that has changed meanwhile stays in doubt.
    pub fn settle(&self) -> anyhow::Result<()> {
        self.tools.iter().try_for_each(|tool| {
            let digest = tool.digest.as_deref().unwrap_or_default();
            self.server.settle(&tool.name, digest)
        })
    }
}

/// Splits `SERVER/PART`. The name of a server may have a slash in it.
fn server_and_part(named: &str, may_be_server: bool) -> anyhow::Result<(&str, Option<&str>)> {
    let titled = ProtectedServer::titled()?;
    let is_server = may_be_server && titled.iter().any(|(_, own)| own.name == named);
    let parts = named.rsplit_once('/').filter(|_| !is_server);
    Ok(parts.map_or((named, None), |(name, part)| (name, Some(part))))
}

/// Whether a schema has no other type than a string, besides a `null` that is not the value.
fn takes_only_text(schema: &Value, is_null: bool) -> bool {
    let choices = schema["anyOf"].as_array().into_iter().flatten();
    let named = choices.chain([schema]).map(|own| &own["type"]);
    let types = named.flat_map(|own| {
        own.as_array()
            .map_or(std::slice::from_ref(own), Vec::as_slice)
    });
    let mut types = types
        .filter(|own| !own.is_null() && (is_null || *own != "null"))
        .peekable();
    types.peek().is_some() && types.all(|own| own == "string")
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

/// Returns the label of the server, and the exceptions that were removed. This only restricts, so it
/// needs no person, and covers all clones.
pub fn revoke(named: &str, files: &[PathBuf]) -> anyhow::Result<(String, Vec<String>)> {
    let files = discovery::files(files)?.documents;
    let (name, part) = server_and_part(named, true)?;
    let servers = NamedServer::find(name, &files)?.servers;
    let mut removed = Vec::new();
    for server in &servers {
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
    Ok((servers[0].label.clone(), removed))
}
