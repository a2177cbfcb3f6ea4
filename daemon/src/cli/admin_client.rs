//! How commands reach a running gateway, and print its replies.

use super::{admin_url::AdminUrl, nearby::Purpose};
use anyhow::Context as _;
use bytes::Bytes;
use daemon_api::client::{AdminAddress, blocking};
use daemon_base::{
    remark,
    terminal::{print, print_json},
};
use proto::admin::{AdminCall, GetStatus};
use serde::Serialize;
use std::path::{Path, PathBuf};

/// Which gateway receives the request, and how its reply is printed.
#[derive(Debug, clap::Args)]
pub struct Gateway {
    /// The gateway's admin socket [default: that of your running gateway or demo]
    #[arg(long, global = true, value_name = "PATH")]
    socket: Option<PathBuf>,
    /// The gateway's configuration file, instead of its socket [default: tollgate.yaml, unless a gateway has the default socket]
    #[arg(
        short,
        long,
        global = true,
        value_name = "FILE",
        conflicts_with = "socket"
    )]
    config: Option<PathBuf>,
    #[command(flatten)]
    url: AdminUrl,
    /// Print the reply as JSON
    #[arg(long, global = true)]
    json: bool,
}

impl Gateway {
    /// The gateway at this socket.
    pub(super) fn at(socket: PathBuf) -> Self {
        Self {
            socket: Some(socket),
            ..Self::configured(None)
        }
    }

    /// The gateway of this configuration, or else that of this user.
    pub(super) fn configured(config: Option<PathBuf>) -> Self {
        Self {
            socket: None,
            config,
            url: AdminUrl::default(),
            json: false,
        }
    }

    /// Sends a request and returns the reply.
    pub(super) fn call<C: AdminCall>(&self, request: &C) -> anyhow::Result<C::Reply> {
        self.call_with(request, Bytes::new())
    }

    /// The same with a document.
    pub(super) fn call_with<C: AdminCall>(
        &self,
        request: &C,
        document: Bytes,
    ) -> anyhow::Result<C::Reply> {
        let (remote, socket) = self.address()?;
        let to = remote
            .as_ref()
            .map_or(AdminAddress::Socket(&socket), AdminAddress::Remote);
        blocking::call(to, request, document)
    }

    /// The remote gateway if one is named, and otherwise the socket.
    fn address(
        &self,
    ) -> anyhow::Result<(Option<daemon_api::client::remote::RemoteAdmin>, PathBuf)> {
        let remote = self
            .url
            .remote(self.socket.is_some() || self.config.is_some())?;
        let socket = if remote.is_some() {
            PathBuf::new()
        } else {
            self.socket()?
        };
        static WARNED: std::sync::Once = std::sync::Once::new();
        WARNED.call_once(|| {
            self.other_configuration()
                .into_iter()
                .for_each(|why| remark!("warning: {why}"))
        });
        Ok((remote, socket))
    }

    /// A sentence if the gateway at the socket of --config was started from another file.
    pub(super) fn other_configuration(&self) -> Option<String> {
        let named = self.config.as_deref()?;
        let note = daemon_api::client::running::GatewayNote::read(&self.socket().ok()?)?;
        (!note.is_of(named)).then(|| {
            format!(
                "{} is not the configuration that runs: {note} has its admin socket",
                named.display()
            )
        })
    }

    /// Whether it is a single gateway, whose user has no use for the words of a cluster.
    pub(super) fn is_alone(&self) -> bool {
        self.call(&GetStatus {})
            .is_ok_and(|status| status.node.is_alone)
    }

    /// For a table: on a single gateway, what commands have put is `stored` instead of `cluster`.
    pub(super) fn name_origins<'o>(&self, origins: impl Iterator<Item = &'o mut String>) {
        let mut stored = origins
            .filter(|origin| !self.json && *origin == "cluster")
            .peekable();
        if stored.peek().is_some() && self.is_alone() {
            stored.for_each(|origin| *origin = "stored".into());
        }
    }

    /// Sends a request, and prints the reply as JSON or as this text.
    pub(super) fn show<C: AdminCall>(
        &self,
        request: &C,
        text: impl FnOnce(&C::Reply) -> String,
    ) -> anyhow::Result<C::Reply> {
        let reply = self.call(request)?;
        self.print(&reply, text)?;
        Ok(reply)
    }

    /// Prints a reply as JSON or as this text.
    pub(super) fn print<R: Serialize>(
        &self,
        reply: &R,
        text: impl FnOnce(&R) -> String,
    ) -> anyhow::Result<()> {
        match self.json {
            true => print_json(reply),
            false => Ok(print(text(reply).as_bytes())?),
        }
    }

    /// The configuration file that was named.
    pub(super) fn config_path(&self) -> Option<&Path> {
        self.config.as_deref()
    }

    /// Whether a flag or the environment says which gateway is meant.
    pub(super) fn is_named(&self) -> bool {
        self.socket.is_some()
            || self.config.is_some()
            || !matches!(self.url.remote(false), Ok(None))
    }

    /// Whether there is no gateway to ask, so that a command reads the state of `protect`.
    pub(super) fn reads_protected(&self) -> bool {
        !self.is_named() && super::nearby::reads_protected(Purpose::Lookup)
    }

    /// The same for a command that must fail while a gateway is stopped.
    pub(super) fn monitors_protected(&self) -> bool {
        !self.is_named() && super::nearby::reads_protected(Purpose::Monitor)
    }

    pub(super) fn is_remote(&self) -> anyhow::Result<bool> {
        Ok(self.address()?.0.is_some())
    }

    /// Whether a gateway has made the socket at which it would be asked.
    pub(super) fn has_socket(&self) -> bool {
        daemon_base::sys::HAS_GATEWAY && self.socket().map_or(true, |socket| socket.exists())
    }

    /// Whether replies are printed as JSON.
    pub(super) fn json(&self) -> bool {
        self.json
    }

    /// As given, else as configured, else that of the gateway which the user runs.
    pub(super) fn socket(&self) -> anyhow::Result<PathBuf> {
        if let Some(socket) = &self.socket {
            return Ok(socket.clone());
        }
        let Some(path) = &self.config else {
            return super::nearby::socket();
        };
        super::local(path)?.admin_socket.with_context(|| {
            format!(
                "{}: `admin.socket` is none; --socket names one",
                path.display()
            )
        })
    }
}
