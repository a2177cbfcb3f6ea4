//! The rules for results, resources, definitions, callers and what a caller has read.

mod long_replies;
mod marks;
