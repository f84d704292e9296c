//! Decides which systems, cases and trials a run measures under its conditions.

use crate::cases::Case;
use crate::options::Options;
use crate::systems::{ClusterKind, System};
use crate::trials::Trial;
use anyhow::ensure;

/// The measurements of a run.
pub struct Selection {
    /// The systems that take part in at least one case.
    pub systems: Vec<System>,
    pub cases: Vec<Case>,
    pub trials: Vec<(Trial, System, ClusterKind)>,
    /// The systems and cases that are left out, with the reasons.
    pub notes: Vec<String>,
}

impl Selection {
    /// Fails if the command line names a system or a scenario that cannot run under the conditions. One that is only
    /// selected by default is left out.
    pub fn of(options: &Options) -> anyhow::Result<Self> {
        let conditions = options.conditions();
        ensure!(
            conditions.fsync_ms.is_some() || !conditions.is_fsync_serial,
            "--serial-fsync needs --fsync-ms"
        );

        let mut notes = Vec::new();
        let mut leave_out = |name: &str, is_named: bool, reason: &str| {
            ensure!(
                !is_named,
                "`{name}` cannot be measured under these conditions: {reason}"
            );
            notes.push(format!("{name} is left out: {reason}."));
            Ok(())
        };

        let mut cases = Vec::new();
        for case in Case::all_of(options) {
            match conditions.conflict_with_case(case) {
                Some(reason) => leave_out(&case.title(), options.names_scenarios(), reason)?,
                None => cases.push(case),
            }
        }

        let mut systems = Vec::new();
        for system in options.systems() {
            match conditions.conflict_with_system(system) {
                Some(reason) => leave_out(system.label(), options.names_systems(), reason)?,
                None => systems.push(system),
            }
        }

        let mut trials = Vec::new();
        for trial in Trial::all_of(options) {
            for (system, kind) in Trial::SYSTEMS {
                if systems.contains(&system) {
                    trials.push((trial, system, kind));
                }
            }
        }

        systems.retain(|system| {
            cases
                .iter()
                .any(|case| case.systems(&[*system]).contains(system))
        });
        ensure!(
            !systems.is_empty() || !trials.is_empty(),
            "none of these systems takes part in these scenarios: see README.md"
        );

        Ok(Self {
            systems,
            cases,
            trials,
            notes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser as _;

    fn options(arguments: &str) -> Options {
        Options::parse_from(["run"].into_iter().chain(arguments.split(' ')))
    }

    #[test]
    fn a_single_option_overrides_the_production_profile() {
        let conditions = options("--production").conditions();
        assert_eq!(conditions.minimum_latency_ms(), Some(3.0));
        assert!(conditions.has_tls && conditions.is_idempotent);

        let conditions =
            options("--production --round-trip-ms 0 --fsync-ms 10 --tls=false").conditions();
        assert_eq!(
            (conditions.round_trip_ms, conditions.fsync_ms),
            (None, Some(10.0))
        );
        assert!(!conditions.has_tls && conditions.is_idempotent);
    }

    #[test]
    fn a_named_system_or_scenario_must_meet_the_conditions() {
        for (arguments, cause) in [
            ("--production --scenarios requests", "--idempotent=false"),
            ("--production --systems raftline-native", "--round-trip-ms"),
            ("--tls --systems rabbitmq", "RabbitMQ"),
            ("--compression lz4 --systems nats-sync", "--compression"),
            ("--consumers 1 --systems kafka-java", "--consumers"),
            ("--serial-fsync", "--fsync-ms"),
        ] {
            let error = Selection::of(&options(arguments)).err().unwrap();
            assert!(error.to_string().contains(cause), "{arguments}: {error}");
        }
    }

    #[test]
    fn defaults_that_cannot_meet_the_conditions_are_left_out_with_a_note() {
        let selection = Selection::of(&options("--production")).unwrap();

        assert!(selection.systems.contains(&System::NatsSync));
        assert!(!selection.systems.contains(&System::Rabbitmq));
        assert!(selection.notes.iter().any(|note| note.contains("RabbitMQ")));
        assert!(!selection.cases.contains(&Case::Requests));
        assert!(
            selection
                .trials
                .iter()
                .all(|(trial, ..)| *trial != Trial::Soak)
        );
    }
}
