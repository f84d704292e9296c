//! `raftline consume --group`: as a member of a consumer group, which notes how far it got.

use super::range::{End, starts};
use super::{ConsumeArgs, LOOK_AGAIN, Printer};
use crate::clock;
use crate::global_options::Common;
use crate::patience::{self, Source};
use crate::schema::codec::SchemaReader;
use anyhow::{Context as _, anyhow};
use raftline_client::descriptions::CommittedOffset;
use raftline_client::{
    Admin, Client, ConsumeError, ConsumedRecord, GroupConsumeError, GroupConsumer, GroupConsumerConfig,
    StartAt, TopicPartition,
};
use raftline_proto::ids::Offset;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use crate::stops::Stops;
use std::time::{Duration, Instant};

/// Prints records until told to stop; then commits and leaves, so that the next member goes on exactly here.
///
/// # Errors
/// What cannot be read, and a last commit that failed.
pub(super) async fn run(
    common: &Common,
    client: &Client,
    group: &str,
    mut args: ConsumeArgs,
) -> anyhow::Result<()> {
    let admin = client.admin();
    let places = async {
        let all = args.topics.find(&admin).await?.partitions();
        // Wherever the group stands: all that is there counts.
        let from_start = all.iter().map(|partition| (partition.clone(), StartAt::Start)).collect();
        let end = End::find(&admin, &args, &from_start).await?;
        Ok((all, end))
    };
    let (all, end) = patience::bounded(common, places).await?;
    let mut until = end.map(|end| Until::new(common, admin.clone(), group, end));
    let topics: BTreeSet<&str> = all.iter().map(|partition| &*partition.topic).collect();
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
        // For what it says.
        starts(&admin, &all, &args).await?;
    }
    let config = GroupConsumerConfig::default().start(args.from).join_timeout(common.left());
    let mut consumer = client.group_consumer(group, topics, config);
    let mut printer = Printer::new(common, &mut args);
    let mut schemas = args.schema.then(|| SchemaReader::new(client.admin(), args.skip_unreadable));
    let mut stops = Stops::new()?;
    let own = Own::new(common, group, &args.topics.to_string());
    let source = || Source::Group(group.to_owned(), own.partitions.borrow().clone());
    let (mut printed, mut since) = (0, common.began);
    let ended = loop {
        let next = tokio::select! {
            next = next(&mut consumer, until.as_mut(), &own) => next,
            () = stops.asked() => break Ok(()),
            // There is nobody who would take the last commit.
            error = patience::out_of_reach(common, &admin, since, source) => return Err(error),
        };
        since = tokio::time::Instant::now();
        let record = match next {
            Ok(Some(record)) => record,
            Ok(None) => break Ok(()),
            // Nothing was read, and there is nobody who would hear that it leaves.
            Err(error @ GroupConsumeError::NotJoined { .. }) => return Err(error.into()),
            Err(error) => break Err(error),
        };
        let record = match &mut schemas {
            Some(schemas) => match schemas.read(record).await {
                Ok(Some(record)) => record,
                Ok(None) => continue,
                Err(error) => {
                    let _ = consumer.close_without_last().await;
                    return Err(error);
                }
            },
            None => record,
        };
        // At once: a record whose text is still in here when this process is killed may have been committed.
        if let Err(error) = printer.print(record).and_then(|()| Ok(printer.flush()?)) {
            // Nobody saw this one. Why it was not printed is said; whether the rest was committed comes second.
            let _ = consumer.close_without_last().await;
            return Err(error);
        }
        printed += 1;
        if args.number == Some(printed) {
            break Ok(());
        }
    };
    let closed = tokio::time::timeout(common.timeout(), consumer.close()).await;
    ended.map_err(|error| explained(error, group))?;
    Ok(closed.with_context(|| {
        format!(
            "the group's coordinator did not answer the last commit within --timeout {} s: \
                records read since the previous commit will be read again",
            common.timeout
        )
    })??)
}

/// The next record; `None` once the group has read all that was there.
async fn next(
    consumer: &mut GroupConsumer,
    mut until: Option<&mut Until>,
    own: &Own,
) -> Result<Option<ConsumedRecord>, GroupConsumeError> {
    loop {
        if let Some(until) = &mut until
            && until.reached(consumer).await
        {
            return Ok(None);
        }
        let record = consumer.next_within(LOOK_AGAIN).await?;
        own.note(consumer.assignment());
        match (record, &mut until) {
            (Some(record), until) => {
                if let Some(until) = until {
                    until.note(&record);
                }
                return Ok(Some(record));
            }
            (None, Some(until)) => until.news = true,
            (None, None) => {}
        }
    }
}

/// The partitions that this member reads. One that has none waits for the others, and says so.
struct Own {
    partitions: RefCell<Vec<TopicPartition>>,
    idle: RefCell<Notice>,
}

impl Own {
    fn new(common: &Common, group: &str, topic: &str) -> Self {
        let text = format!(
            "all partitions of `{topic}` are assigned to other members of group `{group}`: waiting for an assignment"
        );
        Self { partitions: RefCell::default(), idle: RefCell::new(Notice::new(common, text)) }
    }

    fn note(&self, assignment: Option<&BTreeSet<TopicPartition>>) {
        let partitions = assignment.into_iter().flatten();
        if !partitions.clone().eq(&*self.partitions.borrow()) {
            self.partitions.replace(partitions.cloned().collect());
        }
        self.idle.borrow_mut().is_so(assignment.is_some_and(BTreeSet::is_empty));
    }
}

/// What a person is told on stderr, once, if it has been so for `--timeout`.
struct Notice {
    text: Option<String>,
    patience: Duration,
    since: Option<Instant>,
}

impl Notice {
    fn new(common: &Common, text: String) -> Self {
        Self { text: Some(text), patience: common.timeout(), since: None }
    }

    fn is_so(&mut self, is_so: bool) {
        if !is_so {
            self.since = None;
        } else if self.since.get_or_insert_with(clock::monotonic).elapsed() >= self.patience
            && let Some(text) = self.text.take()
        {
            crate::output::note(&text);
        }
    }
}

/// The end of the topic as it was, for the group as a whole.
struct Until {
    admin: Admin,
    group: String,
    /// The offset after the last record to read.
    missing: BTreeMap<TopicPartition, Offset>,
    /// Whether it may have been reached since the last look.
    news: bool,
    /// When the others' offsets were asked for.
    asked: Option<Instant>,
    others_are_late: Notice,
}

impl Until {
    fn new(common: &Common, admin: Admin, group: &str, End { missing }: End) -> Self {
        let text = format!(
            "finished the assigned partitions: waiting for the other members of group `{group}` to commit the rest"
        );
        let others_are_late = Notice::new(common, text);
        Self { admin, group: group.to_owned(), missing, news: true, asked: None, others_are_late }
    }

    /// Only the last record of a partition makes a difference.
    fn note(&mut self, record: &ConsumedRecord) {
        let partition = TopicPartition::new(record.topic.clone(), record.partition);
        self.news = self.missing.get(&partition).is_none_or(|end| record.offset.next() >= *end);
    }

    /// Whether this member has read its partitions to the end and the others have committed that they have. Partitions
    /// move: one that another member did not finish may come to this one.
    async fn reached(&mut self, consumer: &GroupConsumer) -> bool {
        if !std::mem::take(&mut self.news) {
            return false;
        }
        let Some(own) = consumer.assignment() else { return false };
        let position = |of: &TopicPartition| consumer.position(&of.topic, of.partition);
        let (own, others): (Vec<_>, Vec<_>) = self.missing.iter().partition(|(of, _)| own.contains(*of));
        if own.iter().any(|(of, end)| position(of).is_none_or(|position| position < **end)) {
            return false;
        }
        if others.is_empty() {
            return true;
        }
        if self.asked.is_some_and(|asked| asked.elapsed() < LOOK_AGAIN) {
            return false;
        }
        self.asked = Some(clock::monotonic());
        let others: Vec<(TopicPartition, Offset)> =
            others.into_iter().map(|(of, end)| (of.clone(), *end)).collect();
        let partitions: Vec<TopicPartition> = others.iter().map(|(of, _)| of.clone()).collect();
        // One that cannot be asked now is asked again.
        let Ok(found) = self.admin.committed_offsets(&self.group, &partitions).await else { return false };
        let read = |(found, (_, end)): (&CommittedOffset, (TopicPartition, Offset))| {
            found.offset.is_some_and(|offset| offset >= end.get())
        };
        let reached = found.iter().zip(others).all(read);
        self.others_are_late.is_so(!reached);
        reached
    }
}

/// What a person does about it.
fn explained(error: GroupConsumeError, group: &str) -> anyhow::Error {
    match error {
        GroupConsumeError::Consume(ref error @ ConsumeError::OffsetOutOfRange { ref topic, .. }) => anyhow!(
            "{error}: run `raftline group reset {group} --topic {topic} --to-earliest` to \
                resume from the earliest record"
        ),
        other => other.into(),
    }
}
