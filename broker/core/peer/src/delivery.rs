//! Decodes a peer's frames, acts on the messages for the whole broker, and sorts the others by shard.

use crate::accept::PeerService;
use crate::convert::{Impact, Inbound, Malformed};
use crate::fixed_layout::{Endpoints, FixedBatch, MARKER};
use crate::handshake::Remote;
use crate::limits;
use bytes::Bytes;
use raftline_common::log_limit::KeyedLogLimit;
use raftline_engine::threads::handle::ShardFrame;
use raftline_engine::threads::heartbeat::HeartbeatEvent;
use raftline_executor::payload::Payload;
use raftline_proto::entry::EntryInfo;
use raftline_proto::ids::GroupId;
use raftline_raft::types::{AckWanted, Message, Round};
use raftline_shard::types::{Event, FailureCause, ReceivedEntries};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The decoder of one incoming connection. Its buffers are reused for every frame.
pub(crate) struct Delivery<'a> {
    service: &'a PeerService,
    remote: Remote,
    /// The current frame's events, for each shard.
    shards: Vec<ShardFrame>,
    /// The current frame's entries.
    entries: Vec<EntryInfo>,
    /// Whether the current frame has changed this broker's view of the leaders.
    has_news: bool,
    read_rounds: ReadRounds,
    logged: KeyedLogLimit,
}

impl<'a> Delivery<'a> {
    pub(crate) fn new(service: &'a PeerService, remote: Remote) -> Self {
        let shards = (0..service.shards.count())
            .map(|shard| ShardFrame {
                shard,
                ..ShardFrame::default()
            })
            .collect();
        Self {
            service,
            remote,
            shards,
            entries: Vec::new(),
            has_news: false,
            read_rounds: ReadRounds::default(),
            logged: KeyedLogLimit::new(limits::PEER_LOG_INTERVAL),
        }
    }

    /// Decodes a frame, whose events [`Self::take_shard_frame`] then returns. Fails if the peer violates the protocol.
    pub(crate) fn decode(&mut self, frame: Bytes) -> Result<(), String> {
        if !frame.starts_with(&MARKER) {
            return Err(
                "expected Raft messages after the handshake, but received another type of message"
                    .to_owned(),
            );
        }

        self.decode_batch(frame)?;
        self.attach_entries();
        if std::mem::take(&mut self.has_news) {
            self.service.view.changed();
        }

        Ok(())
    }

    /// Takes the events for one shard, until none are left.
    pub(crate) fn take_shard_frame(&mut self) -> Option<ShardFrame> {
        let frame = self
            .shards
            .iter_mut()
            .find(|frame| !frame.events.is_empty())?;
        Some(ShardFrame {
            shard: frame.shard,
            events: take_items(&mut frame.events),
            payload_bytes: std::mem::take(&mut frame.payload_bytes),
            is_urgent: std::mem::take(&mut frame.is_urgent),
        })
    }

    fn decode_batch(&mut self, frame: Bytes) -> Result<(), String> {
        let mut batch = FixedBatch::new(frame).map_err(|error| error.to_string())?;
        self.check_endpoints(batch.endpoints)?;

        while !batch.is_empty() {
            match batch.decode_next(&mut self.entries) {
                Ok(inbound) => self.accept(inbound),
                Err(malformed) => self.reject(&malformed)?,
            }
        }

        Ok(())
    }

    /// Checks that a batch names the same data directories as the handshake did. Votes and acknowledgements are valid
    /// only between those two.
    fn check_endpoints(&self, endpoints: Endpoints) -> Result<(), String> {
        let own = self.service.shared.local.identity.incarnation();
        let sides = [
            ("sender", self.remote.incarnation, endpoints.from),
            ("receiver", own, endpoints.to),
        ];

        for (side, expected, found) in sides {
            if found != expected {
                return Err(format!(
                    "the id of the {side}'s data directory changed from {expected} to {found} during the connection"
                ));
            }
        }

        Ok(())
    }

    fn accept(&mut self, inbound: Inbound) {
        let service = self.service;
        let identity = &service.shared.local.identity;
        let from = self.remote.node;

        match inbound {
            Inbound::Raft {
                group,
                message,
                entries,
                payload,
            } => {
                let is_urgent = self.read_rounds.is_urgent(group, &message);
                self.events_for(group, payload.as_ref(), is_urgent)
                    .push(Event::Peer {
                        from,
                        group,
                        message,
                        entries: ReceivedEntries::at(entries),
                        payload: payload.map(Payload::Entries),
                    });
            }
            Inbound::Side {
                group,
                message,
                payload,
            } => self
                .events_for(group, payload.as_ref(), true)
                .push(Event::Side {
                    from,
                    group,
                    message,
                    payload: payload.map(Payload::Entries),
                }),
            Inbound::Leads { group, news } if news.leader == Some(identity.node()) => {
                service.view.deny_stale_leadership(group, news);
            }
            Inbound::Leads { group, news } => {
                self.has_news |= service.view.record_announcement(group, news, from);
            }
            Inbound::Applied { index } => service.view.set_peer_applied(from, index),
            Inbound::Closed { groups } => service.view.set_peer_closed(from, groups),
            Inbound::Heartbeat { boot, sign } => {
                let at = service.clock.now();
                identity.heard(from, self.remote.incarnation, sign.recorded);
                service.heartbeat.send(HeartbeatEvent::Sign {
                    from,
                    boot,
                    sign: Box::new(sign),
                    at,
                });
            }
        }
    }

    /// Handles an invalid message. Fails if the connection must be closed.
    fn reject(&mut self, malformed: &Malformed) -> Result<(), String> {
        let view = &self.service.view;
        let peer = self.remote.node;
        let now = self.service.clock.monotonic();

        match malformed.impact() {
            Impact::Connection => return Err(malformed.to_string()),
            Impact::Message => {
                view.drops.count_damaged();
                let reason = malformed.to_string();
                if self.logged.admit(&reason, now) {
                    tracing::warn!(%peer, %reason, "dropped invalid log entries from \
                        broker {}, which will send them again. If this repeats, check for a faulty \
                        network or faulty RAM on both machines, or report it with `raftline debug \
                        bundle`", peer);
                }
            }
            Impact::Replica(group) => {
                let reason = format!("broker {peer} sent {malformed}");
                if self.logged.admit(&format!("{group} {reason}"), now) {
                    tracing::error!(
                        partition = view.name_of(group),
                        %reason,
                        "replica closed: this broker took its replica offline"
                    );
                }

                view.set_failed(group, reason.clone());
                self.events_for(group, None, true).push(Event::Failed {
                    group,
                    cause: FailureCause::Other,
                    reason,
                });
            }
        }

        Ok(())
    }

    /// Returns the events for the group's shard, and counts `payload` toward their size.
    fn events_for(
        &mut self,
        group: GroupId,
        payload: Option<&Bytes>,
        is_urgent: bool,
    ) -> &mut Vec<Event<Payload>> {
        let frame = &mut self.shards[self.service.shards.shard_of(group)];
        frame.payload_bytes += payload.map_or(0, Bytes::len);
        frame.is_urgent |= is_urgent;
        &mut frame.events
    }

    /// Gives each append of the frame the complete list of entries.
    fn attach_entries(&mut self) {
        if self.entries.is_empty() {
            return;
        }

        let list = Arc::new(take_items(&mut self.entries));
        for event in self.shards.iter_mut().flat_map(|frame| &mut frame.events) {
            if let Event::Peer {
                entries,
                payload: Some(_),
                ..
            } = event
            {
                entries.attach(&list);
            }
        }
    }
}

/// The latest round in which each leader on a connection has asked to confirm its leadership for reads.
#[derive(Default)]
struct ReadRounds(BTreeMap<GroupId, Round>);

impl ReadRounds {
    /// The most groups that are remembered. Forgetting one only makes its next append urgent.
    const GROUPS_MAX: usize = 1024;

    /// Returns false for an append that needs no answer until its entries are fsynced.
    fn is_urgent(&mut self, group: GroupId, message: &Message) -> bool {
        let Message::Append {
            ack: AckWanted::Durable,
            round,
            ..
        } = message
        else {
            return true;
        };

        if self.0.len() > Self::GROUPS_MAX {
            self.0.clear();
        }
        let starts_round = *round != Round(0) && self.0.insert(group, *round) != Some(*round);

        // Clients wait for all brokers to apply a change of the metadata.
        starts_round || group == GroupId::METADATA
    }
}

/// Moves the buffer's items into a list of the exact size.
fn take_items<T>(buffer: &mut Vec<T>) -> Vec<T> {
    let mut items = Vec::with_capacity(buffer.len());
    items.append(buffer);
    buffer.shrink_to(limits::DECODED_MESSAGES_KEPT);
    items
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::ids::{EntryId, Index, Term};

    #[test]
    fn an_append_is_urgent_if_a_read_or_a_producer_awaits_its_receipt() {
        let mut rounds = ReadRounds::default();

        for (group, ack, round, is_urgent) in [
            (GroupId(5), AckWanted::Durable, 0, false),
            (GroupId(5), AckWanted::Memory, 0, true),
            (GroupId(5), AckWanted::Durable, 1, true),
            (GroupId(5), AckWanted::Durable, 1, false),
            (GroupId(6), AckWanted::Durable, 1, true),
            (GroupId::METADATA, AckWanted::Durable, 0, true),
        ] {
            let append = Message::Append {
                term: Term(1),
                previous: EntryId::ZERO,
                commit: Index::ZERO,
                ack,
                round: Round(round),
            };
            assert_eq!(rounds.is_urgent(group, &append), is_urgent, "{append:?}");
        }
    }
}
