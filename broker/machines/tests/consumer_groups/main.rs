//! Tests of the group coordinator: scripted scenarios for each rule, and randomised models that check its invariants.

mod anything;
mod bounds;
mod classic;
mod consumer;
mod consumer_model;
mod expressions;
mod held;
mod late_commits;
mod ledger;
mod migrating;
mod model;
mod offsets;
mod random;
mod refused;
mod world;
