//! Checks that no producer id is allocated twice, since two producers with one id would have their batches mistaken for
//! each other's. Each allocation covers a whole block of ids, so the blocks must not overlap.

use std::collections::BTreeSet;

use raftline_proto::ids::ProducerId;
use raftline_shard::limits::PRODUCER_IDS_BLOCK;

use super::{Check, Ledger};
use crate::facts::Fact;

#[derive(Debug, Default)]
pub(super) struct UniqueProducerIds {
    given: BTreeSet<ProducerId>,
}

impl Check for UniqueProducerIds {
    fn name(&self) -> &'static str {
        "a producer id is given once"
    }

    fn observe(&mut self, fact: &Fact<'_>, _: &Ledger) -> Result<(), String> {
        match fact {
            Fact::IdsAllocated { life, id } => {
                let overlaps = |other: &ProducerId| other.0.abs_diff(id.0) < PRODUCER_IDS_BLOCK;
                let neighbours = [
                    self.given.range(..*id).next_back(),
                    self.given.range(*id..).next(),
                ];
                if let Some(other) = neighbours
                    .into_iter()
                    .flatten()
                    .find(|other| overlaps(other))
                {
                    return Err(format!(
                        "{life} gives the producer ids from {id} on, {other} and on are given"
                    ));
                }

                self.given.insert(*id);
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;

    #[test]
    fn rejects_overlapping_blocks_of_ids() {
        let given = |node, id| Fact::IdsAllocated {
            life: life(node),
            id: ProducerId(id),
        };
        let next = 7 + PRODUCER_IDS_BLOCK;
        must_pass(UniqueProducerIds::default(), &[given(1, next), given(2, 7)]);
        must_fail(
            UniqueProducerIds::default(),
            &[given(1, 7), given(2, 7)],
            "ids from 7 on",
        );

        must_fail(
            UniqueProducerIds::default(),
            &[given(1, next), given(2, 8)],
            "ids from 8 on",
        );

        must_fail(
            UniqueProducerIds::default(),
            &[given(1, 7), given(2, next - 1)],
            "7 and on are given",
        );
    }
}
