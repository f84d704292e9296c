//! Collects the brokers' load reports on the controller's broker.

use super::BalancerService;
use super::driver::Driver;
use super::limits::FRESH_REPORTS_WAIT;
use crate::OperationError;
use futures_util::future::join_all;
use raftline_balancer::report::LoadReport;
use raftline_proto::ids::NodeId;
use raftline_services::inquiry::Inquiry;
use raftline_services::inquiry::balancer::{BalancerInquiry, LoadAnswer};
use raftline_services::limits::FORWARD_TIMEOUT;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

impl BalancerService {
    /// Asks for reports once per interval, and when a broker comes up. A hanging broker delays only its own report.
    pub(super) async fn collect_reports(self: &Arc<Self>, driver: &Arc<Driver>) {
        let mut requests = JoinSet::new();
        let mut awaited = BTreeSet::new();

        loop {
            while let Some(finished) = requests.try_join_next() {
                if let Ok(node) = finished {
                    awaited.remove(&node);
                }
            }

            let brokers = self.reporting_brokers();
            for &node in &brokers {
                if awaited.insert(node) {
                    let service = Arc::clone(self);
                    let driver = Arc::clone(driver);
                    requests.spawn(async move {
                        service.fetch_report(&driver, node, FORWARD_TIMEOUT).await;
                        node
                    });
                }
            }

            self.broker.view.with_image(|image| {
                driver
                    .reports
                    .lock()
                    .retain(|node, _| image.brokers.contains_key(node))
            });

            let interval = self.report_interval();
            let has_changed =
                || self.report_interval() != interval || self.reporting_brokers() != brokers;
            let _ = timeout(interval, self.wait_until(has_changed)).await;
        }
    }

    /// Asks for reports now, and waits briefly. Returns the brokers that are up but sent none.
    pub(super) async fn refresh_reports(&self, driver: &Driver) -> Vec<NodeId> {
        let mut requests = Vec::new();
        for node in self.reporting_brokers() {
            requests.push(async move {
                let has_answered = self.fetch_report(driver, node, FRESH_REPORTS_WAIT).await;
                (!has_answered).then_some(node)
            });
        }

        join_all(requests).await.into_iter().flatten().collect()
    }

    /// Stores a broker's report. Returns false if it sends none.
    async fn fetch_report(&self, driver: &Driver, node: NodeId, wait: Duration) -> bool {
        let inquiry = Inquiry::Balancer(BalancerInquiry::Load);
        let forwarder = &self.broker.forwarder;
        let request = forwarder.ask_service::<LoadAnswer, OperationError>(node, inquiry);
        let Ok(Ok(answer)) = timeout(wait, request).await else {
            return false;
        };

        let report = Arc::new(LoadReport::from(answer));
        let previous = driver
            .reports
            .lock()
            .insert(node, (self.broker.clock.monotonic(), report));
        if previous.is_none() {
            driver.wake.notify_one();
        }

        true
    }

    fn reporting_brokers(&self) -> BTreeSet<NodeId> {
        let mut brokers = self.alive();
        self.broker
            .view
            .with_image(|image| brokers.retain(|node| image.brokers.contains_key(node)));
        brokers
    }
}
