//! Checks the committed log of a linked partition against its source.
//!
//! - The log holds the source's batches at their offsets, then the aborts of the cutover, and then only local batches.
//! - The topic becomes writable only once the copy is closed. After a promotion, no batch of the source is missing.
//! - Every replica keeps the link's state through trims and compaction, and every leader reports the logged state.
//!
//! `acked` detects a local batch that is dropped as a duplicate, and `hanging` a transaction that stays open.

use std::collections::{BTreeSet, VecDeque};

use raftline_proto::entry::EntryKind;
use raftline_proto::ids::{GroupId, Index, Offset};
use raftline_proto::link_state::{CopyStage, LinkState};
use raftline_proto::links::{CopyPhase, Cutover, TopicLink};
use raftline_proto::transactions::{BatchRole, Outcome};
use raftline_shard::types::CopyPosition;

use super::{Check, Ledger};
use crate::facts::{CommandFact, Digest, Fact, Life};

#[derive(Debug, Default)]
pub(super) struct LinkSafety {
    group: Option<GroupId>,
    /// The base offset and the hash of each source batch that is not copied yet.
    uncopied: VecDeque<(Offset, u64)>,
    /// The hashes of all source batches.
    contents: BTreeSet<u64>,
    /// The committed states, each with its position in the log.
    states: Vec<(Index, Offset, LinkState)>,
}

impl Check for LinkSafety {
    fn name(&self) -> &'static str {
        "a link's copy is exact"
    }

    fn observe(&mut self, fact: &Fact<'_>, _: &Ledger) -> Result<(), String> {
        match *fact {
            Fact::Linked { group, source } => {
                self.group = Some(group);
                self.uncopied = source.iter().copied().collect();
                self.contents = source.iter().map(|(_, content)| *content).collect();
                Ok(())
            }
            Fact::FirstCommitted { group, entries, .. } if self.group == Some(group) => {
                entries.iter().try_for_each(|entry| self.check_entry(entry))
            }
            Fact::Copied { life, position } => self.check_position(life, position),
            Fact::Published { image, .. } => image
                .topics
                .iter()
                .filter_map(|topic| topic.link.as_ref())
                .try_for_each(|link| self.check_cutover(link)),
            Fact::Trimmed {
                life, group, start, ..
            } if self.group == Some(group) => match self.states.last() {
                Some((index, ..)) if *index <= start.index => Err(format!(
                    "{life} trimmed the link's last state, entry {index}"
                )),
                Some(_) | None => Ok(()),
            },
            Fact::Final {
                life, group, log, ..
            } if self.group == Some(group) => {
                let state = self.state().map(CommandFact::Link);
                match log.iter().any(|entry| entry.told == state) {
                    true => Ok(()),
                    false => Err(format!("{life} ends without the link's last state")),
                }
            }
            _ => Ok(()),
        }
    }
}

impl LinkSafety {
    fn state(&self) -> Option<LinkState> {
        self.states.last().map(|(.., state)| *state)
    }

    fn check_entry(&mut self, entry: &Digest) -> Result<(), String> {
        let offset = entry.header.base_offset;
        let stage = self.state().map_or(CopyStage::Copying, |state| state.stage);

        let is_valid = if let Some(CommandFact::Link(state)) = entry.told {
            self.states.push((entry.id().index, offset, state));
            match (stage, state.stage) {
                (CopyStage::Copying, CopyStage::Closing(end)) => end.offset == offset,
                (CopyStage::Closing(begun), CopyStage::Closed(end)) => {
                    begun == end && offset == end.offset + u64::from(end.aborted_transactions)
                }
                (before, after) => before == after,
            }
        } else if entry.is_data() {
            let is_local = !self.contents.contains(&entry.content);
            let is_abort =
                matches!(entry.role, BatchRole::Marker(marker) if marker.outcome == Outcome::Abort);
            match stage {
                CopyStage::Copying => self.uncopied.pop_front() == Some((offset, entry.content)),
                CopyStage::Closing(_) => is_local && is_abort,
                CopyStage::Closed(_) => is_local,
                CopyStage::Diverged => false,
            }
        } else if entry.header.kind == EntryKind::Gap {
            let next = self.uncopied.front().map(|(base_offset, _)| *base_offset);
            stage == CopyStage::Copying && Some(entry.header.next_offset()) <= next
        } else {
            true
        };

        match is_valid {
            true => Ok(()),
            false => Err(format!(
                "offset {offset} has a wrong entry for the stage {stage:?}: {entry:?}"
            )),
        }
    }

    /// Checks that the log had the reported state while it ended at the reported offset. The leader may be deposed.
    fn check_position(&self, life: Life, position: &CopyPosition) -> Result<(), String> {
        let end = position.end_offset;
        let count = self.states.partition_point(|(_, offset, _)| *offset < end);
        let (before, after) = self.states.split_at(count);

        let is_logged = position.state == before.last().map(|(.., state)| *state)
            || after
                .iter()
                .any(|(_, offset, state)| *offset == end && position.state == Some(*state));

        match is_logged {
            true => Ok(()),
            false => Err(format!(
                "{life} reports a state that is not the logged one: {position:?}"
            )),
        }
    }

    fn check_cutover(&self, link: &TopicLink) -> Result<(), String> {
        let CopyPhase::Ended(cutover) = link.phase else {
            return Ok(());
        };

        if cutover == Cutover::Promotion
            && let Some((offset, _)) = self.uncopied.front()
        {
            return Err(format!("the promotion lost the batch at offset {offset}"));
        }

        match self.state().map(|state| state.stage) {
            Some(CopyStage::Closed(end)) if link.end_offsets == [end.offset] => Ok(()),
            stage => Err(format!(
                "the topic is writable from {:?}, but its stage is {stage:?}",
                link.end_offsets
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use raftline_proto::link_state::CopyEnd;
    use raftline_proto::time::Timestamp;

    use super::*;
    use crate::check::fixtures::{GROUP, data, first_committed, id, life, must_fail, no_op};

    fn entering(index: u64, stage: CopyStage) -> Digest {
        let state = LinkState {
            generation: 1,
            first_offset: Offset::ZERO,
            skipped_up_to: Offset::ZERO,
            synced_at: Timestamp(0),
            source_epoch: None,
            stage,
        };

        Digest {
            told: Some(CommandFact::Link(state)),
            ..no_op(1, index, 0)
        }
    }

    fn rejects(log: &[Digest], last: Fact<'_>, words: &str) {
        let source = [(Offset::ZERO, data(1, 3, 0, 1).content)];
        let linked = Fact::Linked {
            group: GROUP,
            source: &source,
        };

        must_fail(
            LinkSafety::default(),
            &[linked, first_committed(1, log), last],
            words,
        );
    }

    #[test]
    fn a_batch_at_another_offset_fails() {
        rejects(
            &[],
            first_committed(1, &[data(1, 3, 1, 1)]),
            "stage Copying",
        );
    }

    #[test]
    fn a_source_batch_after_the_cutover_fails() {
        let end = CopyEnd {
            offset: Offset::ZERO,
            aborted_transactions: 0,
        };
        let log = [
            entering(1, CopyStage::Closing(end)),
            entering(2, CopyStage::Closed(end)),
        ];

        rejects(
            &log,
            first_committed(1, &[data(1, 3, 0, 1)]),
            "stage Closed",
        );
    }

    #[test]
    fn a_trimmed_state_fails() {
        let trimmed = Fact::Trimmed {
            life: life(1),
            group: GROUP,
            start: id(1, 1),
            start_offset: Offset::ZERO,
        };

        rejects(&[entering(1, CopyStage::Copying)], trimmed, "last state");
    }
}
