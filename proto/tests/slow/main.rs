//! The tests of the rules that compute for many seconds.

mod review;
