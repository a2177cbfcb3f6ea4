//! The `resources`, `prompts` and `events` of a policy. Each is compiled as a policy of its own,
//! whose tools are URIs or names.

use super::{
    arguments::Arguments,
    compile::{Check, Entry, Plan, Policy, Rules},
    condition::Condition,
    decision::{Code, Denial},
    entries::in_force,
    ir::{Guards, Literal, Target, TargetKind, Test},
    like::LikePattern,
    text, uri,
};
use crate::{mask::MaskSide, mcp::apps, names::Glob};
use smallvec::SmallVec;
use std::borrow::Cow;

/// Most entries whose rules add up for one name. Each may read the arguments once more.
const MATCHES_MAX: usize = 64;

/// One plan for each entry that applies, the most specific first. The first has `all_tools` too.
pub(super) type Plans<'a> = SmallVec<&'a Plan, 1>;

impl Policy {
    /// The policy that judges targets of this kind. `None`: there is no such section, and all of them pass.
    #[inline]
    pub fn section(&self, kind: TargetKind) -> Option<&Self> {
        match kind {
            TargetKind::Tool => Some(self),
            TargetKind::Resource => self.resources.as_deref(),
            TargetKind::Prompt => self.prompts.as_deref(),
            TargetKind::Event => self.events.as_deref(),
        }
    }

    /// The name of a target as rules read it: a URI has its percent escapes decoded.
    pub fn resolved_name<'n>(&self, target: Target<'n>) -> Cow<'n, str> {
        let resolved = self.section(target.kind).and_then(|section| {
            section
                .rules()
                .find_map(|own| own.entry_name(target.name).ok())
        });
        resolved.unwrap_or(target.name.into())
    }

    /// The key of a rule that acts on an event in the gateway. A webhook would bypass that rule.
    pub fn escaped_by_webhook(&self, event: Target<'_>) -> Option<&'static str> {
        let of_guards = |guards: &Guards| {
            // Every field is named, so that a new guard does not compile until it has decided.
            let Guards {
                masks,
                result_max,
                scans,
                marks: _,
                set: _,
                deciders: _,
                audit_args: _,
            } = guards;
            let has_mask = masks.iter().any(|mask| mask.side == MaskSide::Result);
            let has_scan = scans.iter().any(|scan| scan.side == MaskSide::Result);
            (has_mask.then_some("mask"))
                .or(has_scan.then_some("scan"))
                .or(result_max.as_ref().map(|_| "result_max"))
        };
        let escaped = self.guards(event).into_iter().find_map(of_guards);
        escaped.or_else(|| self.marks_of(event).first().map(|_| "marks"))
    }

    /// Why every use of this resource or prompt is denied, if it is. Such a one is not listed, completed or subscribed to.
    pub fn closure(&self, name: &str) -> Option<Denial<'_>> {
        self.first_denial(|own| own.closure(name))
    }

    /// The same for a template of resources, which is denied if each URI that it can give is.
    pub fn template_closure(&self, template: &str) -> Option<Denial<'_>> {
        if !template.contains('{') {
            return self.closure(template);
        }
        self.first_denial(|own| own.template_closure(template))
    }

    /// The same for a directory. One that no entry names is open if something in it is.
    pub fn directory_closure(&self, uri: &str) -> Option<Denial<'_>> {
        let content = format!("{}/{{path}}", uri.trim_end_matches('/'));
        self.first_denial(|own| {
            own.closure(uri).filter(|denial| {
                denial.code != Code::Default || own.template_closure(&content).is_some()
            })
        })
    }
}

impl Rules {
    /// The text by which entries are looked up.
    pub(super) fn entry_name<'n>(&self, name: &'n str) -> Result<Cow<'n, str>, Denial<'static>> {
        // A section that allows all and names nothing has no rule that another spelling could
        // escape.
        let has_rules = !self.names.is_empty() || self.unlisted.is_none();
        let Some(uris) = self.uris.as_ref().filter(|_| has_rules) else {
            return Ok(name.into());
        };
        // Conditions, the keys of limits and deciders compare the URI as text.
        let is_compared = |uri: &str| {
            self.plans_of(uri)
                .is_ok_and(|plans| plans.iter().any(|plan| !plan.paths.is_empty()))
                || self
                    .entry_guards
                    .matching(uri)
                    .any(|guards| !guards.deciders.is_empty())
        };
        let read = uris.read(name).and_then(|uri| match uri::is_plainly_spelled(name) || !is_compared(&uri) {
    true => Ok(uri),
    false => Err("has a needless percent escape, slash, query or fragment, or another spelling of its host"),
});
        read.map_err(|why| {
            let message = format!(
                "The URI {} {why}, and servers may read it differently than the policy",
                text::quoted(name)
            );
            Denial::new(Code::Rule, "/resources", message)
        })
    }

    /// What a call must pass.
    #[inline(always)]
    pub(super) fn plan(&self, name: &str) -> Result<Plans<'_>, Denial<'static>> {
        let plans = match self.uris {
            None => self.plans_of(name)?,
            Some(_) => self.plans_of_uri(name)?,
        };
        if plans.is_empty() {
            return Err(self.default_denial(name));
        }
        Ok(plans)
    }

    #[cold]
    fn plans_of_uri(&self, uri: &str) -> Result<Plans<'_>, Denial<'static>> {
        let plans = self.plans_of(&self.entry_name(uri)?)?;
        // `Policy::page_denial` judges such a page in the place of the default.
        if plans.is_empty() && apps::is_page(uri) {
            return Ok(Plans::inline([&self.for_all]));
        }
        Ok(plans)
    }

    /// For a text from [`Self::entry_name`]. There is no plan for a name that the default denies.
    #[inline(always)]
    fn plans_of(&self, name: &str) -> Result<Plans<'_>, Denial<'static>> {
        let only = match self.tools.find(name) {
            Some(entry) if entry.is_alone => Some(&entry.plan),
            Some(_) => return self.added_up(name),
            None => self.unlisted.as_ref(),
        };
        Ok(only.map_or_else(Plans::new, |plan| Plans::inline([plan])))
    }

    #[inline(never)]
    fn added_up(&self, name: &str) -> Result<Plans<'_>, Denial<'static>> {
        let mut matching = self.tools.matching(name);
        let best = matching.next();
        let matters = |entry: &&Entry| entry.added_plan.is_some() || !entry.instead_of.is_empty();
        let entries: SmallVec<&Entry, 4> =
            best.into_iter().chain(matching.filter(matters)).collect();
        if entries.len() > MATCHES_MAX {
            let message = format!(
                "More than {MATCHES_MAX} entries of the policy match the {} {}: its operator must \
                 join some of their patterns",
                self.kind.noun(),
                text::quoted(name)
            );
            return Err(Denial::new(Code::Rule, "(gateway)", message));
        }
        let mut entries = in_force(entries.into_iter()).into_iter();
        let first = entries.next().map(|entry| &entry.plan);
        let added = entries.filter_map(|entry| entry.added_plan.as_ref());
        Ok(first.into_iter().chain(added).collect())
    }

    #[cold]
    pub(super) fn default_denial(&self, name: &str) -> Denial<'static> {
        let message = format!(
            "The policy does not list the {} {} and denies by default",
            self.kind.noun(),
            text::quoted(name)
        );
        Denial::new(Code::Default, "(default deny)", message)
    }

    pub(super) fn closure<'a>(&'a self, name: &str) -> Option<Denial<'a>> {
        let of_plan = |plan: &'a Plan| match self.uris {
            Some(_) if !plan.paths.is_empty() && plan.paths.claims.is_empty() => {
                closure_of_uri(plan, name)
            }
            Some(_) | None => closure(plan, |_| None),
        };
        match self.plan(name) {
            Ok(plans) => plans.into_iter().find_map(of_plan),
            Err(denial) => Some(denial),
        }
    }

    fn template_closure(&self, template: &str) -> Option<Denial<'_>> {
        let text = without_escapes(&uri::template_as_glob(template));
        let glob = Glob::new(&text);
        let holds = |condition: &Condition| holds_for_all(condition, &text, &glob);
        let closure_of = |name: &str| match self.plans_of(name) {
            Ok(plans) if plans.is_empty() => Some(self.default_denial(template)),
            Ok(plans) => plans.into_iter().find_map(|plan| closure(plan, holds)),
            Err(denial) => Some(denial),
        };
        // The template as a name gets the entries that cover all of it. Others may open a part.
        let denial = closure_of(&text)?;
        let mut common = self
            .names
            .iter()
            .filter_map(|(name, _)| match Glob::is_glob(name) {
                true => glob.common_name(&Glob::new(name)),
                false => glob.matches(name).then(|| name.clone()),
            });
        common
            .all(|name| closure_of(&name).is_some())
            .then_some(denial)
    }
}

/// The first denial that depends on neither the caller nor the time. `holds` gives a condition's result where that is certain.
fn closure(plan: &Plan, mut holds: impl FnMut(&Condition) -> Option<bool>) -> Option<Denial<'_>> {
    let mut for_everybody = plan.steps.iter().filter(|step| step.after.is_empty());
    let step = for_everybody.find(|step| match &step.what {
        Check::Deny => true,
        Check::Require(all) => all.iter().any(|condition| holds(condition) == Some(false)),
        Check::DenyIf(all) => all.iter().all(|condition| holds(condition) == Some(true)),
        Check::Charge(..) | Check::Approve(_) => false,
    })?;
    Some(Denial::new(Code::Rule, &*step.rule, &*step.message))
}

fn closure_of_uri<'a>(plan: &'a Plan, uri: &str) -> Option<Denial<'a>> {
    let params = serde_json::json!({ "uri": uri }).to_string();
    let mut arguments = Arguments::new(Some(params.as_bytes()), None, &plan.paths);
    closure(plan, |condition| match condition {
        Condition::Argument(argument, test) => {
            test.fits(arguments.value(argument.index).ok()?, &[]).ok()
        }
        Condition::Elements(_) | Condition::Counter(..) => None,
    })
}

/// A condition's result, if it is the same for every URI that `glob` matches. `text` is how that glob is written.
fn holds_for_all(condition: &Condition, text: &str, glob: &Glob) -> Option<bool> {
    let Condition::Argument(argument, value_test) = condition else {
        return None;
    };
    let is_like = |patterns: &[LikePattern]| {
        let globs = Vec::from_iter(
            patterns
                .iter()
                .map(|pattern| Glob::new(&without_escapes(pattern.as_str()))),
        );
        let is_covered = globs.iter().any(|pattern| pattern.matches(text));
        let overlaps =
            |pattern: &Glob| glob.matches(pattern.as_str()) || glob.common_name(pattern).is_some();
        (is_covered || !globs.iter().any(overlaps)).then_some(is_covered)
    };
    let is_in = |uris: &[Literal]| {
        let may_be = uris
            .iter()
            .any(|uri| matches!(uri, Literal::String(uri) if glob.matches(&without_escapes(uri))));
        (!may_be).then_some(false)
    };
    #[allow(
        clippy::wildcard_enum_match_arm,
        reason = "the result of any other test is not known"
    )]
    match &value_test.test {
        _ if argument.path.as_str() != "args.uri" => None,
        Test::Like(patterns) => is_like(patterns),
        Test::NotLike(patterns) => is_like(patterns).map(|is| !is),
        Test::In(uris) => is_in(uris),
        Test::NotIn(uris) => is_in(uris).map(|is| !is),
        Test::Contains(Literal::String(part)) => text
            .split('*')
            .any(|fixed| fixed.contains(part))
            .then_some(true),
        _ => None,
    }
}

/// A pattern need not be a whole URI, and stays as it is then.
pub(super) fn without_escapes(pattern: &str) -> String {
    uri::decoded(pattern).map_or_else(|_| pattern.to_owned(), Cow::into_owned)
}
