//! The reference pages of the commands and of the admin API, made from their definitions. After a change, write them anew:
//!
//! ```sh
//! UPDATE=1 cargo test --workspace --test tidy interfaces
//! ```

use super::{
    read, root,
    surface::{exit_codes, programs},
};
use clap::{Arg, Command};
use proto::admin::{Form, METRICS, OPENAPI, ROUTES};
use schemars::SchemaGenerator;
use serde_json::{Map, Value};
use std::fmt::Write as _;

const COMMANDS_OPENING: &str = "\
# Commands

This page lists every command of `tollgate` with its flags. `--help` after a command says more about it and
its flags. Commands marked † also take these:

";

/// A program, an exit code and its meaning.
const EXIT_CODES: &[(&str, u8, &str)] = &[
    (
        "tollgate",
        0,
        "success. `wrap` ends with its server's code.",
    ),
    (
        "tollgate",
        1,
        "the command failed or found a problem, such as a gateway that is not ready.",
    ),
    ("tollgate", 2, "the command line is wrong."),
    ("tollgate", 70, "the node had to stop; its log says why."),
    ("tollgate", 74, "the Raft log cannot be written."),
    ("tollgate", 77, "the node was removed from its cluster."),
    ("tollgate-loadtest", 0, "measured; `limits`: exact."),
    (
        "tollgate-loadtest",
        1,
        "no reply was correct, or the objective was missed; `compare`: a regression; `limits`: too many calls passed.",
    ),
    ("tollgate-loadtest", 2, "it could not start."),
    ("tollgate-loadtest", 3, "`limits`: too few calls passed."),
    (
        "tollgate-loadtest",
        4,
        "`limits`: no window could be evaluated.",
    ),
    ("tollgate-loadtest", 130, "`run` was interrupted."),
];

const API_OPENING: &str = r#"# The admin API

The admin API lets your own scripts do what the commands and the dashboard do. The gateway serves it on its admin socket, and with
`admin.tcp` to callers that have a client certificate or send `Authorization: Bearer TOKEN`. It rejects browsers. Each
route names the lowest [role](roles.md) that may call it. `tollgate schema --openapi` prints the routes as OpenAPI 3.1,
with the fields of each reply.

```sh
curl --unix-socket /run/tollgate/admin.sock 'http://tollgate/v1/limits?top=5'
curl --unix-socket /run/tollgate/admin.sock -d '{"name":"ci"}' http://tollgate/v1/control/revoke
curl --unix-socket /run/tollgate/admin.sock --data-binary @images.yaml 'http://tollgate/v1/control/put?kind=policy&name=images'
```

Replies are JSON. A failure has a 4xx or 5xx status and the field `error`; after 504 the change may have been made.
Releases add fields, so ignore those that you do not know.

Fields are written `name:type`. `[]` marks a list, and `?` a field that may be null or left out. Amounts of quota are
decimal numbers in texts. With `if_version` a change is made only if the resource has this version; 0 means that there
is none. `in_force` is the same as `active`, and `granted` less `returned` is `leased`.

## Routes

"#;

fn assert_current(page: &str, rendered: &str) {
    if std::env::var_os("UPDATE").is_some() && read(page) != rendered {
        std::fs::write(root().join(page), rendered).unwrap();
    }
    assert!(
        read(page) == rendered,
        "{page} is not what the code says: run UPDATE=1 cargo test --workspace --test tidy interfaces"
    );
}

/// A help text up to the first of these marks, in Markdown.
fn beginning(help: Option<&clap::builder::StyledStr>, ends: &[&str]) -> String {
    let help = help.map(ToString::to_string).unwrap_or_default();
    let marks = ends.iter().flat_map(|end| help.match_indices(end));
    // A mark that stands alone is one of a list of allowed characters.
    let marks = marks.filter(|(at, _)| !help[..*at].ends_with(' '));
    let end = marks.map(|(at, _)| at).min();
    let text = help[..end.unwrap_or(help.len())].trim();
    text.replace('<', "&lt;")
}

/// `-o/--out=FILE`, `NAME`, `[FILE]`.
fn usage(arg: &Arg) -> String {
    let names = arg.get_value_names().and_then(|names| names.first());
    let mut value = names.map_or_else(String::new, ToString::to_string);
    let words = arg.get_possible_values();
    if !words.is_empty() {
        let words: Vec<&str> = words.iter().map(|word| word.get_name()).collect();
        value = words.join("|");
    }
    let Some(long) = arg.get_long() else {
        let is_many = matches!(arg.get_action(), clap::ArgAction::Append);
        let value = format!("{value}{}", if is_many { "…" } else { "" });
        let dashes = if arg.is_last_set() { "-- " } else { "" };
        return match arg.is_required_set() {
            true => format!("{dashes}{value}"),
            false => format!("[{dashes}{value}]"),
        };
    };
    let short = arg.get_short().map(|short| format!("-{short}/"));
    let aliases = arg.get_visible_aliases().into_iter().flatten();
    let aliases: String = aliases.map(|alias| format!("/--{alias}")).collect();
    let names = format!("{}--{long}{aliases}", short.unwrap_or_default());
    match arg.get_action().takes_values() {
        true => format!("{names}={value}"),
        false => names,
    }
}

fn flag_line(flag: &Arg) -> String {
    let ends = ["; ", ": ", ". ", " [", " (", ", e.g."];
    format!(
        "- `{}`: {}\n",
        usage(flag),
        beginning(flag.get_help(), &ends)
    )
}

fn flags(command: &Command) -> impl Iterator<Item = &Arg> {
    let shown = |arg: &&Arg| !arg.is_positional() && !arg.is_hide_set() && arg.get_id() != "help";
    command.get_arguments().filter(shown)
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    let shown = |inner: &&Command| !inner.is_hide_set() && inner.get_name() != "help";
    command.get_subcommands().filter(shown)
}

/// A command and those below it. The many flags of the load tester and of the test server are only named.
fn describe(command: &Command, name: &str, explained: bool, page: &mut String) {
    if !command.is_subcommand_required_set() {
        let arguments = command
            .get_positionals()
            .map(|arg| format!(" {}", usage(arg)));
        let arguments: String = arguments.collect();
        // `service` has a global flag of its own, but does not talk to a gateway.
        let has_socket = flags(command).any(|flag| flag.get_long() == Some("socket"));
        let (common, own): (Vec<_>, Vec<_>) =
            flags(command).partition(|flag| has_socket && flag.is_global_set());
        let mark = if common.is_empty() { "" } else { "†" };
        let about = beginning(command.get_about(), &["; ", "\n"]);
        let stop = if about.ends_with('?') { "" } else { "." };
        let _ = writeln!(page, "- **`{name}{arguments}`**{mark}: {about}{stop}");
        for flag in own {
            page.push_str(&match explained && name != "demo server" {
                true => format!("  {}", flag_line(flag)),
                false => format!("  `{}`\n", usage(flag)),
            });
        }
    }
    for inner in subcommands(command) {
        describe(
            inner,
            &format!("{name} {}", inner.get_name()),
            explained,
            page,
        );
    }
}

#[test]
fn the_page_of_commands_has_every_command_flag_and_exit_code() {
    let mut page = COMMANDS_OPENING.to_owned();
    for (mut program, folders) in programs() {
        program.build();
        let name = program.get_name();
        let status = program.find_subcommand("status");
        let common = status.into_iter().flat_map(flags);
        page.extend(common.filter(|flag| flag.is_global_set()).map(flag_line));
        let _ = writeln!(page, "\n## {name}\n");
        for command in subcommands(&program) {
            describe(command, command.get_name(), name == "tollgate", &mut page);
        }
        let _ = writeln!(page, "\n### Exit codes of {name}\n");
        for code in exit_codes(&program, &folders) {
            let known = EXIT_CODES.iter().find(|row| (row.0, row.1) == (name, code));
            let (.., meaning) = known.unwrap_or_else(|| panic!("EXIT_CODES lacks {name}'s {code}"));
            let _ = writeln!(page, "- {code}: {meaning}");
        }
    }
    assert_current("docs/src/commands.md", &page);
}

/// The types of the API.
struct Types<'s> {
    all: &'s Map<String, Value>,
}

impl<'s> Types<'s> {
    fn name(&self, schema: &'s Value) -> String {
        if let Some(name) = schema["$ref"].as_str().and_then(|to| to.rsplit('/').next()) {
            let all = self.all;
            if all[name]["type"] != "object" {
                return self.name(&all[name]);
            }
            return name.to_owned();
        }
        if let Some(word) = schema["const"].as_str() {
            return word.to_owned();
        }
        if let Some(choices) = schema["anyOf"].as_array().or(schema["oneOf"].as_array()) {
            let choices = choices.iter().filter(|choice| choice["type"] != "null");
            let names: Vec<String> = choices.map(|choice| self.name(choice)).collect();
            return names.join("|");
        }
        let kind = schema["type"].as_str().or(schema["type"][0].as_str());
        match (kind, schema["prefixItems"].as_array()) {
            (_, Some(parts)) => {
                let names: Vec<String> = parts.iter().map(|part| self.name(part)).collect();
                format!("[{}]", names.join(","))
            }
            (Some("array"), _) => format!("{}[]", self.name(&schema["items"])),
            (Some("object"), _) => {
                format!("{{name:{}}}", self.name(&schema["additionalProperties"]))
            }
            (Some("string"), _) => "text".to_owned(),
            (Some("integer" | "number"), _) => "number".to_owned(),
            (Some("boolean"), _) => "boolean".to_owned(),
            (None, None) if schema.get("type").is_none() => "json".to_owned(),
            _ => panic!("a type that the page cannot name: {schema}"),
        }
    }

    fn fields(&self, schema: &'s Value) -> String {
        let required = schema["required"].as_array();
        let properties = schema["properties"].as_object().into_iter().flatten();
        let fields = properties.map(|(key, inner)| {
            let is_required = required.is_some_and(|keys| keys.iter().any(|known| known == key));
            let mark = if is_required { "" } else { "?" };
            format!("`{key}:{}{mark}`", self.name(inner))
        });
        fields.collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn the_page_of_the_admin_api_has_every_route_with_its_request() {
    let mut generator = SchemaGenerator::default();
    let schemas = ROUTES.iter().map(|route| {
        let request = (route.request)(&mut generator);
        (route, request, (route.reply)(&mut generator))
    });
    let schemas: Vec<_> = schemas.collect();
    let types = Types {
        all: generator.definitions(),
    };
    let mut page = API_OPENING.to_owned();
    for (route, request, reply) in &schemas {
        let request = match (types.fields(request.as_value()), route.form) {
            (fields, _) if fields.is_empty() => fields,
            (fields, Form::Post) => format!(" JSON: {fields}."),
            (fields, Form::Get | Form::Document) => format!(" Query: {fields}."),
        };
        let (method, reply) = (route.form.method(), types.name(reply.as_value()));
        let (path, about, role) = (route.path, route.about, route.role.as_str());
        let _ = writeln!(
            page,
            "- **`{method} {path}`** ({role}): {about}{request} Reply: {reply}."
        );
    }
    let _ = writeln!(
        page,
        "- **`GET {OPENAPI}`** (viewer): The OpenAPI document.\n\
         - **`GET {METRICS}`** (viewer): The [metrics](metrics.md), as text for Prometheus."
    );
    assert_current("docs/src/admin-api.md", &page);
}
