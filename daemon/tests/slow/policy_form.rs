//! The model behind the policy editor: rows are read from a document's text, and written back as small edits of it.

use daemon_config::policy_form::{
    ALL_TOOLS, Action, EMPTY, Effect, Field, PolicyForm, PolicySection, Row,
};
use daemon_tests_support::setups::policy_form::{GUARDED, RICH, change, read, shipped};
use serde_json::json;

/// What a policy decides about some calls of a tool, and what it charges.
fn decisions(form: &PolicyForm, tool: &str) -> Vec<(&'static str, Vec<String>)> {
    let decide = |arguments| {
        let call = proto::trial::Trial::of_tool(tool, arguments, 0);
        let report = proto::trial::trial(Default::default(), form.loaded(), &call).unwrap();
        (report.code, report.charges)
    };
    [
        "{}",
        r#"{"amount": 7, "currency": "usd"}"#,
        r#"{"amount": 70000}"#,
    ]
    .map(decide)
    .into()
}

#[test]
fn any_edit_of_a_row_changes_the_meaning_of_that_tool_alone() {
    let documents = shipped()
        .into_iter()
        .chain([RICH.to_owned(), EMPTY.to_owned()])
        .chain(std::iter::repeat_n(GUARDED.to_owned(), 4));
    for (seed, text) in (1_u64..).zip(documents) {
        let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut below = |bound: usize| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (state >> 33) as usize % bound
        };
        let mut form = read(&text);
        if !form.is_native() {
            form = form.converted().unwrap();
        }
        let rows = rows(&form);
        for _ in 0..40 {
            let own = &rows[below(rows.len())];
            let (section, tool) = (own.0, &own.1);
            form = form.in_section(section);
            let (before, mut row) = (form.row(tool), form.row(tool));
            change(&mut row, section, &mut below);
            let story = format!("seed {seed}: {tool} as {row:?} in\n{}", form.text());
            let changed = match form.with_row(tool, &row, &[]) {
                Ok(changed) => changed,
                Err(refusal) => {
                    let has_cause = form.text().contains('&')
                        || before.action == Action::Hide && !form.standing(tool).named
                        || row.action == Action::Limit
                            && row.rules.iter().any(|rule| rule.effect == Effect::Approve)
                        || wider_patterns(&form, tool).any(|pattern| {
                            refusal
                                .message
                                .contains(&format!("instead_of: \"{pattern}\""))
                        });
                    assert!(
                        has_cause && refusal.field == Field::Row,
                        "{refusal:?}, {story}"
                    );
                    continue;
                }
            };
            for (of, other) in rows.iter().filter(|other| *other != own) {
                if *of == PolicySection::Tools && section != PolicySection::AllTools {
                    assert_eq!(
                        decisions(&form, other),
                        decisions(&changed, other),
                        "{story}"
                    );
                }
                assert_eq!(
                    form.in_section(*of).row(other),
                    changed.in_section(*of).row(other),
                    "{story}"
                );
            }
            let after = changed.row(tool);
            assert_eq!(after.settings, row.settings, "{story}");
            if row.settings == before.settings {
                assert_eq!(guards(&form), guards(&changed), "{story}");
            }
            if row.action == before.action {
                assert_eq!(fields(&after), fields(&row), "{story}");
            } else {
                assert_eq!(after.action, row.action, "{story}");
            }
            if row.action != before.action && section == PolicySection::Tools {
                let code = decisions(&changed, tool)[1].0;
                assert_eq!(code == "hidden", row.action == Action::Hide, "{story}");
                assert!(row.action != Action::Deny || code != "admit", "{story}");
            }
            form = changed;
        }
    }
}

/// The patterns that cover another entry, whose edit is refused if it would drop their rules.
fn wider_patterns<'f>(form: &'f PolicyForm, name: &'f str) -> impl Iterator<Item = &'f str> {
    form.names().filter(move |other| {
        let prefix = other.strip_suffix('*');
        *other != name && prefix.is_some_and(|prefix| name.starts_with(prefix))
    })
}

/// The rows of every section, with a tool in the place of each pattern, and two tools without a rule.
fn rows(form: &PolicyForm) -> Vec<(PolicySection, String)> {
    let tools = form.names().chain(["new", "null"]);
    let mut rows: Vec<_> = tools
        .map(|name| (PolicySection::Tools, name.replace('*', "x")))
        .collect();
    rows.push((PolicySection::AllTools, ALL_TOOLS.into()));
    for section in PolicySection::OPTIONAL {
        rows.extend(
            form.in_section(section)
                .names()
                .map(|name| (section, name.to_owned())),
        );
    }
    rows
}

/// The masks, sizes, marks, fixed arguments and deciders of a policy, as the gateway has loaded them.
fn guards(form: &PolicyForm) -> serde_json::Value {
    let policy = &form.loaded().policy;
    let sections = [
        Some(policy),
        policy.resources.as_deref(),
        policy.prompts.as_deref(),
    ];
    let entries = sections
        .into_iter()
        .flatten()
        .flat_map(|section| &section.tools);
    let guarded = entries
        .filter(|entry| !entry.guards.is_empty())
        .map(|entry| (&entry.name, &entry.guards));
    json!([policy.guards, policy.marks_last_ms, Vec::from_iter(guarded)])
}

/// What a row's fields hold, in any order.
fn fields(row: &Row) -> Vec<String> {
    let limits = (row.limits.iter()).map(|l| format!("{} {} {}", l.max, l.window, l.scope));
    let rules = row.rules.iter().map(|rule| {
        let conditions = rule.conditions.iter();
        let tests: Vec<_> = conditions
            .map(|c| (&c.path, &c.op, c.value.replace('"', "")))
            .collect();
        format!(
            "{:?} {tests:?} {} {}",
            rule.effect, rule.after, rule.message
        )
    });
    let mut fields: Vec<String> = limits.chain(rules).collect();
    fields.sort();
    fields
}
