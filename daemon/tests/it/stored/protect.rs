//! The first versions of the files of `tollgate protect`.

use serde_json::json;
use std::fs;
use support::setups::{
    protect::{Laptop, SHOP},
    rules::code,
    stored::Home,
};

#[test]
fn the_policy_the_exception_and_the_original_of_a_protected_entry_apply() {
    let fixture = Home::of("protect-1");
    let laptop = Laptop::with(SHOP, &fixture.text("shop/.mcp.json"));
    for folder in [".config", ".local"] {
        fs::rename(fixture.path(folder), laptop.path(&format!("home/{folder}"))).unwrap();
    }
    // The copy of a client's file is named after that file's path.
    let copy = |file: &str| {
        let name = daemon::hash::fingerprint(file);
        format!("home/.local/state/tollgate/protect/{name}.original-1")
    };
    let original = laptop.read(&copy("/home/ana/shop/.mcp.json"));
    laptop.write(&copy(&laptop.path(SHOP)), &original);

    let mut wrap = laptop.start("home/shop").initialized();
    for (tool, expected) in [
        ("echo", Some("hidden")),
        ("delete_customer", None),
        ("delete_account", Some("approval")),
    ] {
        assert_eq!(code(&wrap.call(tool, &json!({}))), expected, "{tool}");
    }
    laptop.protect("--undo --yes").unwrap();
    assert_eq!(laptop.read(SHOP), original);
}
