//! Builds the source once with all mutants, and checks that the tests or the simulator catch each one.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, Result, bail, ensure};

use super::{Mutant, SWITCH, instrumentation, read};

/// The number of mutants run in parallel. Tests spend most of their time waiting.
const PARALLEL_MUTANTS: usize = 2;

/// The mutants to run.
#[derive(Debug, Clone, Copy)]
pub enum Selection<'n> {
    All,
    Named(&'n [String]),
    /// The mutants marked `essential`.
    Essential,
}

/// Runs each selected mutant, and prints the test or seed that caught it. The mutants are compiled into a copy of the
/// checkout at `root`, without its git-ignored files. The copy is kept in `target/planted`, so that the next build is
/// incremental.
///
/// # Errors
/// Fails if a mutant survives or cannot be run.
pub fn run(root: &Path, choice: Selection<'_>) -> Result<()> {
    let faults = read(root)?;
    let chosen = choose(&faults, choice)?;
    let copy = MutatedTree::new(root, &faults)?;
    copy.build(&chosen)?;

    let next = AtomicUsize::new(0);
    let unnoticed = AtomicUsize::new(0);
    let judge = || -> Result<()> {
        while let Some(fault) = chosen.get(next.fetch_add(1, Ordering::Relaxed)) {
            let found = match &fault.test {
                Some(test) => copy.test(fault, test)?,
                None => copy.simulate(fault)?,
            };
            unnoticed.fetch_add(usize::from(found.is_none()), Ordering::Relaxed);

            println!(
                "| {} | {} |",
                fault.name,
                found.as_deref().unwrap_or("SURVIVED")
            );
        }

        Ok(())
    };

    std::thread::scope(|scope| {
        let judges =
            (0..PARALLEL_MUTANTS).map(|_| std::thread::Builder::new().spawn_scoped(scope, judge));
        let judges = judges.collect::<std::io::Result<Vec<_>>>()?;
        judges.into_iter().try_for_each(|judge| {
            judge
                .join()
                .unwrap_or_else(|_| bail!("a worker thread panicked"))
        })
    })?;

    let unnoticed = unnoticed.into_inner();
    ensure!(
        unnoticed == 0,
        "{unnoticed} of {} mutants survived",
        chosen.len()
    );

    println!("all {} mutants were caught", chosen.len());
    Ok(())
}

fn choose<'f>(faults: &'f [Mutant], choice: Selection<'_>) -> Result<Vec<&'f Mutant>> {
    match choice {
        Selection::All => Ok(faults.iter().collect()),
        Selection::Named(names) => {
            let named = |name: &String| {
                let fault = faults.iter().find(|fault| fault.name == *name);
                fault.with_context(|| {
                    format!("no mutant is named {name}; tests/mutations lists them")
                })
            };
            names.iter().map(named).collect()
        }
        Selection::Essential => Ok(faults.iter().filter(|fault| fault.essential).collect()),
    }
}

/// The source tree with all mutants compiled in, and its build directory.
struct MutatedTree {
    tree: PathBuf,
    target: PathBuf,
}

impl MutatedTree {
    fn new(root: &Path, faults: &[Mutant]) -> Result<Self> {
        let home = root.join("target/planted");
        let copy = Self {
            tree: home.join("tree"),
            target: home.join("target"),
        };
        let mut planted = instrumentation::instrument(root, faults)?;

        let files = stdout_of(Command::new("git").arg("-C").arg(root).args([
            "ls-files",
            "-z",
            "--cached",
            "--others",
            "--exclude-standard",
        ]))?;
        let files = files
            .split('\0')
            .filter(|file| !file.is_empty() && root.join(file).is_file());

        let mut kept = HashSet::new();
        for file in files.map(PathBuf::from) {
            let bytes = match planted.remove(&file) {
                Some(text) => text.into_bytes(),
                None => fs::read(root.join(&file))?,
            };
            copy.write(&file, &bytes)?;
            kept.insert(copy.tree.join(file));
        }

        for (file, text) in planted {
            copy.write(&file, text.as_bytes())?;
            kept.insert(copy.tree.join(file));
        }
        kept.insert(copy.tree.join("Cargo.lock"));
        remove_others(&copy.tree, &kept)?;

        if !copy.target.exists() && root.join("target/debug").exists() {
            // Reuse the built dependencies, but not the workspace's crates, which cargo would mistake for mutated
            // builds.
            fs::create_dir_all(&copy.target)?;

            let debug = copy.target.join("debug");
            stdout_of(
                Command::new("cp")
                    .arg("-al")
                    .arg(root.join("target/debug"))
                    .arg(&debug),
            )?;
            stdout_of(Command::new("rm").arg("-rf").arg(debug.join("incremental")))?;

            // Do not share cargo's locks either: a test that waits for another build would look like a hang.
            for name in ["*raftline*", ".cargo*lock"] {
                let remove = ["-depth", "-name", name, "-exec", "rm", "-rf", "{}", "+"];
                stdout_of(Command::new("find").arg(&debug).args(remove))?;
            }
        }

        Ok(copy)
    }

    /// Writes a file only if its content differs, because cargo rebuilds based on modification times.
    fn write(&self, file: &Path, bytes: &[u8]) -> Result<()> {
        let path = self.tree.join(file);
        if fs::read(&path).is_ok_and(|there| there == bytes) {
            return Ok(());
        }
        fs::create_dir_all(path.parent().unwrap_or(&self.tree))?;
        fs::write(&path, bytes).with_context(|| path.display().to_string())
    }

    fn cargo(&self, command: &str) -> Command {
        let mut cargo = Command::new("cargo");
        cargo
            .current_dir(&self.tree)
            .env("CARGO_TARGET_DIR", &self.target);
        // Use the whole workspace's features, so that the existing artifacts can be reused.
        cargo.args([command, "--workspace"]);
        cargo
    }

    /// Builds the targets that `chosen` needs, and checks that their tests pass with no mutant enabled.
    fn build(&self, chosen: &[&Mutant]) -> Result<()> {
        if chosen.iter().any(|fault| fault.test.is_none()) {
            stdout_of(self.cargo("build").args(["-q", "--bin", "raftline-sim"]))?;
        }

        let mut targets: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for (target, names) in chosen.iter().filter_map(|fault| fault.target()) {
            targets.entry(target).or_default().insert(names);
        }

        for (target, names) in targets {
            let names = names.into_iter().take_while(|name| !name.is_empty());
            stdout_of(
                self.cargo("test")
                    .args(target.split(' '))
                    .arg("--")
                    .args(names),
            )?;
        }

        Ok(())
    }

    /// Runs the mutant's tests. Returns the first failure, or `None` if the mutant survived.
    fn test(&self, fault: &Mutant, test: &str) -> Result<Option<String>> {
        let mut cargo = self.cargo("test");
        cargo.args(test.split(' ')).env(SWITCH, &fault.name);
        let done = with_timeout(TEST_SECONDS, &cargo).output()?;
        let text = text(&done);
        if done.status.success() {
            let ran = text
                .lines()
                .any(|line| line.starts_with("test ") && line.ends_with(" ... ok"));
            ensure!(ran, "{}: no test is named `{test}`", fault.name);
            return Ok(None);
        }

        let failed = text
            .lines()
            .find_map(|line| line.strip_prefix("test ")?.strip_suffix(" ... FAILED"));
        match failed {
            Some(failed) => Ok(Some(format!("`{failed}`"))),
            None if done.status.code() == Some(TIMED_OUT) => {
                Ok(Some(format!("`{test}` timed out")))
            }
            None if text.contains("process didn't exit successfully") => {
                Ok(Some(format!("`{test}` aborted")))
            }
            None => bail!("{}: {text}", fault.name),
        }
    }

    /// Runs the simulator. Returns the first failing seed and its violation, or `None` if the mutant survived.
    fn simulate(&self, fault: &Mutant) -> Result<Option<String>> {
        let mut sim = Command::new(self.target.join("debug/raftline-sim"));
        // Any mutant changes the runs, so a missed coverage mark does not show that the simulator has caught it.
        sim.args(["--violations-only", "--seeds", &fault.seeds.to_string()])
            .env(SWITCH, &fault.name)
            .env("RUST_BACKTRACE", "0");

        let done = with_timeout(CAMPAIGN_SECONDS, &sim).output()?;
        let text = text(&done);
        let verdict = text.lines().find_map(|line| line.strip_prefix("RED: "));
        match verdict {
            Some(verdict) => Ok(Some(verdict.to_owned())),
            None if done.status.success() => Ok(None),
            None if done.status.code() == Some(TIMED_OUT) => Ok(Some("a seed timed out".into())),
            None => bail!("{}: {text}", fault.name),
        }
    }
}

/// Deletes the files that are not in `kept`, which are left over from earlier runs.
fn remove_others(folder: &Path, kept: &HashSet<PathBuf>) -> Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            remove_others(&entry.path(), kept)?;
        } else if !kept.contains(&entry.path()) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// The exit code of `timeout` when the time limit is exceeded.
const TIMED_OUT: i32 = 124;

/// The time limit for a mutant's tests, which some mutants cause to hang. The slowest take 20 s.
const TEST_SECONDS: u32 = 90;

/// The time limit for running the simulator against one mutant. A thousand seeds take three minutes on two cores.
const CAMPAIGN_SECONDS: u32 = 1800;

/// Wraps `command` in `timeout`, which ends it and its children after `seconds`.
fn with_timeout(seconds: u32, command: &Command) -> Command {
    let mut limited = Command::new("timeout");
    limited
        .arg(seconds.to_string())
        .arg(command.get_program())
        .args(command.get_args());

    if let Some(folder) = command.get_current_dir() {
        limited.current_dir(folder);
    }

    limited.envs(
        command
            .get_envs()
            .filter_map(|(name, value)| Some((name, value?))),
    );
    limited
}

fn text(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

/// Runs a command that must succeed, and returns its stdout.
fn stdout_of(command: &mut Command) -> Result<String> {
    let output = command
        .output()
        .with_context(|| format!("cannot run {}", command.get_program().display()))?;
    if !output.status.success() {
        let arguments = command.get_args().collect::<Vec<_>>().join(OsStr::new(" "));
        bail!(
            "{} {} failed: {}",
            command.get_program().display(),
            arguments.display(),
            text(&output)
        );
    }

    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
