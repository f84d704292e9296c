//! Runs one [`Balancer`] for each term in which this broker is the controller.

use super::BalancerService;
use super::limits::CONFIRMATION_RETRY_PAUSE;
use crate::OperationError;
use crate::blocking::spawn_blocking;
use parking_lot::Mutex;
use raftline_balancer::report::Reports;
use raftline_balancer::status::Status;
use raftline_balancer::{Balancer, Observation};
use std::sync::Arc;
use tokio::sync::Notify;
use tokio::time::sleep;

/// The balancer of one term, with its inputs and its last status.
#[derive(Default)]
pub(super) struct Driver {
    /// The lock allows one plan at a time.
    balancer: Arc<tokio::sync::Mutex<Balancer>>,
    pub(super) reports: Mutex<Reports>,
    /// A copy, so that readers never wait for a plan.
    status: Mutex<Arc<Status>>,
    /// The signal for an early tick.
    pub(super) wake: Notify,
    /// The queue of operators' plans. Only the first one competes with the ticks for the balancer.
    pub(super) previews: tokio::sync::Mutex<()>,
    /// The queue of operators' changes.
    pub(super) updates: tokio::sync::Mutex<()>,
}

impl Driver {
    pub(super) fn status(&self) -> Arc<Status> {
        Arc::clone(&self.status.lock())
    }
}

impl BalancerService {
    /// Returns the status after the last tick, if this broker is the controller.
    pub(crate) fn status(&self) -> Option<Arc<Status>> {
        self.own_driver().ok().map(|driver| driver.status())
    }

    pub(super) fn own_driver(&self) -> Result<Arc<Driver>, OperationError> {
        self.driver
            .lock()
            .clone()
            .ok_or_else(OperationError::no_controller)
    }

    pub(super) async fn follow_terms(self: &Arc<Self>) {
        loop {
            self.wait_until(|| {
                self.broker.forwarder.controller_term().is_some()
                    && self.broker.view.with_image(|image| image.cluster.is_some())
            })
            .await;
            let Some(term) = self.broker.forwarder.controller_term() else {
                continue;
            };

            tokio::select! {
                // A deposed balancer must not submit another command.
                biased;
                () = self.wait_until(|| self.broker.forwarder.controller_term() != Some(term)) => {}
                () = Box::pin(self.run_term()) => {}
            }

            *self.driver.lock() = None;
        }
    }

    /// Runs `work` on a thread that may block. The balancer stays locked until it ends, even if the caller gives up.
    pub(super) async fn with_balancer<T: Send + 'static>(
        &self,
        driver: &Driver,
        work: impl FnOnce(&mut Balancer, &Observation<'_>) -> T + Send + 'static,
    ) -> T {
        let mut balancer = Arc::clone(&driver.balancer).lock_owned().await;

        let image = self.broker.view.image();
        let alive = self.alive();
        let conditions = self.broker.view.conditions();
        let reports = driver.reports.lock().clone();
        let now = self.broker.clock.now();

        let task = spawn_blocking(move || {
            let observation = Observation {
                now,
                image: &image,
                alive: &alive,
                conditions: &conditions,
                reports: &reports,
            };
            work(&mut balancer, &observation)
        });

        match task.await {
            Ok(result) => result,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is shutting down, and will drop the caller too.
            Err(_) => std::future::pending().await,
        }
    }

    async fn run_term(self: &Arc<Self>) {
        self.catch_up().await;

        let driver = Arc::new(Driver::default());
        *self.driver.lock() = Some(Arc::clone(&driver));

        tokio::join!(self.collect_reports(&driver), self.run_ticks(&driver));
    }

    async fn run_ticks(&self, driver: &Driver) {
        loop {
            let tick = self.with_balancer(driver, |balancer, observation| {
                let actions = balancer.tick(observation);
                let interval = balancer.tick_interval(&observation.image.balancer.settings);
                (actions, interval, Arc::new(balancer.status().clone()))
            });
            let (actions, interval, status) = tick.await;

            // The status comes first: a client that sees a rebalance end in the metadata must find its result.
            *driver.status.lock() = status;

            if !actions.is_empty() {
                self.submit_all(&actions).await;
                self.catch_up().await;
            }

            tokio::select! {
                () = sleep(interval) => {}
                () = driver.wake.notified() => {}
            }
        }
    }

    /// Waits until this broker's metadata has every committed change.
    async fn catch_up(&self) {
        while !matches!(self.broker.cluster.confirmed_image(None).await, Ok(Some(_))) {
            sleep(CONFIRMATION_RETRY_PAUSE).await;
        }
    }
}
