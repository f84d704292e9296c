//! Deletes a persistent state whose machine panics in a program with `panic = "abort"`.
//!
//! A corrupt file can make a machine panic. Without unwinding, the replica cannot be rebuilt in this process, and every
//! restart would open the same file and abort again.

use crate::directories::StateDirectory;
use std::cell::Cell;
use std::panic;
use std::sync::{Arc, Once};

thread_local! {
    /// The directory of the machine that this thread is calling.
    static IN_USE: Cell<Option<Arc<StateDirectory>>> = const { Cell::new(None) };
}

/// Runs a machine's code. If its panic aborts the process, `directory` is deleted first, unless the disk is full.
pub(super) fn watched<T>(directory: Option<&Arc<StateDirectory>>, code: impl FnOnce() -> T) -> T {
    if cfg!(panic = "unwind") || directory.is_none() {
        return code();
    }

    install_hook();
    IN_USE.set(directory.cloned());
    let result = code();
    IN_USE.set(None);

    result
}

fn install_hook() {
    static INSTALLED: Once = Once::new();

    INSTALLED.call_once(|| {
        let previous = panic::take_hook();

        // The previous hook comes last, because it may end the process.
        panic::set_hook(Box::new(move |info| {
            if let Ok(Some(directory)) = IN_USE.try_with(Cell::take)
                && !directory.is_disk_full()
            {
                drop(directory.delete());
            }
            previous(info);
        }));
    });
}
