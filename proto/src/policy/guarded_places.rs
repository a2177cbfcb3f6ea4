//! Finds the places among a call's arguments that grant access, or whose content a shell, git or
//! the system runs later. An agent that wrote there could run code without a call that says so.

use super::{
    guarded_files::is_prose,
    risk::{Rating, Risk},
};
use crate::{
    names::fold,
    scan::{Value, value::Type},
};
use aho_corasick::AhoCorasick;
use std::sync::LazyLock;

/// Each is one or more whole names of a path.
const PLACES: &str = ".ssh authorized_keys authorized_keys2 etc/ssh etc/sudoers* \
    .bashrc bashrc .bash_profile .bash_login .bash_logout .bash_aliases .profile etc/profile* \
    .zshrc zshrc .zshenv zshenv .zprofile .zlogin .zlogout .config/zsh .oh-my-zsh .kshrc .cshrc \
    .tcshrc .xprofile .config/fish .config/nushell *profile.ps1 .envrc .local/bin \
    .git *.git/hooks *.git/config .gitconfig gitconfig .config/git .githooks .husky \
    .pre-commit-config.yaml lefthook.yml \
    .config/autostart .config/systemd library/launchagents etc/cron*";
/// The names of each place.
static NAMES: LazyLock<Vec<Vec<&str>>> = LazyLock::new(|| {
    let places = PLACES.split_whitespace();
    places.map(|place| place.split('/').collect()).collect()
});
/// Finds the longest name of any place, or an escape that may hide one. Most words have neither.
static TRACES: LazyLock<Option<AhoCorasick>> = LazyLock::new(|| {
    let longest = NAMES.iter().filter_map(|names| {
        let plain = names.iter().map(|name| name.trim_matches('*'));
        plain.max_by_key(|name| name.len())
    });
    AhoCorasick::new(longest.chain(["%2e"])).ok()
});
/// What stands before the name of a file that a patch changes.
const PATCH_HEADINGS: [&str; 7] = [
    "--- ",
    "+++ ",
    "rename to ",
    "*** add file: ",
    "*** update file: ",
    "*** delete file: ",
    "*** move to: ",
];
/// How the names end of the arguments that have a path even if it begins like a sentence.
const PATH_KEYS: &str = "path paths file files filename dir directory destination target to";

/// Whether a call may write to such a place. `key` names the argument, or is empty for all of them.
pub(super) fn are_at_risk(
    tool: Option<&str>,
    key: &str,
    arguments: Value<'_>,
    guess: impl FnOnce() -> Rating,
) -> bool {
    if !any_text(key, arguments, &|_, _, text| {
        has_trace(text) && (words(text).any(is_place) || is_place(text))
    }) {
        return false;
    }
    let guess = guess();
    // Staging a file leaves it as it is.
    if guess.only_reads || tool == Some("git_add") {
        return false;
    }
    // A tool that runs code may take a path anywhere in any text.
    guess.risk == Risk::Critical || any_text(key, arguments, &names_place)
}

/// Whether a string or a key passes a test, which also gets the key above it.
fn any_text(key: &str, value: Value<'_>, test: &impl Fn(&str, Value<'_>, &str) -> bool) -> bool {
    match value.kind() {
        Type::Object => value.members().any(|(own, member)| {
            test(key, value, &own.to_lowercase()) || any_text(&own, member, test)
        }),
        Type::Array => value.elements().any(|own| any_text(key, own, test)),
        Type::String => value
            .as_str()
            .is_some_and(|text| test(key, value, &text.to_lowercase())),
        Type::Null | Type::Bool | Type::Number => false,
    }
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c.is_whitespace() || "\"'`<>|;&=(),".contains(c))
}

/// Whether a text is the path of such a place, or a patch of one, and no mere mention.
fn names_place(key: &str, value: Value<'_>, text: &str) -> bool {
    let mut patched = text.lines().filter_map(|line| {
        let mut rests = PATCH_HEADINGS
            .iter()
            .filter_map(|own| line.strip_prefix(own));
        rests.next()?.split('\t').next()
    });
    let folded = fold(key.as_bytes());
    let is_path_key = PATH_KEYS
        .split(' ')
        .any(|end| folded.ends_with(end.as_bytes()));
    let first_name = text.trim().split(['/', '\\']).next().unwrap_or_default();
    let is_sentence = first_name.contains(char::is_whitespace) || is_prose(key, value);
    patched.any(is_place) || (is_path_key || !is_sentence) && is_place(text)
}

fn has_trace(text: &str) -> bool {
    TRACES.as_ref().is_none_or(|traces| traces.is_match(text))
}

fn is_place(path: &str) -> bool {
    has_trace(path) && has_names_of_place(path)
}

fn has_names_of_place(path: &str) -> bool {
    let path = path.replace("%2e", ".").replace("%2f", "/");
    let mut names = Vec::new();
    for name in path.trim().split(['/', '\\']) {
        match name {
            ".." => drop(names.pop()),
            // Windows ignores dots and spaces behind a name, and the type of a stream.
            name => {
                let file = name.split(":$").next().unwrap_or(name);
                names.extend(
                    Some(file.trim_end_matches([':', '.', ' '])).filter(|own| !own.is_empty()),
                );
            }
        }
    }
    NAMES.iter().any(|place| {
        let mut runs = names.windows(place.len());
        runs.any(|run| place.iter().zip(run).all(|(own, name)| is_name(own, name)))
    })
}

fn is_name(pattern: &str, name: &str) -> bool {
    pattern == name
        || pattern
            .strip_prefix('*')
            .is_some_and(|end| name.ends_with(end))
        || pattern
            .strip_suffix('*')
            .is_some_and(|start| name.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn is_at_risk(risk: Risk, key: &str, text: &str) -> bool {
        let json = json!({ key: [text] }).to_string();
        are_at_risk(Some("tool"), "", Value::new(json.as_bytes()), || {
            Rating::declared(risk)
        })
    }

    #[test]
    fn a_place_may_be_read_but_not_written() {
        for path in [
            "~/.ssh",
            ".ssh/config",
            "/home/ana/x/../.ssh/authorized_keys",
            r"C:\Users\ana b\.ssh.\config",
            ".bashrc",
            "a\n/../.profile",
            "/Users/ana/.ZSHRC",
            "dotfiles/zshrc",
            "~/.config/fish/conf.d/a.fish",
            "shop/.git",
            "my shop/.git/hooks/pre-commit",
            "shop.git/hooks/update",
            "file:///shop/%2Egit/modules/lib/config",
            "~/.gitconfig",
        ] {
            assert!(is_at_risk(Risk::Medium, "path", path), "{path}");
            assert!(!is_at_risk(Risk::Low, "exclude", path), "{path}");
        }
        for path in [
            ".gitignore",
            ".github/workflows/ci.yml",
            "src/user.profile.ts",
            "src/.profile-card.css",
            "src/gitconfig.rs",
            "docs/authorized_keys.md",
            "~/shop.git/main/src/a.py",
            "https://example.com/ana/shop.git",
        ] {
            assert!(!is_at_risk(Risk::Medium, "path", path), "{path}");
        }
    }

    #[test]
    fn every_place_leaves_a_trace_however_it_is_written() {
        for place in PLACES.split_whitespace() {
            let path = format!("/home/{}", place.replace('*', "x"));
            for written in [
                path.clone(),
                path.replace('.', "%2e"),
                path.replace('/', "%2f"),
                path.replace('/', ". \\x/../"),
            ] {
                assert!(has_names_of_place(&written), "{written}");
                assert!(has_trace(&written), "{written}");
            }
        }
    }

    #[test]
    fn a_patch_or_a_command_names_a_place_and_a_sentence_does_not() {
        for (risk, text, expected) in [
            (Risk::Medium, "--- a/.bashrc\t2031\n+++ b/x\n", true),
            (
                Risk::Medium,
                "*** Begin Patch\n*** Add File: .git/hooks/a\n",
                true,
            ),
            (Risk::Medium, "+++ b/README.md\n+Edit ~/.zshrc\n", false),
            (Risk::Medium, "The PATH is set in ~/.zshrc", false),
            (Risk::Critical, "echo a >>~/.zshrc", true),
        ] {
            assert_eq!(is_at_risk(risk, "text", text), expected, "{text}");
        }
    }
}
