//! Tests of the group coordinator: scripted scenarios for each rule, and randomised models that check its invariants.

mod bounds;
mod classic;
mod consumer;
mod consumer_model;
mod expressions;
mod held_heartbeats;
mod late_commits;
mod ledger;
mod links;
mod migration;
mod model;
mod offsets;
mod random;
mod random_requests;
mod rejected_appends;
mod setbacks;
mod transactional;
mod unsubscribed;
mod world;
