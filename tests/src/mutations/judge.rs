//! Builds the sources with all faults in them once, and lets tests and simulator show that they notice each.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, Result, bail, ensure};

use super::{PlantedFault, SWITCH, plant, read};

/// So many faults are tried at once: a test waits for most of its time.
const AT_ONCE: usize = 2;

/// Which faults are tried.
#[derive(Debug, Clone, Copy)]
pub enum Choice<'n> {
    /// Every one.
    All,
    /// Those with these names.
    Named(&'n [String]),
    /// Those marked as `essential`, which every change is tested against.
    Essential,
}

/// Tries faults, each by itself, and prints by what each was noticed. `root` is a checkout; what git ignores of it does not
/// count. The copy stays in its `target/planted`, so that the next time builds only what has changed.
///
/// # Errors
/// A fault was not noticed, or could not be tried.
pub fn run(root: &Path, choice: Choice<'_>) -> Result<()> {
    let faults = read(root)?;
    let chosen = choose(&faults, choice)?;
    let copy = Copy::new(root, &faults)?;
    copy.build(&chosen)?;
    let (next, unnoticed) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let judge = || -> Result<()> {
        while let Some(fault) = chosen.get(next.fetch_add(1, Ordering::Relaxed)) {
            let found = match &fault.test {
                Some(test) => copy.test(fault, test)?,
                None => copy.simulate(fault)?,
            };
            unnoticed.fetch_add(usize::from(found.is_none()), Ordering::Relaxed);
            println!("| {} | {} |", fault.name, found.as_deref().unwrap_or("NOT NOTICED"));
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let judges = (0..AT_ONCE).map(|_| std::thread::Builder::new().spawn_scoped(scope, judge));
        let judges = judges.collect::<std::io::Result<Vec<_>>>()?;
        judges.into_iter().try_for_each(|judge| judge.join().unwrap_or_else(|_| bail!("a judge panicked")))
    })?;
    let unnoticed = unnoticed.into_inner();
    ensure!(unnoticed == 0, "{unnoticed} of {} faults were not noticed", chosen.len());
    println!("all {} faults were noticed", chosen.len());
    Ok(())
}

fn choose<'f>(faults: &'f [PlantedFault], choice: Choice<'_>) -> Result<Vec<&'f PlantedFault>> {
    match choice {
        Choice::All => Ok(faults.iter().collect()),
        Choice::Named(names) => {
            let named = |name: &String| {
                let fault = faults.iter().find(|fault| fault.name == *name);
                fault.with_context(|| format!("no fault is named {name}; tests/mutations lists them"))
            };
            names.iter().map(named).collect()
        }
        Choice::Essential => Ok(faults.iter().filter(|fault| fault.essential).collect()),
    }
}

/// The sources with the faults in them, and what was built of them.
struct Copy {
    tree: PathBuf,
    target: PathBuf,
}

impl Copy {
    fn new(root: &Path, faults: &[PlantedFault]) -> Result<Self> {
        let home = root.join("target/planted");
        let copy = Self { tree: home.join("tree"), target: home.join("target") };
        let mut planted = plant::plant(root, faults)?;
        let files = said(Command::new("git").arg("-C").arg(root).args([
            "ls-files",
            "-z",
            "--cached",
            "--others",
            "--exclude-standard",
        ]))?;
        let files = files.split('\0').filter(|file| !file.is_empty() && root.join(file).is_file());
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
            // What comes from the registries is the same; a crate of the workspace would pass for the planted one.
            fs::create_dir_all(&copy.target)?;
            let debug = copy.target.join("debug");
            said(Command::new("cp").arg("-al").arg(root.join("target/debug")).arg(&debug))?;
            said(Command::new("rm").arg("-rf").arg(debug.join("incremental")))?;
            // Nor may cargo's locks be shared: a test that waits for another build would pass for one that does not end.
            for name in ["*raftline*", ".cargo*lock"] {
                let remove = ["-depth", "-name", name, "-exec", "rm", "-rf", "{}", "+"];
                said(Command::new("find").arg(&debug).args(remove))?;
            }
        }
        Ok(copy)
    }

    /// Leaves a file alone that is the same already: cargo goes by its time.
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
        cargo.current_dir(&self.tree).env("CARGO_TARGET_DIR", &self.target);
        // The whole workspace's features, so that what is there already fits.
        cargo.args([command, "--workspace"]);
        cargo
    }

    /// Builds what the chosen ones are tried with, and sees the tests pass while no fault is switched on.
    fn build(&self, chosen: &[&PlantedFault]) -> Result<()> {
        if chosen.iter().any(|fault| fault.test.is_none()) {
            said(self.cargo("build").args(["-q", "--bin", "raftline-sim"]))?;
        }
        let mut targets: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for (target, names) in chosen.iter().filter_map(|fault| fault.target()) {
            targets.entry(target).or_default().insert(names);
        }
        for (target, names) in targets {
            let names = names.into_iter().take_while(|name| !name.is_empty());
            said(self.cargo("test").args(target.split(' ')).arg("--").args(names))?;
        }
        Ok(())
    }

    /// The first test that fails.
    fn test(&self, fault: &PlantedFault, test: &str) -> Result<Option<String>> {
        let mut cargo = self.cargo("test");
        cargo.args(test.split(' ')).env(SWITCH, &fault.name);
        let done = within(TEST_SECONDS, &cargo).output()?;
        let text = text(&done);
        if done.status.success() {
            let ran = text.lines().any(|line| line.starts_with("test ") && line.ends_with(" ... ok"));
            ensure!(ran, "{}: no test is named `{test}`", fault.name);
            return Ok(None);
        }
        let failed = text.lines().find_map(|line| line.strip_prefix("test ")?.strip_suffix(" ... FAILED"));
        match failed {
            Some(failed) => Ok(Some(format!("`{failed}`"))),
            None if done.status.code() == Some(TIMED_OUT) => Ok(Some(format!("`{test}` does not end"))),
            None if text.contains("process didn't exit successfully") => {
                Ok(Some(format!("`{test}` is aborted")))
            }
            None => bail!("{}: {text}", fault.name),
        }
    }

    /// The first bad seed, and the property that did not hold.
    fn simulate(&self, fault: &PlantedFault) -> Result<Option<String>> {
        let mut sim = Command::new(self.target.join("debug/raftline-sim"));
        sim.args(["--seeds", &fault.seeds.to_string()]).env(SWITCH, &fault.name).env("RUST_BACKTRACE", "0");
        let done = within(CAMPAIGN_SECONDS, &sim).output()?;
        let text = text(&done);
        let verdict = text.lines().find_map(|line| line.strip_prefix("RED: "));
        match verdict {
            Some(verdict) => Ok(Some(verdict.to_owned())),
            None if done.status.success() => Ok(None),
            None if done.status.code() == Some(TIMED_OUT) => Ok(Some("a seed does not end".into())),
            None => bail!("{}: {text}", fault.name),
        }
    }
}

/// Removes what earlier sources have left.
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

/// What `timeout` ends with when it had to end something.
const TIMED_OUT: i32 = 124;

/// The longest that tests may take: some faults have them wait for ever. The slowest take 20 s.
const TEST_SECONDS: u32 = 90;

/// The same of a campaign: a thousand seeds take three minutes on two cores.
const CAMPAIGN_SECONDS: u32 = 1800;

/// The same command, ended with all that it has started if it takes longer.
fn within(seconds: u32, command: &Command) -> Command {
    let mut limited = Command::new("timeout");
    limited.arg(seconds.to_string()).arg(command.get_program()).args(command.get_args());
    if let Some(folder) = command.get_current_dir() {
        limited.current_dir(folder);
    }
    limited.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    limited
}

fn text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// What a command printed that must succeed.
fn said(command: &mut Command) -> Result<String> {
    let output =
        command.output().with_context(|| format!("cannot run {}", command.get_program().display()))?;
    if !output.status.success() {
        let arguments = command.get_args().collect::<Vec<_>>().join(OsStr::new(" "));
        bail!("{} {} failed: {}", command.get_program().display(), arguments.display(), text(&output));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
