//! The set-ups of subjects that have tests in several targets, in one module for each subject.

pub mod admin_tls;
pub mod audit;
pub mod credentials;
pub mod demo;
pub mod durable;
pub mod files;
pub mod held_calls;
pub mod idle;
pub mod import;
pub mod merged_lists;
pub mod own_reply;
pub mod policy_form;
pub mod remote;
pub mod renewed_sessions;
pub mod room;
pub mod rules;
pub mod shipped_cluster;
pub mod sign_in;
pub mod spans;
pub mod stdio;
pub mod stops;
pub mod stored;
pub mod wrap;
