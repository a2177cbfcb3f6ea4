//! Puts large values and futures on the heap without passing them through the stack.
//!
//! `Box::pin(future)` builds the future in its caller's frame and then copies it. In the path of a call that makes frames of
//! many kilobytes, which push the call's own data out of the processor's cache, even if the branch is never taken.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

/// Allocates before the value is made, so that the compiler can build it in its place.
#[inline(always)]
pub fn boxed<T>(make: impl FnOnce() -> T) -> Box<T> {
    Box::write(Box::new_uninit(), make())
}

/// A future whose state and code are both kept out of the future that awaits it.
pub struct OutOfLine<F>(Pin<Box<F>>);

/// Boxes the future of a branch that some kinds of calls always take, and others never.
#[inline(never)]
pub fn apart<F: Future>(make: impl FnOnce() -> F) -> OutOfLine<F> {
    OutOfLine(boxed(make).into())
}

/// Boxes the future of a branch that few calls take.
#[cold]
#[inline(never)]
pub fn rarely<F: Future>(make: impl FnOnce() -> F) -> OutOfLine<F> {
    OutOfLine(boxed(make).into())
}

impl<F: Future> Future for OutOfLine<F> {
    type Output = F::Output;

    #[inline(never)]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.0.as_mut().poll(cx)
    }
}
