//! Model-checks the real Raft engine: stateright tries every order of events for three replicas, up to a depth.
//!
//! Without arguments, every scenario runs. `NAME` runs one scenario, and `NAME DEPTH` overrides its depth. The exit
//! status is 1 if a property is violated, or if a scenario misses a situation that it must reach. docs/internals/testing.md has
//! the figures and lists the limits of the model.
//!
//! Reading order: `scenarios` (initial states and bounds), `model` (the group and its network), `safety` (the
//! properties), `node` (steps of one replica), `catalog` (interned replica states), `network`, `script`, `trace`.

mod catalog;
mod model;
mod network;
mod node;
mod safety;
mod scenarios;
mod script;
#[allow(clippy::unwrap_used, reason = "it is test code")]
#[allow(dead_code, reason = "the model checker uses only a part")]
#[path = "../../tests/raft/support.rs"]
mod support;
mod trace;

use model::Search;
use scenarios::{SCENARIOS, Scenario};
use stateright::{Checker, Expectation, HasDiscoveries, Model};
use std::process::ExitCode;
use std::sync::Once;
use std::time::Instant;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let Some(scenarios) = choose(&arguments) else {
        let names = SCENARIOS.map(|scenario| scenario.name).join(", ");
        eprintln!("expected [NAME [DEPTH]], found {arguments:?}; the names are: {names}");
        return ExitCode::from(2);
    };

    // Print only the first panic: an engine assertion may fail on thousands of paths before the search stops.
    let print = std::panic::take_hook();
    let once = Once::new();
    std::panic::set_hook(Box::new(move |panic| once.call_once(|| print(panic))));

    if scenarios.into_iter().all(passes) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn choose(arguments: &[String]) -> Option<Vec<Scenario>> {
    let named = |name: &str| SCENARIOS.into_iter().find(|scenario| scenario.name == name);
    match arguments {
        [] => Some(SCENARIOS.to_vec()),
        [name] => Some(vec![named(name)?]),
        [name, depth] => Some(vec![Scenario {
            depth: depth.parse().ok()?,
            ..named(name)?
        }]),
        _ => None,
    }
}

fn passes(scenario: Scenario) -> bool {
    #[allow(clippy::disallowed_methods, reason = "the time is only printed")]
    let began = Instant::now();

    // With one thread the search is strictly breadth-first, so it first sees each state at its smallest depth. With
    // more threads it could first see a state at the depth bound and never explore its successors.
    let builder = Search::new(scenario).checker().threads(1);
    let checker = builder
        .finish_when(HasDiscoveries::AnyFailures)
        .spawn_bfs()
        .join();
    let search = checker.model();
    let message_count = search.catalog().wires.len();

    println!(
        "{}: depth {}, {} states ({} without their networks, {} of single replicas), {} messages, {:.1} s",
        scenario.name,
        checker.max_depth() - 1,
        checker.unique_state_count(),
        search.distinct_count(),
        search.catalog().state_count(),
        message_count,
        began.elapsed().as_secs_f64()
    );

    let mut discoveries = checker.discoveries();
    let mut reached_all = true;
    for property in search.properties() {
        match (property.expectation, discoveries.remove(property.name)) {
            (Expectation::Sometimes, Some(_)) => println!("  reached: {}", property.name),
            (Expectation::Sometimes, None) => {
                println!("  NOT REACHED: {}", property.name);
                reached_all = false;
            }
            (_, Some(path)) => {
                println!("  BROKEN: {}", property.name);
                trace::print(search, path);
                return false;
            }
            (_, None) => {}
        }
    }

    reached_all
}
