//! Puts the same load on Raftline and on other systems, in turns, and holds the results against the machine's limits and
//! against Raftline's bars. README.md says how to run it and how to read it.
//!
//! In reading order: `options`, `systems`, `cases` (what is measured); `run` (in which order), `warm_up`, `turn` (one
//! measurement), `load` (the open loop), `clients`; `clusters`, `processes`, `usage`; `limits`; `results`, `bars`, `report`.

mod bars;
mod cases;
mod clients;
mod clock;
mod clusters;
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
