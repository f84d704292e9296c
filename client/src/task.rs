//! Runs work that holds a shared lock across `.await`.

use tokio::task::JoinSet;

/// Runs `work` in its own task, and returns its result. Dropping the returned future cancels the work.
///
/// A caller may stop polling a future without dropping it, as a `select!` loop does while it runs another branch. If
/// that future held a lock of the client, or were next in the lock's queue, every other call would wait for it, and the
/// other branch could wait forever. A task is always polled, so it releases the lock.
pub(crate) async fn in_own_task<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> T {
    let mut task = JoinSet::new();
    task.spawn(work);
    match task.join_next().await.expect("one task was spawned") {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down, and drops the caller next.
        Err(_) => std::future::pending().await,
    }
}
