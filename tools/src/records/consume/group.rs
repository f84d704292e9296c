//! `raftline consume --group`: reads as a member of a consumer group, and commits its progress.

use super::range::{EndOffsets, starts};
use super::selector::{Selection, Selector};
use super::{ConsumeArgs, END_CHECK_INTERVAL, Printer};
use crate::support::clock;
use crate::support::failure::{Code, failure};
use crate::support::global_options::GlobalOptions;
use crate::support::timeouts::{self, Source};
use raftline_client::descriptions::CommittedOffset;
use raftline_client::{
    Admin, Client, ConsumeError, ConsumedRecord, ConsumerConfig, GroupConsumeError, GroupConsumer,
    GroupConsumerConfig, StartAt, TopicPartition,
};
use raftline_proto::ids::Offset;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use crate::support::signals::StopSignals;
use raftline_collections::CollectOrdered;
use std::time::{Duration, Instant};

/// Prints records until a stop condition or signal. Then commits and leaves the group, so that the next member resumes
/// exactly here.
///
/// # Errors
/// A partition cannot be read, or the final commit fails.
pub(super) async fn run(
    common: &GlobalOptions,
    client: &Client,
    group: &str,
    selector: &mut Selector,
    mut args: ConsumeArgs,
) -> anyhow::Result<()> {
    let admin = client.admin();
    let places = async {
        let matched = args.topics.find(&admin).await?;
        let all = matched.partitions();
        // Find the ends from the start of the log, regardless of the group's offsets.
        let from_start = all
            .iter()
            .map(|partition| (partition.clone(), StartAt::Start))
            .collect_map();
        let end = EndOffsets::find(&admin, &args, &from_start).await?;
        Ok((matched, all, end))
    };
    let (mut matched, all, end) = timeouts::bounded(common, places).await?;
    let mut until = end.map(|end| GroupEnd::new(common, admin.clone(), group, end));
    let topics: BTreeSet<&str> = all.iter().map(|partition| &*partition.topic).collect_set();

    if args.number == Some(0) {
        return Ok(());
    }

    if let StartAt::Offset(_) = args.from
        && admin
            .committed_offsets(group, &[])
            .await?
            .iter()
            .all(|committed| !topics.contains(&*committed.topic))
    {
        // Called only for its warnings and its out-of-range error.
        starts(&admin, &all, &args).await?;
    }

    let reading = ConsumerConfig::default().isolation(args.isolation());
    let config = GroupConsumerConfig::default()
        .consumer(reading)
        .start(args.from)
        .join_timeout(common.time_left());
    let mut consumer = client.group_consumer(group, topics, config);
    let mut printer = Printer::new(common, &mut args);
    let mut stops = StopSignals::new()?;
    let own = OwnedPartitions::new(common, group, &args.topics.to_string());
    let source = || Source::Group(group.to_owned(), own.partitions.borrow().clone());
    let mut printed = 0;
    let mut since = common.began;

    // A pattern that the coordinator matches could not exclude internal topics, so the names are looked up here.
    let mut changes =
        (args.topics.regex && until.is_none()).then(|| args.topics.watch(&admin, matched.clone()));
    let ended = loop {
        let next = tokio::select! {
            next = next(&mut consumer, until.as_mut(), &own) => next,
            Some(now) = async { changes.as_mut()?.recv().await } => {
                if let Some(topics) = matched.update_topics(now) {
                    consumer.subscribe(topics).await?;
                }
                since = tokio::time::Instant::now();
                continue;
            }
            () = stops.received() => break Ok(()),
            // The cluster is unreachable, so a final commit would fail too.
            error = timeouts::wait_until_unreachable(common, &admin, since, source) => return Err(error),
        };

        since = tokio::time::Instant::now();
        let record = match next {
            Ok(Some(record)) => record,
            Ok(None) => break Ok(()),
            // Nothing was read, and no coordinator would receive the leave request.
            Err(error @ GroupConsumeError::NotJoined { .. }) => return Err(error.into()),
            Err(error) => break Err(error),
        };
        let record = match selector.select(record).await {
            Ok(Selection::Printed(record)) => record,
            Ok(Selection::Unmatched | Selection::Unreadable) => continue,
            Err(error) => {
                let _ = consumer.close_without_last().await;
                return Err(error);
            }
        };

        // Flush every record. If the process were killed, a buffered record could be committed but never printed.
        if let Err(error) = printer.print(record).and_then(|()| Ok(printer.flush()?)) {
            // Do not commit the unprinted record. The print error takes precedence over a commit error.
            let _ = consumer.close_without_last().await;
            return Err(error);
        }

        printed += 1;
        if args.number == Some(printed) {
            break Ok(());
        }
    };

    let closed = tokio::time::timeout(common.timeout(), consumer.close()).await;
    ended.map_err(|error| with_hint(error, group))?;
    Ok(closed.map_err(|_| {
        failure!(
            Code::TimedOut,
            "the group's coordinator did not answer the final offset commit within --timeout {} s. Records \
             read since the previous commit may be read again. If this repeats, check `raftline cluster health`",
            common.timeout
        )
    })??)
}

/// Returns the next record, or `None` once the group has reached the end offsets.
async fn next(
    consumer: &mut GroupConsumer,
    mut until: Option<&mut GroupEnd>,
    own: &OwnedPartitions,
) -> Result<Option<ConsumedRecord>, GroupConsumeError> {
    loop {
        if let Some(until) = &mut until
            && until.reached(consumer).await
        {
            return Ok(None);
        }

        let record = consumer.next_within(END_CHECK_INTERVAL).await?;
        own.note(consumer.assignment());
        match (record, &mut until) {
            (Some(record), until) => {
                if let Some(until) = until {
                    until.note(&record);
                }
                return Ok(Some(record));
            }
            (None, Some(until)) => until.needs_check = true,
            (None, None) => {}
        }
    }
}

/// The partitions assigned to this group member, and the message that is shown if it has none for a long time.
struct OwnedPartitions {
    partitions: RefCell<Vec<TopicPartition>>,
    idle: RefCell<Notice>,
}

impl OwnedPartitions {
    fn new(common: &GlobalOptions, group: &str, topic: &str) -> Self {
        let text = format!(
            "all partitions of `{topic}` are assigned to other members of group `{group}`: waiting for an assignment"
        );
        Self {
            partitions: RefCell::default(),
            idle: RefCell::new(Notice::new(common, text)),
        }
    }

    fn note(&self, assignment: Option<&BTreeSet<TopicPartition>>) {
        let partitions = assignment.into_iter().flatten();
        if !partitions.clone().eq(&*self.partitions.borrow()) {
            self.partitions.replace(partitions.cloned().collect());
        }
        self.idle
            .borrow_mut()
            .update(assignment.is_some_and(BTreeSet::is_empty));
    }
}

/// A message that is printed to stderr once, after a condition has held for `--timeout`.
struct Notice {
    text: Option<String>,
    patience: Duration,
    since: Option<Instant>,
}

impl Notice {
    fn new(common: &GlobalOptions, text: String) -> Self {
        Self {
            text: Some(text),
            patience: common.timeout(),
            since: None,
        }
    }

    fn update(&mut self, is_so: bool) {
        if !is_so {
            self.since = None;
        } else if self.since.get_or_insert_with(clock::monotonic).elapsed() >= self.patience
            && let Some(text) = self.text.take()
        {
            crate::support::output::note(&text);
        }
    }
}

/// Tracks whether the group as a whole has reached the end offsets that the partitions had when the command started.
struct GroupEnd {
    admin: Admin,
    group: String,
    /// For each partition, the offset after the last record to read.
    missing: BTreeMap<TopicPartition, Offset>,
    /// True if the group may have reached the end offsets since that was last checked.
    needs_check: bool,
    /// When the other members' offsets were last fetched.
    asked: Option<Instant>,
    others_are_late: Notice,
}

impl GroupEnd {
    fn new(
        common: &GlobalOptions,
        admin: Admin,
        group: &str,
        EndOffsets { missing }: EndOffsets,
    ) -> Self {
        let text = format!(
            "this consumer has read its partitions to the end. --until-end is waiting for the other members \
             of group `{group}` to finish and commit theirs"
        );
        let others_are_late = Notice::new(common, text);

        Self {
            admin,
            group: group.to_owned(),
            missing,
            needs_check: true,
            asked: None,
            others_are_late,
        }
    }

    /// Notes a consumed record. If it is the last one to read in its partition, schedules a check of whether the whole
    /// group has finished.
    fn note(&mut self, record: &ConsumedRecord) {
        let partition = TopicPartition::new(record.topic.clone(), record.partition);
        self.needs_check = self
            .missing
            .get(&partition)
            .is_none_or(|end| record.offset.next() >= *end);
    }

    /// Returns true if this member has read its partitions to their end, and the other members have committed the end
    /// offsets of theirs. It must wait for the others, because an unfinished partition may still be reassigned to this
    /// member.
    async fn reached(&mut self, consumer: &GroupConsumer) -> bool {
        if !std::mem::take(&mut self.needs_check) {
            return false;
        }
        let Some(own) = consumer.assignment() else {
            return false;
        };

        let position = |of: &TopicPartition| consumer.position(&of.topic, of.partition);
        let (own, others): (Vec<_>, Vec<_>) =
            self.missing.iter().partition(|(of, _)| own.contains(*of));
        if own
            .iter()
            .any(|(of, end)| position(of).is_none_or(|position| position < **end))
        {
            return false;
        }

        if others.is_empty() {
            return true;
        }

        if self
            .asked
            .is_some_and(|asked| asked.elapsed() < END_CHECK_INTERVAL)
        {
            return false;
        }

        self.asked = Some(clock::monotonic());
        let others: Vec<(TopicPartition, Offset)> = others
            .into_iter()
            .map(|(of, end)| (of.clone(), *end))
            .collect();
        let partitions: Vec<TopicPartition> = others.iter().map(|(of, _)| of.clone()).collect();

        // A failed request is retried at the next check.
        let Ok(found) = self.admin.committed_offsets(&self.group, &partitions).await else {
            return false;
        };

        let read = |(found, (_, end)): (&CommittedOffset, (TopicPartition, Offset))| {
            found.offset.is_some_and(|offset| offset >= end.get())
        };
        let reached = found.iter().zip(others).all(read);
        self.others_are_late.update(!reached);
        reached
    }
}

/// Extends the message of an offset-out-of-range error with the command that resets the group's offsets.
fn with_hint(error: GroupConsumeError, group: &str) -> anyhow::Error {
    match error {
        GroupConsumeError::Consume(ConsumeError::OffsetOutOfRange {
            topic,
            partition,
            asked,
            start,
            high_watermark,
            ..
        }) => failure!(
            Code::OffsetOutOfRange,
            "group `{group}` cannot continue from its position, because topic `{topic}` partition \
             {partition} has no offset {asked}: it has offsets {start} up to {high_watermark} (exclusive). \
             To move the group to the earliest record, run `raftline group reset {group} --topic {topic} \
             --to-earliest`"
        ),
        other => other.into(),
    }
}
