//! What an argument that a call leaves out means to the rules that stop or count the call.
//!
//! A refund without an amount commonly refunds everything, so "over 100" must not let it pass. The
//! argument has its schema's default. Without one it may be anything, and so meets every bound,
//! and cannot be counted.

use super::{
    arguments::{Arguments, index},
    call::{ToolCall, Usage},
    compile::Step,
    condition::{Argument, Condition, ValueTest},
    ir::{Literal, Test},
    path::{Path, Segment},
    schema::ArgumentTypes,
};
use crate::scan::{Value, value::Type};

/// What the server takes for an argument that a call does not give.
pub(super) enum StandIn<'a> {
    /// The tool has no such argument.
    Undeclared,
    Anything,
    Default(Value<'a>),
    /// The call has a null, or lacks an object on the way. Some servers then take the default.
    DefaultOrAnything(Value<'a>),
}

/// Whether a condition of a rule that stops calls holds, although its argument is missing or null.
#[inline(never)]
pub(super) fn meets(
    step: &Step,
    (argument, test): (&Argument, &ValueTest),
    call: &ToolCall<'_>,
    usage: &dyn Usage,
    claims: &[Vec<Literal>],
) -> bool {
    let demands_it = |condition: &Condition| {
        matches!(condition, Condition::Argument(other, ValueTest { test: Test::Exists(true), .. })
            if other.index == argument.index)
    };
    if step.is_contradictory || step.what.conditions().iter().any(demands_it) {
        return false;
    }
    let stand_in = match call.types {
        Some(types) => stand_in(types, &argument.path, call.arguments),
        None if usage.may_declare_anything() => StandIn::Anything,
        None => StandIn::Undeclared,
    };
    let is_bound = test.test.is_met_by_unknown_value();
    let fits = |default| test.fits(Some(default), claims).unwrap_or(true);
    match stand_in {
        // A rule for several tools would otherwise deny all that have no such argument.
        StandIn::Undeclared => is_bound && step.is_own,
        StandIn::Anything => is_bound,
        StandIn::Default(default) => fits(default),
        StandIn::DefaultOrAnything(default) => is_bound || fits(default),
    }
}

/// The value that a limit counts, or counts by, if the server surely takes it for this argument.
#[inline(never)]
pub(super) fn default<'a>(
    path: &Path,
    call: &ToolCall<'a>,
    usage: &dyn Usage,
) -> Option<Value<'a>> {
    let Some(types) = call.types else {
        // The question makes a node fetch a schema that it lacks, and then decide again.
        usage.may_declare_anything();
        return None;
    };
    match stand_in(types, path, call.arguments) {
        StandIn::Default(default) => Some(default),
        StandIn::Undeclared | StandIn::Anything | StandIn::DefaultOrAnything(_) => None,
    }
}

/// The argument whose absence has made this rule apply, if there is one.
pub(super) fn cause<'s>(step: &'s Step, arguments: &mut Arguments<'_>) -> Option<&'s Path> {
    step.what
        .conditions()
        .iter()
        .find_map(|condition| match condition {
            Condition::Argument(argument, test) if test.judges_missing_value() => {
                matches!(arguments.value(argument.index), Ok(None)).then_some(&argument.path)
            }
            Condition::Argument(..) | Condition::Elements(_) | Condition::Counter(..) => None,
        })
}

pub(super) fn stand_in<'a>(
    mut types: &'a ArgumentTypes,
    path: &Path,
    arguments: Option<&'a [u8]>,
) -> StandIn<'a> {
    let mut value = Some(Value::new(arguments.unwrap_or(b"{}")));
    let mut is_certain = true;
    for segment in path.segments() {
        let Segment::Key(key) = segment else {
            return StandIn::Undeclared;
        };
        let Some(inner) = types
            .property(key)
            .or_else(|| index(key).and(types.items()))
        else {
            return StandIn::Undeclared;
        };
        let given = value.and_then(|outer| outer.get(key).or_else(|| outer.index(index(key)?)));
        let is_null = given.is_some_and(|given| given.kind() == Type::Null);
        is_certain &= value.is_some() && !is_null;
        value = given.filter(|_| !is_null).or(inner.default_value());
        types = inner;
    }
    match value {
        None => StandIn::Anything,
        Some(default) if is_certain => StandIn::Default(default),
        Some(default) => StandIn::DefaultOrAnything(default),
    }
}
