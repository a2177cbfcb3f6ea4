use super::*;
use crate::{
    identity::Claims,
    mcp::{DefinitionKind, Era},
    policy::{
        ArgumentTypes, BudgetTerms, Code, Dispatch, PageOwner, Price, Rating, Risk, Target, Usage,
        compile, load, report::NOWHERE,
    },
    scan::{self, Body, Bounds, Sender},
};
use proto_ledger::limit::{CounterKey, Limit, Window};
use serde_json::json;

/// The steps in the order that the manual promises, each with the rule that its denial names.
const PROMISED: [(Step, &str); 11] = [
    (Step::Answers, "(answers)"),
    (Step::Scanners, "(scanners)"),
    (Step::Rules, "/tools/call_tool/deny_if/0"),
    (Step::InnerCall, "(hidden)"),
    (Step::Refusals, "(call)"),
    (Step::Pins, "(pin)"),
    (Step::Masks, "(masks)"),
    (Step::Deciders, "(decider pdp)"),
    (Step::Types, "(gateway)"),
    (Step::Budget, "(budget)"),
    (Step::ServerLimits, "(server)/limits/0"),
];

/// A call of `call_tool` for `draw`, to which every step applies.
#[derive(Default)]
struct Scene {
    denying: Vec<Step>,
    /// The steps whose facts must be fetched first.
    lacking: Vec<Step>,
    is_shadow: bool,
    is_resumed: bool,
}

#[derive(Debug, PartialEq)]
enum Outcome {
    Passes { cost: Option<u64> },
    Records(String),
    Denied(String),
    Lacks(Step),
}

impl Scene {
    fn denying(steps: &[Step]) -> Self {
        Self {
            denying: steps.into(),
            ..Self::default()
        }
    }

    fn denies(&self, step: Step) -> bool {
        self.denying.contains(&step)
    }

    fn fact<T>(&self, step: Step, value: T) -> Result<T, Step> {
        if self.lacking.contains(&step) {
            Err(step)
        } else {
            Ok(value)
        }
    }

    fn outcome(&self) -> Outcome {
        let is_draw = json!([{ "path": "args.name", "op": "eq", "value": "draw" }]);
        let document = json!({
            "version": "1",
            "default": "allow",
            "mode": if self.is_shadow { "shadow" } else { "enforce" },
            "hide": [if self.denies(Step::InnerCall) { "draw" } else { "other" }],
            "tools": { "call_tool": { "authorize": ["pdp"], "deny_if": [{ "conditions": is_draw, "after": ["read"] }] } },
        });
        let policy = compile(&load(&document.to_string()).unwrap().policy, NOWHERE).unwrap();
        let body = br#"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"call_tool","arguments":{"name":"draw"}}}"#;
        let Ok(Body::One(message)) = scan::read(body, &Bounds::default(), Sender::Client) else {
            panic!("it is one message");
        };
        let objection = |step, rule| self.denies(step).then(|| Denial::new(Code::Mask, rule, ""));
        let price = Price {
            units: if self.denies(Step::Budget) { 11 } else { 2 },
            times: None,
        };
        let terms = BudgetTerms {
            max: Some(10),
            per_person: None,
            window: Window::Duration(60_000),
        };
        let max = u64::from(!self.denies(Step::ServerLimits));
        let limits = json!([{ "tools": "draw", "counter": "c", "window": "day", "max": max }]);
        let limits = crate::doc::parse(&limits.to_string()).unwrap();
        let limits: Vec<_> = crate::doc::from_node(&limits).unwrap();
        let limit = crate::policy::dialect::read_server_limits(&limits)
            .0
            .remove(0);
        let request = Request {
            message: &message,
            subject: Subject::of(&message, Era::Legacy, None, &[]).unwrap(),
            caller: Caller::default(),
            policy: Some(&policy),
            objections: Some(&Objections {
                to_answers: objection(Step::Answers, "(answers)"),
                to_call: objection(Step::Refusals, "(call)"),
                of_masks: objection(Step::Masks, "(masks)"),
            }),
            prices: Some(&Prices::new(vec![("draw".into(), price)])),
            budget: Some(&Budget::new("g", None, terms, NOWHERE.secret)),
            server_limits: &[crate::policy::ServerLimit::new("s", limit, NOWHERE.secret)],
            enforces_pins: true,
            may_name_tool: true,
            is_resumed: self.is_resumed,
        };
        match decide(&request, self) {
            Err(step) => Outcome::Lacks(step),
            Ok(Decision { verdict, cost, .. }) => match verdict {
                Verdict::Admit { shadow: None, .. } => Outcome::Passes { cost },
                Verdict::Admit {
                    shadow: Some(denial),
                    ..
                } => Outcome::Records(denial.rule.into()),
                Verdict::Deny(denial) => Outcome::Denied(denial.rule.into()),
                Verdict::Hold(_) => panic!("no rule asks"),
            },
        }
    }
}

impl Usage for Scene {
    fn used(&self, _: &Limit, _: CounterKey, _: u64) -> u64 {
        0
    }

    fn known_refusal(&self, _: &Limit, _: CounterKey, _: u64, _: u64) -> Option<Option<u64>> {
        None
    }
}

impl Facts for Scene {
    type Missing = Step;

    fn counters(&self) -> &dyn Usage {
        self
    }

    fn claims(&self) -> Option<&Claims> {
        None
    }

    fn marks(&self, _: &[String]) -> Result<Marked, Step> {
        let marked = if self.denies(Step::Rules) {
            Marked::Yes
        } else {
            Marked::No
        };
        self.fact(Step::Rules, marked)
    }

    fn asks_user(&self) -> bool {
        false
    }

    fn rating(&self, _: &str, _: Option<&[u8]>) -> Fact<Rating, Step> {
        Ok(Rating::declared(Risk::Low))
    }

    fn dispatch(&self, tool: &str, _: Option<&[u8]>) -> Fact<Dispatch, Step> {
        let by_name = Dispatch::By {
            name_key: "name".into(),
            arguments_key: Some("arguments".into()),
            is_sure: true,
        };
        let dispatch = if tool == "call_tool" {
            by_name
        } else {
            Dispatch::None
        };
        self.fact(Step::InnerCall, dispatch)
            .map_err(Unknown::Missing)
    }

    fn is_listed(&self, _: &str) -> Fact<bool, Step> {
        Ok(true)
    }

    fn inner_types(&self, _: &str) -> Option<&ArgumentTypes> {
        None
    }

    fn keep(&self, _: Box<[u8]>) -> &[u8] {
        panic!("the call has no JSON text")
    }

    fn stop(&self, _: &str) -> Option<Denial<'static>> {
        None
    }

    fn edited_for(&self, _: &InnerTool) -> Result<(), Step> {
        Ok(())
    }

    fn renewed_types(&self, _: &str) -> Fact<(), Step> {
        if self.denies(Step::Types) {
            return Err(Unknown::ListFailed("it is down".into()));
        }
        self.fact(Step::Types, ()).map_err(Unknown::Missing)
    }

    fn is_schema_withheld(&self, _: &str) -> Fact<bool, Step> {
        Ok(false)
    }

    fn schema(&self, _: Target<'_>) -> Fact<Option<&[u8]>, Step> {
        Ok(None)
    }

    fn page_owner(&self, _: &str, _: &Policy) -> Fact<PageOwner, Step> {
        Ok(PageOwner::Allowed)
    }

    fn pin(&self, _: DefinitionKind, _: Option<&str>) -> Fact<Pin, Step> {
        let pin = if self.denies(Step::Pins) {
            Pin::Changed
        } else {
            Pin::Accepted
        };
        self.fact(Step::Pins, pin).map_err(Unknown::Missing)
    }

    fn scanned_arguments(&self) -> Result<Option<Denial<'static>>, Step> {
        let denial = Denial::new(Code::Scanner, "(scanners)", "");
        self.fact(
            Step::Scanners,
            self.denies(Step::Scanners).then_some(denial),
        )
    }

    fn answers(
        &self,
        _: &[&str],
        _: Target<'_>,
        _: Option<&[u8]>,
    ) -> Result<Vec<Option<Answer>>, Step> {
        let answer = if self.denies(Step::Deciders) {
            Answer::Deny(None)
        } else {
            Answer::Allow
        };
        self.fact(Step::Deciders, vec![Some(answer)])
    }
}

#[test]
fn a_call_that_no_step_denies_passes_at_its_price() {
    assert_eq!(
        Scene::default().outcome(),
        Outcome::Passes { cost: Some(2) }
    );
}

#[test]
fn of_two_steps_that_deny_the_earlier_one_gives_the_denial() {
    assert_eq!(PROMISED.len(), Step::ALL.len());
    for (at, (first, rule)) in PROMISED.into_iter().enumerate() {
        for (second, _) in &PROMISED[at..] {
            let outcome = Scene::denying(&[first, *second]).outcome();
            assert_eq!(
                outcome,
                Outcome::Denied(rule.into()),
                "{first:?} and {second:?}"
            );
        }
    }
}

#[test]
fn a_fact_is_fetched_only_for_a_call_that_the_earlier_steps_let_pass() {
    use Step::{Deciders, InnerCall, Pins, Rules, Scanners, Types};
    for step in [Scanners, Rules, InnerCall, Pins, Deciders, Types] {
        let mut scene = Scene {
            lacking: vec![step],
            ..Scene::default()
        };
        assert_eq!(scene.outcome(), Outcome::Lacks(step));
        for (earlier, rule) in PROMISED.into_iter().take_while(|(other, _)| *other != step) {
            scene.denying = vec![earlier];
            assert_eq!(scene.outcome(), Outcome::Denied(rule.into()), "{step:?}");
        }
    }
}

#[test]
fn shadow_mode_lifts_only_the_steps_of_the_policy() {
    use Step::{Deciders, InnerCall, Masks, Rules, Types};
    for (step, rule) in PROMISED {
        let scene = Scene {
            is_shadow: true,
            ..Scene::denying(&[step])
        };
        let expected = if step == Types {
            Outcome::Passes { cost: Some(2) }
        } else if [Rules, InnerCall, Masks, Deciders].contains(&step) {
            Outcome::Records(rule.into())
        } else {
            Outcome::Denied(rule.into())
        };
        assert_eq!(scene.outcome(), expected, "{step:?}");
    }
}

#[test]
fn a_call_that_is_running_is_neither_priced_nor_put_to_deciders_again() {
    let scene = Scene {
        is_resumed: true,
        ..Scene::denying(&[Step::Pins, Step::Deciders, Step::Budget])
    };
    assert_eq!(scene.outcome(), Outcome::Passes { cost: None });
}
