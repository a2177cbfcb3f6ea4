//! Credentials for servers that demand OAuth or a key.

mod changes;
mod habits;
mod office;
mod renewals;
mod rules;
mod user;
