//! The tests that wait or compute for real seconds, such as those with elections among processes.

#![allow(
    clippy::unwrap_used,
    reason = "a test stops where its world is not as it must be"
)]

mod admin_model;
mod approvals_as_shown;
mod audit;
mod budgets;
mod cluster;
mod command_eras;
mod control_cluster;
mod counted_once;
mod credentials;
mod damaged_log;
mod demo;
mod differential;
mod figures;
mod files;
mod held_calls;
mod held_ways;
mod hostile;
mod hostile_lists;
mod idle;
mod join_secrets;
mod lease_clients;
mod link;
mod merged;
mod merged_sessions;
mod nodes;
mod outages;
mod policy_form;
mod policy_switches;
mod quota;
mod remote;
mod removals;
mod renewed_sessions;
mod rolling;
mod room;
mod rules;
mod shutdown;
mod sign_in;
mod stops;
mod stored;
mod strays;
mod units;
mod upkeep;
mod webhooks;
mod wrap;
