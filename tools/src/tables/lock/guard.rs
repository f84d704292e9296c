//! The process between `raftline lock` and its command, which stops the command if `raftline lock` is killed.
//!
//! A process that gets SIGKILL cannot stop its children. Linux can signal a child when its parent dies, but that would
//! miss the child's own children, such as the programs of a shell script.

use super::signals::ForwardedSignals;
use super::supervision::{CommandEnd, new_tree, supervise};
use crate::support::output::note;
use anyhow::Context as _;
use rustix::process::{Pid, getppid};
use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Duration;

/// The program name that makes `raftline` run as a guard.
const NAME: &str = "raftline-lock-guard";

const PARENT_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the command line of a guard that runs `command`. Once this process is gone, the guard allows the command
/// `grace` between SIGTERM and SIGKILL.
pub(super) fn command(raftline: &Path, grace: Duration, command: &[OsString]) -> Command {
    let mut guard = Command::new(raftline);
    guard
        .arg0(NAME)
        .arg(std::process::id().to_string())
        .arg(grace.as_millis().to_string())
        .args(command);
    guard
}

/// Runs the guard if this process was started as one, and returns its exit code.
pub(crate) fn run_if_started() -> Option<ExitCode> {
    let mut args = std::env::args_os();
    if args.next()? != NAME {
        return None;
    }

    Some(match run(args) {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            note(&format!("error: {error:#}"));
            ExitCode::FAILURE
        }
    })
}

fn run(mut args: impl Iterator<Item = OsString>) -> anyhow::Result<u8> {
    let mut next = || args.next().context("an argument is missing");
    let parent = Pid::from_raw(next()?.to_string_lossy().parse()?);
    let grace = Duration::from_millis(next()?.to_string_lossy().parse()?);
    let mut command = Command::new(next()?);
    command.args(args);

    let parent_exit = async {
        while getppid() == parent {
            tokio::time::sleep(PARENT_CHECK_INTERVAL).await;
        }
    };

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let mut signals = ForwardedSignals::new().context("cannot handle signals")?;
        let mut tree = new_tree()?;

        let end = supervise(&mut tree, &mut command, &mut signals, parent_exit).await;
        Ok(match end {
            // `raftline lock` stops the remaining processes, if it has to.
            CommandEnd::Exited { code, .. } => code,
            CommandEnd::Unlocked => {
                tree.stop(grace).await;
                super::LOCK_LOST
            }
        })
    })
}
