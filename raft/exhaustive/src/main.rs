//! A model check of the real Raft engine: stateright tries every order of events for three replicas, to a depth.
//!
//! Without arguments every scenario runs. `NAME` runs one of them, and `NAME DEPTH` runs it to another depth. The exit
//! status is 1 if a property is broken, or if a scenario does not reach a situation that it is meant to reach.
//! docs/testing.md has the figures, and says what the model leaves out.
//!
//! In reading order: `scenarios` (where a search begins, and its bounds), `model` (the group and its network), `safety`
//! (what must hold), `node` (what a step does to one replica), `catalog` (the states of replicas), `network`, `script`, `trace`.

mod catalog;
mod model;
mod network;
mod node;
mod safety;
mod scenarios;
mod script;
#[allow(clippy::unwrap_used, reason = "it is test code")]
#[path = "../../tests/support/mod.rs"]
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
    // An assertion of the engine may fail on thousands of paths before the search stops.
    let (print, once) = (std::panic::take_hook(), Once::new());
    std::panic::set_hook(Box::new(move |panic| once.call_once(|| print(panic))));
    if scenarios.into_iter().all(passes) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn choose(arguments: &[String]) -> Option<Vec<Scenario>> {
    let named = |name: &str| SCENARIOS.into_iter().find(|scenario| scenario.name == name);
    match arguments {
        [] => Some(SCENARIOS.to_vec()),
        [name] => Some(vec![named(name)?]),
        [name, depth] => Some(vec![Scenario { depth: depth.parse().ok()?, ..named(name)? }]),
        _ => None,
    }
}

fn passes(scenario: Scenario) -> bool {
    #[allow(clippy::disallowed_methods, reason = "the time is only printed")]
    let began = Instant::now();
    // With one thread the search is strictly breadth first, so it meets each state at its least depth. With more it could
    // meet a state at the depth bound first, and never look at what follows that state.
    let builder = Search::new(scenario).checker().threads(1);
    let checker = builder.finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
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
