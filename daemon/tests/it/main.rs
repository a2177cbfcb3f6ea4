//! Tollgate as its users meet it: the real gateway, real bytes, a recording server behind it.
//! These tests need nothing but the build.

#![allow(
    clippy::unwrap_used,
    reason = "a test stops where its world is not as it must be"
)]

mod abandoned;
mod access_sets;
mod amounts;
mod apply;
mod approvals_as_shown;
mod attacks;
mod audit;
mod bounds;
mod bridge;
mod calls;
mod commands;
mod control;
mod counted_once;
mod credentials;
mod dashboard;
mod decision;
mod demo;
mod direct;
mod drafts;
mod drafts_from_use;
mod durable;
mod earlier_replies;
mod edges;
mod figures;
mod files;
mod grants;
mod held_calls;
mod held_ways;
mod http1;
mod idle;
mod import;
mod kept_connections;
mod leftovers;
mod lifetimes;
mod lists;
mod log_filters;
mod manual;
mod merged;
mod merged_features;
mod merged_lists;
mod merged_roots;
mod merged_sessions;
mod nearby;
mod nodes;
mod odd;
mod openapi;
mod operate;
mod own_reply;
mod policy_editor;
mod policy_form;
mod policy_history;
mod policy_settings;
mod quota;
mod reach;
mod records;
mod reload;
mod remote;
mod renewed_sessions;
mod resource_pages;
mod review;
mod roles;
mod room;
mod rules;
mod server_health;
mod service;
mod sessions;
mod shutdown;
mod sign_in;
mod simulation;
mod smuggling;
mod snippets;
mod spans;
mod stops;
mod stored;
mod terminal;
mod timeouts;
mod tls;
mod webhooks;
mod withdrawn;
mod wrap;
