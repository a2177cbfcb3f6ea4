//! Values that come from files and environment variables.

use super::{
    Resolver, SECRET_BYTES,
    declared::{Referenced, is_scheme},
};
use crate::{
    given_secrets, raw,
    units::{SecretRef, Text},
};
use daemon_base::{clock, hash, settings::Secret};
use proto::doc::{self, Pos, ProblemKind, Spanned};
use proto_ledger::limit::HashKey;
use std::{path::Path, sync::OnceLock};

/// Fewest bytes of the identity secret.
const IDENTITY_SECRET_BYTES: usize = 16;

/// The name of an environment variable, and its value.
pub(super) type Variable = (String, String);

enum Placeholder {
    Filled(String),
    /// It stays as it is written.
    Kept,
}

impl Resolver<'_> {
    /// The text of a value; no problem contains it. See [`Resolver::filled`] for `own`.
    pub(super) fn value(&mut self, text: &Spanned<Text>, own: &[Variable]) -> Option<String> {
        match &text.value {
            Text::Literal(literal) => self.filled(literal, text.at, own),
            Text::From(reference) => {
                let value = self.reference(reference, text.at)?;
                Some(value.replacen('\u{feff}', "", 1))
            }
        }
    }

    /// A text whose placeholders are filled in from the environment: `${NAME}`, or
    /// `${NAME:-default}` for a variable that may be unset or empty. `${file:PATH}` and
    /// `${sealed:…}` stand for a secret, and `$${` for `${`. `own` are variables that the server's
    /// `env` sets.
    pub(super) fn filled(&mut self, text: &str, at: Pos, own: &[Variable]) -> Option<String> {
        let (mut out, mut rest) = (String::new(), text);
        while let Some((before, after)) = rest.split_once("${") {
            if let Some(before) = before.strip_suffix('$') {
                out.extend([before, "${"]);
                rest = after;
                continue;
            }
            let (inside, behind) = after.split_once('}').unwrap_or((after, ""));
            out.push_str(before);
            rest = match self.placeholder(inside, at, own)? {
                Placeholder::Filled(value) => {
                    out.push_str(&value);
                    behind
                }
                Placeholder::Kept => {
                    out.push_str("${");
                    after
                }
            };
        }
        Some(out + rest)
    }

    /// What becomes of `${inside}`.
    fn placeholder(&mut self, inside: &str, at: Pos, own: &[Variable]) -> Option<Placeholder> {
        if let Some(reference) = secret_reference(inside).filter(|_| !self.first_release) {
            let secret = self.reference(&reference, at)?.replacen('\u{feff}', "", 1);
            return Some(Placeholder::Filled(secret));
        }
        let (name, default) = match inside.split_once(":-") {
            Some((name, default)) => (name, Some(default)),
            None => (inside, None),
        };
        // `${env:NAME}`, which clients write, always means the gateway's variable.
        let (name, own, may_keep) = match name.strip_prefix("env:") {
            Some(name) => (name, &[][..], false),
            None => (name, own, self.first_release),
        };
        let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let is_name = !name.is_empty() && name.chars().all(|c| is_word(c) || ".-".contains(c));
        let known = || (self.sources.env)(name).filter(|value| !value.is_empty());
        let value = is_name.then(|| known().or(default.map(str::to_owned)));
        let value = value.flatten();

        // A shell has more forms than the gateway, such as `${NAME%.txt}` and `${#NAME}`.
        let bare = name.trim_start_matches(['#', '!']);
        let shell_name = bare.split(|c| !is_word(c)).next();
        let is_meant = |own: &str| own == name || value.is_none() && Some(own) == shell_name;
        // Where both have the same value it is filled in, which also serves a command that is no shell.
        if let Some((name, own_value)) = own.iter().find(|(own, _)| is_meant(own))
            && value.as_ref() != Some(own_value)
        {
            let message = format!(
                "`${{{name}}}` is left to the server, whose `env` sets `{name}`; only a shell or the server itself fills \
                 it in. Write `$${{{name}}}` if that is meant, or `${{env:{name}}}` for the gateway's variable"
            );
            self.warning(at, message);
            return Some(Placeholder::Kept);
        }
        match (value, is_name, may_keep) {
            (Some(value), ..) => Some(Placeholder::Filled(value)),
            (None, true, false) if self.is_for_review => {
                self.incomplete.insert((self.file.clone(), at));
                Some(Placeholder::Filled(stand_in(name)))
            }
            (None, true, false) => self.variable(name, at).map(Placeholder::Filled),
            (None, false, false) => {
                let message = "`${` begins the name of an environment variable, as in `${NAME}`: write `$${` if it is meant";
                self.error(at, message);
                None
            }
            (None, _, true) => {
                let shown = if is_name { name } else { "…" };
                let message = format!(
                    "`${{{shown}}}` is passed on as text, because this node has no such environment variable: set it, \
                     or put the server again with `$${{{shown}}}` if the text is meant"
                );
                self.warning(at, message);
                Some(Placeholder::Kept)
            }
        }
    }

    pub(super) fn reference(&mut self, reference: &SecretRef, at: Pos) -> Option<String> {
        let value = match (&reference.file, &reference.env, &reference.sealed) {
            (Some(file), None, None) if self.is_for_review => {
                self.is_absolute(&Spanned {
                    value: file.clone(),
                    at,
                });
                stand_in(file)
            }
            (None, Some(source), None) | (None, None, Some(source)) if self.is_for_review => {
                stand_in(source)
            }
            (None, None, Some(sealed)) => self.unsealed(sealed, at)?,
            (Some(file), None, None) => {
                self.with_kind(ProblemKind::SecretSource, |this| this.secret_file(file, at))?
            }
            (None, Some(name), None) => {
                self.with_kind(ProblemKind::SecretSource, |this| this.variable(name, at))?
            }
            _ => {
                self.error(at, "give exactly one of `file` and `env`");
                return None;
            }
        };
        self.referenced.push(Referenced {
            value: value.replacen('\u{feff}', "", 1),
            file: reference.file.clone(),
            setting: None,
        });
        let prefix = reference.prefix.as_deref().unwrap_or_default();
        self.check_value_prefix(prefix, at);
        Some(format!("{prefix}{value}"))
    }

    fn unsealed(&mut self, sealed: &str, at: Pos) -> Option<String> {
        let why = match self.secret_keys.as_ref().map(|keys| keys.open(sealed)) {
            Some(Some((secret, _))) => return Some(secret),
            Some(None) => {
                "this node lacks the key with which the secret was sealed: add that key to `auth.vault_key`, or enter the secret again"
            }
            None => "`sealed` is only for stored servers: in a file, use `{file: …}` or `{env: …}`",
        };
        self.error(at, why);
        None
    }

    pub(super) fn check_value_prefix(&mut self, prefix: &str, at: Pos) {
        if is_scheme(prefix) {
            self.warning(
                at,
                format!("no space follows this prefix: write `prefix: \"{prefix} \"`"),
            );
        }
    }

    fn secret_file(&mut self, file: &str, at: Pos) -> Option<String> {
        let is_built_in = self.sources.builtin.iter().any(|(name, _)| *name == file);
        if !file.contains('/')
            && given_secrets::is_random(file)
            && !is_built_in
            && !self.path(file).exists()
            && self.earlier_content(&self.path(file)).is_none()
        {
            self.error(at, "there is no such file: `file` takes the path of a secret, and not the secret itself");
            return None;
        }
        let path = Spanned {
            value: file.to_owned(),
            at,
        };
        let bytes = self.file(&path, SECRET_BYTES)?;
        let full = self.path(file);
        self.warn_if_public(&path);
        // A byte order mark of UTF-8 stays here: it is a part of an identity secret that counters are named with.
        let text = String::from_utf8(bytes).or_else(|error| doc::decode(error.as_bytes()));
        let Ok(mut text) = text else {
            self.error(at, format!("{}: neither UTF-8 nor UTF-16", full.display()));
            return None;
        };
        if text.ends_with('\n') {
            text.pop();
            if text.ends_with('\r') {
                text.pop();
            }
        }
        if text.is_empty() {
            self.error(at, format!("{}: the file is empty", full.display()));
            return None;
        }
        Some(text)
    }

    pub(super) fn warn_if_public(&mut self, file: &Spanned<String>) {
        let full = self.path(file);
        if std::fs::metadata(&full)
            .is_ok_and(|meta| cluster_platform::sys::mode_of(&meta) & 0o004 != 0)
        {
            let message = format!("{}: everybody on this machine can read it", full.display());
            self.machine_warning(file.at, message);
        }
    }

    fn variable(&mut self, name: &str, at: Pos) -> Option<String> {
        let problem = match (self.sources.env)(name) {
            Some(value) if !value.is_empty() => return Some(value),
            Some(_) => "empty",
            None => "not set",
        };
        let message = format!(
            "the environment variable `{}` is {problem}",
            given_secrets::quotable_name(name)
        );
        self.error(at, message);
        None
    }

    /// The secret that names of limits are hashed with: configured, or the one that the process started with, or the
    /// node's in its data directory. A directory without one gets the one made here when the node starts.
    pub(super) fn secret(
        &mut self,
        config: &raw::Config,
        data_dir: &Path,
        running: Option<&Secret>,
    ) -> Secret {
        let configured = config.identity_secret.as_ref().and_then(|reference| {
            let text = self.reference(&reference.value, reference.at)?;
            if text.len() < IDENTITY_SECRET_BYTES {
                let message =
                    format!("the identity secret is shorter than {IDENTITY_SECRET_BYTES} bytes");
                self.error(reference.at, message);
            }
            let mut key = [0; 16];
            let hash = hash::sha256(text.as_bytes());
            key.iter_mut().zip(hash).for_each(|(k, h)| *k = h);
            Some(HashKey(key))
        });
        // A damaged directory is reported when it is opened.
        let own = || hash::node_secret(data_dir);
        let found = Secret {
            configured: configured.is_some(),
            key: configured
                .or_else(own)
                .unwrap_or_else(|| random_secret().clone()),
        };
        // Counters live under the key that the process started with.
        match running {
            Some(running) => Secret {
                key: running.key.clone(),
                ..found
            },
            None => found,
        }
    }
}

/// What `${file:PATH}` or `${sealed:…}` refers to.
fn secret_reference(inside: &str) -> Option<SecretRef> {
    let (kind, source) = inside.split_once(':')?;
    // `${file:-default}` names a variable.
    let source = Some(source.to_owned()).filter(|source| !source.starts_with('-'))?;
    let mut reference = SecretRef::default();
    match kind {
        "file" => reference.file = Some(source),
        "sealed" => reference.sealed = Some(source),
        _ => return None,
    }
    Some(reference)
}

/// What a review uses for the secret with this source. It has the length and the alphabet of any
/// key.
pub(super) fn stand_in(source: &str) -> String {
    let hash = hash::sha256(source.as_bytes());
    hex::encode(hash)
}

/// One for the process, so that loading twice gives counters the same names.
fn random_secret() -> &'static HashKey {
    static SECRET: OnceLock<HashKey> = OnceLock::new();
    SECRET.get_or_init(|| HashKey(clock::random()))
}

#[cfg(test)]
mod tests {
    use crate::{FileProblem, Loaded, Sources, load_with, print_config};
    use daemon_base::view::Transport;
    use std::path::Path;

    fn read(text: &str) -> Result<Loaded, Vec<FileProblem>> {
        let env = |name: &str| match name {
            "UPSTREAM_TOKEN" => Some("s3cret".to_owned()),
            "PATH" => Some("/bin:/usr/bin".to_owned()),
            "EMPTY" => Some(String::new()),
            _ => None,
        };
        let sources = Sources {
            env: &env,
            builtin: &[],
        };
        load_with(text, Path::new("/"), &sources, 1)
    }

    #[test]
    fn placeholders_are_filled_in_from_the_environment() {
        let loaded = read(
            "servers:\n  web: {url: '${TICKETS:-https://a.example}/mcp', headers: {Authorization: 'Bearer ${UPSTREAM_TOKEN}'}}\n  \
             cat: {command: cat, same_user: true, args: ['${env:UPSTREAM_TOKEN}x', 'a$${b}${EMPTY:-}'], env: {KEY: '${UPSTREAM_TOKEN}'}}\n",
        )
        .unwrap();
        // `KEY` and `Authorization` are not in clear.
        assert!(loaded.remarks.is_empty(), "{:?}", loaded.remarks);
        let Transport::Http(web) = &loaded.view.servers["web"].transport else {
            panic!("http")
        };
        assert_eq!(web.url.to_string(), "https://a.example/mcp");
        assert_eq!(web.headers[0].1, "Bearer s3cret");
        let Transport::Stdio(cat) = &loaded.view.servers["cat"].transport else {
            panic!("stdio")
        };
        assert_eq!(cat.command, ["cat", "s3cretx", "a${b}"]);
        assert_eq!(cat.env, [("KEY".to_owned(), "s3cret".to_owned())]);
        let printed = print_config(&loaded);
        assert!(!printed.contains("s3cret"), "{printed}");
        assert!(printed.contains("${TICKETS}/mcp"), "{printed}");

        for (text, why) in [
            (
                "https://${HOST}/",
                "the environment variable `HOST` is not set",
            ),
            (
                "https://${a[0]}/",
                "`${` begins the name of an environment variable",
            ),
        ] {
            let problems = read(&format!("servers: {{a: {{url: '{text}'}}}}")).unwrap_err();
            assert_eq!(problems.len(), 1, "{problems:?}");
            assert!(problems[0].problem.message.starts_with(why), "{problems:?}");
        }
    }

    /// The last argument of a command with this `env`, the value of its last variable, and the warnings.
    fn command(arg: &str, env: &str) -> (String, String, usize) {
        let server = format!("{{command: /bin/sh, same_user: true, args: ['{arg}'], env: {env}}}");
        let loaded = read(&format!("servers: {{s: {server}}}")).unwrap();
        let Transport::Stdio(target) = &loaded.view.servers["s"].transport else {
            panic!("stdio")
        };
        let last = target.env.last().unwrap().1.clone();
        (target.command[1].clone(), last, loaded.remarks.len())
    }

    #[test]
    fn a_variable_of_the_servers_own_env_is_left_to_it_with_a_warning() {
        for arg in [
            "exec server ${MODE:-full}",
            "${MODE}",
            "${MODE-full}",
            "${MODE:+--safe}",
            "${MODE%only}",
            "${#MODE}",
            // The gateway has another value.
            "${PATH}",
        ] {
            let (given, _, warnings) = command(arg, "{MODE: readonly, PATH: /opt}");
            assert_eq!((&*given, warnings), (arg, 1));
        }
        let (given, ..) = command("${MODE:-${UPSTREAM_TOKEN}}", "{MODE: readonly}");
        assert_eq!(given, "${MODE:-s3cret}");
        let (_, line, warnings) = command("a", "{MODE: readonly, LINE: 'server ${MODE:-full}'}");
        assert_eq!((&*line, warnings), ("server ${MODE:-full}", 1));
    }

    #[test]
    fn the_gateways_variable_is_filled_in_where_it_is_plainly_meant() {
        for (arg, env, wanted) in [
            (
                "${UPSTREAM_TOKEN}",
                "{UPSTREAM_TOKEN: '${UPSTREAM_TOKEN}'}",
                ("s3cret", "s3cret"),
            ),
            (
                "${UPSTREAM_TOKEN}",
                "{UPSTREAM_TOKEN: {env: UPSTREAM_TOKEN}}",
                ("s3cret", "s3cret"),
            ),
            (
                "${PORT:-80}",
                "{PORT: '${PORT:-80}', AT: ':${PORT:-80}'}",
                ("80", ":80"),
            ),
            (
                "${env:PATH}",
                "{PATH: '/opt:${PATH}'}",
                ("/bin:/usr/bin", "/opt:/bin:/usr/bin"),
            ),
            (
                "$${PATH}",
                "{PATH: /opt, OUTER: '${PATH}'}",
                ("${PATH}", "/bin:/usr/bin"),
            ),
            ("${MODES:-all}", "{MODE: a}", ("all", "a")),
        ] {
            let (given, last, warnings) = command(arg, env);
            assert_eq!(((&*given, &*last), warnings), (wanted, 0), "{env}");
        }
        for rest in ["env: {KEY: '${KEY}'}", "args: ['${env:A}'], env: {A: b}"] {
            let problems = read(&format!("servers: {{s: {{command: sh, {rest}}}}}")).unwrap_err();
            let mut messages = problems.iter().map(|found| &found.problem.message);
            assert!(messages.any(|text| text.ends_with("is not set")), "{rest}");
        }
    }
}
