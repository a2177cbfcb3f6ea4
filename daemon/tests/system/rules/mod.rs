//! The rules for results, resources, definitions, callers and what a caller has read.

mod definitions;
mod marks;
