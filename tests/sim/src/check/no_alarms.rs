//! Checks that no node reports a broken internal invariant (an alarm). Also checks that a log fails to open or write
//! only when an injected fault explains the failure.

use super::{Check, Ledger};
use crate::facts::Fact;

#[derive(Debug)]
pub(super) struct NoAlarms;

impl Check for NoAlarms {
    fn name(&self) -> &'static str {
        "no alarms, logs open again"
    }

    fn observe(&mut self, fact: &Fact<'_>, _: &Ledger) -> Result<(), String> {
        match fact {
            Fact::Failed {
                life,
                group,
                reason,
            } => Err(format!(
                "{life} cannot use its log of group {group}: {reason}"
            )),
            Fact::Alarmed { life, group, alarm } => {
                Err(format!("{life} raises an alarm in group {group}: {alarm}"))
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
    fn rejects_alarms_and_log_failures() {
        let alarm = Fact::Alarmed {
            life: life(1),
            group: GROUP,
            alarm: "TwoLeaders",
        };
        must_fail(NoAlarms, &[alarm], "TwoLeaders");

        let failed = Fact::Failed {
            life: life(1),
            group: GROUP,
            reason: "bad checksum",
        };
        must_fail(NoAlarms, &[failed], "bad checksum");
    }
}
