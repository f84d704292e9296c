//! The steps of a redrive. Each transaction appends some records and marks their letters as handled.

use crate::Cluster;
use crate::destinations::{Route, Trust};
use crate::identity::{RecordIdentity, parse_id};
use crate::letter::{self, Origin};
use crate::progress::LetterPartition;
use crate::records::{ConsumedRecord, Record, TopicPartition};
use raftline_collections::Order;
use raftline_proto::ids::{Offset, PartitionIndex, TopicId};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::RandomState;
use std::ops::Range;
use std::sync::Arc;

/// A redrive in progress.
pub struct Redrive<C> {
    pub cluster: C,
    /// The work of the committed transactions, which remains after a failure.
    pub committed: Totals,
    options: RedriveOptions,
    /// The records that have a handled letter. An origin has several if its offset was reused.
    handled: HashMap<Origin, Vec<RecordIdentity>>,
    hasher: RandomState,
    /// The offsets of each source partition of the current letters, or `None` if it does not exist.
    sources: HashMap<TopicPartition, Option<Range<Offset>>>,
    /// The trust in each route of the current letters.
    routes: HashMap<Route, Trust>,
    /// The ids of the dead-letter topic and of the current letters' sources.
    topic_ids: HashMap<Arc<str>, Option<TopicId>>,
    /// The first chosen letter that is stale. It is reported after the other letters are redriven.
    stale: Option<(TopicPartition, Offset, Obstacle)>,
}

/// The letters to redrive.
pub struct RedriveOptions {
    /// The dead-letter topic.
    pub topic: String,
    /// The positions of the chosen letters. If there are none, all letters are redriven in order.
    pub chosen: BTreeSet<(PartitionIndex, Offset)>,
    /// If this is not empty, letters are resent only to these topics, and without verification.
    pub trusted: Vec<String>,
    pub records_max: Option<u64>,
}

/// The reason why a redrive stopped.
pub enum RedriveError<E> {
    Request(E),
    /// A chosen letter does not exist.
    NoLetter(TopicPartition, Offset),
    /// This letter cannot be redriven.
    Blocked(TopicPartition, Offset, Obstacle),
}

/// The reason why a letter cannot be redriven.
pub enum Obstacle {
    /// The letter's headers, its source partition or its record is missing, as the text explains.
    Missing(String),
    /// The letter has no copy, and the log that held its record was replaced, as the text explains.
    Stale(String),
    /// The letter may be forged, or may point to another record.
    Unverified { topic: String, why: String },
}

/// The outcomes of a redrive's letters.
#[derive(Clone, Default)]
pub struct Totals {
    /// The number of appended records, by topic.
    pub records: BTreeMap<Arc<str>, u64>,
    /// The letters whose records had been redriven before.
    pub duplicates: u64,
    /// The letters that were skipped because of an obstacle.
    pub missing: u64,
}

impl<C: Cluster> Redrive<C> {
    /// Prepares a redrive without sending a request.
    pub fn new(cluster: C, options: RedriveOptions) -> Self {
        Self {
            cluster,
            committed: Totals::default(),
            options,
            handled: HashMap::new(),
            hasher: RandomState::new(),
            sources: HashMap::new(),
            routes: HashMap::new(),
            topic_ids: HashMap::new(),
            stale: None,
        }
    }

    /// Redrives the letters. `partitions` must hold every partition of the topic.
    ///
    /// # Errors
    /// A request fails, or a letter cannot be redriven. It is safe to redrive the same letters again.
    pub async fn run(
        &mut self,
        mut partitions: Vec<LetterPartition>,
    ) -> Result<(), RedriveError<C::Error>> {
        for &(index, offset) in &self.options.chosen {
            let partition = TopicPartition::new(self.options.topic.as_str(), index);
            if !partitions
                .iter()
                .any(|it| it.partition == partition && (it.start..it.end).contains(&offset))
            {
                return Err(RedriveError::NoLetter(partition, offset));
            }
        }

        if self.is_in_order() && partitions.iter().all(|found| found.next == found.end) {
            return Ok(());
        }

        for found in &partitions {
            self.recall_handled(found).await?;
        }

        for found in &mut partitions {
            self.redrive_partition(found).await?;
        }

        match self.stale.take() {
            Some((partition, offset, obstacle)) => {
                Err(RedriveError::Blocked(partition, offset, obstacle))
            }
            None => Ok(()),
        }
    }

    /// Reads the handled letters, because a waiting letter may stand for the same record as one of them.
    async fn recall_handled(&mut self, found: &LetterPartition) -> Result<(), C::Error> {
        let mut ranges = vec![Range {
            start: found.start,
            end: found.next,
        }];
        ranges.extend(covering_ranges(&found.marked()));

        for range in ranges {
            let mut reader = self.cluster.reader(&found.partition, range);
            while let Some(letter) = self.cluster.next(&mut reader).await? {
                if found.is_handled(&letter)
                    && let Some(origin) = Origin::of(&letter)
                {
                    let identity = RecordIdentity::of(&letter, &self.hasher);
                    self.remember(origin, identity);
                }
            }
        }

        Ok(())
    }

    async fn redrive_partition(
        &mut self,
        found: &mut LetterPartition,
    ) -> Result<(), RedriveError<C::Error>> {
        let chosen: Vec<Offset> = self
            .options
            .chosen
            .iter()
            .filter(|(index, _)| *index == found.partition.partition)
            .map(|(_, offset)| *offset)
            .collect();
        let mut ranges = covering_ranges(&chosen);
        if self.is_in_order() {
            ranges.push(found.next..found.end);
        }

        for range in ranges {
            let mut reader = self.cluster.reader(&found.partition, range);
            while self.options.records_max != Some(self.committed.total()) {
                let mut letters = Vec::new();
                let mut bytes = 0;
                while letters.len() < TRANSACTION_LETTERS_MAX && bytes < TRANSACTION_BYTES {
                    let Some(letter) = self.cluster.next(&mut reader).await? else {
                        break;
                    };

                    if self.is_in_order() || chosen.binary_search(&letter.offset).is_ok() {
                        bytes += letter.value.as_ref().map_or(0, |value| value.len());
                        letters.push(letter);
                    }
                }

                if letters.is_empty() {
                    break;
                }

                Box::pin(self.redrive_letters(found, letters)).await?;
            }
        }

        Ok(())
    }

    /// Redrives letters in one transaction. If one cannot be redriven, commits those before it and fails.
    async fn redrive_letters(
        &mut self,
        found: &mut LetterPartition,
        letters: Vec<ConsumedRecord>,
    ) -> Result<(), RedriveError<C::Error>> {
        let originals = self.originals(&letters).await?;
        Box::pin(self.look_up_topic_ids()).await?;

        let mut totals = self.committed.clone();
        let mut records = Vec::new();
        let mut next = None;
        let mut failure = None;

        for letter in letters {
            if self.options.records_max == Some(totals.total()) {
                break;
            }

            let offset = letter.offset;
            if found.is_handled(&letter) {
                totals.duplicates += u64::from(!self.is_in_order());
                next = Some(offset.next());
                continue;
            }

            let mark = (!self.is_in_order()).then(|| found.mark(&letter));
            let identity = RecordIdentity::of(&letter, &self.hasher);
            let origin = Origin::of(&letter);

            if origin
                .as_ref()
                .is_some_and(|origin| self.is_duplicate(origin, &identity))
            {
                totals.duplicates += 1;
            } else {
                match self.record(letter, &identity, &originals) {
                    Ok(record) => {
                        *totals.records.entry(record.topic.clone()).or_default() += 1;
                        if let Some(origin) = origin {
                            self.remember(origin, identity);
                        }
                        records.push(record);
                    }
                    Err(obstacle) if self.cluster.skips(&found.partition, offset, &obstacle) => {
                        totals.missing += 1
                    }
                    Err(obstacle @ Obstacle::Stale(_)) if !self.is_in_order() => {
                        self.stale
                            .get_or_insert_with(|| (found.partition.clone(), offset, obstacle));
                        continue;
                    }
                    Err(obstacle) => {
                        failure = Some(RedriveError::Blocked(
                            found.partition.clone(),
                            offset,
                            obstacle,
                        ));
                        break;
                    }
                }
            }

            records.extend(mark);
            next = Some(offset.next());
        }

        if self.is_in_order()
            && let Some(next) = next
        {
            records.push(found.advance(next));
        }

        if !records.is_empty() {
            records.extend(found.prune());
            self.cluster.commit(records).await?;
        }

        self.committed = totals;
        failure.map_or(Ok(()), Err)
    }

    /// Returns whether a handled letter stands for the same record. A crash can duplicate a letter, and several groups
    /// can give up on one record. A recreated or restored topic, however, reuses offsets for other records.
    fn is_duplicate(&self, origin: &Origin, identity: &RecordIdentity) -> bool {
        self.handled
            .get(origin)
            .is_some_and(|earlier| earlier.iter().any(|it| it.matches(identity)))
    }

    fn remember(&mut self, origin: Origin, identity: RecordIdentity) {
        let identities = self.handled.entry(origin).or_insert_with(|| vec![identity]);
        if !identities.contains(&identity) {
            identities.truncate(IDENTITIES_MAX - 1);
            identities.insert(0, identity);
        }
    }

    /// Checks that a letter without a copy does not point into a log that has replaced its own.
    fn check_source(
        &self,
        origin: &Origin,
        identity: &RecordIdentity,
        original: Option<&ConsumedRecord>,
    ) -> Result<(), Obstacle> {
        let topic = &*origin.partition.topic;
        let id_of = |name: &str| self.topic_ids.get(name).copied().flatten();
        let is_recreated = identity.is_source_recreated(id_of(topic), id_of(&self.options.topic));

        if original.map_or(is_recreated, |record| identity.excludes(record)) {
            return Err(Obstacle::Stale(format!(
                "it only points to {origin}, and that record was lost when the topic was recreated, restored or \
                 recovered. If you still need the record, produce it again"
            )));
        }

        if is_recreated && self.options.trusted.is_empty() {
            return Err(Obstacle::Unverified {
                topic: topic.to_owned(),
                why: format!(
                    "the topic was recreated or restored, so {origin} may be another record"
                ),
            });
        }

        Ok(())
    }

    /// Returns the record to append for a letter, or the reason why there is none.
    fn record(
        &self,
        letter: ConsumedRecord,
        identity: &RecordIdentity,
        originals: &HashMap<Origin, ConsumedRecord>,
    ) -> Result<Record, Obstacle> {
        let origin = Origin::of(&letter).ok_or_else(|| {
            Obstacle::Missing("it lacks the headers that identify the original record".to_owned())
        })?;

        let trust = &self.routes[&route(&origin, &letter)];
        let original = originals.get(&origin).cloned();
        if !letter::has_copy(&letter) && !matches!(trust, Trust::Nothing(_)) {
            self.check_source(&origin, identity, original.as_ref())?;
        }

        if self
            .sources
            .get(&origin.partition)
            .is_none_or(Option::is_none)
        {
            return Err(Obstacle::Missing(format!(
                "its source partition {} does not exist",
                origin.partition
            )));
        }

        let unverified = |why: &str| Obstacle::Unverified {
            topic: origin.partition.topic.to_string(),
            why: why.to_owned(),
        };
        let gone = || {
            Obstacle::Missing(format!(
                "it only points to offset {} of {}, and that original record is no longer in the log",
                origin.offset, origin.partition
            ))
        };

        let content = match trust {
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
    ) -> Result<HashMap<Origin, ConsumedRecord>, C::Error> {
        let mut wanted = BTreeMap::<TopicPartition, Vec<Offset>>::new();
        self.sources.clear();
        self.routes.clear();

        for letter in letters {
            let Some(origin) = Origin::of(letter) else {
                continue;
            };

            let partition = &origin.partition;
            if !self.sources.contains_key(partition) {
                let offsets = self.cluster.offsets(partition).await?;
                self.sources.insert(partition.clone(), offsets);
            }

            let route = route(&origin, letter);
            if !self.routes.contains_key(&route) {
                let trust = route
                    .trust(&self.cluster, &self.options.topic, &self.options.trusted)
                    .await?;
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
                wanted
                    .entry(origin.partition)
                    .or_default()
                    .push(origin.offset);
            }
        }

        let mut originals = HashMap::new();
        for (partition, mut offsets) in wanted {
            offsets.order();

            for range in covering_ranges(&offsets) {
                let mut reader = self.cluster.reader(&partition, range);
                while let Some(record) = self.cluster.next(&mut reader).await? {
                    if offsets.binary_search(&record.offset).is_ok() {
                        let origin = Origin {
                            partition: partition.clone(),
                            offset: record.offset,
                        };
                        originals.insert(origin, record);
                    }
                }
            }
        }

        Ok(originals)
    }

    /// Looks up the ids after the originals are read, so that a topic recreated during the read is noticed too.
    async fn look_up_topic_ids(&mut self) -> Result<(), C::Error> {
        let mut topics = BTreeSet::new();
        topics.insert(Arc::<str>::from(self.options.topic.as_str()));
        for partition in self.sources.keys() {
            topics.insert(Arc::clone(&partition.topic));
        }

        self.topic_ids.clear();
        for topic in topics {
            let id = self.cluster.topic_id(&topic).await?;
            self.topic_ids
                .insert(topic, id.as_deref().and_then(parse_id));
        }

        Ok(())
    }

    fn is_in_order(&self) -> bool {
        self.options.chosen.is_empty()
    }
}

impl Totals {
    /// Counts the appended records of all topics.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.records.values().sum()
    }
}

impl<E> From<E> for RedriveError<E> {
    fn from(error: E) -> Self {
        Self::Request(error)
    }
}

/// Returns the ranges to read for sorted offsets.
fn covering_ranges(offsets: &[Offset]) -> Vec<Range<Offset>> {
    offsets
        .chunk_by(|one, next| next.since(*one) < GAP_MAX)
        .map(|run| run[0]..run[run.len() - 1].next())
        .collect()
}

fn route(origin: &Origin, letter: &ConsumedRecord) -> Route {
    Route {
        source: origin.partition.topic.to_string(),
        group: letter::header(letter, "group")
            .unwrap_or_default()
            .to_owned(),
    }
}

/// The number of records remembered for one origin, which bounds the comparisons for each letter.
const IDENTITIES_MAX: usize = 64;

const TRANSACTION_LETTERS_MAX: usize = 500;

/// The size of the letters' values at which a transaction takes no more letters.
const TRANSACTION_BYTES: usize = 16 << 20;

/// The distance between two wanted records from which seeking is cheaper than reading on.
const GAP_MAX: u64 = 1000;
