//! Applies the same load to Raftline and to other systems, one after another. Compares the results with the machine's
//! raw performance and with Raftline's performance targets (called bars). README.md explains how to run it and how to
//! read the report.
//!
//! In reading order: `options`, `systems`, `cases` (the workloads); `run` (their order), `warm_up`, `turn` (one
//! measurement), `load` (the load generator), `clients`; `clusters`, `processes`, `usage`; `limits`, `floor`; `results`, `bars`,
//! `report`.

mod bars;
mod cases;
mod clients;
mod clock;
mod clusters;
mod floor;
mod limits;
mod load;
mod options;
mod processes;
mod report;
mod results;
mod run;
mod systems;
mod turn;
mod usage;
mod warm_up;

use clap::Parser as _;

fn main() -> anyhow::Result<()> {
    run::run(&options::Options::parse())
}
