//! How a server behaves. Tests set the fields, a command line has the same options.

use crate::{Behavior, Fault};
use clap::{ArgAction, Parser as _, ValueEnum as _};
use std::{
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
};

#[derive(Clone, Debug, clap::Parser)]
pub struct Options {
    /// Where to listen; port 0 takes a free one. MCP is at /mcp, the record at /record (GET, DELETE)
    #[arg(long, default_value_t = SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))]
    pub listen: SocketAddr,
    /// Its name
    #[arg(long, default_value = "tollgate-upstream")]
    pub name: String,
    /// Protocol eras to serve
    #[arg(long, value_enum, default_value_t)]
    pub eras: Eras,
    /// Open no sessions
    #[arg(long = "no-sessions", action = ArgAction::SetFalse)]
    pub sessions: bool,
    /// The form of replies
    #[arg(long, value_enum, default_value_t)]
    pub reply: Reply,
    /// Content coding of the reply to tools/list, whatever the client accepts
    #[arg(long, value_enum, default_value_t)]
    pub encoding: Encoding,
    /// Most tools on a page of tools/list (0 = all)
    #[arg(long, default_value_t = 0)]
    pub page_size: usize,
    #[command(flatten)]
    pub behavior: Behavior,
    /// Use HTTP/2 with prior knowledge instead of HTTP/1.1 (faults that are broken HTTP/1.1 do not work then)
    #[arg(long)]
    pub http2: bool,
    /// Tools to have, separated by commas (default: all but read_inbox and send_email)
    #[arg(long, value_delimiter = ',')]
    pub tools: Vec<String>,
    /// Also list this many made-up tools with schemas of a real size (48 are about 69 KB); each returns its arguments
    #[arg(long, default_value_t = 0, value_name = "N")]
    pub generated_tools: u16,
    /// How carelessly bodies are read
    #[arg(long, value_enum, default_value_t)]
    pub parser: Parser,
    /// Accept modern requests whose headers differ from their body
    #[arg(long = "no-header-checks", action = ArgAction::SetFalse)]
    pub check_headers: bool,
    /// Give SSE events ids, a priming event and `retry:` (resumable streams of 2025-11-25)
    #[arg(long)]
    pub event_ids: bool,
    /// What to record
    #[arg(long, value_enum, default_value_t)]
    pub record: Detail,
    /// Append every finished call to this file, one JSON object a line
    #[arg(long)]
    pub record_file: Option<PathBuf>,
    /// Misbehave whenever this method comes (* = any), e.g. tools/list=duplicate-keys (may be repeated)
    #[arg(long = "fault", value_name = "METHOD=FAULT", value_parser = fault)]
    pub faults: Vec<(String, Fault)>,
    /// Reset every connection as soon as it is accepted.
    #[arg(skip)]
    pub reset_on_accept: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self::try_parse_from(["server"]).expect("invariant: every option has a default")
    }
}

fn fault(text: &str) -> Result<(String, Fault), String> {
    let (method, fault) = text.split_once('=').ok_or("write METHOD=FAULT")?;
    let fault = Fault::from_str(fault, false).map_err(|_| {
        let known = Fault::value_variants()
            .iter()
            .filter_map(Fault::to_possible_value);
        let known: Vec<String> = known.map(|value| value.get_name().to_owned()).collect();
        format!("unknown fault; known are {}", known.join(", "))
    })?;
    Ok((method.to_owned(), fault))
}

/// How much of calls and requests is recorded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Detail {
    /// Calls with headers and arguments, and requests with bodies
    #[default]
    Full,
    /// Each call's tool, id, mark and outcome: for load
    Calls,
    /// How many, and how long they took
    Totals,
}

/// Protocol eras.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Eras {
    /// Sessions and stateless requests, distinguished by the body.
    #[default]
    Both,
    /// Only sessions (2025-03-26 … 2025-11-25).
    Legacy,
    /// Only stateless requests (2026-07-28).
    Modern,
}

/// The form of a reply to a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Reply {
    /// SSE where something comes before the response (progress, questions), else JSON.
    #[default]
    Auto,
    /// JSON; progress is left out.
    Json,
    /// SSE always.
    Sse,
}

/// The content coding of a list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Encoding {
    /// None.
    #[default]
    Identity,
    /// gzip
    Gzip,
    /// deflate (zlib)
    Deflate,
}

/// How bodies are read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Parser {
    /// As `JSON.parse` behind a text decoder: the last duplicate wins, a byte order mark is dropped.
    #[default]
    #[value(name = "javascript")]
    JavaScript,
    /// As the most careless of the known servers taken together: also UTF-16, keys in any case, `NaN`, lone surrogates,
    /// numbers out of range, whatever follows the first document.
    Lax,
}
