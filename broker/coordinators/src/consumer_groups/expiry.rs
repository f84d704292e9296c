//! Deletes the offsets of empty groups after the retention period, and then the groups themselves.

use super::leader::{LeaderContext, ProtocolState};
use super::limits::EXPIRED_RECORDS_MAX;
use super::offsets::offset_record;
use super::record::GroupRecord;
use alloc::string::String;
use alloc::vec::Vec;
use raftline_proto::time::Timestamp;

impl LeaderContext<'_> {
    /// Appends a limited number of tombstones for expired offsets and groups. Returns whether more may remain.
    pub(super) fn expire(&mut self) -> bool {
        let mut tombstones = self.old_offsets();
        let mut gone: Vec<String> = Vec::new();
        for (id, body) in self.groups.iter() {
            if tombstones.len() >= EXPIRED_RECORDS_MAX {
                break;
            }

            // A group is deleted in a later pass than its offsets.
            if self.turn.log.has_planned_offsets(self.store, id)
                || self.store.offsets.contains_key(id)
            {
                continue;
            }

            match body {
                ProtocolState::Classic(group) if group.is_empty() => {
                    tombstones.extend(group.tombstone())
                }
                ProtocolState::Consumer(group) if group.is_empty() => {
                    tombstones.extend(group.tombstones())
                }
                ProtocolState::Classic(_) | ProtocolState::Consumer(_) => continue,
            }

            gone.push(id.clone());
        }

        for id in gone {
            self.groups.remove(&id);
        }

        let more = tombstones.len() >= EXPIRED_RECORDS_MAX;
        self.turn.append_each(tombstones);
        more
    }

    /// Returns tombstones for the expired offsets, and renewals for the offsets of linked topics.
    fn old_offsets(&self) -> Vec<GroupRecord> {
        let mut tombstones = Vec::new();
        for (id, offsets) in &self.store.offsets {
            let since = match self.groups.get(id) {
                Some(ProtocolState::Classic(group)) if group.is_empty() => group.state_timestamp(),
                Some(ProtocolState::Consumer(group)) if group.is_empty() => group.epoch_timestamp(),
                Some(ProtocolState::Classic(_) | ProtocolState::Consumer(_)) => continue,
                None => None,
            };

            for (key, value) in offsets.iter() {
                if tombstones.len() >= EXPIRED_RECORDS_MAX {
                    return tombstones;
                }

                // Retention counts from the commit or from the time the group became empty, whichever is later.
                let since = since.map_or(value.commit_timestamp, |since| {
                    since.max(value.commit_timestamp)
                });

                if self.link_of(&key.0).is_some_and(|link| link.is_read_only()) {
                    tombstones.extend(self.renewal(id, key, value));
                } else if self.is_old(since)
                    && !self.turn.log.is_pending(id, &key)
                    && !self.is_unstable(id, &key)
                {
                    tombstones.push(offset_record(id, key, None));
                }
            }
        }

        tombstones
    }

    fn is_old(&self, since: Timestamp) -> bool {
        let age = self.turn.now.wall.get().saturating_sub(since.get());
        let retention =
            i64::try_from(self.turn.config.offsets_retention.as_millis()).unwrap_or(i64::MAX);
        age >= retention
    }
}
