//! Faults that are planted on purpose, to see which test notices them.
//!
//! `tests/mutations/*.toml` say what they are. All are compiled into one copy of the sources ([`plant`]), each behind a
//! question for its name, and then switched on one at a time ([`judge`]). The sources themselves know nothing of them.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

pub mod judge;
pub mod plant;

/// The environment variable that switches a fault on, by its name.
pub const SWITCH: &str = "PLANTED_FAULT";

/// One fault: a few places in the sources that read otherwise.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlantedFault {
    /// Unique, in words and hyphens.
    pub name: String,
    /// What is wrong then, in a sentence.
    pub what: String,
    /// The project stands on what this fault breaks: every change is tried against it.
    #[serde(default)]
    pub essential: bool,
    /// Arguments of `cargo test --workspace` that name the tests which must fail. Without them the simulator must.
    pub test: Option<String>,
    /// The simulator must fail within so many seeds, 1,000 if nothing is said.
    #[serde(default = "default_seeds")]
    pub seeds: u64,
    /// All of them together are the fault.
    #[serde(rename = "edit")]
    pub edits: Vec<Edit>,
}

fn default_seeds() -> u64 {
    1000
}

impl PlantedFault {
    /// The name that the tests share which have to notice it, if it says one.
    #[must_use]
    pub fn tests(&self) -> Option<&str> {
        self.target().map(|(_, name)| name).filter(|name| !name.is_empty())
    }

    /// The test target that has to notice it, and the name of its tests that do, empty for all. `None`: the simulator.
    fn target(&self) -> Option<(&str, &str)> {
        let test = self.test.as_deref()?;
        // `--lib`, or `--test` and its name.
        let spaces = if test.starts_with("--test ") { 1 } else { 0 };
        let end = test.match_indices(' ').nth(spaces).map_or(test.len(), |(at, _)| at);
        Some((&test[..end], test[end..].trim_start()))
    }
}

/// A whole expression, or whole statements, that reads otherwise.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Edit {
    /// From the project's root.
    pub file: PathBuf,
    /// Text that is in the file once, before the place that is meant. Without it, `old` is there once.
    pub after: Option<String>,
    /// What is there.
    pub old: String,
    /// What is to be there instead. Empty: nothing.
    pub new: String,
}

/// Reads the faults that the sources in `root` come with.
///
/// # Errors
/// A list cannot be read, or two faults have one name.
pub fn read(root: &Path) -> Result<Vec<PlantedFault>> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct List {
        fault: Vec<PlantedFault>,
    }

    let folder = root.join("tests/mutations");
    let mut lists = fs::read_dir(&folder)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    lists.sort();
    let mut faults: Vec<PlantedFault> = Vec::new();
    for list in lists {
        let text = fs::read_to_string(&list)?;
        let List { fault } =
            toml::from_str(&text).with_context(|| format!("{} is no list of faults", list.display()))?;
        faults.extend(fault);
    }
    let mut names: Vec<_> = faults.iter().map(|fault| &fault.name).collect();
    names.sort();
    for pair in names.windows(2) {
        ensure!(pair[0] != pair[1], "two faults are named {}", pair[0]);
    }
    Ok(faults)
}
