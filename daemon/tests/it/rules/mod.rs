//! The rules for results, resources, definitions, callers and what a caller has read.

mod answers;
mod apps;
mod callers;
mod credentials;
mod deciders;
mod declared_secrets;
mod definitions;
mod dispatchers;
mod events;
mod generated;
mod inner_calls;
mod items;
mod long_replies;
mod marks;
mod marks_in_time;
mod masked_lists;
mod masks;
mod pairs;
mod postures;
mod scanners;
mod settled;
mod shapes;
mod shown_risks;
mod skills;

use daemon_tests_support::{
    setups::rules::policy,
    ways::{Agent, World},
};
use serde_json::Value;

/// Runs `test` on each way side by side.
fn on_every_way(keys: Value, test: impl Fn(&World, Agent) + Sync) {
    let world = World::start(vec![policy(keys)]);
    std::thread::scope(|scope| {
        for agent in world.agents(0) {
            let (world, test) = (&world, &test);
            let named = std::thread::Builder::new().name(format!("{:?}", agent.way));
            named
                .spawn_scoped(scope, move || test(world, agent))
                .unwrap();
        }
    });
}

/// A text in the shape of a personal token of GitHub.
fn token() -> String {
    format!("{}_{}", "ghp", "aB3dE6gH9".repeat(4))
}
