//! Runs a child and forwards signals to it. `raftline lock` does so for its guard, and the guard for the command.

use super::process_tree::ProcessTree;
use super::signal_exit_code;
use super::signals::{self, ForwardedSignals};
use crate::support::output::note;
use anyhow::Context as _;
use std::io::ErrorKind;
use std::process::Command;

/// The reason why supervision ended.
pub(super) enum CommandEnd {
    Exited {
        /// The exit code, as a shell would show it.
        code: u8,
        /// True if a signal ended the child, or asked it to end. A shell then leaves its own children running.
        was_interrupted: bool,
    },
    /// The child is still running, but must not continue.
    Unlocked,
}

pub(super) fn new_tree() -> anyhow::Result<ProcessTree> {
    ProcessTree::new().context(
        "the command was not run, because raftline may not supervise child processes here. Run it outside the \
         sandbox, or allow the `prctl` system call. The system reported",
    )
}

/// Starts a child, and waits until it exits or `unlocked` completes.
pub(super) async fn supervise(
    tree: &mut ProcessTree,
    command: &mut Command,
    signals: &mut ForwardedSignals,
    unlocked: impl Future<Output = ()>,
) -> CommandEnd {
    if let Err(error) = tree.spawn(command) {
        let program = command.get_program().display();
        note(&format!("error: cannot run `{program}`: {error}"));

        let is_missing = error.kind() == ErrorKind::NotFound;
        return CommandEnd::Exited {
            code: if is_missing {
                NOT_FOUND
            } else {
                NOT_EXECUTABLE
            },
            was_interrupted: false,
        };
    }

    let mut unlocked = std::pin::pin!(unlocked);
    let mut is_stopping = false;
    loop {
        tokio::select! {
            // If both have happened, the command may have done some of its work without the lock.
            biased;
            () = &mut unlocked => return CommandEnd::Unlocked,
            signal = signals.received() => {
                is_stopping |= signals::requests_stop(signal);
                if !signals::came_from_terminal(signal) {
                    tree.signal_command(signal);
                }
            }
            status = tree.command_exit() => {
                let code = status.exit_status().and_then(|code| u8::try_from(code).ok());
                let signal = status.terminating_signal();
                return CommandEnd::Exited {
                    code: code.or(signal.map(signal_exit_code)).unwrap_or(1),
                    was_interrupted: is_stopping || signal.is_some(),
                };
            }
        }
    }
}

/// The exit codes of shells for a command that cannot be started.
const NOT_EXECUTABLE: u8 = 126;
const NOT_FOUND: u8 = 127;
