//! Reads a link's state and progress: once, continuously, or until its copies have caught up.

use super::meter::{self, Meter, Reading};
use super::selection::Selection;
use super::status;
use crate::support::failure::{Code, require};
use crate::support::global_options::GlobalOptions;
use crate::support::progress::Progress;
use crate::support::snapshot::take_snapshot;
use crate::support::{clock, output, time};
use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use raftline_client::{Admin, AdminError, LinkCallError};
use raftline_proto::link_api::{self as pb, LinkState, PartitionState, TopicPhase};
use serde_json::json;
use std::collections::HashMap;
use std::process::ExitCode;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A reader of the selected topics' state.
pub(super) struct Monitor<'a> {
    admin: &'a Admin,
    selection: &'a Selection,
    meter: Meter,
    began: Instant,
}

/// A link's state at one time.
pub(super) struct Observation {
    pub(super) described: pb::DescribeLinkResponse,
    pub(super) reading: Reading,
    /// The time from the monitor's creation to the request.
    elapsed: Duration,
}

/// The first known end of each partition on the source, by topic and partition.
type Goals = HashMap<(String, u32), u64>;

impl<'a> Monitor<'a> {
    pub(super) fn new(admin: &'a Admin, selection: &'a Selection) -> Self {
        Self {
            admin,
            selection,
            meter: Meter::default(),
            began: Instant::now(),
        }
    }

    /// Observes the link. If it is catching up, observes it again after a pause, to learn its rate.
    pub(super) async fn measure(&mut self) -> Result<Observation, LinkCallError> {
        let first = self.observe().await?;
        if !first.described.topics.iter().any(status::is_catching_up) {
            return Ok(first);
        }

        sleep(PAUSE).await;
        self.observe().await
    }

    /// Prints each change with its time, until Ctrl-C.
    pub(super) async fn watch(&mut self, common: &GlobalOptions) -> anyhow::Result<ExitCode> {
        let mut observation = self.observe().await?;
        let mut printed = String::new();

        loop {
            let line = observation.headline();
            if line != printed {
                let now = clock::wall_ms();
                let mut document = status::document(&observation);
                document["time_ms"] = json!(now);

                common.print(&format!("{} {line}\n", time::format_time(now)), &document)?;
                printed = line;
            }

            observation = self.next(&output::note).await?;
        }
    }

    /// Waits until the copies have every record that the source had when the monitor was created.
    ///
    /// # Errors
    /// The link is paused, or a partition has stopped. Both need an operator.
    pub(super) async fn wait(&mut self) -> anyhow::Result<Observation> {
        let progress = Progress::start("Checking the link");
        let mut goals = Goals::new();
        let mut observation = self.observe().await?;

        while !observation.has_caught_up(&mut goals) {
            observation.ensure_copying(&self.selection.name)?;
            progress.show(&observation.headline());

            observation = self.next(&|text: &str| progress.note(text)).await?;
        }

        Ok(observation)
    }

    /// Observes the link after a pause. Retries after a timeout, as long as any broker answers.
    async fn next(&mut self, note: &dyn Fn(&str)) -> anyhow::Result<Observation> {
        loop {
            sleep(PAUSE).await;

            match self.observe().await {
                Err(LinkCallError::Request(AdminError::TimedOut { last_failure, .. })) => {
                    self.admin.cluster(Vec::new()).await?;
                    note(&format!("Waiting for the cluster: {last_failure}"));
                }
                answer => return Ok(answer?),
            }
        }
    }

    fn observe(&mut self) -> LocalBoxFuture<'_, Result<Observation, LinkCallError>> {
        async move {
            let elapsed = self.began.elapsed();
            let described = status::fetch(&self.admin.link_calls(), self.selection).await?;
            let now = self.began.elapsed();

            // The offsets are still useful without the sizes.
            let snapshot = take_snapshot(self.admin, Instant::now() + SIZES_WAIT).await;
            let logs = snapshot.as_ref().map(meter::logs_of).unwrap_or_default();

            let spec = described.link.as_ref().and_then(|link| link.spec.as_ref());
            let rate_limit = spec.and_then(|spec| spec.bytes_per_second);
            let reading = self.meter.read(&described.topics, &logs, now);

            Ok(Observation {
                reading: reading.with_rate_limit(rate_limit),
                described,
                elapsed,
            })
        }
        .boxed_local()
    }
}

impl Observation {
    fn headline(&self) -> String {
        let condition = self
            .described
            .link
            .as_ref()
            .map(status::condition)
            .unwrap_or_default();

        match self.reading.text().as_str() {
            "" => format!("{condition}: no topic is being copied"),
            progress => format!("{condition}: {progress}"),
        }
    }

    /// A lag of zero would not do: it may be outdated, and a busy source never allows it. The time behind would not do
    /// either, because a first copy counts it from its own start.
    fn has_caught_up(&self, goals: &mut Goals) -> bool {
        let described = &self.described;
        let has_topics = described.metadata_copied_at_ms.is_some() && !described.topics.is_empty();
        let mut is_complete = has_topics || self.state() == LinkState::Ended;

        for topic in &described.topics {
            if topic.phase() != TopicPhase::Copying {
                continue;
            }

            for partition in &topic.partitions {
                let Some(source_end) = partition.source_end else {
                    is_complete = false;
                    continue;
                };

                let key = (topic.name.clone(), partition.partition);
                let goal = *goals.entry(key).or_insert(source_end);
                let is_fresh = partition
                    .lag_ms
                    .is_some_and(|ms| Duration::from_millis(ms) <= self.elapsed);
                is_complete &= is_fresh && partition.copied_end >= goal;
            }
        }

        is_complete
    }

    fn ensure_copying(&self, name: &str) -> anyhow::Result<()> {
        require!(
            self.state() != LinkState::Paused,
            Code::InvalidState,
            "link {name} cannot catch up, because it is paused. Run `raftline link resume {name}`"
        );

        for topic in &self.described.topics {
            for partition in &topic.partitions {
                require!(
                    partition.state() != PartitionState::Stopped,
                    Code::InvalidState,
                    "link {name} cannot catch up, because {}/{} has stopped. `raftline link describe {name}` shows \
                     the cause and the next step",
                    topic.name,
                    partition.partition
                );
            }
        }

        Ok(())
    }

    fn state(&self) -> LinkState {
        let link = self.described.link.as_ref();
        link.map_or(LinkState::Unspecified, pb::LinkOverview::state)
    }
}

/// The pause between two observations.
const PAUSE: Duration = Duration::from_secs(1);

/// The time for which an observation waits for a broker's sizes.
const SIZES_WAIT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    /// Observes one partition after five seconds.
    fn observation(copied_end: u64, source_end: Option<u64>, lag_ms: u64) -> Observation {
        let topic = pb::LinkedTopic {
            phase: TopicPhase::Copying.into(),
            partitions: vec![pb::LinkedPartition {
                copied_end,
                source_end,
                lag_ms: Some(lag_ms),
                ..pb::LinkedPartition::default()
            }],
            ..pb::LinkedTopic::default()
        };

        Observation {
            described: pb::DescribeLinkResponse {
                topics: vec![topic],
                metadata_copied_at_ms: Some(1),
                ..pb::DescribeLinkResponse::default()
            },
            reading: Reading::default(),
            elapsed: Duration::from_secs(5),
        }
    }

    #[test]
    fn a_wait_ends_with_the_records_that_the_source_had_at_its_start() {
        let mut goals = Goals::new();

        for (copied_end, source_end, lag_ms, has_caught_up) in [
            (0, None, 0, false),
            // The first copy began during the wait.
            (10, Some(100), 1000, false),
            // The source has been unreachable since before the wait.
            (100, Some(100), 6000, false),
            // The source keeps receiving records.
            (100, Some(150), 1000, true),
        ] {
            let observation = observation(copied_end, source_end, lag_ms);
            assert_eq!(
                observation.has_caught_up(&mut goals),
                has_caught_up,
                "{lag_ms}"
            );
        }
    }

    #[test]
    fn a_wait_continues_until_a_new_link_has_topics() {
        let mut observation = observation(0, Some(0), 0);
        observation.described.topics.clear();

        assert!(!observation.has_caught_up(&mut Goals::new()));
    }
}
