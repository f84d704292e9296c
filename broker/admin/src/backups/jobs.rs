//! Lets any number of requests share the next run of a job, without any state per request.

use super::limits::POLL_WAIT;
use crate::OperationError;
use raftline_services::inquiry::backups::Purpose;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// The runs of one kind of job, whose outcome is a `T`. Requests that share a run get the highest of their `P`.
pub(super) struct Jobs<T, P = Purpose> {
    /// The random start of the tickets.
    prefix: String,
    runs: watch::Sender<Runs<T, P>>,
}

struct Runs<T, P> {
    started: u64,
    finished: u64,
    /// The purpose of the next run, if one is requested.
    requested: Option<P>,
    last: Option<Result<T, OperationError>>,
}

impl<T: Clone, P: Copy + Ord + Default> Jobs<T, P> {
    pub fn new() -> Self {
        Self {
            prefix: format!("{:016x}-", rand::random::<u64>()),
            runs: watch::Sender::new(Runs {
                started: 0,
                finished: 0,
                requested: None,
                last: None,
            }),
        }
    }

    /// Waits briefly for the ticket's run, or a later one. An unknown ticket requests the next run, because a running
    /// one may have missed the caller's writes. Returns the ticket for the next call, and the result if there is one.
    pub async fn poll(
        &self,
        ticket: &str,
        purpose: P,
    ) -> Result<(String, Option<T>), OperationError> {
        let run = self.run_for(ticket, purpose);
        self.wait(POLL_WAIT, |runs| runs.finished >= run).await;

        let runs = self.runs.borrow();
        let outcome = runs.last.as_ref().filter(|_| runs.finished >= run).cloned();
        Ok((format!("{}{run}", self.prefix), outcome.transpose()?))
    }

    /// Requests the next run, without waiting for it.
    pub fn request(&self, purpose: P) {
        self.run_for("", purpose);
    }

    /// Waits for a request, or for `pause`. Returns whether a run is requested.
    pub async fn requested_within(&self, pause: Duration) -> bool {
        self.wait(pause, |runs| runs.requested.is_some()).await
    }

    /// Starts a run, which serves all requests so far.
    pub fn start(&self) -> P {
        let mut purpose = None;
        self.runs.send_modify(|runs| {
            runs.started += 1;
            purpose = runs.requested.take();
        });

        purpose.unwrap_or_default()
    }

    pub fn finish(&self, outcome: Result<T, OperationError>) {
        self.runs.send_modify(|runs| {
            runs.finished = runs.started;
            runs.last = Some(outcome);
        });
    }

    fn run_for(&self, ticket: &str, purpose: P) -> u64 {
        let known = ticket
            .strip_prefix(&self.prefix)
            .and_then(|run| run.parse().ok());
        let mut run = known.unwrap_or(u64::MAX);

        self.runs.send_modify(|runs| {
            let needs_retry = run <= runs.finished
                && matches!(runs.last, Some(Err(OperationError::Unavailable(_))));
            if run > runs.started || needs_retry {
                run = runs.started + 1;
                runs.requested = runs.requested.max(Some(purpose));
            }
        });

        run
    }

    async fn wait(&self, at_most: Duration, is_reached: impl FnMut(&Runs<T, P>) -> bool) -> bool {
        let mut runs = self.runs.subscribe();
        timeout(at_most, runs.wait_for(is_reached)).await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn requests_share_the_next_run_but_never_a_running_one() {
        let jobs: Jobs<&str> = Jobs::new();
        jobs.start();
        assert_eq!(jobs.run_for("", Purpose::Request), 2);
        assert_eq!(jobs.run_for("another-controller-1", Purpose::Routine), 2);

        jobs.finish(Ok("early"));
        assert_eq!(jobs.start(), Purpose::Request);
        jobs.finish(Ok("shared"));

        let ticket = format!("{}2", jobs.prefix);
        assert_eq!(
            jobs.poll(&ticket, Purpose::Request).await,
            Ok((ticket.clone(), Some("shared")))
        );
        assert!(!jobs.requested_within(Duration::ZERO).await);
    }
}
