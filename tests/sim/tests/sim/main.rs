//! Tests that run the simulator.

mod campaign;
mod regressions;
