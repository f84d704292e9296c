//! Heartbeats that wait for news, so that a partition moves in a few round trips and not in two intervals.
//!
//! Nothing rests on them: a member that is not woken heartbeats when it is due.

use super::consumer::ConsumerGroup;
use super::log::Turn;
use super::types::GroupResponse;
use alloc::collections::BTreeMap;
use alloc::string::String;
use raftline_shard::types::RequestId;

/// By group and member, with the epoch that the member knows. Invariant: no empty inner map; one request a member, which bounds it.
#[derive(Debug, Default)]
pub(super) struct HeldHeartbeats(BTreeMap<String, BTreeMap<String, (RequestId, i32)>>);

impl HeldHeartbeats {
    /// Keeps a request in the place of the member's last one. [`Self::release`] has to follow.
    pub fn hold(&mut self, group: &str, member_id: String, held: (RequestId, i32), turn: &mut Turn<'_>) {
        if let Some((earlier, _)) = self.0.entry(group.into()).or_default().insert(member_id, held) {
            turn.respond(earlier, Ok(GroupResponse::Done));
        }
    }

    /// Answers those for whom there is news; all, if the group is gone or has another protocol.
    pub fn release(&mut self, id: &str, group: Option<&ConsumerGroup>, turn: &mut Turn<'_>) {
        let Some(held) = self.0.get_mut(id) else { return };
        let has_news = group.map(ConsumerGroup::news);
        held.retain(|member_id, (request, epoch)| {
            let waits = has_news.as_ref().is_some_and(|has_news| !has_news(member_id, *epoch));
            if !waits {
                turn.respond(*request, Ok(GroupResponse::Done));
            }
            waits
        });
        if held.is_empty() {
            self.0.remove(id);
        }
    }

    pub fn groups(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    pub fn take_all(&mut self) -> impl Iterator<Item = RequestId> {
        core::mem::take(&mut self.0).into_values().flat_map(BTreeMap::into_values).map(|(request, _)| request)
    }
}
