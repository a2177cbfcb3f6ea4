//! The node's place in its cluster.

use super::{Resolver, is_name};
use crate::{raw, units::SecretRef};
use cluster_platform::sys;
use daemon_base::settings::{BackupSchedule, ClusterSettings, Join, JoinToken};
use proto::doc::Spanned;
use proto_ledger::command::Role;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    path::PathBuf,
    time::Duration,
};

/// Most addresses to try when joining.
const PEERS_MAX: usize = 16;
/// Longest `host:port`, bytes.
const ADDRESS_BYTES_MAX: usize = 256;
const SILENCE_LEAST: Duration = Duration::from_secs(5);
const FRESHNESS_LEAST: Duration = Duration::from_secs(1);
const FRESHNESS_MOST: Duration = Duration::from_secs(3_600);
const FRESHNESS_DEFAULT: Duration = Duration::from_secs(5);

impl Resolver<'_> {
    pub(super) fn cluster(
        &mut self,
        raw: &raw::Cluster,
        own_dir: Option<&Spanned<String>>,
    ) -> ClusterSettings {
        let role = match raw.role.as_ref().map(|role| role.value) {
            Some(raw::Role::Client) => Role::Client,
            _ => Role::Voter,
        };
        if role == Role::Client
            && let Some(at) = [&raw.listen, &raw.advertise].into_iter().flatten().next()
        {
            self.warning(at.at, "nobody connects to a lease client: not used");
        }
        let listen = raw.listen.as_ref().and_then(|listen| self.address(listen));
        let listen = listen.filter(|_| role == Role::Voter);
        let join = raw.join.as_ref().map(|join| self.join(join));
        if role == Role::Client && join.is_none() {
            let at = raw.role.as_ref().map(|role| role.at).unwrap_or_default();
            self.note(
                at,
                "a lease client has no ledger of its own: it needs `join`, or a data directory of one that joined",
            );
        }
        let advertise = self.advertise(raw, listen);
        if let (Some(join), Some(raw)) = (&join, &raw.join)
            && join.bootstrap
        {
            self.bootstrap(join, advertise.as_ref(), raw);
        }
        ClusterSettings {
            data_dir: match raw.data_dir.as_ref().or(own_dir) {
                Some(dir) => {
                    if dir.is_empty() {
                        self.error(dir.at, "`data_dir` is the path of a directory");
                    }
                    self.path(dir)
                }
                None => data_dir(self.sources.env),
            },
            name: match &raw.name {
                Some(name) => {
                    let name = self.with_variables(name);
                    self.name(&name, "node");
                    name.value
                }
                None => machine_name(),
            },
            is_named: raw.name.is_some(),
            advertise,
            admit: self.admit(raw, listen.is_some()),
            remove_clients_after: self.duration(
                "remove_clients_after",
                &raw.remove_clients_after,
                SILENCE_LEAST,
            ),
            listen,
            join,
            role,
            freshness_max: self.freshness_max(raw),
            when_silent: raw.when_silent.map(|written| match written {
                raw::WhenSilent::Allow => daemon_base::freshness::WhenSilent::Allow,
                raw::WhenSilent::Deny => daemon_base::freshness::WhenSilent::Deny,
            }),
            commands_from_cluster: raw.commands_from_cluster == Some(true),
            backups: raw.backups.as_ref().map(|backups| self.backups(backups)),
        }
    }

    fn backups(&mut self, raw: &raw::Backups) -> BackupSchedule {
        if raw.dir.is_empty() {
            self.error(raw.dir.at, "`dir` is the path of a directory");
        }
        if let Some(keep) = raw
            .keep
            .as_ref()
            .filter(|keep| !(1..=10_000).contains(&keep.value))
        {
            self.error(keep.at, "`keep` goes from 1 to 10000");
        }
        let every = self.duration("every", &raw.every, Duration::from_mins(1));
        BackupSchedule {
            dir: self.path(&raw.dir),
            every: every.unwrap_or(Duration::from_hours(24)),
            keep: raw.keep.as_ref().map_or(7, |keep| keep.value as usize),
        }
    }

    pub(super) fn allows_stored_commands(&self, config: &raw::Config) -> bool {
        config.cluster.commands_from_cluster.unwrap_or_else(|| {
            let folder = self.base.join(".").metadata();
            let owner = folder.ok().as_ref().and_then(sys::user_of);
            sys::own_user().is_some_and(|user| is_personal(config, user, owner))
        })
    }

    fn advertise(&mut self, raw: &raw::Cluster, listen: Option<SocketAddr>) -> Option<String> {
        let advertise = raw.advertise.as_ref().map(|text| self.with_variables(text));
        if let Some(advertise) = &advertise {
            self.host_and_port(advertise);
            if raw.listen.is_none() {
                self.error(advertise.at, "`advertise` needs `listen`");
            }
        }
        let listen = listen?;
        match advertise {
            Some(advertise) => Some(advertise.value),
            None if listen.ip().is_unspecified() => {
                let at = raw.listen.as_ref().map(|l| l.at).unwrap_or_default();
                let message = format!("other nodes cannot reach {listen}: give `advertise` too");
                self.error(at, message);
                None
            }
            // A free port is known when it is bound.
            None if listen.port() == 0 => None,
            None => Some(listen.to_string()),
        }
    }

    fn join(&mut self, raw: &Spanned<raw::Join>) -> Join {
        let peers = &raw.peers;
        if !(1..=PEERS_MAX).contains(&peers.len()) && !self.lossy {
            self.error(peers.at, format!("`peers` has 1 to {PEERS_MAX} addresses"));
        }
        for peer in &peers.value {
            self.host_and_port(peer);
        }
        if let (Some(_), Some(secret)) = (&raw.token, &raw.secret) {
            self.error(secret.at, "give only one of `token` and `secret`");
        }
        Join {
            peers: peers.iter().map(|peer| peer.value.clone()).collect(),
            token: self.join_token(raw.token.as_ref()),
            secret: self.join_token(raw.secret.as_ref()),
            bootstrap: raw.bootstrap,
        }
    }

    fn join_token(&mut self, token: Option<&Spanned<SecretRef>>) -> Option<JoinToken> {
        let token = token?;
        match (&token.value.file, &token.value.env, &token.value.prefix) {
            (Some(file), None, None) => Some(JoinToken::File(self.path(file))),
            (None, Some(name), None) => Some(JoinToken::Env(name.clone())),
            _ => {
                self.error(token.at, "give exactly one of `file` and `env`");
                None
            }
        }
    }

    /// A voter that began a cluster without asking others could not tell a first start from a lost disk.
    fn bootstrap(&mut self, join: &Join, advertise: Option<&String>, raw: &Spanned<raw::Join>) {
        if raw.secret.is_none() {
            self.error(raw.at, "`bootstrap` needs `secret`");
        }
        let others = join.peers.iter().filter(|peer| Some(*peer) != advertise);
        let others: BTreeSet<_> = others.collect();
        if others.len() < 2 || !advertise.is_some_and(|own| join.peers.contains(own)) {
            let message = "with `bootstrap`, this node is a voter, and `peers` has its address as `advertise` spells it \
                           and those of all other voters, at least two";
            self.error(raw.peers.at, message);
        }
    }

    fn admit(&mut self, raw: &raw::Cluster, listens: bool) -> BTreeMap<Role, JoinToken> {
        let Some(admit) = &raw.admit else {
            return BTreeMap::new();
        };
        if !listens {
            self.error(admit.at, "`admit` is for voters, and needs `listen`");
        }
        [(Role::Voter, &admit.voters), (Role::Client, &admit.clients)]
            .into_iter()
            .filter_map(|(role, secret)| Some((role, self.join_token(secret.as_ref())?)))
            .collect()
    }

    /// A text with its `${NAME}` filled in, so that several nodes can share one file.
    pub(super) fn with_variables(&mut self, text: &Spanned<String>) -> Spanned<String> {
        let filled = self.filled(text, text.at, &[]);
        Spanned {
            value: filled.unwrap_or_else(|| text.value.clone()),
            at: text.at,
        }
    }

    fn host_and_port(&mut self, text: &Spanned<String>) {
        if !is_host_and_port(text) {
            self.error(
                text.at,
                "expected a host and a port, e.g. gate-1.internal:7421",
            );
        }
    }

    fn freshness_max(&mut self, raw: &raw::Cluster) -> Duration {
        if let Some(age) = &raw.freshness_max
            && age.value.0 > FRESHNESS_MOST
        {
            self.error(age.at, "`freshness_max` is at most 1h");
        }
        self.duration("freshness_max", &raw.freshness_max, FRESHNESS_LEAST)
            .unwrap_or(FRESHNESS_DEFAULT)
    }
}

/// `name:port`, `192.0.2.1:port` or `[2001:db8::1]:port`.
fn is_host_and_port(text: &str) -> bool {
    if text.len() > ADDRESS_BYTES_MAX {
        return false;
    }
    if let Ok(address) = text.parse::<SocketAddr>() {
        return address.port() != 0 && !address.ip().is_unspecified();
    }
    let Some((host, port)) = text.rsplit_once(':') else {
        return false;
    };
    let letters = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.' | b'_');
    !host.is_empty() && host.bytes().all(letters) && port.parse::<u16>().is_ok_and(|port| port != 0)
}

/// Whether nobody can change the gateway's resources but an ordinary user who could as well write a
/// command into its configuration. `user` runs the gateway, and `owner` has that file's folder.
fn is_personal(config: &raw::Config, user: u32, owner: Option<u32>) -> bool {
    let cluster = &config.cluster;
    let is_alone = cluster.listen.is_none() && cluster.join.is_none() && cluster.role.is_none();
    is_alone && config.admin.tcp.is_none() && user != 0 && owner == Some(user)
}

/// Where the data is unless the configuration says otherwise.
fn data_dir(env: &dyn Fn(&str) -> Option<String>) -> PathBuf {
    let absolute = |name: &str| {
        let value = env(name)?;
        // A service manager may name several directories.
        let first = PathBuf::from(value.split(':').next().unwrap_or_default());
        first.is_absolute().then_some(first)
    };
    let home = || {
        let state = absolute("XDG_STATE_HOME").map(|state| state.join("tollgate"));
        state.or_else(|| Some(absolute("HOME")?.join(".local/state/tollgate")))
    };
    let own = match sys::own_user() == Some(0) {
        true => None,
        false => home(),
    };
    absolute("STATE_DIRECTORY")
        .or(own)
        .unwrap_or_else(|| PathBuf::from("/var/lib/tollgate"))
}

fn machine_name() -> String {
    let name = sys::host_name();
    match is_name(&name) {
        true => name,
        false => "node".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_node_of_the_ordinary_user_who_owns_its_files_is_personal() {
        for (text, user, owner, expected) in [
            ("{}", 1000, 1000, true),
            ("{}", 0, 0, false),
            ("{}", 1000, 0, false),
            ("cluster: { listen: '127.0.0.1:1' }", 1000, 1000, false),
            ("cluster: { role: client }", 1000, 1000, false),
            (
                "admin: { tcp: { address: '127.0.0.1:1' } }",
                1000,
                1000,
                false,
            ),
        ] {
            let config = proto::doc::from_node(&proto::doc::parse(text).unwrap()).unwrap();
            assert_eq!(is_personal(&config, user, Some(owner)), expected, "{text}");
        }
    }
    use std::path::Path;

    #[test]
    fn hosts_and_ports_are_distinguished_from_other_texts() {
        for good in [
            "a:1",
            "gate-1.internal:7421",
            "192.0.2.1:7421",
            "[2001:db8::1]:7421",
        ] {
            assert!(is_host_and_port(good), "{good}");
        }
        let long = format!("{}:1", "a".repeat(256));
        for bad in [
            "",
            "a",
            "a:",
            ":1",
            "a:0",
            "a:70000",
            "0.0.0.0:1",
            "http://a:1",
            "a b:1",
            "2001:db8::1:7421",
            &long,
        ] {
            assert!(!is_host_and_port(bad), "{bad}");
        }
    }

    #[test]
    fn a_service_managers_directory_goes_before_the_users() {
        let env = |pairs: &'static [(&str, &str)]| {
            move |name: &str| {
                let found = pairs.iter().find(|(known, _)| *known == name);
                found.map(|(_, value)| (*value).to_owned())
            }
        };
        let both = env(&[("STATE_DIRECTORY", "/var/lib/tg:/x"), ("HOME", "/home/a")]);
        assert_eq!(data_dir(&both), PathBuf::from("/var/lib/tg"));
        if !rustix::process::geteuid().is_root() {
            let state = env(&[("XDG_STATE_HOME", "/s"), ("HOME", "/home/a")]);
            assert_eq!(data_dir(&state), PathBuf::from("/s/tollgate"));
            let home = env(&[("HOME", "/home/a")]);
            assert_eq!(
                data_dir(&home),
                PathBuf::from("/home/a/.local/state/tollgate")
            );
        }
        assert_eq!(data_dir(&env(&[])), PathBuf::from("/var/lib/tollgate"));
    }

    fn resolved(text: &str) -> Result<(ClusterSettings, Vec<String>), Vec<String>> {
        let errors = |problems: Vec<crate::FileProblem>| {
            let texts = problems.into_iter().map(|found| found.to_string());
            texts
                .filter(|text| !text.contains("identity_secret"))
                .collect()
        };
        match crate::load_text(text, Path::new("/etc/tg"), 1) {
            Ok(loaded) => Ok((loaded.settings.cluster, errors(loaded.remarks))),
            Err(problems) => Err(errors(problems)),
        }
    }

    #[test]
    fn a_node_without_the_section_is_a_cluster_of_its_own() {
        let (cluster, remarks) = resolved("cluster:\n").unwrap();
        assert_eq!(
            (cluster.role, cluster.listen, cluster.join),
            (Role::Voter, None, None)
        );
        assert!(cluster.data_dir.is_absolute() && is_name(&cluster.name));
        assert_eq!(
            (cluster.freshness_max, remarks),
            (FRESHNESS_DEFAULT, Vec::new())
        );
    }

    #[test]
    fn a_joining_node_names_peers_and_where_its_token_is_and_neither_need_exist_yet() {
        let text = "cluster:\n  data_dir: b\n  name: b\n  listen: 127.0.0.1:7432\n  freshness_max: 1h\n  join:\n    \
                    peers: ['127.0.0.1:7431']\n    token: {file: b.token}\n";
        let (cluster, remarks) = resolved(text).unwrap();
        let join = Join {
            peers: vec!["127.0.0.1:7431".into()],
            token: Some(JoinToken::File("/etc/tg/b.token".into())),
            secret: None,
            bootstrap: false,
        };
        assert_eq!((cluster.join, remarks), (Some(join), Vec::new()));
        assert_eq!(cluster.advertise.as_deref(), Some("127.0.0.1:7432"));
        assert_eq!(cluster.data_dir, Path::new("/etc/tg/b"));
        let (free, _) = resolved("cluster: {listen: '127.0.0.1:0'}\n").unwrap();
        assert_eq!(free.advertise, None);
        let (moved, _) = resolved("cluster: {listen: '0.0.0.0:1', advertise: 'h:2'}\n").unwrap();
        assert_eq!(moved.advertise.as_deref(), Some("h:2"));
    }

    #[test]
    fn what_cannot_work_is_reported_with_its_place() {
        for (text, expected) in [
            (
                "{listen: '0.0.0.0:7'}",
                ": error: other nodes cannot reach 0.0.0.0:7",
            ),
            (
                "{listen: 'h:7'}",
                ": error: expected an IP address and a port",
            ),
            ("{advertise: 'h:7'}", ": error: `advertise` needs `listen`"),
            ("{name: 'a b'}", ": error: the name of a node is"),
            ("{freshness_max: 999ms}", ": error: "),
            (
                "{freshness_max: 2h}",
                ": error: `freshness_max` is at most 1h",
            ),
            ("{join: {peers: []}}", ": error: `peers` has 1 to 16"),
            (
                "{join: {peers: [h]}}",
                ": error: expected a host and a port",
            ),
            (
                "{join: {peers: ['h:1'], token: {}}}",
                ": error: give exactly one",
            ),
            ("{join: {}}", ": error: "),
            ("{role: learner}", ": error: "),
            ("{data_dir: ''}", ": error: `data_dir` is the path"),
        ] {
            let problems = resolved(&format!("cluster: {text}\n")).unwrap_err();
            assert!(
                problems.iter().any(|found| found.contains(expected)),
                "{text}: {problems:?}"
            );
        }
        let (client, remarks) = resolved("cluster: {role: client, listen: '0.0.0.0:7'}\n").unwrap();
        assert_eq!((client.listen, remarks.len()), (None, 2), "{remarks:?}");
    }
}
