//! A slip in a rule over results, resources or callers is an error or a remark, and never guards nothing in silence.

use super::calls::{SITE, tried};
use proto::policy::{
    self, TargetKind,
    dialect::{load_kept, load_stored},
    load, report,
};

#[test]
fn each_slip_is_named() {
    let mask = |mask: &str| format!("all_tools: {{ mask: [{mask}] }}");
    let uri = |uri: &str| format!("resources: {{ default: allow, uris: {{ '{uri}': {{}} }} }}");
    let like = |pattern: &str| {
        format!(
            "tools: {{ t: {{ require: [{{ conditions: [{{ path: args.a, op: like, value: '{pattern}' }}] }}] }} }}"
        )
    };
    for (keys, told) in [
        (mask(""), "no usable item"),
        (mask("{}"), "finds nothing"),
        (mask("{ find: [secret] }"), "secrets"),
        (mask("{ fields: [user.password] }"), "the last key alone"),
        (mask("{ fields: [$.password] }"), "not paths"),
        (mask("{ fields: [_] }"), "names nothing"),
        (mask("{ fields: ['a, b'] }"), "several in one"),
        (mask("{ find: [email], except: ['*@*'] }"), "every value"),
        (
            mask("{ find: [email], except: ['@example.com'] }"),
            "the whole value",
        ),
        (mask("{ patterns: { id: '^a+$' } }"), "inside a longer text"),
        ("all_tools: { result_max: 200 }".into(), "from 1KiB"),
        ("all_tools: { marks: [Untrusted] }".into(), "lower case"),
        (
            "all_tools: { set: { args.a.0: 1 } }".into(),
            "an element of a list",
        ),
        ("hide: ['file:///a/*']".into(), "guards no resource"),
        (uri("file:///srv/a/"), "nothing in it"),
        (uri("file://srv/a/*"), "stands a host"),
        (uri("file:///srv/{name}"), "a template"),
        (uri("https://example.com*"), "other hosts"),
        (like("*@*example.com"), "other domains"),
        (like("https://*example.com/*"), "other domains"),
        (like("*.com"), "a URL of another host"),
    ] {
        let text = report::check(&format!("version: '1'\ndefault: allow\n{keys}"), 8).to_text("p");
        assert!(text.contains(told), "{keys}: {text}");
    }
}

#[test]
fn a_phone_number_does_not_swallow_the_beginning_of_the_next() {
    let policy = load("version: '1'\ndefault: allow\nall_tools: { mask: [{ in: args, find: [phone], action: mask }] }").unwrap();
    for next in ["(415) 555-0132", "415-555-0132"] {
        let arguments = format!(r#"{{"a":"+49 30 1234567 {next}"}}"#);
        let text = tried(&policy, "t", &arguments).unwrap().to_text("p");
        assert!(
            text.matches("[masked phone").count() == 2 && !text.contains("555-"),
            "{text}"
        );
    }
}

/// The one error of a document that is refused, although it opens once it is stored or kept.
#[track_caller]
fn refusal(document: &str) -> String {
    let problems = load(document).expect_err(document);
    for loader in [load_stored, load_kept] {
        let loaded = loader(document).unwrap_or_else(|why| panic!("{document}: {why:?}"));
        assert_eq!(loaded.errors().count(), 1, "{document}: {problems:?}");
    }
    report::problems_text(&problems, "p")
}

fn passes_when_stored(document: &str, tool: &str) -> bool {
    let loaded = load_stored(document).expect("a stored policy opens");
    let report = tried(&loaded, tool, r#"{"url":"a","to":"b"}"#).expect("the call can be tried");
    report.to_text("p").contains("admitted")
}

#[test]
fn rules_for_every_tool_do_not_lift_the_default() {
    for rules in [
        "limits: [{ counter: c, window: day, max: 9 }]",
        "mask: [{ find: [secrets] }]",
        "marks: [seen], risk: low",
        "deny_if: [{ conditions: [{ path: args.to, op: eq, value: x }] }]",
    ] {
        let head = "version: '1'\ndefault: deny\n";
        let document = format!("{head}tools: {{ search: {{}}, '*': {{ {rules} }} }}");
        let told = refusal(&document);
        let line = told
            .split('`')
            .find(|part| part.starts_with("all_tools: "))
            .unwrap();
        let mended = format!("{head}tools: {{ search: {{}} }}\n{line}");
        let [stored, mended] = [load_stored(&document), load(&mended)].map(|loaded| {
            let policy = loaded.unwrap().policy;
            serde_json::to_string(&(policy.tools, policy.all, policy.guards)).unwrap()
        });
        assert_eq!(stored, mended);
        assert!(passes_when_stored(&document, "search") && !passes_when_stored(&document, "wipe"));
        assert!(load(&document.replace("default: deny", "default: allow")).is_ok());
    }
    for document in [
        "version: '1'\ndefault: deny\ntools: { '*': { unchecked_calls: allow } }",
        "default: deny\ntools: { '**': { rules: [{ rate_limit: { max: 9, window: 60 } }] } }",
    ] {
        assert!(refusal(document).contains("would allow every tool"));
        assert!(!passes_when_stored(document, "wipe"));
    }
}

#[test]
fn a_slip_in_a_rule_is_an_error_and_denies_its_tool_once_it_is_stored() {
    let condition = |path: &str, op: &str, value: &str| {
        format!("conditions: [{{ path: '{path}', op: {op}, value: '{value}' }}]")
    };
    let native =
        |rules: &str| format!("version: '1'\ndefault: allow\ntools: {{ t: {{ {rules} }} }}");
    let mut cases = vec![
        (native("set: { 'args.*': 1 }"), "`args.to`"),
        (native("approve: [{ hide: ['args.a,args.b'] }]"), "`args.a`"),
        (
            native(
                "limits: [{ counter: c, window: day, max: 9, increment_from: 'args.a args.b' }]",
            ),
            "`args.a`",
        ),
    ];
    for (condition, line) in [
        (condition("args.*", "contains", "x"), "`args.to`"),
        (
            condition("args.items.*.id", "eq", "x"),
            "`args.items[*].id`",
        ),
        (condition("args.a, args.b", "eq", "x"), "`args.a`"),
        (condition("args.a|args.b", "eq", "x"), "`args.a`"),
        (
            condition("args.target", "like", "*.example.com"),
            "://*.example.com/*",
        ),
        (
            condition("args.url", "like", "*.example.de"),
            "://*.example.de/*",
        ),
        (
            condition("args.url", "not_like", "*example.com"),
            "://*.example.com/*",
        ),
    ] {
        let documents = [
            native(&format!("deny_if: [{{ {condition} }}]")),
            native(&format!("require: [{{ {condition} }}]")),
            format!("version: '1'\ntools: {{ t: {{ rules: [{{ name: n, {condition} }}] }} }}"),
            format!("tools: {{ t: {{ rules: [{{ {condition} }}] }} }}"),
        ];
        cases.extend(documents.map(|document| (document, line)));
    }
    for (document, line) in cases {
        assert!(refusal(&document).contains(line), "{}", refusal(&document));
        assert!(!passes_when_stored(&document, "t"), "{document}");
        assert!(passes_when_stored(&document, "other"), "{document}");
        let for_all = document.replace("{ t:", "{ '*':");
        assert!(!passes_when_stored(&for_all, "other"), "{for_all}");
    }
    for condition in [
        condition("args.host", "like", "*.example.com"),
        condition("args.url", "like", "*.pdf"),
        condition("args.file", "like", "*.tar.gz"),
        condition("args.first name", "eq", "x"),
        condition(r#"args["a, *"]"#, "eq", "x"),
    ] {
        let document = native(&format!("require: [{{ {condition} }}]"));
        assert!(load(&document).is_ok(), "{document}");
    }
}

#[test]
fn a_name_that_matches_nothing_is_an_error_and_denies_what_it_stands_for_once_it_is_stored() {
    use TargetKind::{Prompt, Resource, Tool};
    let asks = "{ approve: [{}] }";
    let slip = "{ deny_if: [{ conditions: [{ path: 'args.*', op: eq, value: x }] }] }";
    for (keys, line, kind, meant) in [
        ("hide: ['drop_?']".to_owned(), r#""drop_*""#, Tool, "drop_a"),
        (
            "hide: ['drop_[ab]']".to_owned(),
            r#""drop_*""#,
            Tool,
            "drop_a",
        ),
        (
            format!("tools: {{ 'drop_?': {asks} }}"),
            r#""drop_*""#,
            Tool,
            "drop_a",
        ),
        (
            "hide: ['db://pay/*']".to_owned(),
            r#"uris: { "db://pay/*": { deny_if"#,
            Resource,
            "db://pay/1",
        ),
        (
            format!("tools: {{ 'db://pay': {asks} }}"),
            r#""db://pay": {"approve""#,
            Resource,
            "db://pay",
        ),
        (
            format!("prompts: {{ default: allow, names: {{ 'a?': {asks} }} }}"),
            r#""a*""#,
            Prompt,
            "a1",
        ),
        (
            format!("prompts: {{ default: allow, names: {{ a: {slip} }} }}"),
            "`args.to`",
            Prompt,
            "a",
        ),
    ] {
        let document = format!("version: '1'\ndefault: allow\n{keys}");
        assert!(refusal(&document).contains(line), "{}", refusal(&document));
        let stored = load_stored(&document).unwrap().policy;
        let policy = policy::compile(&stored, SITE).unwrap();
        let section = policy.section(kind).unwrap();
        let passes = |name| section.lists(name) && section.closure(name).is_none();
        assert!(!passes(meant) && passes("db://other"), "{keys}");
    }
}
