//! Shutdown requests: the first signal starts a graceful stop, and the second one stops immediately.

use futures_util::FutureExt as _;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// The tokens that request a graceful or an immediate shutdown. Signals cancel them, and tests cancel them directly.
#[derive(Clone, Debug, Default)]
pub struct Stop {
    /// Requests a graceful stop, which transfers leadership first.
    pub graceful: CancellationToken,
    /// Requests an immediate stop, which does not wait for leadership transfers.
    pub immediate: CancellationToken,
}

impl Stop {
    /// Spawns a task on the current runtime that turns SIGTERM and SIGINT into shutdown requests.
    ///
    /// # Errors
    /// Fails if the signal handlers cannot be installed.
    pub fn on_signals() -> std::io::Result<Self> {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let stop = Self::default();
        let requests = [stop.graceful.clone(), stop.immediate.clone()];
        tokio::spawn(
            async move {
                for request in requests {
                    let signal = tokio::select! {
                        _ = terminate.recv() => "SIGTERM",
                        _ = interrupt.recv() => "SIGINT",
                    };
                    tracing::info!(signal, "asked to stop");
                    request.cancel();
                }
            }
            .boxed(),
        );

        Ok(stop)
    }
}
