//! Runs every procedure of docs/recovery.md on brokers that hold transactions, groups and tables.
//!
//! Each test owns some sections of the page. It fails if it runs a command that they lack, or omits one that they have.

mod backups;
mod buckets;
mod corruption;
mod deployment;
mod lost_brokers;
mod page;
mod setbacks;

use page::Procedure;
use std::collections::BTreeSet;

macro_rules! procedures {
    ($($module:ident::$test:ident: $titles:expr,)*) => {
        const TESTED: &[&[&str]] = &[$(&$titles),*];

        $(
            #[test]
            fn $test() {
                let procedure = Procedure::of(&$titles);
                $module::$test(&procedure);
                procedure.assert_complete();
            }
        )*
    };
}

procedures! {
    corruption::corrupt_replicas: ["Backup and recovery", "Corrupt replicas"],
    corruption::corrupt_state_files: ["A corrupt state file"],
    corruption::majority_without_state: ["Rebuilding a cluster from its data directories"],
    corruption::other_files: ["Other files"],
    corruption::single_broker: ["A single-broker cluster"],
    lost_brokers::lost_data_directory: ["Replacing a lost data directory"],
    lost_brokers::lost_majority: ["Recovering from a lost majority"],
    lost_brokers::no_usable_replica: ["Recreating a partition without its records"],
    buckets::bucket_backups: ["Backing up", "Restoring a topic", "Restoring a backup"],
    backups::rolling_backups: ["Copying a data directory", "Restoring from data directories"],
    backups::corrupt_backups: ["Corrupt copies"],
    backups::moved_directory: ["Moving a data directory"],
}

/// The sections that only explain.
const WITHOUT_PROCEDURE: [&str; 1] = ["After data loss"];

#[test]
fn every_section_has_a_test() {
    let sections = page::sections();
    let titles = sections.keys().map(String::as_str);
    let procedures: BTreeSet<&str> = titles
        .filter(|title| !WITHOUT_PROCEDURE.contains(title))
        .collect();

    assert_eq!(procedures, BTreeSet::from_iter(TESTED.concat()));
}
