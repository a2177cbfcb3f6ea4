//! Gives memory back to the system after a peak.

/// Releases what this thread has freed. mimalloc does that by itself only in the course of further allocations, which a gateway
/// whose clients have left does not make.
#[expect(unsafe_code, reason = "mimalloc has no safe interface for this")]
pub(super) fn release_unused() {
    // SAFETY: the function has no preconditions, takes no pointer, and leaves memory that is in use alone.
    unsafe { libmimalloc_sys::mi_collect(true) }
}
