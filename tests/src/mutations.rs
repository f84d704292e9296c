//! Mutation testing: deliberate bugs, called mutants, that the tests must catch.
//!
//! `tests/mutations/*.toml` defines the mutants. [`instrumentation`] compiles them all into one copy of the source,
//! where each mutant's code runs only if an environment variable names it. [`runner`] then enables them one at a time.
//! The real source contains no trace of them.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

pub mod instrumentation;
pub mod runner;

/// The environment variable that holds the name of the enabled mutant.
pub const SWITCH: &str = "PLANTED_FAULT";

/// A deliberate bug, defined as a few replacements in the source.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mutant {
    /// A unique name of hyphenated words.
    pub name: String,
    /// A one-sentence description of the bug.
    pub what: String,
    /// True if the mutant breaks a core guarantee. `--essential` selects these.
    #[serde(default)]
    pub essential: bool,
    /// The arguments of `cargo test --workspace` that select the tests which must catch this mutant. With `None`, the
    /// simulator must catch it.
    pub test: Option<String>,
    /// The number of seeds within which the simulator must fail; 1,000 by default.
    #[serde(default = "default_seeds")]
    pub seeds: u64,
    /// The replacements, which are all enabled together.
    #[serde(rename = "edit")]
    pub edits: Vec<Edit>,
}

fn default_seeds() -> u64 {
    1000
}

impl Mutant {
    /// Returns the name filter of the tests that must catch this mutant, if there is one.
    #[must_use]
    pub fn tests(&self) -> Option<&str> {
        self.target()
            .map(|(_, name)| name)
            .filter(|name| !name.is_empty())
    }

    /// Returns the cargo test target and the test name filter for this mutant. An empty filter selects all of the
    /// target's tests. Returns `None` if the simulator must catch the mutant.
    fn target(&self) -> Option<(&str, &str)> {
        let test = self.test.as_deref()?;
        // The target is either `--lib` or `--test NAME`.
        let spaces = if test.starts_with("--test ") { 1 } else { 0 };
        let end = test
            .match_indices(' ')
            .nth(spaces)
            .map_or(test.len(), |(at, _)| at);
        Some((&test[..end], test[end..].trim_start()))
    }
}

/// One source replacement of a mutant. It must replace a whole expression or whole statements.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Edit {
    /// The path from the workspace root.
    pub file: PathBuf,
    /// Text that occurs once in the file, and after which `old` is searched for. If it is `None`, `old` itself must
    /// occur only once.
    pub after: Option<String>,
    /// The text to replace.
    pub old: String,
    /// The replacement, which may be empty.
    pub new: String,
}

/// Reads all mutant definitions of the checkout at `root`.
///
/// # Errors
/// Fails if a file cannot be read or parsed, or two mutants have the same name.
pub fn read(root: &Path) -> Result<Vec<Mutant>> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct List {
        fault: Vec<Mutant>,
    }

    let folder = root.join("tests/mutations");
    let mut lists = fs::read_dir(&folder)?
        .map(|entry| Ok(entry?.path()))
        .collect::<Result<Vec<_>>>()?;
    lists.sort();

    let mut faults: Vec<Mutant> = Vec::new();
    for list in lists {
        let text = fs::read_to_string(&list)?;
        let List { fault } = toml::from_str(&text)
            .with_context(|| format!("{} is not a valid list of mutants", list.display()))?;
        faults.extend(fault);
    }

    let mut names: Vec<_> = faults.iter().map(|fault| &fault.name).collect();
    names.sort();
    for pair in names.windows(2) {
        ensure!(pair[0] != pair[1], "two mutants are named {}", pair[0]);
    }
    Ok(faults)
}
