//! Sends one request for each item of a list, concurrently, so that a long list costs few round trips.

use futures_util::stream::FuturesOrdered;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use std::task::{Poll, ready};

/// The most requests in progress: a little below the 256 calls that a broker allows on one connection.
pub const REQUESTS_AT_ONCE: usize = 240;

/// Runs requests that only read, and returns their results in order.
///
/// # Errors
/// Returns the first error, and cancels the other requests.
pub async fn read_all<T, E>(
    requests: impl IntoIterator<Item = impl Future<Output = Result<T, E>>>,
) -> Result<Vec<T>, E> {
    let requests: Vec<_> = requests.into_iter().collect();
    stream::iter(requests)
        .buffered(REQUESTS_AT_ONCE)
        .try_collect()
        .await
}

/// Runs requests that change something, and yields their results in order. After a result for which `is_fatal` is
/// true, it finishes the requests that have started, and omits the rest.
///
/// The first request runs alone, so that a cluster that takes no changes leaves only one outcome unknown.
pub fn change_each<R>(
    requests: impl IntoIterator<Item = impl Future<Output = R>>,
    is_fatal: impl Fn(&R) -> bool,
) -> impl Stream<Item = R> + Unpin {
    let mut requests = requests.into_iter();
    let mut running: FuturesOrdered<_> = requests.next().into_iter().collect();
    let mut has_failed = false;

    stream::poll_fn(move |context| {
        let result = ready!(running.poll_next_unpin(context));
        has_failed |= result.as_ref().is_some_and(&is_fatal);

        if !has_failed {
            let free = REQUESTS_AT_ONCE - running.len();
            running.extend(requests.by_ref().take(free));
        }
        Poll::Ready(result)
    })
}

/// Collects the results of [`change_each`].
pub async fn change_all<R>(
    requests: impl IntoIterator<Item = impl Future<Output = R>>,
    is_fatal: impl Fn(&R) -> bool,
) -> Vec<R> {
    change_each(requests, is_fatal).collect().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn no_change_starts_after_a_fatal_result() {
        for (fatal, count) in [(0, 1), (1, 1 + REQUESTS_AT_ONCE), (999, 1000), (1000, 1000)] {
            let requests = (0..1000).map(|number| async move { number });
            let results = change_all(requests, |number| *number == fatal).await;

            assert_eq!(results, Vec::from_iter(0..count), "item {fatal} is fatal");
        }
    }
}
