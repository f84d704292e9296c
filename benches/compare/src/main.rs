//! Applies the same load to Raftline and to other systems, one after another. Compares the results with the machine's
//! raw performance and with Raftline's performance targets (called bars). README.md explains how to run it and how to
//! read the report.
//!
//! In reading order: `options`, `conditions`, `systems`, `cases` (the workloads), `selection`; `run` (their order),
//! `warm_up`, `turn` (one measurement), `trials` (those made once), `load` (the load generator), `values`, `clients`;
//! `clusters`, `delays`, `certificates`, `processes`, `usage`; `limits`, `floor`; `results`, `bars`, `report`.

mod bars;
mod cases;
mod certificates;
mod clients;
mod clock;
mod clusters;
mod conditions;
mod delays;
mod floor;
mod limits;
mod load;
mod options;
mod processes;
mod report;
mod results;
mod run;
mod selection;
mod systems;
mod trials;
mod turn;
mod usage;
mod values;
mod warm_up;

use clap::Parser as _;

fn main() -> anyhow::Result<()> {
    run::run(&options::Options::parse())
}
