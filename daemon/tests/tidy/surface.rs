//! `daemon/tests/surface.txt` is a snapshot of every name that users can rely on. This updates it, and removes
//! a name only if the changelog's newest part mentions it:
//!
//! ```sh
//! UPDATE=1 cargo test --workspace --test tidy surface
//! ```

use super::{DAEMON, code::names_only, files, none, read, root, sources_in};
use clap::CommandFactory as _;
use proto::{
    admin::{Failure, METRICS, OPENAPI, ROUTES},
    audit::{ArgumentKeys, LimitLine, Operation, Record, Rejection, Suppressed},
    mcp::Era,
};
use proto_ledger::{
    id::{GrantId, NodeId, RequestId, ServerName},
    limit::Settled,
};
use schemars::SchemaGenerator;
use serde_json::{Map, Value};
use std::collections::BTreeSet;

const LIST: &str = "daemon/tests/surface.txt";

/// Commands that only the gateway starts, from its own binary.
const INTERNAL: [&str; 2] = ["spawner", "launcher"];

type Items = BTreeSet<String>;

/// Each program, with the folders of the code that decides its exit codes.
pub fn programs() -> [(clap::Command, Vec<&'static str>); 2] {
    [
        (
            daemon::cli::Cli::command(),
            [&DAEMON[..], &["cluster/src"]].concat(),
        ),
        (loadtest::cli::Cli::command(), vec!["loadtest/src"]),
    ]
}

/// The sources in these folders, without their tests.
fn product_code(folders: &[&str]) -> Vec<String> {
    let paths = sources_in(folders).into_iter();
    let paths = paths.filter(|path| !path.contains("/tests"));
    let code = |text: String| text.split("#[cfg(test)]\nmod tests {").take(1).collect();
    paths.map(|path| code(read(&path))).collect()
}

fn command(command: &clap::Command, line: &str, items: &mut Items) {
    items.insert(line.to_owned());
    for arg in command.get_arguments().filter(|arg| arg.get_id() != "help") {
        let longs = arg.get_visible_aliases().into_iter().flatten();
        let shorts = arg.get_visible_short_aliases().into_iter().flatten();
        let longs = arg.get_long().into_iter().chain(longs);
        let shorts = arg.get_short().into_iter().chain(shorts);
        let names: Vec<String> = (longs.map(|long| format!("--{long}")))
            .chain(shorts.map(|short| format!("-{short}")))
            .chain(arg.get_index().map(|index| format!("<{index}>")))
            .collect();
        items.extend(names.iter().map(|name| format!("{line} {name}")));
        for value in arg.get_possible_values() {
            let words = value.get_name_and_aliases();
            items.extend(words.map(|word| format!("{line} {} = {word}", names[0])));
        }
    }
    for inner in command.get_subcommands() {
        let name = inner.get_name();
        if name != "help" && !INTERNAL.contains(&name) {
            for name in inner.get_visible_aliases().chain([name]) {
                self::command(inner, &format!("{line} {name}"), items);
            }
        }
    }
}

/// The numbers in the calls that end a process and in the functions named `exit_code`, and clap's code for a wrong call.
pub fn exit_codes(program: &clap::Command, folders: &[&str]) -> BTreeSet<u8> {
    let wrong = program.clone().try_get_matches_from(["", "--no-such-flag"]);
    let mut codes = BTreeSet::from([u8::try_from(wrong.unwrap_err().exit_code()).unwrap()]);
    for code in product_code(folders).iter().map(|text| names_only(text)) {
        codes.extend(code.contains("ExitCode::SUCCESS").then_some(0));
        for (start, open, close) in [
            ("ExitCode::from(", '(', ')'),
            ("process::exit(", '(', ')'),
            ("fn exit_code(", '{', '}'),
        ] {
            for (at, _) in code.match_indices(start) {
                let mut depth = 0;
                let from_open = code[at..].chars().skip_while(|c| *c != open);
                let inside: String = from_open
                    .take_while(|c| {
                        depth += i32::from(*c == open) - i32::from(*c == close);
                        depth > 0
                    })
                    .collect();
                let words = inside.split(|c: char| !c.is_alphanumeric() && c != '_');
                codes.extend(words.filter_map(|word| word.parse::<u8>().ok()));
            }
        }
    }
    codes
}

/// Every key of a JSON Schema by its path, and the words that a key takes. A type is not followed into itself.
fn keys(schema: &Value, path: &str, types: &Map<String, Value>, within: &[&str]) -> Items {
    let mut items = Items::new();
    if let Some(name) = schema["$ref"].as_str().and_then(|to| to.rsplit('/').next())
        && !within.contains(&name)
    {
        items.extend(keys(&types[name], path, types, &[within, &[name]].concat()));
    }
    let list = |key: &str| schema[key].as_array().into_iter().flatten();
    for choice in ["anyOf", "oneOf", "allOf"].into_iter().flat_map(list) {
        items.extend(keys(choice, path, types, within));
    }
    let words = list("enum").chain(schema.get("const"));
    items.extend(words.map(|word| format!("{path} = {word}")));
    for (key, inner) in schema["properties"].as_object().into_iter().flatten() {
        let path = format!("{path}.{key}");
        items.extend(keys(inner, &path, types, within));
        items.insert(path);
    }
    for (key, step) in [("items", "[]"), ("additionalProperties", ".*")] {
        if let Some(inner) = schema.get(key) {
            items.extend(keys(inner, &format!("{path}{step}"), types, within));
        }
    }
    items
}

/// The keys of the shipped schemas, which a test of `tollgate schema` compares with the types that read the files.
fn documents() -> Items {
    let mut items = Items::new();
    for path in files("config/schema") {
        let schema: Value = serde_json::from_str(&read(&path)).unwrap();
        let start = match path.trim_start_matches("config/schema/") {
            "config.json" => "config ".to_owned(),
            dialect => format!("policy {} ", dialect.trim_end_matches(".json")),
        };
        let types = schema["$defs"].as_object().unwrap();
        items.extend(keys(&schema, &start, types, &[]));
    }
    items
}

/// Names in capitals on the lines that read the environment or name a variable of it.
fn variables() -> Items {
    let reads = [
        "env::var",
        "env(",
        "environment(",
        "absolute(",
        "VARIABLE",
        "INHERITED",
    ];
    let is_name = |text: &&str| {
        text.starts_with(char::is_uppercase) && text.chars().all(|c| c.is_uppercase() || c == '_')
    };
    // The crate `jiff` reads this variable for the program.
    let mut items = Items::from(["env TZ".to_owned()]);
    for code in product_code(&[&DAEMON[..], &["proto/src", "loadtest/src"]].concat()) {
        for line in code.lines() {
            if reads.iter().any(|read| line.contains(read)) {
                let names = line.split('"').skip(1).step_by(2).filter(is_name);
                items.extend(names.map(|name| format!("env {name}")));
            }
        }
    }
    items
}

fn routes() -> Items {
    let mut generator = SchemaGenerator::default();
    let mut items = Items::from([METRICS, OPENAPI].map(|path| format!("route GET {path}")));
    let mut schemas = vec![(
        "route failure ".to_owned(),
        generator.subschema_for::<Failure>(),
    )];
    for route in ROUTES {
        let line = format!("route {} {}", route.form.method(), route.path);
        schemas.push((format!("{line} request "), (route.request)(&mut generator)));
        schemas.push((format!("{line} reply "), (route.reply)(&mut generator)));
        items.insert(line);
    }
    for (start, schema) in schemas {
        items.extend(keys(
            schema.as_value(),
            &start,
            generator.definitions(),
            &[],
        ));
    }
    items
}

fn metrics() -> Items {
    let mut items = Items::new();
    for row in daemon_base::metrics::TABLE {
        let line = format!("metric {} {:?}", row.name, row.kind).to_lowercase();
        items.extend(row.labels.iter().map(|label| format!("{line} {label}")));
        items.insert(line);
    }
    items
}

/// One line of each event, with every field that it can have.
fn audit_lines() -> Vec<u8> {
    let (mut out, source) = (Vec::new(), [127, 0, 0, 1].into());
    let mut found = proto::mask::FindCounts::default();
    found.add("card", 1);
    let notes = proto::audit::RuleNotes {
        resource: Some("u".into()),
        prompt: Some("p".into()),
        event_name: Some("p".into()),
        webhook: Some("p".into()),
        found_in_args: found.clone(),
        found_in_result: found,
        mask: Some("m".into()),
        is_withheld: true,
        cut: Some(("r".into(), 1)),
        set: vec!["a".into()],
        marks: vec!["m".into()],
        deciders: vec!["d".into()],
        scans: vec![proto::audit::ScanNote {
            scanner: "s".into(),
            side: proto::mask::MaskSide::Result,
            verdict: proto::audit::ScanVerdict::Pass,
        }],
        arguments: Some("{}".into()),
        reason: Some("r".into()),
        message: Some("m".into()),
        consent: Some("approved"),
        waited_us: Some(1),
        cost: Some(1),
        restriction: Some("r".into()),
        inner_tool: Some("t".into()),
        remedy: Some("r".into()),
        client: Some("c".into()),
        project: Some("p".into()),
        is_resource_shortened: true,
        counters: Vec::new(),
    };
    let record = Record {
        notes: Some(Box::new(notes)),
        request: RequestId(1),
        unix_ms: 1,
        source: Some(source),
        via: Some(NodeId(1)),
        grant: GrantId::new("g"),
        label: Some("l".into()),
        person: Some("p".into()),
        approval: Some(proto_ledger::approval::ApprovalId::new(1)),
        session: Some("s".into()),
        server: ServerName::new("s"),
        era: Some(Era::Modern),
        verb: "POST",
        method: Some("m".into()),
        tool: Some("t".into()),
        batch_index: Some(1),
        decision: "deny",
        code: Some("c"),
        rule: Some("r".into()),
        policy: Some(("p".into(), "r".into())),
        argument_keys: ArgumentKeys::of(br#"{"a":1}"#),
        status: 200,
        upstream_status: Some(200),
        side: Some("upstream"),
        end: "complete",
        result: Some("ok"),
        names: None,
        issuer: Some("i".into()),
        latency_us: 1,
        decide_us: 1,
        bytes_in: 1,
        bytes_out: 1,
        limits: vec![LimitLine {
            identity: 1,
            window: 1,
            amount: 1,
            settled: Settled::Charged,
        }],
    };
    record.write_line(&mut out);
    let mut rejection = Rejection::new(1, "r", source, "/", 401);
    rejection.grant = Some(GrantId::new("g"));
    rejection.by = Some("b".into());
    rejection.write_line(&mut out);
    let operation = Operation {
        person: Some("ana".into()),
        person_name: Some("Ana".into()),
        unix_ms: 1,
        by: "b".into(),
        action: "a",
        target: Some("t".into()),
        outcome: "done",
        version: Some(1),
        detail: Some("d".into()),
    };
    operation.write_line(&mut out);
    let suppressed = Suppressed {
        unix_s: 1,
        reason: "r",
        count: 1,
    };
    suppressed.write_line(&mut out);
    proto::audit::UncleanEnd {
        unix_ms: 1,
        recovered: 1,
    }
    .write_line(&mut out);
    out
}

/// Every field of a JSON value by its path.
fn fields(value: &Value, path: &str, items: &mut Items) {
    for (key, inner) in value.as_object().into_iter().flatten() {
        items.insert(format!("{path}.{key}"));
        fields(inner, &format!("{path}.{key}"), items);
    }
    for inner in value.as_array().into_iter().flatten() {
        fields(inner, &format!("{path}[]"), items);
    }
}

fn surface() -> Items {
    let parts = [documents(), variables(), routes(), metrics()];
    let mut items: Items = parts.into_iter().flatten().collect();
    for (mut program, folders) in programs() {
        // Building passes the global flags on to the subcommands.
        program.build();
        let name = program.get_name();
        command(&program, &format!("command {name}"), &mut items);
        let codes = exit_codes(&program, &folders).into_iter();
        items.extend(codes.map(|code| format!("exit {name} {code}")));
    }
    for line in String::from_utf8(audit_lines()).unwrap().lines() {
        let line: Value = serde_json::from_str(line).unwrap();
        let start = format!("audit {} ", line["event"].as_str().unwrap());
        fields(&line, &start, &mut items);
    }
    items
}

#[test]
fn nothing_leaves_the_public_surface_and_what_is_new_is_listed() {
    let present = surface();
    let mut listed: Items = read(LIST).lines().map(str::to_owned).collect();
    if std::env::var_os("UPDATE").is_some() {
        let changelog = read("CHANGELOG.md");
        let newest = changelog.split("\n## ").nth(1).unwrap();
        listed.retain(|item| {
            let name = item.rsplit([' ', '.']).next().unwrap().trim_matches('"');
            let mut code = newest.split('`').skip(1).step_by(2);
            !code.any(|code| code.split([' ', '.']).any(|word| word == name))
        });
        listed.extend(present.iter().cloned());
        let lines: Vec<&str> = listed.iter().map(String::as_str).collect();
        std::fs::write(root().join(LIST), lines.join("\n") + "\n").unwrap();
    }
    let gone = listed.difference(&present).map(|item| {
        format!("`{item}` is gone, and users rely on it: keep it, or name it in the changelog with the upgrade step and update {LIST}")
    });
    let new = present.difference(&listed).map(|item| {
        format!(
            "`{item}` is not in {LIST}: run UPDATE=1 cargo test --workspace --test tidy surface"
        )
    });
    none(gone.chain(new).collect());
}
