//! Commands that work on a data directory while no gateway has it.

mod bootstrap;
mod lost_keys;

use super::undone;
use crate::server::{node::join_secret, withdrawals};
use ::cluster::{
    handle::{Failure, Stop},
    identity::{DataDir, Identity, peek},
    join::{JoinError, JoinRefusal, JoinRequest, Token},
    setup::{self, SetupError},
};
use anyhow::{Context as _, bail, ensure};
use daemon_admin::control::stops;
use daemon_base::{
    audit::totals,
    clock, logs,
    settings::{ClusterSettings, JoinToken, LogSettings},
};
use proto_ledger::{
    command::{MemberRefusal, Role},
    limit::ledger::Bounds,
};
use std::{
    fs, io,
    path::{Path, PathBuf},
    process::ExitCode,
};

/// Longest file or input with a token, bytes.
const TOKEN_BYTES_MAX: u64 = 4 << 10;

pub(super) fn init(cluster: &ClusterSettings) -> anyhow::Result<()> {
    ensure!(
        cluster.role == Role::Voter,
        "a lease client cannot begin a cluster: `cluster.role` is client"
    );
    let address = address(cluster)?;
    if let Some(identity) = identity(&cluster.data_dir)?
        && identity.tls.is_some()
    {
        ensure!(
            setup::is_authority(&identity),
            "{} has a node that joined a cluster: {}",
            cluster.data_dir.display(),
            identity.name
        );
        println!("nothing to do: {}", described(&identity));
        return Ok(());
    }
    let identity = setup::init(&cluster.data_dir, &cluster.name, address, clock::now())?;
    println!("{}", described(&identity));
    if let Some(warning) = cluster.ignored_name(&identity.name) {
        eprintln!("warning: {warning}");
    }
    eprintln!(
        "# Start it with `tollgate serve`, then make a token for each further node with `tollgate cluster token`.\n\
         # Keep a copy of {} in a safe place: without it nobody can join.",
        cluster.data_dir.join("ca.key").display()
    );
    Ok(())
}

pub(super) fn join(
    cluster: &ClusterSettings,
    peers: Vec<String>,
    token: Option<PathBuf>,
) -> anyhow::Result<()> {
    let configured = cluster.join.as_ref();
    let peers = match peers.is_empty() {
        true => configured
            .map(|join| join.peers.clone())
            .unwrap_or_default(),
        false => peers,
    };
    ensure!(
        !peers.is_empty(),
        "name a node of the cluster with --peer or `cluster.join.peers`"
    );
    if token.is_none()
        && let Some(secret) = configured.and_then(|join| join.secret.as_ref())
    {
        println!("{}", described(&enter(cluster, &peers, secret, false)?));
        return Ok(());
    }
    let text = match (token, configured.and_then(|join| join.token.as_ref())) {
        (Some(path), _) if path == Path::new("-") => bounded(io::stdin().lock())?,
        (Some(path), _) => read(&path)?,
        (None, Some(token)) => configured_token(token)?,
        (None, None) => bail!(
            "a token is needed: make one with `tollgate cluster token` on a node of the cluster, and name its file with --token"
        ),
    };
    let identity = join_through(cluster, &peers, &text)?;
    println!("{}", described(&identity));
    Ok(())
}

/// What `tollgate serve` does at its first start: a node that is configured to belong to a cluster joins it.
pub(in crate::cli) fn join_first(cluster: &ClusterSettings) -> anyhow::Result<()> {
    let Some(join) = &cluster.join else {
        return Ok(());
    };
    // Without the directory's lock: if another process has it, the node's start reports that.
    if peek(&cluster.data_dir)?.is_some() {
        return Ok(());
    }
    if let Some(secret) = &join.secret {
        let may_begin = join.bootstrap && bootstrap::is_in_time();
        let identity = enter(cluster, &join.peers, secret, may_begin)?;
        match setup::is_authority(&identity) {
            true => tracing::warn!(
                "all voters are empty, so a new cluster begins: {}",
                described(&identity)
            ),
            false => tracing::info!("joined: {}", described(&identity)),
        }
        return Ok(());
    }
    let token = join.token.as_ref().with_context(|| {
        format!(
            "{} is empty and `cluster.join` has no token: make one with `tollgate cluster token` on a node of the cluster",
            cluster.data_dir.display()
        )
    })?;
    let text = configured_token(token).map_err(|why| {
 anyhow::anyhow!("this node has no identity yet, and no token\n{why:#}\nIf this is the first node, run `tollgate cluster init` instead.")
})?;
    let identity = join_through(cluster, &join.peers, &text)?;
    tracing::info!("joined: {}", described(&identity));
    Ok(())
}

/// What `tollgate serve` does at its end: a removed node with a join secret prepares to join as a new one.
pub(in crate::cli) fn forget_if_removed(cluster: &ClusterSettings, exit: ExitCode) {
    let has_secret = cluster.join.iter().any(|join| join.secret.is_some());
    if has_secret && exit == ExitCode::from(Failure::Stopped(Stop::Removed).exit_code()) {
        match setup::forget(&cluster.data_dir) {
            Ok(()) => tracing::info!("this node joins as a new one at its next start"),
            Err(error) => tracing::error!(%error, "the removed node's data cannot be set aside"),
        }
    }
}

/// Joins with a join secret, or begins the cluster.
fn enter(
    cluster: &ClusterSettings,
    peers: &[String],
    secret: &JoinToken,
    bootstrap: bool,
) -> anyhow::Result<Identity> {
    let (secret, request) = (join_secret(secret)?, request(cluster)?);
    let (dir, listen) = (&cluster.data_dir, cluster.listen.filter(|_| bootstrap));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let entered = runtime.block_on(async {
        tokio::select! {
            entered = setup::enter(dir, peers, &secret, &request, listen, clock::now) => Some(entered),
            () = terminated_as_init() => None,
        }
    });
    match entered.context("stopped before it had joined")? {
        Err(SetupError::Join(JoinError::Refused(JoinRefusal::Member(MemberRefusal::Token)))) => {
            bail!(
                "the voters do not accept this join secret in this role: compare `cluster.join.secret` with their \
                 `cluster.admit`"
            )
        }
        entered => Ok(entered?),
    }
}

/// Waits for SIGTERM in the first process of a container, which the signal does not end by itself.
async fn terminated_as_init() {
    if std::process::id() == 1 && daemon_base::sys::guarded_child::terminated().await.is_ok() {
        return;
    }
    std::future::pending().await
}

fn request(cluster: &ClusterSettings) -> anyhow::Result<JoinRequest> {
    Ok(JoinRequest {
        name: cluster.name.clone(),
        address: match cluster.role {
            Role::Voter => address(cluster)?.to_owned(),
            Role::Client => String::new(),
        },
        role: cluster.role,
    })
}

fn join_through(
    cluster: &ClusterSettings,
    peers: &[String],
    token: &str,
) -> anyhow::Result<Identity> {
    let token = Token::parse(token.trim()).context("the join token")?;
    let request = request(cluster)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let joined = runtime.block_on(setup::join(&cluster.data_dir, peers, &token, &request));
    if let Err(SetupError::Join(JoinError::Refused(JoinRefusal::Member(MemberRefusal::Token)))) =
        joined
    {
        let role = match cluster.role {
            Role::Voter => "voter",
            Role::Client => "client",
        };
        bail!(
            "{}: make another one with `tollgate cluster token --role {role}`",
            MemberRefusal::Token
        );
    }
    Ok(joined?)
}

pub(super) fn restore(cluster: &ClusterSettings, config: &Path, file: &Path) -> anyhow::Result<()> {
    // A node without an address becomes a cluster of its own.
    let address = cluster.advertise.as_deref();
    let backup = if file == Path::new("-") {
        ensure!(
            !io::IsTerminal::is_terminal(&io::stdin()),
            "a backup is binary: redirect it from a file, and give `kubectl exec` -i without -t"
        );
        setup::Backup::read(Path::new("standard input"), io::stdin().lock())?
    } else {
        setup::Backup::open(file)?
    };
    let (identity, parts) = setup::restore_from(
        &cluster.data_dir,
        &backup,
        &cluster.name,
        address,
        Bounds::default(),
        Some(&stops::of_earlier_state("restore")),
        clock::now(),
    )?;
    let state = setup::first_state(&cluster.data_dir, Bounds::default())?;
    withdrawals::write_for_restore(&cluster.data_dir, state.control(), clock::now().unix_ms)?;
    began_anew(&identity, &cluster.data_dir, &parts)?;
    if let Some(warning) = lost_keys::warning(state.control(), config, &cluster.data_dir) {
        eprintln!("warning: {warning}");
    }
    Ok(())
}

pub(super) fn recover(cluster: &ClusterSettings, force: bool) -> anyhow::Result<()> {
    let dir = &cluster.data_dir;
    if !force {
        bail!(
            "this begins a new cluster with what {} holds, and gives up what only the other voters know: if they will not \
             come back, add --force. If one of them can still be started, start it instead",
            dir.display()
        );
    }
    // What is left out of a damaged log is a warning.
    logs::init(&LogSettings {
        json: false,
        level: "warn".into(),
    })?;
    let stop = stops::of_earlier_state("recover");
    let identity = setup::recover(dir, Bounds::default(), Some(&stop), clock::now())?;
    began_anew(&identity, &cluster.data_dir, &[])
}

/// Stores the stops and totals of a new cluster that begins with an earlier state, and reports it.
fn began_anew(identity: &Identity, dir: &Path, parts: &[Vec<u8>]) -> anyhow::Result<()> {
    let state = setup::first_state(dir, Bounds::default())?;
    stops::write_before_start(dir, state.control())?;
    let [made, today] = [state.now_ms(), clock::now().unix_ms].map(totals::Day::of);
    totals::restore(dir, parts, made, today).context("the totals of usage cannot be stored")?;
    println!("{}", described(identity));
    eprint!(
        "{}",
        undone::text(state.control(), state.now_ms(), clock::now().unix_ms)
    );
    eprintln!(
        "# Start it with `tollgate serve`. Other nodes join this cluster anew, and people sign in again.\n\
         # Running windows count as used up, until `tollgate limits reset --all` opens them at their known counts.\n\
         # No call runs until you have repeated the later changes and run `tollgate resume all`."
    );
    Ok(())
}

fn identity(dir: &Path) -> anyhow::Result<Option<Identity>> {
    if !dir.exists() {
        return Ok(None);
    }
    Ok(DataDir::open(dir)?.identity()?)
}

fn address(cluster: &ClusterSettings) -> anyhow::Result<&str> {
    let Some(listen) = cluster.listen else {
        bail!(
            "other nodes must be able to connect: give `cluster.listen` (and `cluster.advertise`) in the configuration"
        );
    };
    cluster.advertise.as_deref().with_context(|| {
        format!(
            "`cluster.listen` is {listen}: a voter needs a port that stays, or `cluster.advertise`"
        )
    })
}

fn described(identity: &Identity) -> String {
    let role = match identity.role {
        Role::Voter => "voter",
        Role::Client => "lease client",
    };
    format!(
        "{} is a {role} of cluster {:032x} (node {:016x})",
        identity.name, identity.cluster, identity.node.0
    )
}

fn configured_token(token: &JoinToken) -> anyhow::Result<String> {
    match token {
        JoinToken::File(path) => read(path),
        JoinToken::Env(name) => std::env::var(name).with_context(|| {
            format!(
                "the environment variable `{name}` should hold a token of `tollgate cluster token`"
            )
        }),
    }
}

fn read(path: &Path) -> anyhow::Result<String> {
    let opened = fs::File::open(path).map_err(|why| {
 anyhow::anyhow!("{}: {why}\nMake a token with `tollgate cluster token --out FILE` on a node of the cluster.", path.display())
})?;
    bounded(opened).with_context(|| path.display().to_string())
}

fn bounded(from: impl io::Read) -> anyhow::Result<String> {
    Ok(daemon_base::file::text(from, TOKEN_BYTES_MAX)?)
}
