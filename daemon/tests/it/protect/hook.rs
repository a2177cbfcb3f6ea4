//! `tollgate hook` (docs/src/hook.md).

mod calls;
mod claims;
mod command;
mod definitions;
mod once;
mod settings;
mod stored;

use daemon_tests_support::setups::{
    hooks::Verdict,
    protect::{Laptop, SHOP, demo_entry},
};
use serde_json::{Value, json};

const PLUGIN: (&str, &str) = ("plugin", "plugin:shop:till");
const TILL: &str = "home/.config/tollgate/policies/till@user.yaml";

/// Both clients have the hook, and Claude Code has the protected server `demo` in `home/shop`.
fn hooked() -> Laptop {
    let laptop = Laptop::of(SHOP, &json!({ "demo": demo_entry() }));
    laptop.write("home/.codex/config.toml", "");
    laptop.protect("--yes --hooks").unwrap();
    laptop
}

fn allowing(rules: &str) -> String {
    format!("version: \"1\"\ndefault: allow\n{rules}\n")
}

/// Lets Claude Code run its hook once. No client is in the PATH to confirm the hook otherwise.
fn make_a_call(laptop: &Laptop) {
    let call = laptop.claude_call("home/shop", PLUGIN, "list_orders");
    assert_eq!(call.before(), Verdict::Runs);
}

fn status(laptop: &Laptop) -> Value {
    let (Ok(said) | Err(said)) = laptop.run_in("home/shop", "status --wrap --json");
    serde_json::from_str(&said).unwrap()
}
