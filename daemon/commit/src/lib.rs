//! Names the commit that a binary is built from. This is a macro and no build script, because a build script's package
//! is compiled again as a whole after every commit; a macro costs only the crate that calls it.

use proc_macro::TokenStream;
use std::{env, path::Path, process::Command};

/// The version with its commit, as in `0.1.0 (597c760d1e)`. `TOLLGATE_COMMIT` takes the place of git's answer; without
/// either it is the version alone.
///
/// Git is asked only when this crate is built without debug assertions, as in the profiles
/// `release` and `dist`. In `dev`, `test` and `trial`, a new commit therefore relinks nothing.
#[proc_macro]
pub fn version(_: TokenStream) -> TokenStream {
    let named = env::var("TOLLGATE_COMMIT").ok();
    let commit = named.filter(|commit| !commit.is_empty());
    let commit = commit.or_else(|| git(&["rev-parse", "--short=10", "HEAD"]));
    let version = match commit {
        Some(commit) => format!("{} ({commit})", env!("CARGO_PKG_VERSION")),
        None => env!("CARGO_PKG_VERSION").to_owned(),
    };
    // Cargo compiles the caller again when a variable or a file changes that its code includes.
    let mut code = String::from(r#"const _: Option<&str> = option_env!("TOLLGATE_COMMIT");"#);
    for name in ["HEAD", "logs/HEAD"] {
        let path = git(&["rev-parse", "--path-format=absolute", "--git-path", name]);
        if let Some(path) = path.filter(|path| Path::new(path).is_file()) {
            code += &format!("const _: &[u8] = include_bytes!({path:?});");
        }
    }
    format!("{{ {code} {version:?} }}")
        .parse()
        .expect("invariant: this is an expression")
}

/// What git says about the workspace. A repository that merely contains an unpacked source tree is not asked.
fn git(arguments: &[&str]) -> Option<String> {
    if cfg!(debug_assertions) {
        return None;
    }
    let caller = env::var_os("CARGO_MANIFEST_DIR")?;
    let mut git = Command::new("git");
    git.current_dir(Path::new(&caller).parent()?)
        .arg("--git-dir=.git");
    let output = git.args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
