//! The definitions that `protect` has listed for the entries that it leaves to the hook.
//!
//! A list is stored under the hash of its entry. That hash also covers any doubt about the entry, so
//! a changed or doubtful entry has no list, and its tools are judged by their names.

use super::{HookedServer, PINS};
use crate::protect::{registry::Applicable, wraps::block_on};
use anyhow::{Context as _, anyhow, ensure};
use daemon_base::{
    state_file::StateFile,
    sys::programs::{find, shell_word},
};
use daemon_config::{
    FileProblem, Sources,
    client_files::{
        document::{Document, Entry, members},
        server::{Server, translate},
    },
};
use daemon_core::{front::wrap::hook::remember, servers::catalog::Lister, state::pins::PinStore};
use serde::Deserialize;
use serde_json::{Value, json};
use std::{env, path::Path};

const VERSION: u32 = 1;
const BYTES_MAX: u64 = 8 << 20;

#[derive(Deserialize)]
struct StoredList {
    tools: Vec<Value>,
}

/// An entry whose tools `protect` can ask for.
pub struct ListableEntry {
    pub name: String,
    pub client: &'static str,
    server: Server,
    file: StateFile,
    pins: PinStore,
}

fn file_of(rules: &Applicable) -> Option<StateFile> {
    let name = format!("listed-{}.json", rules.entry_hash.as_ref()?);
    Some(StateFile {
        path: rules.servers[0].state().join(name),
        version_max: VERSION,
        bytes_max: BYTES_MAX,
        without_it: "and run `tollgate protect --list-tools`",
    })
}

/// The listed definitions of the server that has these rules.
pub(super) fn definitions(rules: &Applicable) -> anyhow::Result<Vec<Value>> {
    let Some(file) = file_of(rules) else {
        return Ok(Vec::new());
    };
    let stored: Option<StoredList> = file.read()?;
    Ok(stored.map(|own| own.tools).unwrap_or_default())
}

/// The definitions that the server's `wrap` has pinned.
pub(super) fn definitions_of_wrap(rules: &Applicable) -> anyhow::Result<Vec<Value>> {
    let pins = rules.servers[0].pins()?;
    let (document, _) = block_on(pins.read(""))?.map_err(|why| anyhow!(why))?;
    let tools = document.tools().flatten();
    Ok(tools
        .filter_map(|json| serde_json::from_slice(json.as_bytes()).ok())
        .collect())
}

impl ListableEntry {
    /// An error says why the hook must judge the entry's tools by their names.
    pub(in crate::protect) fn new(
        file: &Document,
        entry: &Entry,
        hooked: &HookedServer,
        rules: &Applicable,
    ) -> anyhow::Result<Self> {
        ensure!(
            hooked.has_one_certain_entry(),
            "it is not certain which entry of this name its client starts"
        );
        let own = &rules.servers[0];
        Ok(Self {
            name: entry.title(),
            client: file.origin.app.client().name,
            server: translate(file, entry)?,
            file: file_of(rules).context("it has no entry")?,
            pins: PinStore::by_fingerprint(&own.state(), PINS, &own.name),
        })
    }

    /// Whether it has no list yet, and no program that is missing here.
    pub fn is_worth_offering(&self) -> bool {
        let folders = env::var_os("PATH").unwrap_or_default();
        let program = self.server.keys.get("command").and_then(Value::as_str);
        !self.file.path.exists() && program.is_none_or(|own| find(own.as_ref(), &folders).is_some())
    }

    /// All that would be started or sent, without the values of secrets.
    pub fn shown(&self) -> String {
        let keys = Value::from(self.server.keys.clone());
        let word = |value: &Value| value.as_str().map_or("…".to_owned(), shell_word);
        let pair = |(name, value): (&String, &Value)| format!("{name}={}", word(value));
        let mut words: Vec<_> = members(&keys["env"]).map(pair).collect();
        let program = keys.get("command").or(keys.get("url"));
        let arguments = keys["args"].as_array().into_iter().flatten();
        words.extend(program.into_iter().chain(arguments).map(word));
        words.extend(members(&keys["headers"]).map(pair));
        words.extend(keys.get("dir").map(|dir| format!("(in {})", word(dir))));
        words.join(" ")
    }

    /// Starts or contacts the server, stores its definitions, and returns their number.
    pub fn list(&self) -> anyhow::Result<usize> {
        let text = json!({ "servers": { "server": self.server.keys_with_secrets() } }).to_string();
        let loaded = daemon_config::load_with(&text, Path::new("/"), &Sources::default(), 1);
        let loaded = loaded.map_err(|problems| {
            let errors = problems.into_iter().filter(FileProblem::is_error);
            let lines: Vec<_> = errors.map(|error| error.problem.message).collect();
            anyhow!(lines.join("; "))
        })?;
        let server = loaded.view.servers.values().next();
        let listed =
            Lister::start()?.entries(server.context("it is empty")?, [("tools/list", "tools")]);
        let [tools] = listed.map_err(|error| anyhow!(error.detail))?;
        let list = json!({ "version": VERSION, "tools": tools });
        let text = list.to_string();
        ensure!(
            text.len() as u64 <= BYTES_MAX,
            "its definitions have more than {BYTES_MAX} bytes"
        );
        let _lock = self.file.lock()?;
        self.file.write(&list)?;
        block_on(remember(&self.pins, &text))??;
        Ok(tools.len())
    }
}
