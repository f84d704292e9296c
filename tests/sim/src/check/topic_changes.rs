//! Checks that after a topic's change has succeeded, no write, linearizable read or deletion contradicts it.

use std::collections::BTreeMap;

use raftline_proto::ids::{GroupId, Offset};
use raftline_proto::time::Monotonic;

use super::{Check, Ledger};
use crate::facts::Fact;
use crate::facts::topic_changes::{TopicChangeFact, TopicState};

#[derive(Debug, Default)]
pub(super) struct ChangesAreFinal {
    /// The last change of each partition, from its success until the next one is requested.
    in_force: BTreeMap<GroupId, Change>,
}

#[derive(Debug)]
struct Change {
    state: TopicState,
    since: Monotonic,
    /// The lowest offset of the writes that began after the success.
    first_written: Option<Offset>,
}

impl Check for ChangesAreFinal {
    fn name(&self) -> &'static str {
        "a topic's change is final"
    }

    fn observe(&mut self, fact: &Fact<'_>, _: &Ledger) -> Result<(), String> {
        let Fact::TopicChange(fact) = fact else {
            return Ok(());
        };

        match *fact {
            TopicChangeFact::Requested(group) => {
                self.in_force.remove(&group);
                Ok(())
            }
            TopicChangeFact::Succeeded { group, state, at } => {
                let change = Change {
                    state,
                    since: at,
                    first_written: None,
                };
                self.in_force.insert(group, change);
                Ok(())
            }
            TopicChangeFact::Written {
                group,
                began,
                offset,
            } => {
                let Some(change) = self.change_before(group, began) else {
                    return Ok(());
                };
                if matches!(change.state, TopicState::Rejecting | TopicState::Deleted) {
                    return Err(format!(
                        "group {group} acknowledged a write at offset {offset}, although it is {:?}",
                        change.state
                    ));
                }

                change.first_written = Some(offset.min(change.first_written.unwrap_or(offset)));
                Ok(())
            }
            TopicChangeFact::Read {
                group,
                began,
                start_offset,
            } => match self.change_before(group, began) {
                Some(change) if change.state == TopicState::Deleted => Err(format!(
                    "group {group} answered a linearizable read after its deletion"
                )),
                Some(Change {
                    state: TopicState::Keeping,
                    first_written: Some(kept),
                    ..
                }) if start_offset > *kept => Err(format!(
                    "group {group} starts at offset {start_offset}, although it must keep offset {kept}"
                )),
                Some(_) | None => Ok(()),
            },
        }
    }
}

impl ChangesAreFinal {
    fn change_before(&mut self, group: GroupId, began: Monotonic) -> Option<&mut Change> {
        self.in_force
            .get_mut(&group)
            .filter(|change| change.since < began)
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;

    fn succeeded(state: TopicState) -> Fact<'static> {
        Fact::TopicChange(TopicChangeFact::Succeeded {
            group: GROUP,
            state,
            at: Monotonic(10),
        })
    }

    fn written(began: u64) -> Fact<'static> {
        Fact::TopicChange(TopicChangeFact::Written {
            group: GROUP,
            began: Monotonic(began),
            offset: Offset(5),
        })
    }

    fn read(start_offset: u64) -> Fact<'static> {
        Fact::TopicChange(TopicChangeFact::Read {
            group: GROUP,
            began: Monotonic(20),
            start_offset: Offset(start_offset),
        })
    }

    #[test]
    fn rejects_a_write_a_read_or_a_deletion_that_contradicts_the_change() {
        use TopicState::{Deleted, Keeping, Rejecting};

        for (history, reason) in [
            (
                vec![succeeded(Rejecting), written(11)],
                "acknowledged a write",
            ),
            (
                vec![succeeded(Deleted), written(11)],
                "acknowledged a write",
            ),
            (vec![succeeded(Deleted), read(0)], "after its deletion"),
            (
                vec![succeeded(Keeping), written(11), read(6)],
                "must keep offset 5",
            ),
        ] {
            must_fail(ChangesAreFinal::default(), &history, reason);
        }
    }

    #[test]
    fn accepts_what_overlaps_a_change() {
        use TopicState::{Deleted, Keeping, Rejecting};
        let requested = Fact::TopicChange(TopicChangeFact::Requested(GROUP));

        for history in [
            vec![succeeded(Deleted), written(9)],
            vec![succeeded(Rejecting), requested, written(11)],
            vec![
                succeeded(Keeping),
                written(9),
                read(6),
                written(11),
                read(5),
            ],
        ] {
            must_pass(ChangesAreFinal::default(), &history);
        }
    }
}
