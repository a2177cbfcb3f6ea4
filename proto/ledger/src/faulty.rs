//! How the rules check for a planted fault.

/// Whether a fault was planted in the owner of a state machine, which has a field `faults`. In builds without the
/// feature it is always `false` and costs nothing.
#[cfg(feature = "faults")]
macro_rules! planted {
    ($owner:expr, $fault:ident) => {
        $owner.faults.has($crate::faults::Fault::$fault)
    };
}
#[cfg(not(feature = "faults"))]
macro_rules! planted {
    ($owner:expr, $fault:ident) => {
        false
    };
}
pub(crate) use planted;
