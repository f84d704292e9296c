//! Turns a panic on one of the engine's threads into an abort of the process.

/// A guard that aborts the process if its thread panics. A broker that continued without one of its threads would hang
/// its clients and keep its leaderships forever.
pub(crate) struct AbortOnPanic;

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            std::process::abort();
        }
    }
}
