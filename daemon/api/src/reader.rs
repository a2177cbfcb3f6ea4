//! Questions that carry their reader's right to see the values that agents have sent.
//!
//! A reply can differ by its reader. So whatever keeps a reply, or fetches one from another node,
//! takes a [`Question`], which cannot be made without a caller. Only the calls that are declared
//! [`SameForAll`] are sent to other nodes without one.

use crate::caller::{ArgumentRight, Caller};
use proto::admin::{
    self, AdminCall,
    control::{AwaitControl, Show},
};

/// A request with the right of its reader. Equal questions may share an answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question<C> {
    request: C,
    right: ArgumentRight,
}

impl<C> Question<C> {
    pub fn new(caller: &Caller, request: C) -> Self {
        let right = caller.argument_right();
        Self { request, right }
    }
}

/// A call whose reply has no values of arguments, whoever reads it.
#[diagnostic::on_unimplemented(
    note = "ask with a `Question`, or list the call in `daemon/api/src/reader.rs` if its reply has no arguments"
)]
pub trait SameForAll: AdminCall {}

impl SameForAll for AwaitControl {}
impl SameForAll for Show {}
impl SameForAll for admin::GetGrant {}
impl SameForAll for admin::figures::GetFigures {}
impl SameForAll for admin::figures::GetStreaks {}
impl SameForAll for admin::members::GetClock {}
impl SameForAll for admin::nodes::GetNode {}
impl SameForAll for admin::people::GetMe {}
impl SameForAll for admin::people::GetPeople {}
impl SameForAll for admin::servers::GetHealth {}
impl SameForAll for admin::stop::AwaitStops {}
impl SameForAll for admin::stop::GetUncancelled {}

/// What can be sent to another node.
pub trait Askable {
    type Call: AdminCall;

    fn parts(&self) -> (&Self::Call, ArgumentRight);
}

impl<C: SameForAll> Askable for C {
    type Call = C;

    fn parts(&self) -> (&C, ArgumentRight) {
        (self, ArgumentRight::Hidden)
    }
}

impl<C: AdminCall> Askable for Question<C> {
    type Call = C;

    fn parts(&self) -> (&C, ArgumentRight) {
        (&self.request, self.right)
    }
}

pub type ReplyTo<Q> = <<Q as Askable>::Call as AdminCall>::Reply;
