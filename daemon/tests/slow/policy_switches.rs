//! Switching the actions of rows in the editor loses no key.

use daemon_config::policy_form::{Action, Limit, PolicyForm, PolicySection, Row};
use daemon_tests_support::setups::policy_form::{GUARDED, shipped};
use loadtest_server::Rng;
use proto::policy::report;

const CAREFUL: &str = r#"
version: "1"
default: deny
hide: [secret, "old_*"]
tools:
  wire:
    # Two people.
    approve: [{ by: [ana, ben], needs: 2, self: false, distinct: accounts, hide: [args.iban] }]
    limits: [{ counter: wired, window: day, max: 5000, increment_from: args.amount }]
  asked:
    approve: [{}]
    limits: [{ counter: own, window: minute, max: 30 }]
  closed:
    deny_if: [{ conditions: [], reason: Ask the team }]
  secret:
    approve: [{ needs: 3 }]
  "refund_*":
    limits: [{ counter: refunded, window: day, max: 1000, increment_from: args.amount }]
"#;

fn switched(
    form: &PolicyForm,
    saved: &PolicyForm,
    tool: &str,
    action: Action,
) -> Option<PolicyForm> {
    form.with_row_since(
        Some(saved),
        tool,
        &Row {
            action,
            ..form.row(tool)
        },
        &[],
    )
    .ok()
}

#[test]
fn clicks_that_end_where_they_began_leave_the_meaning_unchanged() {
    let mut rng = Rng::new(40);
    let texts = std::iter::repeat_n(CAREFUL.to_owned(), 40).chain(shipped());
    let forms = texts.filter_map(|text| PolicyForm::read(&text).ok().filter(PolicyForm::is_native));
    let guarded = PolicyForm::read(GUARDED).unwrap();
    let sections = PolicySection::ALL
        .into_iter()
        .chain([PolicySection::Tools; 4])
        .cycle()
        .take(12);
    for saved in forms.chain(sections.map(|section| guarded.in_section(section))) {
        let has_tools = saved
            .names()
            .eq(saved.in_section(PolicySection::Tools).names());
        let others = ["unnamed", "refund_card"].into_iter().filter(|_| has_tools);
        let names: Vec<_> = saved.names().chain(others).collect();
        let tools = [(); 3].map(|()| names[rng.below(names.len() as u64) as usize]);
        let mut clicks = Vec::from_iter((0..8).map(|_| {
            (
                tools[rng.below(3) as usize],
                Action::ALL[rng.below(5) as usize],
            )
        }));
        // Patterns go back first, because the rows of their tools follow them.
        let mut back = tools.map(|tool| (tool, saved.row(tool).action));
        back.sort_by_key(|(tool, _)| !tool.contains('*'));
        // Only Allow takes away a limit that a click on Limit has added.
        let back = back.map(|(tool, action)| [(tool, Action::Allow), (tool, action)]);
        clicks.extend(back.concat());
        let start = saved.clone();
        let end = clicks.iter().fold(start, |form, (tool, action)| {
            switched(&form, &saved, tool, *action).unwrap_or(form)
        });
        // A click gives a tool an entry of its own, which the saved policy may lack.
        let gained = tools.into_iter().filter(|tool| !saved.has_own_entry(tool));
        let end = gained.fold(end, |form, tool| {
            let (form, row) = (form.without(tool).unwrap(), saved.row(tool));
            // An entry with only a `risk` decides nothing, and is to stay.
            if saved.standing(tool).named {
                form.with_row(tool, &row, &[]).unwrap()
            } else {
                form
            }
        });
        assert_eq!(
            report::compare(saved.loaded(), end.loaded()),
            [],
            "{clicks:?} in\n{}",
            end.text()
        );
    }
}

#[test]
fn going_back_restores_the_text_and_unsaved_work_is_not_dropped() {
    let saved = PolicyForm::read(CAREFUL).unwrap();
    let allowed = switched(&saved, &saved, "wire", Action::Allow).unwrap();
    assert!(!allowed.text().contains("needs: 2"));
    assert_eq!(
        switched(&allowed, &saved, "wire", Action::Approve)
            .unwrap()
            .text(),
        CAREFUL
    );

    let mut row = saved.row("wire");
    row.limits.push(Limit::new(7, "hour"));
    let edited = saved.with_row("wire", &row, &[]).unwrap();
    assert!(switched(&edited, &saved, "wire", Action::Allow).is_none());
}

#[test]
fn a_changed_maximum_in_between_loses_neither_approvers_nor_a_shared_budget() {
    let saved = PolicyForm::read(CAREFUL).unwrap();
    let with_max = |form: &PolicyForm, tool: &str, max: &str| {
        let mut row = form.row(tool);
        max.clone_into(&mut row.limits[0].max);
        form.with_row_since(Some(&saved), tool, &row, &[]).unwrap()
    };
    assert!(switched(&saved, &saved, "wire", Action::Limit).is_none());
    let wire = with_max(&with_max(&saved, "wire", "4000"), "wire", "5000");
    let refund = with_max(
        &with_max(&saved, "refund_card", "500"),
        "refund_card",
        "1000",
    );
    for end in [wire, refund] {
        assert_eq!(
            report::compare(saved.loaded(), end.loaded()),
            [],
            "{}",
            end.text()
        );
    }
}
