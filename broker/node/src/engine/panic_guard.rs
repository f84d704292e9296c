//! Turns a panic on one of the engine's threads into an abort of the process.

/// Aborts the process if its thread panics: a broker that goes on without one of its threads would hang its clients
/// and hold its leaderships for ever.
pub(crate) struct AbortOnPanic;

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            std::process::abort();
        }
    }
}
