//! `tollgate cluster`

mod offline;
mod show;
mod undone;

pub(super) use offline::{forget_if_removed, join_first};

use super::status::Gateway;
use anyhow::{Context as _, bail, ensure};
use clap::ValueEnum;
use daemon_base::{file::new_file, remark, settings::ClusterSettings};
use proto::admin::{
    members::{
        AcceptClock, CancelRemoval, Forget, GetCluster, NewToken, Remove, Snapped, Snapshot, Token,
    },
    troubles::Trouble,
};
use proto_ledger::command::Role;
use std::{
    fs,
    io::{self, IsTerminal as _, Write as _},
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

const OVERVIEW: &str = "\
Forming a cluster. Each node has a configuration of its own, whose `cluster` section says where it
listens for the others and, except on the first node, which cluster to join and with which token:

  first node   tollgate cluster init -c a.yaml && tollgate serve -c a.yaml
  the others   tollgate cluster token -c a.yaml -o b.token     on the first; hand the file over
               tollgate serve -c b.yaml                        on the new one: it joins by itself
  gateways     the same with --role client, and `role: client` in their configuration

With join secrets (`cluster.join.secret`, `cluster.admit`) nodes need neither `init` nor tokens.

Voters hold the ledger: of 3 one may fail, of 5 two. A second voter waits as a learner for a third.

Repairing one:

  a node is lost for good      tollgate cluster remove NODE, then join a new one, its directory empty
  more than half are lost      tollgate cluster recover --force, on one that is left
  all of them are lost         tollgate cluster restore FILE, made by tollgate cluster snapshot";

/// Arguments of `tollgate cluster`.
#[derive(Debug, clap::Args)]
#[command(after_long_help = OVERVIEW)]
pub struct ClusterArgs {
    #[command(flatten)]
    gateway: Gateway,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Make this node the first of a cluster that others can join
    ///
    /// Makes the cluster's private certificate authority, whose key stays in this node's data directory: keep a copy of
    /// `ca.key` in a safe place, because no node can join without it. A node that served alone until now keeps its counters.
    /// The gateway must not be running.
    Init,
    /// Make a token that lets one node join, and print it
    ///
    /// It is valid once, and for ten minutes. Whoever has it can join: treat it like a password.
    Token {
        /// What the node will be
        #[arg(long, value_enum, default_value_t = As::Voter)]
        role: As,
        /// How long it is valid, e.g. 10m; at most 24h
        #[arg(long, value_name = "TIME", default_value = "10m")]
        ttl: daemon_config::units::HumanDuration,
        /// Write it into this file (mode 0600) instead of printing it
        #[arg(short, long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// Join a cluster; `tollgate serve` does the same at its first start
    Join {
        /// A node of the cluster [default: `cluster.join.peers` of the configuration]; may be repeated
        #[arg(long = "peer", value_name = "HOST:PORT")]
        peers: Vec<String>,
        /// A file with the token, or `-` for standard input [default: `cluster.join.token` of the configuration]
        #[arg(long, value_name = "FILE")]
        token: Option<PathBuf>,
    },
    /// Show the nodes, who leads, and what is wrong; ends with code 1 if no quota can be leased
    #[command(visible_alias = "list", alias = "show")]
    Status {
        /// Also end with code 1 if a node is in trouble, cannot be asked, or has other rules than the rest
        #[arg(long)]
        strict: bool,
    },
    /// Remove nodes from the cluster; their ids are never used again
    ///
    /// It is refused if the voters that can be reached would be no majority of those that remain.
    Remove {
        /// Keep the nodes instead, if their removal is still pending
        #[arg(long)]
        cancel: bool,
        /// Names or ids, as `tollgate cluster status` shows them
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Confirm that nodes which were removed while they could not be heard no longer run
    ///
    /// Until then `stop` names them as not confirmed, because they may still serve the grants in their files.
    Forget {
        /// Names or ids, as `tollgate cluster status` shows them
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Copy counters, control plane and members into a file, while the gateway runs
    ///
    /// The file also has the gateway's `secrets.key`, and so opens what that key has sealed:
    /// protect it like the data directory. It never has `ca.key` or `auth.vault_key`.
    #[command(
        after_help = "Example:\n  kubectl exec tollgate-0 -- tollgate cluster snapshot - > backup.snapshot"
    )]
    Snapshot {
        /// A new file on the gateway's machine, or `-` for standard output [default: one under `backups` in the data directory]
        file: Option<PathBuf>,
    },
    /// Begin a new cluster from a file of `tollgate cluster snapshot`, in an empty data directory
    ///
    /// The cluster begins with all calls stopped, because the file lacks later revocations. Repeat
    /// those, and run `tollgate resume all`.
    ///
    /// Grants, policies and servers of the control plane are kept. Every window that was running counts as used up,
    /// because what was admitted after the copy is not known. The cluster has a new id: all other nodes join again.
    Restore {
        /// The file, or `-` for standard input
        file: PathBuf,
        /// Begin with all calls stopped, as a restore always does
        #[arg(long)]
        stopped: bool,
    },
    /// Begin a new cluster from what a voter's data directory holds, when more than half of the voters are lost
    ///
    /// What the lost voters had acknowledged and this one had not received is lost, revocations of grants among it:
    /// choose the voter whose `applied` is highest. The cluster therefore begins with all calls
    /// stopped. Repeat the later revocations, and run `tollgate resume all`.
    ///
    /// Every window that was running counts as used up. The cluster has a new id, so that a voter
    /// that comes back is rejected; all other nodes join again. The gateway must not be running.
    Recover {
        /// Confirm that the other voters will not come back
        #[arg(long)]
        force: bool,
    },
    /// Accept the present time and continue, when the cluster waits because clocks jumped
    ///
    /// Check the clocks of all voters first. If the cluster's time moves back, every window that was running counts as
    /// used up.
    AcceptClock,
}

/// What a node can be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum As {
    /// Holds the ledger and votes
    Voter,
    /// Leases quota; neither votes nor stores
    Client,
}

/// Runs `tollgate cluster`.
pub fn run(args: ClusterArgs) -> anyhow::Result<ExitCode> {
    let gateway = &args.gateway;
    match args.command {
        Command::Init => offline::init(&configured(gateway)?)?,
        Command::Join { peers, token } => offline::join(&configured(gateway)?, peers, token)?,
        Command::Restore { file, .. } => {
            offline::restore(&configured(gateway)?, config_path(gateway), &file)?
        }
        Command::Recover { force } => offline::recover(&configured(gateway)?, force)?,
        Command::Token { role, ttl, out } => token(gateway, role, ttl.0, out.as_deref())?,
        Command::Status { strict } => {
            let cluster = gateway.show(&GetCluster {}, show::text)?;
            let nodes = cluster.fleet.as_ref();
            let is_troubled = strict
                && (nodes.is_none_or(|fleet| !fleet.problems().is_empty())
                    || cluster.troubles.iter().any(Trouble::fails_strict));
            return Ok(ExitCode::from(u8::from(
                cluster.problem.is_some() || !cluster.starting.is_empty() || is_troubled,
            )));
        }
        Command::Remove {
            nodes,
            cancel: true,
        } => {
            let named = nodes.join(", ");
            gateway.show(&CancelRemoval { nodes }, |_| {
                format!(
                    "{named}: kept in the cluster, unless a `cluster remove` is still running\n"
                )
            })?;
        }
        Command::Remove {
            nodes,
            cancel: false,
        } => {
            let named = nodes.join(", ");
            gateway.show(&Remove { nodes }, |_| {
                format!(
                    "{named}: removed; a gateway that still runs finishes its calls and exits\n"
                )
            })?;
        }
        Command::Forget { nodes } => {
            let named = nodes.join(", ");
            gateway.show(&Forget { nodes }, |_| {
                format!("{named}: noted as no longer running\n")
            })?;
        }
        Command::Snapshot { file: Some(file) } if file == Path::new("-") => {
            return Ok(warn_if_unconfirmed(&stream_snapshot(gateway)?));
        }
        Command::Snapshot { file } => {
            let path = file.as_deref().map(std::path::absolute).transpose()?;
            let path = path.map(|path| path.display().to_string());
            let made = gateway.show(&Snapshot { path }, |made| {
                let Snapped {
                    path, index, bytes, ..
                } = made;
                format!("{path}: everything up to index {index}, {bytes} bytes\n")
            })?;
            return Ok(warn_if_unconfirmed(&made));
        }
        Command::AcceptClock => {
            gateway.show(&AcceptClock {}, |_| {
                "the present time is accepted\n".to_owned()
            })?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The gateway writes the file into its data directory, from where it is passed on and deleted.
fn stream_snapshot(gateway: &Gateway) -> anyhow::Result<Snapped> {
    let mut out = io::stdout().lock();
    ensure!(
        !out.is_terminal(),
        "a backup is binary: redirect it into a file, and give `kubectl exec` no -t"
    );
    ensure!(
        !gateway.is_remote()?,
        "a backup is streamed only on the gateway's machine: run this there, with `kubectl exec` or `ssh`"
    );
    let made = gateway.call(&Snapshot::default())?;
    let Snapped {
        path, index, bytes, ..
    } = &made;
    let mut file = fs::File::open(path).with_context(|| {
        format!("the backup is in {path}, which only the gateway's user can read")
    })?;
    fs::remove_file(path).with_context(|| path.clone())?;
    (io::copy(&mut file, &mut out).and_then(|_| out.flush()))
        .context("the backup is incomplete")?;
    remark!("The backup has everything up to index {index}, in {bytes} bytes.");
    Ok(made)
}

/// Such a backup is kept, since it may be the last one to be had. But a nightly job must notice.
fn warn_if_unconfirmed(made: &Snapped) -> ExitCode {
    let Some(time) = &made.unconfirmed_since else {
        return ExitCode::SUCCESS;
    };
    eprintln!(
        "warning: this node is out of touch with its cluster. The backup has its state of {}, and \
         lacks later changes, revocations too. Make another one on a voter that reaches the leader",
        proto::printable::line(time)
    );
    ExitCode::FAILURE
}

fn config_path(gateway: &Gateway) -> &Path {
    gateway.config_path().unwrap_or(Path::new("tollgate.yaml"))
}

/// The section `cluster` of the configuration, for commands that work without a gateway.
fn configured(gateway: &Gateway) -> anyhow::Result<ClusterSettings> {
    let path = config_path(gateway);
    if !path.exists() {
        bail!(
            "{}: there is no such file; --config names the node's configuration",
            path.display()
        );
    }
    Ok(super::local(path)?.cluster)
}

fn token(gateway: &Gateway, role: As, ttl: Duration, out: Option<&Path>) -> anyhow::Result<()> {
    let request = NewToken {
        role: match role {
            As::Voter => Role::Voter,
            As::Client => Role::Client,
        },
        ttl_s: ttl.as_secs().max(1),
    };
    let warn = |made: &Token| {
        if let Some(obstacle) = &made.obstacle {
            eprintln!("warning: {obstacle}");
        }
    };
    let Some(path) = out else {
        let made = gateway.show(&request, |made| format!("{}\n", made.token))?;
        eprintln!(
            "# Valid once, for {} s. A node joins with it through {}.",
            request.ttl_s,
            made.peers.join(" or ")
        );
        warn(&made);
        return Ok(());
    };
    // The file first: a token that cannot be written would be lost.
    let mut file = new_file(path, 0o600).with_context(|| path.display().to_string())?;
    let made = gateway.call(&request)?;
    file.write_all(format!("{}\n", made.token).as_bytes())
        .and_then(|()| file.sync_all())
        .with_context(|| path.display().to_string())?;
    warn(&made);
    Ok(())
}
