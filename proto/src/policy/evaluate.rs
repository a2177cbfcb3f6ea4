//! Evaluates calls and methods. [`Policy::evaluate`] is total: every input has a verdict.

use super::{
    Policy,
    arguments::Arguments,
    call::{ToolCall, Usage},
    canonical::canonical,
    compile::{Amount, Check, Key, LimitCharge, Members, Methods, Plan, Rules, Step},
    condition::{self, Argument, Condition, counter_fits},
    decision::{Charges, Code, Denial, Hold, Verdict},
    hold::Question,
    ir::Dialect,
    missing, schema, text,
    value::{self, ValueRefusal},
};
use crate::scan::value::Type;
use proto_ledger::limit::{Charge, CounterKey, Kind, Limit, Scope, identity::counter_key};

/// Methods that every connection needs: they pass without a policy, and no policy can deny them by a list of allowed
/// methods.
pub const METHODS_ALWAYS: [&str; 3] = ["initialize", "server/discover", "ping"];
/// Longest `key` value that is shown to people, bytes.
pub const KEY_TEXT_MAX: usize = 128;

impl Policy {
    /// Evaluates one call.
    #[inline]
    pub fn evaluate<'a>(&'a self, call: &ToolCall<'a>, usage: &dyn Usage) -> Verdict<'a> {
        match &self.members {
            Members::One(rules) => rules.evaluate(call, usage),
            Members::Several(_) => self.evaluate_each(call, usage),
        }
    }

    /// Checks a method other than `tools/call`.
    pub fn check_method(&self, method: &str) -> Result<(), Denial<'_>> {
        match self.shadow {
            true => Ok(()),
            false => self.method_denial(method).map_or(Ok(()), Err),
        }
    }

    /// In shadow mode: the denial that [`Self::check_method`] would otherwise return.
    pub fn shadow_method_denial(&self, method: &str) -> Option<Denial<'_>> {
        self.method_denial(method).filter(|_| self.shadow)
    }

    /// Whether `tools/list` shows this tool: hidden and default-denied ones are removed, unless `list_denied: show`.
    pub fn lists(&self, tool: &str) -> bool {
        self.shadow || self.rules().all(|own| own.lists(tool))
    }

    /// Whether tools are ever removed from `tools/list`: if not, lists are forwarded without buffering.
    pub fn filters_lists(&self) -> bool {
        let filters = |own: &Rules| own.hides_unlisted() || !own.hidden.is_empty();
        !self.shadow && self.rules().any(filters) || self.hides_by_risk()
    }

    /// Whether any rule reads arguments: only then do the types matter that tools declare for them.
    pub fn reads_arguments(&self) -> bool {
        self.reads_arguments
    }

    /// Whether any call can be held for a person.
    pub fn asks_people(&self) -> bool {
        self.asks_people
    }

    /// The people whom its rules name under `by`.
    pub fn approvers(&self) -> impl Iterator<Item = &str> {
        self.approvers.iter().map(String::as_str)
    }

    /// Whether it says anything about single tools.
    pub fn names_tools(&self) -> bool {
        self.rules().any(|own| !own.names.is_empty())
    }

    /// A name or pattern of the policy that matches the name under which a tool is shown, and not the tool's own.
    pub fn misses_renamed(&self, own: &str, shown: &str) -> Option<&str> {
        let names = self.rules().flat_map(|rules| &*rules.names);
        let mut names = names.map(|(name, _)| name.as_str());
        names.find(|name| {
            let glob = crate::names::Glob::new(name);
            glob.matches(shown) && !glob.matches(own)
        })
    }

    /// Whether sessions have counters of their own.
    pub fn limits_sessions(&self) -> bool {
        self.limits
            .iter()
            .any(|limit| limit.scope == Scope::Session)
    }

    /// Changes when the tools that [`Self::lists`] shows may have changed. Rules and limits do not affect it.
    pub fn list_revision(&self) -> u64 {
        self.list_revision
    }

    /// The denial for a limit that is used up (`retry_after_ms: None` = the amount can never fit).
    #[cold]
    pub fn limit_denial<'a>(
        &'a self,
        limit: &'a Limit,
        remaining: u64,
        retry_after_ms: Option<u64>,
    ) -> Denial<'a> {
        let denial = limit_denial(limit, remaining, retry_after_ms, self.terse);
        self.attributed(denial, |own| own.has_limit(limit))
    }

    fn has_limit(&self, limit: &Limit) -> bool {
        self.limits.iter().any(|own| own.identity == limit.identity)
    }

    /// Adds to a limit's denial that some of its units were lost rather than spent.
    pub fn note_lost(&self, denial: &mut Denial<'_>, limit: &Limit, lost: u64) {
        denial.message = text::join(&denial.message, &text::lost(limit, lost, self.terse)).into();
    }

    /// The denial for a limit whose `key` already has `Charge::keys_max` distinct values.
    pub fn keys_denial<'a>(&'a self, limit: &'a Limit) -> Denial<'a> {
        let why = "the limit has reached its number of different keys in this window";
        let message = match &limit.on_deny {
            Some(message) => text::join(message, why),
            None => text::sentence(why),
        };
        let denial = Denial::new(Code::Rule, format!("{}/key", limit.rule), message);
        self.attributed(denial, |own| own.has_limit(limit))
    }

    /// Whether `denial_detail: code` hides rule, max and remaining from the agent.
    pub fn hides_detail(&self) -> bool {
        self.terse
    }

    /// Whether masks, `set` and `result_max` only record what they would do.
    pub fn shadows_guards(&self) -> bool {
        self.shadows_guards
    }

    /// Whether denials are recorded and not made (`mode: shadow`).
    pub fn is_shadow(&self) -> bool {
        self.shadow
    }

    fn method_denial(&self, method: &str) -> Option<Denial<'_>> {
        self.first_denial(|own| own.method_denial(method))
    }
}

impl Rules {
    pub(super) fn evaluate<'a>(&'a self, call: &ToolCall<'a>, usage: &dyn Usage) -> Verdict<'a> {
        let mut charges = Charges::new();
        if let Err(denial) = self.check_call(call, usage, &mut charges) {
            return self.held_or_denied(denial, charges, call, usage);
        }
        // In shadow mode no charge is ever refused later, so the denial to record is determined here.
        if self.shadow
            && let Some(denial) = known_denial(&charges, usage, call.unix_ms, self.terse)
        {
            return self.denied(denial);
        }
        if !charges.is_sorted_by_key(narrowness) {
            charges.sort_by_key(narrowness);
        }
        // A verdict is large, so the usual one is built where it is returned.
        let shadow = None;
        match self.restrictions(call, usage) {
            None => Verdict::Admit { charges, shadow },
            Some(found) => self.restricted(
                Verdict::Admit { charges, shadow },
                found,
                call.tool,
                usage.asks_user(),
            ),
        }
    }

    /// The verdict about a call that a rule does not let pass at once.
    #[cold]
    fn held_or_denied<'a>(
        &'a self,
        denial: Denial<'a>,
        charges: Charges<'a>,
        call: &ToolCall<'a>,
        usage: &dyn Usage,
    ) -> Verdict<'a> {
        // A limit that stands before the rule in the policy denies first.
        let is_ordered = self.dialect != Dialect::Native || self.shadow;
        let earlier = is_ordered.then(|| known_denial(&charges, usage, call.unix_ms, self.terse));
        let denial = earlier.flatten().unwrap_or(denial);
        let verdict = if denial.code == Code::Approval {
            match self.hold(call, usage, charges) {
                Ok(hold) if self.shadow => Verdict::Admit {
                    charges: hold.charges,
                    shadow: Some(denial.into()),
                },
                Ok(hold) => Verdict::Hold(hold),
                Err(denial) => self.denied(denial),
            }
        } else {
            self.denied(denial)
        };
        if !matches!(verdict, Verdict::Deny(_))
            && let Some(found) = self.restrictions(call, usage)
        {
            return self.restricted(verdict, found, call.tool, usage.asks_user());
        }
        verdict
    }

    #[cold]
    fn denied<'a>(&self, denial: Denial<'a>) -> Verdict<'a> {
        match self.shadow {
            true => Verdict::free(Some(denial)),
            false => Verdict::Deny(denial.by(self)),
        }
    }

    /// Finds all questions for a call that has passed the other steps, and that one rule holds.
    #[cold]
    fn hold<'a>(
        &'a self,
        call: &ToolCall<'a>,
        usage: &dyn Usage,
        mut charges: Charges<'a>,
    ) -> Result<Box<Hold<'a>>, Denial<'a>> {
        charges.sort_by_key(narrowness);
        if let Some(denial) = lasting_denial(&charges, usage, call.unix_ms, self.terse) {
            return Err(denial);
        }
        let mut hold = Box::new(Hold {
            charges,
            hide: self.hidden_arguments(call.tool),
            ..Hold::default()
        });
        for plan in self.plan(call.tool).unwrap_or_default() {
            let arguments = &mut Arguments::new(call.arguments, call.types, &plan.paths);
            read_claims(plan, arguments, usage)?;
            for step in &plan.steps {
                let Check::Approve(rule) = &step.what else {
                    continue;
                };
                let approval = &rule.approval;
                if applies(step, usage, all_hold(self, step, arguments, usage, call))? {
                    hold.after.extend(step.after.iter().map(String::as_str));
                    let message = match missing::cause(step, arguments) {
                        Some(path) => {
                            text::join(&step.message, &format!("The call leaves out {path}"))
                        }
                        None => step.message.to_string(),
                    };
                    hold.add(Question::new(&step.rule, &message, approval, &rule.meaning));
                }
            }
        }
        match hold.questions.is_empty() {
            // A counter that a condition reads has moved since the first reading.
            true => Err(Denial::new(
                Code::Approval,
                "(gateway)",
                "A counter changed while the call was judged: call again",
            )),
            false => Ok(hold),
        }
    }

    fn method_denial(&self, method: &str) -> Option<Denial<'_>> {
        let known = crate::mcp_names::Method::of(method);
        let always = known.is_always_allowed() || known.is_notification();
        let rule = match &*self.methods {
            _ if method == "tools/call" => return None,
            Methods::All => return None,
            Methods::Allow(names, _) if always || names.find(method).is_some() => return None,
            Methods::Allow(_, rule) => rule,
            Methods::Deny(names) => names
                .find(method)
                .or_else(|| names.find(known.same_for_resources()?.name()))?,
        };
        let message = format!(
            "The policy does not allow the method {}",
            text::quoted(method)
        );
        Some(Denial::new(Code::Rule, &**rule, message))
    }

    fn check_call<'a>(
        &'a self,
        call: &ToolCall<'a>,
        usage: &dyn Usage,
        charges: &mut Charges<'a>,
    ) -> Result<(), Denial<'a>> {
        if self.hidden.find(call.tool).is_some() {
            return Err(Denial::hidden(call.tool));
        }
        // Nobody is asked about a call that the next entry would deny.
        let mut held = Ok(());
        for &plan in self.plan(call.tool)?.iter() {
            match self.check_plan(plan, call, usage, charges) {
                Ok(()) => {}
                Err(denial) if denial.code == Code::Approval => held = held.and(Err(denial)),
                Err(denial) => return Err(denial),
            }
        }
        held
    }

    #[inline]
    fn check_plan<'a>(
        &'a self,
        plan: &'a Plan,
        call: &ToolCall<'a>,
        usage: &dyn Usage,
        charges: &mut Charges<'a>,
    ) -> Result<(), Denial<'a>> {
        let arguments = &mut Arguments::new(call.arguments, call.types, &plan.paths);
        if !plan.paths.claims.is_empty() {
            read_claims(plan, arguments, usage)?;
        }
        for step in &plan.steps {
            let denies = match &step.what {
                Check::Deny => true,
                Check::Require(_) => applies(
                    step,
                    usage,
                    all_hold(self, step, arguments, usage, call).map(|hold| !hold),
                )?,
                Check::DenyIf(_) => {
                    applies(step, usage, all_hold(self, step, arguments, usage, call))?
                }
                Check::Charge(take, amount, key) => {
                    let amount = units(step, take, amount, arguments, call, usage)?;
                    let key = match key {
                        None => None,
                        Some(Key::Argument(argument)) => {
                            Some(key_value(step, take, argument, arguments, call, usage)?)
                        }
                        Some(Key::Call(parts)) => {
                            Some(self.call_key(step, take, parts, call, arguments)?)
                        }
                    };
                    charges.push(self.charge(take, amount, key, call, usage)?);
                    false
                }
                // These steps are the last, so the charges are complete.
                Check::Approve(_) => {
                    if applies(step, usage, all_hold(self, step, arguments, usage, call))? {
                        return Err(Denial::new(Code::Approval, &*step.rule, &*step.message));
                    }
                    false
                }
            };
            if denies {
                return Err(denial_by(step, plan, call, arguments));
            }
        }
        Ok(())
    }

    /// The `key` value of a limit on equal calls. It is a keyed hash, since lists of counters show it.
    #[inline(never)]
    fn call_key<'a>(
        &self,
        step: &'a Step,
        take: &'a LimitCharge,
        parts: &[Argument],
        call: &ToolCall<'_>,
        arguments: &mut Arguments<'_>,
    ) -> Result<String, Denial<'a>> {
        let mut values = if parts.is_empty() {
            canonical(call.arguments)
        } else {
            Vec::new()
        };
        for part in parts {
            let value = arguments.value(part.index);
            let value = value.map_err(|why| unreadable(step, &take.key_rule, &why, part))?;
            values.extend(canonical(Some(value.map_or(b"null", |own| own.raw()))));
            values.push(b',');
        }
        // No server's name has a space.
        let called = format!("{} {}", self.server, call.tool);
        let identity = self.limits[take.index].identity;
        let hash = counter_key(
            &self.secret,
            identity,
            &called,
            Some(&String::from_utf8_lossy(&values)),
        );
        Ok(format!("call:{:032x}", hash.0))
    }

    fn charge<'a>(
        &'a self,
        take: &'a LimitCharge,
        amount: u64,
        key_value: Option<String>,
        call: &ToolCall<'a>,
        usage: &dyn Usage,
    ) -> Result<Charge<'a>, Denial<'a>> {
        let limit = &self.limits[take.index];
        let grant = call.keys.map_or(call.grant, |keys| keys.owner(call.grant));
        let scope_value = |grant: &'a str| -> &'a str {
            match (limit.scope, call.session) {
                (Scope::Session, Some(session)) => session,
                (Scope::Session, None) | (Scope::Grant | Scope::Caller, _) => grant,
                (Scope::Server, _) => &self.server,
                (Scope::All, _) => "*",
            }
        };
        let kept = || {
            let keys = call.keys.filter(|_| take.is_per_grant)?;
            keys.of(limit.identity, &self.secret, grant)
        };
        let key = self.fixed_keys[take.index]
            .or_else(kept)
            .unwrap_or_else(|| {
                let key = key_value.as_deref();
                counter_key(&self.secret, limit.identity, scope_value(grant), key)
            });
        if take.bounded && amount > limit.max {
            let used = usage.used(limit, key, call.unix_ms);
            return Err(limit_denial(
                limit,
                limit.max.saturating_sub(used),
                None,
                self.terse,
            ));
        }
        Ok(Charge {
            limit,
            key,
            amount,
            scope_value: scope_value(call.grant),
            grant,
            keys_max: key_value.as_ref().map(|_| take.keys_max),
            key_text: key_value.map(|value| {
                if take.is_key_hidden {
                    "(hidden)".to_owned()
                } else {
                    shortened(value)
                }
            }),
        })
    }

    fn lists(&self, tool: &str) -> bool {
        let is_denied = || self.hides_unlisted() && self.tools.find(tool).is_none();
        self.hidden.find(tool).is_none() && !is_denied()
    }

    fn hides_unlisted(&self) -> bool {
        self.unlisted.is_none() && !self.list_denied
    }
}

/// The denial that a held call would meet after its approval.
pub(super) fn lasting_denial<'a>(
    charges: &[Charge<'a>],
    usage: &dyn Usage,
    unix_ms: u64,
    terse: bool,
) -> Option<Denial<'a>> {
    // Calls that are in flight now may have ended when the answer comes.
    let lasting = (charges.iter())
        .filter(|charge| !charge.limit.counts_only && charge.limit.kind != Kind::InFlight);
    known_denial(lasting, usage, unix_ms, terse)
}

/// The denial by the limit that ends last, of those that are known to be used up without a
/// request to the cluster.
#[cold]
fn known_denial<'a: 'c, 'c>(
    charges: impl IntoIterator<Item = &'c Charge<'a>>,
    usage: &dyn Usage,
    unix_ms: u64,
    terse: bool,
) -> Option<Denial<'a>> {
    let refused = charges.into_iter().filter_map(|charge| {
        // A call may wait for a limit that is used up now.
        let amount =
            Some(charge.amount).filter(|amount| *amount > 0 && charge.limit.wait_ms == 0)?;
        let hint = usage.known_refusal(charge.limit, charge.key, amount, unix_ms)?;
        Some((charge, hint))
    });
    let (charge, hint) = refused.min_by_key(|(_, hint)| std::cmp::Reverse(*hint))?;
    let used = usage.used(charge.limit, charge.key, unix_ms);
    let remaining = charge.limit.max.saturating_sub(used);
    Some(limit_denial(charge.limit, remaining, hint, terse))
}

#[cold]
fn limit_denial(
    limit: &Limit,
    remaining: u64,
    retry_after_ms: Option<u64>,
    terse: bool,
) -> Denial<'_> {
    let message = text::limit_reached(limit, terse);
    let never = retry_after_ms.is_none() && limit.kind != Kind::InFlight;
    Denial {
        code: Code::Limit,
        rule: (&*limit.rule).into(),
        message: match never {
            true => text::join(&message, &text::never_fits(limit, terse)).into(),
            false => message,
        },
        retry_after_ms: retry_after_ms.filter(|_| limit.kind != Kind::InFlight),
        max: Some(limit.scale.show(limit.max).into()),
        remaining: Some(limit.scale.show(remaining).into()),
        restricted_by: None,
        remedy: None,
    }
}

/// Whether a step stops a call. The caller's marks are asked for only if the step would, since that may take a request.
#[inline]
fn applies<'a>(
    step: &Step,
    usage: &dyn Usage,
    would: Result<bool, Denial<'a>>,
) -> Result<bool, Denial<'a>> {
    match would {
        Ok(true) | Err(_) if !step.after.is_empty() && !usage.has_marks(&step.after) => Ok(false),
        would => would,
    }
}

/// A missing argument, or a text that `like` cannot judge, counts against the call. The rule's own
/// sentence would not tell that.
#[inline(never)]
fn denial_by<'a>(
    step: &'a Step,
    plan: &Plan,
    call: &ToolCall<'_>,
    arguments: &mut Arguments<'_>,
) -> Denial<'a> {
    if let Some(path) = missing::cause(step, arguments) {
        let why = format!("The call leaves out {path}, so this rule applies: give that argument");
        let remedy = format!(
            "To let calls without {path} pass, add {{ path: {}, op: exists, value: true }} to the rule's conditions",
            serde_json::Value::from(path.as_str())
        );
        return Denial {
            remedy: Some(remedy.into()),
            ..Denial::new(Code::Rule, &*step.rule, text::join(&step.message, &why))
        };
    }
    let ambiguity = step.what.conditions().iter().find_map(|condition| {
        let (argument, test) = match condition {
            Condition::Argument(argument, test) => (argument, test),
            Condition::Elements(argument) => (argument, plan.paths.test_of(argument.index)?),
            Condition::Counter(..) => return None,
        };
        let why = test.ambiguity(&argument.path, call.arguments?)?;
        Some(format!("{} {why}", argument.path))
    });
    match ambiguity {
        Some(why) => Denial::new(Code::Rule, &*step.rule, text::join(&step.message, &why)),
        None => Denial::new(Code::Rule, &*step.rule, &*step.message),
    }
}

/// A caller who lacks a claim that the tool's rules read is denied, whatever the arguments are.
#[cold]
fn read_claims<'a>(
    plan: &'a Plan,
    arguments: &mut Arguments<'_>,
    usage: &dyn Usage,
) -> Result<(), Denial<'a>> {
    for (name, rule) in &plan.paths.claims {
        let value = condition::claim(usage.claims(), name)
            .map_err(|why| Denial::new(Code::Rule, &**rule, why))?;
        arguments.claims.push(condition::literals_of_claim(value));
    }
    Ok(())
}

fn all_hold<'a>(
    policy: &Rules,
    step: &'a Step,
    arguments: &mut Arguments<'_>,
    usage: &dyn Usage,
    call: &ToolCall<'_>,
) -> Result<bool, Denial<'a>> {
    for condition in step.what.conditions() {
        let (argument, holds) = match condition {
            Condition::Counter(index, test) => {
                let limit = &policy.limits[*index];
                let key = policy.fixed_keys[*index].unwrap_or(CounterKey(0));
                match counter_fits(test, limit, usage.used(limit, key, call.unix_ms)) {
                    true => continue,
                    false => return Ok(false),
                }
            }
            Condition::Argument(argument, test) => {
                let holds = match arguments.value(argument.index) {
                    Ok(None) if test.judges_missing_value() => Ok(missing::meets(
                        step,
                        (argument, test),
                        call,
                        usage,
                        &arguments.claims,
                    )),
                    value => value.and_then(|value| test.fits(value, &arguments.claims)),
                };
                (argument, holds)
            }
            Condition::Elements(argument) => (argument, arguments.holds(argument.index)),
        };
        match holds {
            Ok(true) => {}
            Ok(false) => return Ok(false),
            Err(why) => return Err(unreadable(step, &step.rule, &why, argument)),
        }
    }
    Ok(true)
}

fn unreadable<'a>(
    step: &'a Step,
    rule: &'a str,
    why: &ValueRefusal,
    argument: &Argument,
) -> Denial<'a> {
    Denial::new(
        Code::Rule,
        rule,
        text::join(&step.message, &why.explain(argument.path.as_str())),
    )
}

/// The units that a call takes. An amount that cannot be counted exactly is denied.
fn units<'a>(
    step: &'a Step,
    take: &'a LimitCharge,
    amount: &Amount,
    arguments: &mut Arguments<'_>,
    call: &ToolCall<'_>,
    usage: &dyn Usage,
) -> Result<u64, Denial<'a>> {
    let argument = match amount {
        Amount::Fixed(units) => return Ok(*units),
        Amount::From(argument) => argument,
    };
    let path = &argument.path;
    let refuse = |why: &str| {
        Err(Denial::new(
            Code::Rule,
            &*take.amount_rule,
            text::join(&step.message, why),
        ))
    };
    let value = match arguments.value(argument.index) {
        Ok(value) => value,
        Err(why) => return Err(unreadable(step, &take.amount_rule, &why, argument)),
    };
    let Some(value) = value.or_else(|| missing::default(path, call, usage)) else {
        return refuse(&format!("{path} is missing, and the policy counts it"));
    };
    let Some(number) = value.as_number() else {
        let found = schema::kind_name(value.kind());
        return refuse(&format!(
            "{path} is {found}; the policy counts it and needs a number"
        ));
    };
    match take.scale.units(number) {
        Ok(units) => Ok(units),
        Err(why) => refuse(&format!("{path} cannot be counted: {why}")),
    }
}

/// The canonical `key` value: its type is part of it, strings are decoded, and equal numbers have equal text.
fn key_value<'a>(
    step: &'a Step,
    take: &'a LimitCharge,
    argument: &Argument,
    arguments: &mut Arguments<'_>,
    call: &ToolCall<'_>,
    usage: &dyn Usage,
) -> Result<String, Denial<'a>> {
    let path = &argument.path;
    let refuse = |why: &str| {
        Err(Denial::new(
            Code::Rule,
            &*take.key_rule,
            text::join(&step.message, why),
        ))
    };
    let read = arguments
        .value(argument.index)
        .map(|value| value.or_else(|| missing::default(path, call, usage)))
        .and_then(|value| match value {
            None => Ok(None),
            Some(value) => Ok(Some(match value.kind() {
                Type::String => Some(format!("s:{}", value::string(value)?)),
                Type::Bool => value.as_bool().map(|is| format!("b:{is}")),
                Type::Number => Some(format!("n:{}", value::number(value)?)),
                Type::Null | Type::Array | Type::Object => None,
            })),
        });
    match read {
        Ok(Some(Some(key))) => Ok(key),
        Ok(Some(None)) => refuse(&format!(
            "the policy counts by {path}, which must be a string, a number or true or false"
        )),
        Ok(None) => refuse(&format!("{path} is missing, and the policy counts by it")),
        Err(why) => Err(unreadable(step, &take.key_rule, &why, argument)),
    }
}

fn shortened(mut key: String) -> String {
    if key.len() > KEY_TEXT_MAX {
        key.truncate(key.floor_char_boundary(KEY_TEXT_MAX));
        key.push('…');
    }
    key
}

/// The narrowest scope first: a call that is denied then never took units that others share (docs/src/limits.md).
pub(super) fn narrowness(charge: &Charge<'_>) -> u8 {
    match (charge.limit.scope, charge.keys_max.is_some()) {
        (_, true) => 2,
        (Scope::Session, false) => 0,
        (Scope::Grant | Scope::Caller, false) => 1,
        (Scope::Server, false) => 3,
        (Scope::All, false) => 4,
    }
}
