//! Conversations with the group coordinator, rule by rule, and a model that holds its promises against chance.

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
