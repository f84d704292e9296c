//! The tasks of the controller's broker. Each link has its own loops for topics, offsets, schemas, ACLs and cutovers, so
//! a request that hangs delays only one of them.

use crate::context::{LinkContext, Mode};
use crate::groups::OffsetSnapshot;
use crate::limits::{
    BARRIER_INTERVAL, BARRIER_PATIENCE, CUTOVER_INTERVAL, METADATA_INTERVAL, MISSING_INTERVAL,
    SCHEMAS_INTERVAL_MAX,
};
use crate::missing::{RECORDS_MISSING, log_starts, names};
use crate::problems::{
    Problem, Problems, Severity, WAIT, unavailable, unreachable_source, warning,
};
use crate::schemas::SchemaCache;
use crate::settings::{Job, Selection};
use crate::statuses::Statuses;
use crate::{access, cutover, groups, schemas, topics};
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use raftline_collections::{CollectOrdered, Order};
use raftline_kafka_client::Stability;
use raftline_machines::links::offsets::{Barrier, Verdict};
use raftline_proto::ids::GroupId;
use raftline_proto::links::{CopyPhase, LinkPhase, LinkRecord};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

/// The loops of one link. They are started again when the link's settings or phase change.
struct Worker {
    context: Arc<LinkContext>,
    link: Arc<LinkRecord>,
    schemas: SchemaCache,
    /// The latest problems of each loop. The cutover's loop has no [`Part`].
    problems: Mutex<HashMap<Option<Part>, Vec<Problem>>>,
    missing: Arc<MissingData>,
}

/// The last result of [`Part::Missing`]. It outlives a [`Worker`], because a failover needs it after a pause too.
struct MissingData {
    link: Arc<LinkRecord>,
    problems: Mutex<Problems>,
}

/// The subject of one loop.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Part {
    Topics,
    Offsets,
    Schemas,
    Access,
    /// The topics, groups and records that the link has never copied.
    Missing,
}

/// Runs a worker for each link while this broker is the controller. It wakes only when the cluster's state changes.
pub(crate) async fn run(context: Arc<LinkContext>) {
    let view = &context.broker.view;
    let mut changes = view.changes();
    let mut tasks = JoinSet::new();
    let mut workers: Vec<(Arc<LinkRecord>, AbortHandle)> = Vec::new();
    let mut missing_by_link: HashMap<String, Arc<MissingData>> = HashMap::new();

    loop {
        changes.borrow_and_update();
        let wanted = controlled_links(&context);
        context.forget_sources(&view.image());
        missing_by_link.retain(|_, missing| wanted.iter().any(|link| missing.applies_to(link)));

        for (link, task) in &workers {
            if !wanted.contains(link) {
                task.abort();
            }
        }

        // A successor starts only after its predecessor has ended and removed its report.
        for link in wanted {
            if workers.iter().all(|(running, _)| running.name != link.name) {
                let missing = missing_by_link.entry(link.name.clone()).or_insert_with(|| {
                    Arc::new(MissingData {
                        link: Arc::clone(&link),
                        problems: Mutex::default(),
                    })
                });
                let worker = Worker {
                    context: Arc::clone(&context),
                    link: Arc::clone(&link),
                    schemas: SchemaCache::default(),
                    problems: Mutex::default(),
                    missing: Arc::clone(missing),
                };
                workers.push((link, tasks.spawn(worker.run().boxed())));
            }
        }

        tokio::select! {
            changed = changes.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            Some(ended) = tasks.join_next() => {
                if let Err(cause) = ended
                    && cause.is_panic()
                {
                    std::panic::resume_unwind(cause.into_panic());
                }
                workers.retain(|(_, task)| !task.is_finished());
            }
        }
    }
}

fn controlled_links(context: &LinkContext) -> Vec<Arc<LinkRecord>> {
    let broker = &context.broker;
    let controller = broker
        .view
        .leader(GroupId::METADATA)
        .and_then(|known| known.leader);
    if controller != Some(broker.identity.node()) {
        return Vec::new();
    }

    broker.view.image().links.iter().cloned().collect()
}

impl MissingData {
    /// Returns whether `link` has the same settings, and has not ended.
    fn applies_to(&self, link: &LinkRecord) -> bool {
        let in_same_phase = LinkRecord {
            phase: link.phase,
            ..LinkRecord::clone(&self.link)
        };

        link.phase != LinkPhase::Ended && in_same_phase == *link
    }
}

impl Worker {
    async fn run(self) {
        self.publish(Some(Part::Missing), &self.missing.problems.lock());

        tokio::join!(
            Box::pin(self.finish_cutovers()),
            Box::pin(self.copy_metadata())
        );
    }

    async fn finish_cutovers(&self) {
        let view = &self.context.broker.view;
        let mut changes = view.changes();
        loop {
            changes.borrow_and_update();
            let image = view.image();
            let mut ending = topics::of_link(&image, &self.link);
            ending.retain(|topic| matches!(topics::phase(topic), Some(CopyPhase::Ending(_))));

            let mut problems = Problems::default();
            if !ending.is_empty() {
                let statuses = Statuses::gather(&self.context, &image, Some(&self.link.name)).await;
                cutover::finish(&self.context, &self.link, &ending, &statuses, &mut problems).await;
            }
            self.publish(None, &problems);

            sleep(CUTOVER_INTERVAL).await;
            if ending.is_empty() && changes.changed().await.is_err() {
                return;
            }
        }
    }

    async fn copy_metadata(&self) {
        if self.link.phase != LinkPhase::Active {
            return;
        }

        let mut problems = Problems::default();
        let Some(selection) = problems.note(Selection::of(&self.link).await.map_err(unavailable))
        else {
            return self.publish(Some(Part::Topics), &problems);
        };

        // The first offsets need the topics.
        let topics_and_offsets = async {
            self.copy_and_publish(Part::Topics, &selection).await;
            tokio::join!(
                self.repeat(Part::Topics, &selection),
                self.repeat(Part::Offsets, &selection)
            );
        };
        tokio::join!(
            topics_and_offsets,
            self.repeat(Part::Schemas, &selection),
            self.repeat(Part::Access, &selection),
            self.repeat(Part::Missing, &selection)
        );
    }

    async fn repeat(&self, part: Part, selection: &Selection) {
        let clock = self.context.broker.clock;
        loop {
            let began_at = clock.monotonic();
            self.copy_and_publish(part, selection).await;

            let duration = clock.monotonic().since(began_at);
            let pause = match part {
                Part::Schemas => duration.clamp(METADATA_INTERVAL, SCHEMAS_INTERVAL_MAX),
                Part::Missing => MISSING_INTERVAL,
                Part::Topics | Part::Offsets | Part::Access => METADATA_INTERVAL,
            };
            sleep(pause).await;
        }
    }

    async fn copy_and_publish(&self, part: Part, selection: &Selection) {
        let mut problems = Problems::default();
        let outcome = Box::pin(self.copy(part, selection, &mut problems)).await;

        // A failover needs the last findings from before the source failed. The other loops report that failure.
        if part == Part::Missing {
            if outcome.is_err() {
                return;
            }
            self.missing.problems.lock().clone_from(&problems);
        }

        problems.note(outcome);
        self.publish(Some(part), &problems);
    }

    async fn copy(
        &self,
        part: Part,
        selection: &Selection,
        problems: &mut Problems,
    ) -> Result<(), Problem> {
        let source = self
            .context
            .source(&self.link)
            .map_err(unreachable_source)?;
        let job = Job {
            context: &self.context,
            link: &self.link,
            selection,
            source: &source,
        };

        match part {
            Part::Topics => {
                let found = topics::discover(job, problems).await?;
                topics::copy(job, &found, Mode::Apply, problems).await?;

                let now_ms = self.context.now_ms();
                self.context
                    .links
                    .reports
                    .update(&self.link.name, |report| {
                        report.metadata_copied_at_ms = Some(now_ms)
                    });
                Ok(())
            }
            Part::Offsets => Box::pin(self.copy_offsets(job, problems)).await,
            Part::Schemas => self.copy_schemas(job, problems).await,
            Part::Access => access::copy(job, Mode::Apply, problems).await,
            Part::Missing => Box::pin(self.find_missing(job, problems)).await,
        }
    }

    /// Reports missing names as warnings, because the source may not have created them yet.
    async fn find_missing(&self, job: Job<'_>, problems: &mut Problems) -> Result<(), Problem> {
        let image = self.context.broker.view.image();
        let copied = topics::copying(topics::of_link(&image, &self.link));
        log_starts::check(job, &copied, Severity::Error, problems).await?;

        // A partition that cannot be compared reports that in its own status.
        problems.retain_code(RECORDS_MISSING);

        names::check_topics(job, Severity::Warning, problems).await?;
        names::check_groups(job, Severity::Warning, problems).await
    }

    async fn copy_schemas(&self, job: Job<'_>, problems: &mut Problems) -> Result<(), Problem> {
        let reports = &self.context.links.reports;
        let begun_at_ms = self.context.now_ms();
        reports.update(&self.link.name, |report| {
            report.schemas_begun_at_ms = Some(begun_at_ms);
        });

        let outcome = schemas::copy(job, &self.schemas, Mode::Apply, problems).await;
        let is_complete = outcome.is_ok() && !problems.has_errors();
        reports.update(&self.link.name, |report| {
            report.schemas_copied_at_ms = is_complete.then_some(begun_at_ms);
        });

        outcome.map(drop)
    }

    async fn copy_offsets(&self, job: Job<'_>, problems: &mut Problems) -> Result<(), Problem> {
        let broker = &self.context.broker;
        let copied = topics::copying(topics::of_link(&broker.view.image(), &self.link));
        let snapshot = OffsetSnapshot::read(job, &copied, Stability::Any, problems).await?;
        let read_at_ms = snapshot.read_at_ms;
        let group_count = topics::count(snapshot.groups.len());

        let mut statuses = Statuses::default();
        if snapshot.has_changes() {
            let barrier = self.complete_barrier(job).await?;
            let Some(passed) = self.pass(job, barrier, problems).await? else {
                return Ok(());
            };
            statuses = passed;
        }
        snapshot.commit(job, &statuses, problems).await;

        self.context
            .links
            .reports
            .update(&self.link.name, |report| {
                report.offsets_copied_at_ms = Some(read_at_ms);
                report.groups = group_count;
            });
        Ok(())
    }

    /// Creates the missing topics and partitions first, because an application may already have written to them.
    async fn complete_barrier(&self, job: Job<'_>) -> Result<Barrier, Problem> {
        let mut reported_elsewhere = Problems::default();
        let mut missing = topics::discover(job, &mut reported_elsewhere).await?;
        let mut image = self.context.broker.view.image();
        missing.retain(|topic| topics::is_incomplete(&image, topic));

        if !missing.is_empty() {
            topics::copy(job, &missing, Mode::Apply, &mut reported_elsewhere).await?;
            image = self.context.confirmed_image().await.map_err(unavailable)?;
        }

        groups::barrier(job, &topics::copying(topics::of_link(&image, &self.link))).await
    }

    /// Waits until the copies reach the barrier, however long that takes: a link that always lags would never reach a
    /// fresh one. Returns `None` if it is obsolete, for example because a topic has left the link.
    async fn pass(
        &self,
        job: Job<'_>,
        barrier: Barrier,
        problems: &mut Problems,
    ) -> Result<Option<Statuses>, Problem> {
        let broker = &self.context.broker;
        let patience_end = broker.clock.after(BARRIER_PATIENCE);

        loop {
            let image = broker.view.image();
            let copied = topics::copying(topics::of_link(&image, &self.link));
            let groups: BTreeSet<_> = copied
                .iter()
                .flat_map(|topic| &topic.partitions)
                .map(|partition| partition.group)
                .collect_set();
            if !barrier
                .watermarks
                .keys()
                .all(|group| groups.contains(group))
            {
                return Ok(None);
            }

            let statuses = Statuses::gather(&self.context, &image, Some(&self.link.name)).await;
            let verdict = barrier.verdict(|group| statuses.position(group));
            match verdict {
                Verdict::Passed { skipped } => {
                    for group in skipped {
                        let message = "group offsets do not wait for this stopped partition, so a failover can skip work";
                        problems.add(warning(
                            "barrier_skipped",
                            &broker.view.name_of(group),
                            message,
                            "Resume the partition",
                        ));
                    }
                    return Ok(Some(statuses));
                }
                Verdict::Unknown(group) => {
                    let message = "group offsets are not copied, because the source does not report this partition's end";
                    return Err(warning(
                        "offsets_waiting",
                        &broker.view.name_of(group),
                        message,
                        WAIT,
                    ));
                }
                Verdict::Waiting(_) if broker.clock.monotonic() < patience_end => {
                    sleep(BARRIER_INTERVAL).await
                }
                Verdict::Waiting(group) => {
                    let mut shown = problems.clone();
                    let message = "group offsets are copied once this partition has caught up";
                    shown.add(warning(
                        "offsets_waiting",
                        &broker.view.name_of(group),
                        message,
                        "Check its lag and its open transactions",
                    ));
                    self.publish(Some(Part::Offsets), &shown);

                    sleep(METADATA_INTERVAL).await;

                    // After an unclean election, the source may never reach the old watermark again.
                    let fresh = groups::barrier(job, &copied).await.unwrap_or_default();
                    let end = fresh.watermarks.get(&group).copied().flatten();
                    if end.is_some() && end < barrier.watermarks[&group] {
                        return Ok(None);
                    }
                }
            }
        }
    }

    /// Replaces the problems of one loop, and logs the first error of each new kind.
    fn publish(&self, part: Option<Part>, problems: &Problems) {
        let list = problems.list();
        let mut parts = self.problems.lock();

        let mut known: BTreeSet<String> = parts
            .values()
            .flatten()
            .map(|problem| problem.code.clone())
            .collect_set();
        for problem in &list {
            if problem.severity == Severity::Error && known.insert(problem.code.clone()) {
                tracing::warn!(
                    link = self.link.name,
                    code = problem.code,
                    resource = problem.resource,
                    why = problem.message,
                    "a link has a problem. `raftline link describe` shows the next step"
                );
            }
        }

        parts.insert(part, list);
        let mut all: Vec<Problem> = parts.values().flatten().cloned().collect();
        all.order();
        all.dedup();

        self.context
            .links
            .reports
            .update(&self.link.name, |report| report.problems = all);
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.context.links.reports.remove(&self.link.name);
    }
}
