//! Scenario tests on a small cluster of real shards and real Raft, with an in-memory executor and network.

mod log;
mod node;
mod weather;
mod witnessing;
mod world;

mod asking;
mod bounding;
mod campaign;
mod compacting;
mod coordinating;
mod crowding;
mod deleting;
mod failing;
mod fetching;
mod hanging;
mod healing;
mod joining;
mod leading;
mod moving;
mod producing;
mod reading;
mod recovering;
mod remembering;
mod removing;
