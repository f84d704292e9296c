//! The record of all committed entries, against which the checkers compare everything else.

mod manifests;
mod transactions;

pub use manifests::PartitionTiers;
pub use transactions::{Ending, PartitionTransactions};

use std::collections::BTreeMap;

use raftline_proto::ids::{GroupId, Index, Offset, Term};
use raftline_proto::link_state::CopyStage;

use super::facts::bucket::BucketFact;
use super::facts::{CommandFact, Digest, Fact, RecordFact, Rule};

/// Every entry that any replica has committed, by Raft group and index.
#[derive(Debug, Default)]
pub struct Ledger {
    groups: BTreeMap<GroupId, Vec<LedgerEntry>>,
    batches: BTreeMap<u64, Vec<RecordFact>>,
    rules: BTreeMap<GroupId, Rule>,
    /// The last stage of each linked partition's copy.
    stages: BTreeMap<GroupId, CopyStage>,
    transactions: BTreeMap<GroupId, PartitionTransactions>,
    tiers: BTreeMap<GroupId, PartitionTiers>,
}

/// A committed entry and the term of the leader that committed it.
#[derive(Clone, Copy, Debug)]
pub struct LedgerEntry {
    pub digest: Digest,
    /// The term of the leader that committed the entry. It is the entry's own term or a later one.
    pub committed_in: Term,
}

impl Ledger {
    /// Returns a Raft group's committed entries. Index `n` is at position `n - 1`.
    #[must_use]
    pub fn entries(&self, group: GroupId) -> &[LedgerEntry] {
        self.groups.get(&group).map_or(&[], Vec::as_slice)
    }

    /// Returns the committed entry at `index`.
    #[must_use]
    pub fn get(&self, group: GroupId, index: Index) -> Option<&LedgerEntry> {
        let position = usize::try_from(index.previous()?.0).ok()?;
        self.entries(group).get(position)
    }

    /// Returns a Raft group's highest committed index.
    #[must_use]
    pub fn last(&self, group: GroupId) -> Index {
        Index(self.entries(group).len() as u64)
    }

    /// Returns the offset after the last committed record.
    #[must_use]
    pub fn next_offset(&self, group: GroupId) -> Offset {
        self.entries(group)
            .last()
            .map_or(Offset::ZERO, |entry| entry.digest.header.next_offset())
    }

    /// Returns the data entry whose first record has `base_offset`.
    #[must_use]
    pub fn at_offset(&self, group: GroupId, base_offset: Offset) -> Option<&LedgerEntry> {
        let entries = self.entries(group);
        let first = entries.partition_point(|entry| entry.digest.header.base_offset < base_offset);
        entries
            .get(first..)?
            .iter()
            .take_while(|entry| entry.digest.header.base_offset == base_offset)
            .find(|entry| entry.digest.is_data())
    }

    /// Returns the Raft groups that have at least one committed entry.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.groups.keys().copied()
    }

    /// Returns the records of the batch whose hash is `content`.
    #[must_use]
    pub fn batch(&self, content: u64) -> &[RecordFact] {
        self.batches.get(&content).map_or(&[], Vec::as_slice)
    }

    /// Returns whether the Raft group's latest compaction command covers all records below `offset`.
    #[must_use]
    pub fn is_compacted_before(&self, group: GroupId, offset: Offset) -> bool {
        let through = self.rule(group).through;
        through > Index::ZERO
            && self
                .get(group, through)
                .is_some_and(|entry| entry.digest.header.next_offset() >= offset)
    }

    /// Returns whether a fetch may pass over the offsets `from..up_to`, because compaction covers them or a link's
    /// source lacked them.
    #[must_use]
    pub fn may_skip(&self, group: GroupId, from: Offset, up_to: Offset) -> bool {
        let through = self.rule(group).through;
        let is_required = |entry: &LedgerEntry| {
            let header = entry.digest.header;
            entry.digest.is_data()
                && header.id.index > through
                && header.base_offset < up_to
                && from < header.next_offset()
        };

        self.is_compacted_before(group, up_to)
            || self.stages.contains_key(&group) && !self.entries(group).iter().any(is_required)
    }

    /// Returns those of a Raft group's next committed entries that no link wrote.
    pub fn local_entries<'a>(
        &self,
        group: GroupId,
        entries: &'a [Digest],
    ) -> impl Iterator<Item = &'a Digest> {
        let mut stage = self.stages.get(&group).copied();

        entries.iter().filter(move |entry| {
            if let Some(CommandFact::Link(state)) = entry.told {
                stage = Some(state.stage);
            }
            matches!(stage, None | Some(CopyStage::Closed(_)))
        })
    }

    /// Returns the parameters of the latest compaction command that a Raft group has committed.
    #[must_use]
    pub fn rule(&self, group: GroupId) -> Rule {
        self.rules.get(&group).copied().unwrap_or_default()
    }

    /// Returns the transactions in a Raft group's committed log.
    #[must_use]
    pub fn transactions(&self, group: GroupId) -> &PartitionTransactions {
        self.transactions
            .get(&group)
            .unwrap_or(PartitionTransactions::NONE)
    }

    /// Returns the state of a partition's tiers, if it is uploaded.
    #[must_use]
    pub fn tiers(&self, group: GroupId) -> Option<&PartitionTiers> {
        self.tiers.get(&group)
    }

    /// Returns the offset below which a committed command leaves the records to the bucket.
    #[must_use]
    pub fn local_start(&self, group: GroupId) -> Offset {
        self.tiers(group)
            .map_or(Offset::ZERO, |tiers| tiers.manifest.local_start)
    }

    /// Returns the last stable offset of a replica that holds all committed records from `start` on.
    #[must_use]
    pub fn stable_offset(&self, group: GroupId, start: Offset) -> Offset {
        self.transactions(group)
            .first_open(start)
            .map_or_else(|| self.next_offset(group), |(offset, _)| offset)
    }

    /// Records the batches that producers send, the changes of manifests, and the newly committed entries.
    pub fn observe(&mut self, fact: &Fact<'_>) {
        if let Fact::Batch { content, records } = fact {
            self.batches.insert(*content, records.to_vec());
        }

        if let Fact::Bucket(BucketFact::Tiered { group, .. }) = *fact {
            self.tiers.entry(group).or_default();
        }

        if let Fact::Bucket(BucketFact::Proposed {
            group,
            entry,
            change,
        }) = *fact
        {
            self.tiers
                .entry(group)
                .or_default()
                .proposed
                .insert(entry, change.clone());
        }

        if let Fact::FirstCommitted {
            group,
            term,
            entries,
            ..
        } = fact
        {
            for agreed in entries.iter().filter_map(|entry| entry.rule) {
                let rule = self.rules.entry(*group).or_default();
                rule.through = rule.through.max(agreed.through);
                rule.tombstones_before = rule.tombstones_before.max(agreed.tombstones_before);
            }

            let transactions = self.transactions.entry(*group).or_default();
            for entry in entries.iter() {
                transactions.add(entry);
                if let Some(tiers) = self.tiers.get_mut(group) {
                    tiers.add(entry);
                }
                if let Some(CommandFact::Link(state)) = entry.told {
                    self.stages.insert(*group, state.stage);
                }
            }

            let known = self.groups.entry(*group).or_default();
            known.extend(entries.iter().map(|digest| LedgerEntry {
                digest: *digest,
                committed_in: *term,
            }));
        }
    }
}
