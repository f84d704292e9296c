//! `raftline dlq redrive`. Each transaction appends some records and marks their letters as handled. All redrives of a
//! topic use one transactional id, so a later one fences an earlier one before it reads the progress.

use super::destinations::{Route, Trust};
use super::letter::{self, Origin};
use super::progress::{self, LetterPartition, RedriveProgress};
use super::reader::RangeReader;
use crate::failure::{Code, failure};
use crate::global_options::GlobalOptions;
use crate::output::{count, note};
use crate::partition::offset_ranges;
use anyhow::Context as _;
use clap::Args;
use raftline_client::{
    Client, ConsumedRecord, ErrorCode, Isolation, Offset, ProducerConfig, Record, TopicPartition,
    TransactionConfig, TransactionError, TransactionalProducer,
};
use serde_json::json;
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::sync::Arc;

/// The options of `raftline dlq redrive`.
#[derive(Debug, Args)]
pub struct RedriveArgs {
    /// Dead-letter topic whose records to resend.
    topic: String,
    /// Resend only to this source topic, and trust the dead-letter records that name it. May be repeated.
    #[arg(long, value_name = "TOPIC")]
    to: Vec<String>,
    /// Stop after this many records.
    #[arg(long, short = 'n', value_name = "COUNT")]
    number: Option<u64>,
    /// Skip dead-letter records that cannot be resent, instead of stopping: for example, one that only points to a
    /// record that has since been deleted. Later redrives skip them too.
    #[arg(long)]
    skip_missing: bool,
    /// Show what would be redriven, and change nothing.
    #[arg(long)]
    dry_run: bool,
}

/// A redrive in progress.
struct Redrive<'a> {
    common: &'a GlobalOptions,
    client: &'a Client,
    args: &'a RedriveArgs,
    /// `None` in a dry run.
    producer: Option<TransactionalProducer>,
    /// The records that have a handled letter, each with a hash of the letter's copy if it has one.
    handled: HashMap<Origin, Option<u64>>,
    hasher: RandomState,
    /// The offsets of each source partition of the current letters, or `None` if it does not exist.
    sources: HashMap<TopicPartition, Option<Range<Offset>>>,
    /// The trust in each route of the current letters.
    routes: HashMap<Route, Trust>,
    committed: Totals,
}

/// The reason why a letter cannot be redriven.
struct Obstacle {
    code: Code,
    why: String,
}

#[derive(Clone, Default)]
struct Totals {
    /// The number of appended records, by topic.
    records: BTreeMap<Arc<str>, u64>,
    duplicates: u64,
    missing: u64,
}

pub(super) async fn run(
    common: &GlobalOptions,
    client: &Client,
    args: RedriveArgs,
) -> anyhow::Result<()> {
    progress::check_name(&args.topic)?;
    client.admin().describe_topic(&args.topic).await?;
    let mut redrive = Redrive {
        common,
        client,
        args: &args,
        producer: None,
        handled: HashMap::new(),
        hasher: RandomState::new(),
        sources: HashMap::new(),
        routes: HashMap::new(),
        committed: Totals::default(),
    };

    if !args.dry_run {
        RedriveProgress::create_topic(client).await?;
        let sending = ProducerConfig::default().delivery_timeout(common.timeout());
        let id = format!("raftline-redrive-{}", args.topic);
        redrive.producer = Some(
            client
                .transactional_producer(id, TransactionConfig::default().producer(sending))
                .await?,
        );
    }

    let result = redrive
        .all()
        .await
        .map_err(|error| match error.downcast_ref() {
            Some(TransactionError::Fenced { .. }) => {
                failure!(
                    Code::of(error.as_ref()),
                    "another `dlq redrive` of {} was started, and has taken over from this one",
                    args.topic
                )
            }
            _ => error,
        });

    let Redrive {
        producer,
        committed,
        ..
    } = redrive;
    if let Some(producer) = producer {
        // This only aborts a failed transaction, which the next redrive would do too.
        drop(producer.close().await);
    }

    let done = if args.dry_run {
        "would be redriven"
    } else {
        "were redriven"
    };
    result.with_context(|| format!("stopped after {} records {done}", count(committed.total())))?;
    committed.print(common, &args)
}

impl Redrive<'_> {
    async fn all(&mut self) -> anyhow::Result<()> {
        let progress = match self.producer {
            Some(_) => RedriveProgress::read_existing(self.common, self.client).await?,
            None => RedriveProgress::read(self.common, self.client).await?,
        };
        let partitions = progress.partitions(self.client, &self.args.topic).await?;
        if partitions.iter().all(|found| found.next == found.end) {
            return Ok(());
        }

        for found in &partitions {
            let mut reader = self.reader(&found.partition, found.start..found.next);
            while let Some(letter) = reader.next().await? {
                let copy = self.hash_of_copy(&letter);
                self.handled
                    .extend(Origin::of(&letter).map(|origin| (origin, copy)));
            }
        }

        for found in &partitions {
            let mut reader = self.reader(&found.partition, found.next..found.end);
            while self.args.number != Some(self.committed.total()) {
                let mut letters = Vec::new();
                let mut bytes = 0;
                while letters.len() < TRANSACTION_LETTERS_MAX && bytes < TRANSACTION_BYTES {
                    let Some(letter) = reader.next().await? else {
                        break;
                    };
                    bytes += letter.value.as_ref().map_or(0, |value| value.len());
                    letters.push(letter);
                }

                if letters.is_empty() {
                    break;
                }

                self.some(found, letters).await?;
            }
        }

        Ok(())
    }

    /// Redrives consecutive letters in one transaction. If one cannot be redriven, commits those before it and fails.
    async fn some(
        &mut self,
        found: &LetterPartition,
        letters: Vec<ConsumedRecord>,
    ) -> anyhow::Result<()> {
        let originals = self.originals(&letters).await?;
        let mut totals = self.committed.clone();
        let mut records = Vec::new();
        let mut next = None;
        let mut failure = None;

        for letter in letters {
            if self.args.number == Some(totals.total()) {
                break;
            }

            let offset = letter.offset;
            let copy = self.hash_of_copy(&letter);
            let origin = Origin::of(&letter);

            // A crash can duplicate a letter, and several groups can give up on one record. Copies that differ are
            // from a topic that was deleted and created again.
            let earlier = origin.as_ref().and_then(|origin| self.handled.get(origin));
            if earlier
                .is_some_and(|earlier| earlier.zip(copy).is_none_or(|(one, other)| one == other))
            {
                totals.duplicates += 1;
            } else {
                match self.record(letter, &originals) {
                    Ok(record) => {
                        *totals.records.entry(record.topic.clone()).or_default() += 1;
                        self.handled.extend(origin.map(|origin| (origin, copy)));
                        records.push(record);
                    }
                    Err(Obstacle { why, .. }) if self.args.skip_missing => {
                        note(&format!(
                            "warning: skipped the dead-letter record at offset {offset} of {}, because {why}",
                            found.partition
                        ));
                        totals.missing += 1;
                    }
                    Err(Obstacle { code, why }) => {
                        let place = &found.partition;
                        failure = Some(failure!(
                            code,
                            "the dead-letter record at offset {offset} of {place} cannot be redriven, because {why}. \
                             To skip it, add --skip-missing"
                        ));
                        break;
                    }
                }
            }

            next = Some(offset.next());
        }

        if let (Some(producer), Some(next)) = (&mut self.producer, next) {
            let transaction = producer.begin().await?;
            for record in records.into_iter().chain([found.progress_record(next)]) {
                drop(transaction.send(record).await?);
            }
            transaction.commit().await?;
        }

        self.committed = totals;
        failure.map_or(Ok(()), Err)
    }

    /// Returns the record to append for a letter, or the reason why there is none.
    fn record(
        &self,
        letter: ConsumedRecord,
        originals: &HashMap<Origin, ConsumedRecord>,
    ) -> Result<Record, Obstacle> {
        let invalid = |why| Obstacle {
            code: Code::InvalidInput,
            why,
        };
        let origin = Origin::of(&letter).ok_or_else(|| {
            invalid("it lacks the headers that identify the original record".to_owned())
        })?;
        if self
            .sources
            .get(&origin.partition)
            .is_none_or(Option::is_none)
        {
            return Err(invalid(format!(
                "its source partition {} does not exist",
                origin.partition
            )));
        }

        let topic = &origin.partition.topic;
        let unverified = |why: &str| Obstacle {
            code: Code::NotAuthorized,
            why: format!(
                "its origin in topic {topic} is not verified: {why}. If `raftline dlq list` shows that it is \
                 genuine, add --to {topic}"
            ),
        };
        let gone = || {
            invalid(format!(
                "it only points to offset {} of {}, and that original record is no longer in the log",
                origin.offset, origin.partition
            ))
        };

        let original = originals.get(&origin).cloned();
        let content = match &self.routes[&route(&origin, &letter)] {
            Trust::Nothing(why) => return Err(unverified(why)),
            _ if !letter::has_copy(&letter) => original.ok_or_else(gone)?,
            Trust::Copies => letter,
            Trust::Originals(why) => original
                .filter(|it| it.key == letter.key && it.value == letter.value)
                .ok_or_else(|| unverified(&format!("the topic holds no such record, and {why}")))?,
        };

        Ok(origin.record(content))
    }

    /// Looks up the letters' source partitions, and reads the records of which the letters have no trusted copy.
    async fn originals(
        &mut self,
        letters: &[ConsumedRecord],
    ) -> anyhow::Result<HashMap<Origin, ConsumedRecord>> {
        let admin = self.client.admin();
        let mut wanted = Vec::new();
        self.sources.clear();
        self.routes.clear();

        for (origin, letter) in letters
            .iter()
            .filter_map(|letter| Some((Origin::of(letter)?, letter)))
        {
            let partition = &origin.partition;
            if !self.sources.contains_key(partition) {
                let exists = match admin.describe_topic(&partition.topic).await {
                    Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => false,
                    described => described?
                        .topic
                        .is_some_and(|it| it.partitions.len() > partition.partition.0 as usize),
                };
                let partitions = Vec::from_iter(exists.then(|| partition.clone()));
                let offsets = offset_ranges(&admin, &partitions)
                    .await?
                    .pop()
                    .map(|(start, end)| start..end);

                self.sources.insert(partition.clone(), offsets);
            }

            let route = route(&origin, letter);
            if !self.routes.contains_key(&route) {
                let trust = route.trust(&admin, &self.args.topic, &self.args.to).await?;
                self.routes.insert(route.clone(), trust);
            }

            let needs_original = match self.routes[&route] {
                Trust::Copies => !letter::has_copy(letter),
                Trust::Originals(_) => true,
                Trust::Nothing(_) => false,
            };
            if needs_original
                && self.sources[partition]
                    .as_ref()
                    .is_some_and(|it| it.contains(&origin.offset))
            {
                wanted.push(origin);
            }
        }

        wanted.sort_unstable();
        let mut originals = HashMap::new();
        let is_near = |one: &Origin, next: &Origin| {
            one.partition == next.partition && next.offset.since(one.offset) < GAP_MAX
        };

        for run in wanted.chunk_by(is_near) {
            let partition = &run[0].partition;
            let mut reader =
                self.reader(partition, run[0].offset..run[run.len() - 1].offset.next());
            while let Some(record) = reader.next().await? {
                if let Ok(at) = run.binary_search_by_key(&record.offset, |origin| origin.offset) {
                    originals.insert(run[at].clone(), record);
                }
            }
        }

        Ok(originals)
    }

    fn reader(&self, partition: &TopicPartition, offsets: Range<Offset>) -> RangeReader {
        RangeReader::new(
            self.common,
            self.client,
            partition,
            offsets,
            Isolation::ReadUncommitted,
        )
    }

    fn hash_of_copy(&self, letter: &ConsumedRecord) -> Option<u64> {
        letter::has_copy(letter).then(|| self.hasher.hash_one((&letter.key, &letter.value)))
    }
}

impl Totals {
    fn total(&self) -> u64 {
        self.records.values().sum()
    }

    fn print(&self, common: &GlobalOptions, args: &RedriveArgs) -> anyhow::Result<()> {
        let (verb, skip) = if args.dry_run {
            ("Would redrive", "Would skip")
        } else {
            ("Redrove", "Skipped")
        };

        let counted = |number, noun| {
            format!(
                "{} {noun}{}",
                count(number),
                if number == 1 { "" } else { "s" }
            )
        };

        let mut lines = Vec::new();
        for (topic, records) in &self.records {
            lines.push(format!("{verb} {} to {topic}", counted(*records, "record")));
        }

        for (number, why) in [
            (self.duplicates, "that duplicated records already redriven"),
            (
                self.missing,
                "that cannot be redriven: the warnings above say why",
            ),
        ] {
            lines.extend(
                (number > 0)
                    .then(|| format!("{skip} {} {why}", counted(number, "dead-letter record"))),
            );
        }

        if lines.is_empty() {
            let why = if args.number == Some(0) {
                ""
            } else {
                ", because none are waiting"
            };
            lines.push(format!("No records were redriven from {}{why}", args.topic));
        }

        let topics: Vec<_> = self
            .records
            .iter()
            .map(|(topic, records)| json!({ "topic": &**topic, "records": records }))
            .collect();
        let document = json!({
            "topic": args.topic, "redriven": !args.dry_run, "records": self.total(), "destinations": topics,
            "duplicates": self.duplicates, "missing": self.missing,
        });
        common.print(&(lines.join("\n") + "\n"), &document)?;

        if !self.records.is_empty() {
            note(
                "note: a redriven record is a new record in its topic. Every share group and consumer group of that \
                 topic receives it again, not only the group that gave up on it",
            );
        }

        Ok(())
    }
}

fn route(origin: &Origin, letter: &ConsumedRecord) -> Route {
    Route {
        source: origin.partition.topic.to_string(),
        group: letter::header(letter, "group")
            .unwrap_or_default()
            .to_owned(),
    }
}

const TRANSACTION_LETTERS_MAX: usize = 500;

/// The size of the letters' values at which a transaction takes no more letters.
const TRANSACTION_BYTES: usize = 16 << 20;

/// The distance between two wanted records from which seeking is cheaper than reading on.
const GAP_MAX: u64 = 1000;
