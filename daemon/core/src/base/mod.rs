//! What all other folders build on: the View and the settings, bounds on resources, the clock,
//! files, logs and metrics.

pub mod attempts;
pub mod bounds;
pub mod broadcast;
pub mod budget;
pub mod clock;
pub mod drain;
pub mod file;
pub mod freshness;
pub mod hash;
pub mod heap;
pub mod local_arc;
pub mod logs;
pub mod metrics;
pub mod permit;
pub mod seal;
pub mod settings;
pub mod state_file;
pub mod sys;
pub mod tasks;
pub mod timer;
pub mod turns;
pub mod view;
