//! Checks that no queue or other bounded resource of a node exceeds its size limit.

use super::{Check, Ledger};
use crate::facts::Fact;

#[derive(Debug)]
pub(super) struct QueueBounds;

impl Check for QueueBounds {
    fn name(&self) -> &'static str {
        "bounded queues"
    }

    fn observe(&mut self, fact: &Fact<'_>, _: &Ledger) -> Result<(), String> {
        match fact {
            Fact::QueueLevel {
                life,
                what,
                level,
                bound,
            } if level > bound => Err(format!(
                "{what} of {life} holds {level}, its bound is {bound}"
            )),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;

    #[test]
    fn rejects_a_level_above_the_bound() {
        let filled = |level| Fact::QueueLevel {
            life: life(1),
            what: "inbox",
            level,
            bound: 8,
        };

        must_fail(
            QueueBounds,
            &[filled(8), filled(9)],
            "inbox of node 1 (start 0) holds 9",
        );
    }
}
