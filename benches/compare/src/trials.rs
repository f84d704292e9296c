//! The scenarios that are measured once, called trials. Each gets a new cluster, while no other cluster runs.

pub mod connections;
pub mod idle;
pub mod soak;

use crate::cases::Scenario;
use crate::clusters::Folders;
use crate::options::Options;
use crate::systems::{ClusterKind, System};
use serde::Serialize;
use tokio::runtime::Runtime;

/// A scenario that is measured once for each build of Raftline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trial {
    Idle,
    Connections,
    Soak,
}

/// The results of all trials, in the order of their measurement.
#[derive(Default, Serialize)]
pub struct TrialResults {
    pub idle: Vec<(ClusterKind, idle::IdleCost)>,
    pub connections: Vec<(ClusterKind, connections::ConnectionCost)>,
    pub soak: Vec<(ClusterKind, soak::Soak)>,
}

/// The parts of a run that a trial needs.
pub struct Setup<'a> {
    pub system: System,
    pub kind: ClusterKind,
    pub options: &'a Options,
    pub folders: &'a Folders,
    pub runtime: &'a Runtime,
}

impl Trial {
    /// The systems that take part in trials.
    pub const SYSTEMS: [(System, ClusterKind); 2] = [
        (System::Raftline, ClusterKind::Raftline),
        (System::Baseline, ClusterKind::Baseline),
    ];

    pub fn all_of(options: &Options) -> Vec<Self> {
        let of_scenario = |scenario| match scenario {
            Scenario::Idle => Some(Self::Idle),
            Scenario::Connections => Some(Self::Connections),
            Scenario::Soak => Some(Self::Soak),
            _ => None,
        };
        options
            .scenarios()
            .into_iter()
            .filter_map(of_scenario)
            .collect()
    }

    pub fn title(self) -> &'static str {
        match self {
            Self::Idle => "Idle partitions",
            Self::Connections => "Idle connections",
            Self::Soak => "Soak",
        }
    }

    /// Measures one system and adds its result. A soak that finds a fault adds its result, and also fails.
    pub fn run(self, setup: &Setup, results: &mut TrialResults) -> anyhow::Result<()> {
        let kind = setup.kind;
        match self {
            Self::Idle => results.idle.push((kind, idle::measure(setup)?)),
            Self::Connections => results
                .connections
                .push((kind, connections::measure(setup)?)),
            Self::Soak => {
                let soak = soak::run(setup)?;
                let faults = soak.faults.join("; ");
                results.soak.push((kind, soak));
                anyhow::ensure!(faults.is_empty(), "{faults}");
            }
        }

        Ok(())
    }
}
