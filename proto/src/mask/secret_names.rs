//! What the name of a variable, a header or a member says about its value. Masks, `import`, the
//! dashboard and the log all ask here.
//!
//! Names are compared by whole words, so `KEYCLOAK_REALM` has no key and `GIT_AUTHOR_NAME` no
//! `auth`. The last word that names a secret counts, together with its neighbours: `PROJECT_KEY`
//! is a setting, and `TOKEN_URL` says where a token is to be had.

use super::{escapes::run_end, randomness::looks_generated};
use smallvec::SmallVec;

/// Longer names are cut off, bytes.
pub(super) const NAME_BYTES_MAX: usize = 96;

/// Before `key`, these make it a secret.
const SECRET_KEYS: &str = "api access secret private priv signing sign encryption encrypt crypto \
    master license licence app application auth client account subscription admin service \
    consumer hmac jwt shared preshared session deploy developer write functions role";
/// Before `key`, these make it a setting, even in the name of a variable.
const OTHER_KEYS: &str = "public pub publishable anon site project space issue board team cache \
    partition sort primary foreign idempotency routing object s3 blob file gpg pgp host row \
    range hash index lookup map group message dedup feature flag config test";
/// Before `key`, these name a thing whose id may be as long as the key of a service.
const KEYED_THINGS: &str = "gsheet drive dataset collection form field list component kms";
const SERVICE_KEY_BYTES_MIN: usize = 32;
/// Before `token`, these make it the position in a list.
const POSITIONS: &str = "page paging pagination next prev previous continuation continue cursor \
    sync skip delta resume scroll after before start end offset marker forward backward";
/// Before `token`, these make it the id of something that the next call must name.
const HANDLES: &str = "idempotency client request confirm confirmation progress cancel csrf xsrf \
    file doc document folder node obj sheet spreadsheet wiki share upload download clone lock change \
    version public";
/// Behind the word for a secret, these leave it one.
const STILL_SECRET: &str = "data base value string str text raw hex b base hash encoded prod \
    production staging stage dev test live old new primary secondary v";
/// Behind the word for a secret, these say where it is, whose it is, or what it is like.
const DESCRIBING: &str = "file path dir sock url uri endpoint host port name names user username \
    email id ids arn type kind mode method alg algorithm format header prefix scope scopes count \
    limit length size ttl timeout expiry expires lifetime version fingerprint issuer audience \
    vault store backend provider policy command cmd helper enabled required model algo";
/// Behind the word for a password, these say which account it is for.
const ACCOUNTS: &str = "admin root app ro rw read write only readonly reader writer replica master";
/// These end like `pass`.
const NO_PASSES: &str = "bypass compass encompass surpass overpass underpass trespass askpass \
    lowpass highpass bandpass subpass renderpass multipass";
/// In a variable's name, these say that a generated value identifies something and opens nothing.
const IDENTIFYING: &str = "id ids uuid guid tenant subscription project org organization workspace \
    team account database db bucket cluster instance site space board channel commit sha revision \
    folder base sheet doc page table calendar version digest hash model region host hostname name user username public publishable";

/// How much a name says about its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SecretName {
    /// People choose such values, so they need not look generated.
    Password,
    Credential,
    /// The value has names and values of its own.
    Cookie,
    /// The value is the list of words from which a wallet's keys are derived.
    Phrase,
    /// Only a generated value is a secret, as in `STRIPE_KEY`.
    Doubtful,
}

impl SecretName {
    /// For a name in a file or a reply. Programs call many things a key, so only the names of
    /// variables and headers get the benefit of the doubt.
    pub(super) fn of(name: &[u8]) -> Option<Self> {
        let own = name.rsplit(|byte| *byte == b'.').next().unwrap_or(name);
        let is_header = matches!(name, [b'x' | b'X', b'-', ..]);
        Self::of_words(&Words::of(name), is_header || is_in_capitals(own))
    }

    pub(super) fn needing_generated_value(self) -> Self {
        match self {
            Self::Password => Self::Credential,
            other => other,
        }
    }

    fn of_words(words: &Words, is_variable: bool) -> Option<Self> {
        let words: SmallVec<&str, 8> = words.iter().collect();
        match words[..] {
            [.., "api", "hash"] => return Some(Self::Credential),
            [.., "mnemonic"] | [.., "seed" | "recovery", "phrase"] => return Some(Self::Phrase),
            // This identifies an assembly of .NET.
            [.., "public", "key", "token"] => return None,
            _ => {}
        }
        let at = words
            .iter()
            .rposition(|word| Self::of_word(word).is_some())?;
        let word = words[at];
        let before = at.checked_sub(1).map_or("", |before| words[before]);
        let behind = &words[at + 1..];
        let kind = match word {
            "key" if lists(SECRET_KEYS, before) => Self::Credential,
            "keys" if before == "api" => Self::Credential,
            "key" | "keys" if is_variable && at > 0 && !lists(OTHER_KEYS, before) => Self::Doubtful,
            "key" | "keys" => return None,
            _ if is_position(word, before) || word == "token" && lists(HANDLES, before) => {
                return None;
            }
            "salt" | "pat" if !is_variable => return None,
            _ => Self::of_word(word)?,
        };
        let names_account = |word| kind == Self::Password && at > 0 && lists(ACCOUNTS, word);
        if (behind.iter()).all(|word| lists(STILL_SECRET, word) || names_account(word)) {
            return Some(kind);
        }
        let may_be_followed = is_variable && !matches!(word, "auth" | "cookie" | "pat" | "pass");
        let describes = behind.iter().any(|word| lists(DESCRIBING, word));
        (may_be_followed && !describes).then_some(Self::Doubtful)
    }

    pub(super) fn of_word(word: &str) -> Option<Self> {
        let ends_with = |endings: &[&str]| endings.iter().any(|ending| word.ends_with(ending));
        let is_qualified_key = || (word.strip_suffix("key")).is_some_and(|w| lists(SECRET_KEYS, w));
        if ends_with(&["password", "passwd", "passphrase", "pass", "pwd"]) || word == "pw" {
            (!lists(NO_PASSES, word)).then_some(Self::Password)
        } else if word == "cookie" {
            Some(Self::Cookie)
        } else if ends_with(&["secret", "token", "credential", "credentials"])
            || matches!(word, "auth" | "authorization" | "pat")
            || is_qualified_key()
        {
            Some(Self::Credential)
        } else {
            matches!(word, "key" | "keys" | "secrets" | "tokens" | "salt").then_some(Self::Doubtful)
        }
    }
}

/// Whether a member or a parameter with this name has the position in a list.
pub(super) fn names_position(name: &[u8]) -> bool {
    let words = Words::of(name);
    let mut before = "";
    let mut is_found = false;
    for word in words.iter() {
        is_found = is_position(word, before)
            || lists("cursor next after before marker continuation page", word);
        before = word;
    }
    is_found
}

fn is_position(word: &str, before: &str) -> bool {
    match word.strip_suffix("token") {
        Some("") => lists(POSITIONS, before),
        Some(joined) => POSITIONS.split(' ').any(|own| joined.ends_with(own)),
        None => false,
    }
}

/// Whether the name of a variable, a header or an option says that its value is a secret, whatever
/// that looks like.
pub fn names_secret(name: &str) -> bool {
    let words = Words::of(name.as_bytes());
    let is_password = |word: &str| SecretName::of_word(word) == Some(SecretName::Password);
    match SecretName::of_words(&words, true) {
        Some(SecretName::Doubtful) => words.iter().any(is_password),
        Some(_) => true,
        None => words.iter().last() == Some("pin"),
    }
}

/// Whether a setting is the key of a service, as `OPENAI_KEY` is. Many ids are called a key too.
/// Those are short, or are named after what they identify, as `SPREADSHEET_KEY` is, or begin with
/// their kind, as in `session:…`.
pub fn is_service_key(name: &str, value: &str) -> bool {
    let words = Words::of(name.as_bytes());
    let words: SmallVec<&str, 8> = words.iter().collect();
    let Some(last) = words.iter().rposition(|word| !lists(STILL_SECRET, word)) else {
        return false;
    };
    let identifies = |word| {
        [OTHER_KEYS, HANDLES, IDENTIFYING, KEYED_THINGS]
            .iter()
            .any(|list| lists(list, word))
    };
    let begins_with_kind = value
        .split_once(':')
        .is_some_and(|(kind, _)| kind.bytes().all(|byte| byte.is_ascii_alphabetic()));
    matches!(words[..=last], [.., before, "key"] if !identifies(before))
        && value.len() >= SERVICE_KEY_BYTES_MIN
        && !begins_with_kind
}

/// Whether a variable, a header or a parameter has a secret as its whole value.
pub fn is_secret_setting(name: &str, value: &str) -> bool {
    let value = value.trim();
    let words = Words::of(name.as_bytes());
    let has_word = |list: &str| words.iter().any(|word| lists(list, word));
    // A password may begin with a slash.
    let is_location = is_path(value.as_bytes()) && !has_word("password passwd passphrase pass");
    if value.is_empty()
        || is_location
        || lists("true false enabled disabled", &value.to_ascii_lowercase())
    {
        return false;
    }
    if names_secret(name) || has_word("connection conn dsn login") && has_login(value) {
        return true;
    }
    let is_one_word = (value.bytes()).all(|b| b.is_ascii_alphanumeric() || b"-_+/=.~".contains(&b));
    let is_token = |text: &str| text.len() >= 16 && looks_generated(text.as_bytes());
    if SecretName::of_words(&words, true).is_some() || words.iter().eq(["key"]) {
        let has = |class: fn(&u8) -> bool| value.as_bytes().iter().any(class);
        let is_unusual = |byte: &u8| byte.is_ascii_digit() || b"!#$%&@^".contains(byte);
        let is_chosen = value.bytes().any(|byte| is_unusual(&byte)) && has(u8::is_ascii_alphabetic);
        // Settings such as a project's key are written in capitals, or are a short word.
        let is_phrase = value.len() >= 16 && has(u8::is_ascii_lowercase) && !value.contains("://");
        looks_generated(value.as_bytes()) || is_chosen || is_phrase
    } else if has_word("webhook dsn session login") {
        value.split(['/', '@', ':']).any(is_token)
    } else {
        is_one_word && is_token(value) && !has_word(IDENTIFYING)
    }
}

/// Whether a value begins like `user/password@host` or `user:password@host`, without a URL's scheme.
fn has_login(value: &str) -> bool {
    let login = value.rsplit_once('@').map_or("", |(login, _)| login);
    login.contains(['/', ':']) && !login.contains("://")
}

/// Base64 may begin with a slash too, but hardly with the name of a folder.
pub(super) fn is_path(value: &[u8]) -> bool {
    let folder = match value {
        [b'.' | b'~', b'/', ..] | [b'.', b'.', b'/', ..] | [_, b':', b'\\', ..] => return true,
        [b'.' | b'~', b'\\', ..] | [b'.', b'.', b'\\', ..] => return true,
        [drive, b':', b'/', next, ..] => return drive.is_ascii_alphabetic() && *next != b'/',
        [b'\\', b'\\', rest @ ..] => return begins_with_name(rest, br"\"),
        [b'%', rest @ ..] => return begins_with_name(rest, br"%\"),
        [b'/', rest @ ..] => rest.split(|byte| *byte == b'/').next().unwrap_or(rest),
        _ => return false,
    };
    let is_in_name = |byte: &u8| byte.is_ascii_lowercase() || b"._-".contains(byte);
    folder.len() >= 3 && folder[1..].iter().all(is_in_name)
}

/// Whether a text begins with the name of a server or a variable, and `end` follows it. Escapes may
/// have doubled the backslashes before the name.
fn begins_with_name(text: &[u8], end: &[u8]) -> bool {
    let start = run_end(text, 0, |byte| byte == b'\\');
    let name_end = run_end(text, start, |byte| {
        byte.is_ascii_alphanumeric() || b"._-".contains(&byte)
    });
    name_end > start && text[name_end..].starts_with(end)
}

pub(super) fn is_in_capitals(name: &[u8]) -> bool {
    !name.iter().any(u8::is_ascii_lowercase)
}

pub(super) fn lists(list: &str, word: &str) -> bool {
    !word.is_empty()
        && list
            .as_bytes()
            .split(|byte| *byte == b' ')
            .any(|own| own == word.as_bytes())
}

/// The words of a name in lower case, with a space behind each. Digits at a word's end are left
/// out.
pub(super) struct Words(SmallVec<u8, 128>);

impl Words {
    pub(super) fn of(name: &[u8]) -> Self {
        let name = &name[name.len().saturating_sub(NAME_BYTES_MAX)..];
        let mut words = SmallVec::new();
        for (at, byte) in name.iter().enumerate() {
            let before = at.checked_sub(1).map_or(b' ', |before| name[before]);
            let is_followed_by_small = name.get(at + 1).is_some_and(u8::is_ascii_lowercase);
            if byte.is_ascii_uppercase() && (before.is_ascii_lowercase() || is_followed_by_small) {
                words.push(b' ');
            }
            let is_kept = byte.is_ascii_alphabetic() || *byte == b'3' && before | 0x20 == b's';
            words.push(if is_kept {
                byte.to_ascii_lowercase()
            } else {
                b' '
            });
        }
        Self(words)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &str> {
        str::from_utf8(&self.0)
            .unwrap_or_default()
            .split_ascii_whitespace()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GENERATED: &str = "q8Zr3LkT0vXw7NbY2mHc";
    const UUID: &str = "8f14e45f-ceea-467f-a0e6-3b9d1c7a52b4";

    #[test]
    fn a_name_is_read_by_whole_words() {
        for name in "API_KEY apiKey x-api-key APIKey apikey JWT_SECRET SECRET_KEY_BASE STRIPE_KEY \
            spring.datasource.password DB_PASSWORD_EU MYSQL_PWD PGPASSWORD DBPASS SSH_PASSPHRASE \
            _authToken client-key-data access_token API_KEY_2 auth DB_PASS_RO dbPasswordReadonly"
            .split(' ')
        {
            assert!(SecretName::of(name.as_bytes()).is_some(), "{name}");
        }
        for name in "key Key KEY node_key JIRA_PROJECT_KEY PUBLIC_KEY KEYSPACE author TOKEN_URL \
            API_KEY_ID nextPageToken $skiptoken confirmation_token token_type secret.name bypass \
            AUTH_TENANT keys_url tokenizer PASS_RATE TOKEN_MODEL"
            .split(' ')
        {
            assert_eq!(SecretName::of(name.as_bytes()), None, "{name}");
        }
    }

    #[test]
    fn the_key_of_a_service_is_told_from_a_key_that_identifies() {
        let long = GENERATED.repeat(2);
        for name in "OPENAI_KEY x-rapidapi-key mapboxKey OPENAI_KEY_PROD".split(' ') {
            assert!(is_service_key(name, &long), "{name}");
        }
        for name in "KEY FIGMA_FILE_KEY SPREADSHEET_KEY DRIVE_KEY OPENAI_KEY_ID".split(' ') {
            assert!(!is_service_key(name, &long), "{name}");
        }
        assert!(is_service_key("ACME_KEY", &format!("{UUID}:{GENERATED}")));
        assert!(!is_service_key("MEETING_KEY", GENERATED));
        assert!(!is_service_key("REDIS_KEY", &format!("session:{long}")));
    }

    #[test]
    fn settings_are_told_from_secrets() {
        for (name, value) in [
            ("JIRA_PROJECT_KEY", "PAYMENTS"),
            ("JIRA_PROJECTS_FILTER", "PLATFORM"),
            ("CASSANDRA_KEYSPACE", "orders"),
            ("KEYCLOAK_REALM", "master"),
            ("GIT_AUTHOR_NAME", "Ana Lima"),
            ("AZURE_SUBSCRIPTION_ID", UUID),
            ("MAX_TOKENS", "100000"),
            ("DESKTOP_SESSION", "ubuntu"),
            ("GOOGLE_APPLICATION_CREDENTIALS", "/etc/keys/a.json"),
            ("GOOGLE_APPLICATION_CREDENTIALS", r"C:\keys\a.json"),
            ("GOOGLE_APPLICATION_CREDENTIALS", "C:/keys/a.json"),
            ("GOOGLE_APPLICATION_CREDENTIALS", r"..\keys\a.json"),
            ("GOOGLE_APPLICATION_CREDENTIALS", r"~\keys\a.json"),
            ("GOOGLE_APPLICATION_CREDENTIALS", r"\\files\keys\a.json"),
            ("GOOGLE_APPLICATION_CREDENTIALS", r"%APPDATA%\a.json"),
            ("PWD", "/home/ana"),
            ("MODEL", "large-2024-08-06"),
            ("AUTH_MODE", "oauth2"),
            ("USE_AUTH", "false"),
            ("DB_PASSWORD_FILE", "/run/secrets/db"),
        ] {
            assert!(!is_secret_setting(name, value), "{name}");
        }
        for (name, value) in [
            ("SSH_PASSPHRASE", "correct horse"),
            ("DBPASS", "sesame"),
            ("DB_PASSWORD_RO", "sesame"),
            ("SMTP_PASSWORD", "/kettle/Drum77"),
            ("API_SECRET", "%kettle%Drum77"),
            ("API_SECRET", r"\\kettleDrum77"),
            ("ACME_KEY", "correct-horse-battery"),
            ("TELEGRAM_API_HASH", GENERATED),
            ("WALLET_MNEMONIC", "one two three"),
            ("ORACLE_CONNECTION_STRING", "scott/tiger@db:1521/orcl"),
            ("X-Api-Key", "sesame"),
            ("DOOR_PIN", "123456"),
            ("ACME_KEY", "abc123"),
            ("LICENCE", UUID),
            ("WEATHER", GENERATED),
            (
                "SLACK_WEBHOOK_URL",
                &format!("https://example.com/{GENERATED}"),
            ),
        ] {
            assert!(is_secret_setting(name, value), "{name}");
        }
    }

    #[test]
    fn paging_fields_are_known_by_their_last_words() {
        for name in ["next_page_token", "nextCursor", "after", "$skiptoken"] {
            assert!(names_position(name.as_bytes()), "{name}");
        }
        for name in ["token", "access_token", "page_access_token", "next_secret"] {
            assert!(!names_position(name.as_bytes()), "{name}");
        }
    }
}
