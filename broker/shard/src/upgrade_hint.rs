//! The advice that accompanies a request which the cluster's feature level does not allow yet.

use alloc::format;
use alloc::string::String;

/// Returns the message that tells an operator to raise the feature level from `now` to `needed`.
#[must_use]
pub fn upgrade_hint(needed: u32, now: u32) -> String {
    format!(
        "feature level {needed} is needed, and the cluster is at {now}. The feature level controls which \
         features the cluster may use. To raise it, upgrade all brokers, then run `raftline cluster upgrade \
         finalize`"
    )
}
