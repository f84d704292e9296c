//! Long-polling HoldHeartbeat requests, which wake a member when its assignment can change. A partition then moves in a
//! few round trips instead of two heartbeat intervals.
//!
//! Correctness does not depend on them: a member that is not woken sends its regular heartbeat.

use super::consumer::ConsumerGroup;
use super::pending_log::CallContext;
use super::types::GroupResponse;
use alloc::collections::BTreeMap;
use alloc::string::String;
use raftline_shard::types::RequestId;

/// The long-polling HoldHeartbeat requests, by group and member, with the epoch that each member knows. Invariants: no
/// inner map is empty, and each member has at most one request, which bounds the size.
#[derive(Debug, Default)]
pub(super) struct HeldHeartbeats(BTreeMap<String, BTreeMap<String, (RequestId, i32)>>);

impl HeldHeartbeats {
    /// Stores a member's long-polling request, and answers its previous one. The caller must then call
    /// [`Self::release`].
    pub fn hold(
        &mut self,
        group: &str,
        member_id: String,
        held: (RequestId, i32),
        turn: &mut CallContext<'_>,
    ) {
        if let Some((earlier, _)) = self
            .0
            .entry(group.into())
            .or_default()
            .insert(member_id, held)
        {
            turn.respond(earlier, Ok(GroupResponse::Done));
        }
    }

    /// Answers the long-polling requests of members whose next heartbeat would change their epoch or assignment. If
    /// `group` is `None`, because it was deleted or became classic, all its requests are answered.
    pub fn release(&mut self, id: &str, group: Option<&ConsumerGroup>, turn: &mut CallContext<'_>) {
        let Some(held) = self.0.get_mut(id) else {
            return;
        };

        let has_news = group.map(ConsumerGroup::change_predicate);
        held.retain(|member_id, (request, epoch)| {
            let waits = has_news
                .as_ref()
                .is_some_and(|has_news| !has_news(member_id, *epoch));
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
        core::mem::take(&mut self.0)
            .into_values()
            .flat_map(BTreeMap::into_values)
            .map(|(request, _)| request)
    }
}
