//! Checks the high watermark and fetches. A replica's high watermark never decreases and never passes the committed
//! end, and no record at or above it is served. Served batches match the committed log byte for byte. For a
//! `read_committed` fetch, the last stable offset takes the place of the high watermark.

use std::collections::BTreeMap;

use raftline_proto::ids::{GroupId, Offset};

use super::{Check, Ledger};
use crate::facts::{Fact, Life, ServedBatch};

#[derive(Debug, Default)]
pub(super) struct HighWatermark {
    seen: BTreeMap<(Life, GroupId), Offset>,
}

impl Check for HighWatermark {
    fn name(&self) -> &'static str {
        "high watermark"
    }

    fn observe(&mut self, fact: &Fact<'_>, ledger: &Ledger) -> Result<(), String> {
        match fact {
            Fact::Watermark {
                life,
                group,
                high_watermark,
            } => self.moved(*life, *group, *high_watermark, ledger),
            // A reopened replica forgets its high watermark, as after a restart.
            Fact::Left { node, group }
            | Fact::Reopened {
                life: Life { node, .. },
                group,
                ..
            } => {
                self.seen
                    .retain(|(life, known), _| (life.node, *known) != (*node, *group));
                Ok(())
            }
            Fact::Served {
                life,
                group,
                from,
                high_watermark,
                readable_end,
                batches,
                ..
            } => {
                self.within(*life, *group, *high_watermark, ledger)?;
                served(
                    *life,
                    *group,
                    *from,
                    *readable_end.min(high_watermark),
                    batches,
                    ledger,
                )
            }
            _ => Ok(()),
        }
    }
}

impl HighWatermark {
    fn moved(
        &mut self,
        life: Life,
        group: GroupId,
        found: Offset,
        ledger: &Ledger,
    ) -> Result<(), String> {
        self.within(life, group, found, ledger)?;
        let known = self.seen.insert((life, group), found).unwrap_or_default();
        if found < known {
            return Err(format!(
                "{life}'s high watermark of group {group} fell from {known} to {found}"
            ));
        }
        Ok(())
    }

    fn within(
        &self,
        life: Life,
        group: GroupId,
        found: Offset,
        ledger: &Ledger,
    ) -> Result<(), String> {
        let committed = ledger.next_offset(group);
        if found > committed {
            return Err(format!(
                "{life}'s high watermark of group {group} is {found}; committed is only up to {committed}"
            ));
        }
        Ok(())
    }
}

fn served(
    life: Life,
    group: GroupId,
    from: Offset,
    high_watermark: Offset,
    batches: &[ServedBatch],
    ledger: &Ledger,
) -> Result<(), String> {
    if batches.is_empty() && from < high_watermark && !ledger.may_skip(group, from, high_watermark)
    {
        return Err(format!(
            "{life} was asked for offset {from} of group {group} and served nothing, below its high watermark \
             {high_watermark}"
        ));
    }

    let mut expected = None;
    for batch in batches {
        let base = batch.base_offset;
        let up_to = batch.base_offset + u64::from(batch.offset_count);
        if up_to > high_watermark {
            return Err(format!(
                "{life} served offsets {base} to {up_to} of group {group}, past its high watermark {high_watermark}"
            ));
        }

        // A gap is allowed within the agreed compaction range, whose records `compaction` checks.
        let next = expected.unwrap_or(from);
        let gap = base > next && ledger.may_skip(group, next, base);
        let follows = expected.map_or(base <= from && from < up_to, |expected: Offset| {
            expected == base
        });
        if !follows && !gap {
            return Err(format!(
                "{life} was asked for offset {from} of group {group} and served {base} to {up_to} after {expected:?}"
            ));
        }

        let truth = ledger.at_offset(group, base).map(|entry| entry.digest);
        let same = |truth: crate::facts::Digest| {
            let whole = batch.record_count == batch.offset_count;
            let compacted = !whole && ledger.is_compacted_before(group, up_to);
            truth.header.record_count == batch.offset_count
                && (truth.content == batch.content || compacted)
        };
        if !truth.is_some_and(same) {
            return Err(format!(
                "{life} served another batch at offset {base} of group {group} than was committed: {batch:?}, \
                 committed {truth:?}"
            ));
        }

        expected = Some(up_to);
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::facts::Digest;

    fn watermark(offset: u64) -> Fact<'static> {
        Fact::Watermark {
            life: life(1),
            group: GROUP,
            high_watermark: Offset(offset),
        }
    }

    fn batch(entry: &Digest) -> ServedBatch {
        let header = entry.header;
        ServedBatch {
            base_offset: header.base_offset,
            offset_count: header.record_count,
            record_count: header.record_count,
            content: entry.content,
        }
    }

    fn served(from: u64, high_watermark: u64, batches: &[ServedBatch]) -> Fact<'_> {
        let from = Offset(from);
        let high_watermark = Offset(high_watermark);
        Fact::Served {
            life: life(1),
            group: GROUP,
            from,
            high_watermark,
            readable_end: high_watermark,
            batches,
            served_by: raftline_shard::types::ServedBy::Leader,
        }
    }

    fn log() -> [Digest; 4] {
        [
            no_op(1, 1, 0),
            data(1, 2, 0, 2),
            data(1, 3, 2, 3),
            data(1, 4, 5, 1),
        ]
    }

    #[test]
    fn rejects_a_decreasing_watermark() {
        let log = log();
        must_fail(
            HighWatermark::default(),
            &[first_committed(1, &log), watermark(5), watermark(2)],
            "fell from 5",
        );
    }

    #[test]
    fn rejects_a_watermark_past_the_commit() {
        let log = log();
        must_fail(
            HighWatermark::default(),
            &[first_committed(1, &log), watermark(7)],
            "only up to 6",
        );

        must_fail(
            HighWatermark::default(),
            &[first_committed(1, &log), served(6, 7, &[])],
            "only up to 6",
        );
    }

    #[test]
    fn rejects_serving_past_the_watermark() {
        let log = log();
        let batches = [batch(&log[2])];
        must_fail(
            HighWatermark::default(),
            &[first_committed(1, &log), served(2, 4, &batches)],
            "past its high watermark 4",
        );
    }

    #[test]
    fn rejects_serving_wrong_bytes_or_wrong_offsets() {
        let log = log();
        let other = [ServedBatch {
            content: 1,
            ..batch(&log[1])
        }];
        must_fail(
            HighWatermark::default(),
            &[first_committed(1, &log), served(0, 6, &other)],
            "another batch",
        );

        let hole = [batch(&log[1]), batch(&log[3])];
        must_fail(
            HighWatermark::default(),
            &[first_committed(1, &log), served(0, 6, &hole)],
            "served 5 to 6 after",
        );

        let late = [batch(&log[3])];
        must_fail(
            HighWatermark::default(),
            &[first_committed(1, &log), served(2, 6, &late)],
            "was asked for offset 2",
        );
    }

    #[test]
    fn rejects_an_empty_response_below_the_watermark() {
        let log = log();
        must_fail(
            HighWatermark::default(),
            &[first_committed(1, &log), served(2, 6, &[])],
            "served nothing",
        );
        must_pass(
            HighWatermark::default(),
            &[first_committed(1, &log), served(6, 6, &[])],
        );
    }

    #[test]
    fn accepts_a_fetch_from_mid_batch_up_to_the_watermark() {
        let log = log();
        let batches = [batch(&log[1]), batch(&log[2])];
        must_pass(
            HighWatermark::default(),
            &[
                first_committed(1, &log),
                watermark(5),
                served(1, 5, &batches),
            ],
        );
    }
}
