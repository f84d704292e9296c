//! Converts peer messages between the engine's types and protobuf, and checks every bound when decoding.

mod side;

use bytes::{Bytes, BytesMut};
use raftline_collections::CollectOrdered;
use raftline_executor::payload::{LeaderAnnouncement, PeerBody, PeerMessage};
use raftline_proto::entry::{
    EntryError, EntryHeader, EntryInfo, HEADER_BYTES, decode_entries, starts_with_intact_entry,
};
use raftline_proto::ids::{BootId, EntryId, GroupId, Index, NodeId, Offset, Term};
use raftline_proto::limits::{TERM_MAX, VOTERS_MAX};
use raftline_proto::payload::{PayloadError, decode_membership, encode_membership};
use raftline_proto::peer as pb;
use raftline_proto::peer::append_reply::Result as ReplyResult;
use raftline_proto::peer::group_message::Message as Body;
use raftline_proto::time::{Monotonic, Timestamp};
use raftline_raft::types::{AckWanted, AppendResult, LogStart, Message, Round};
use raftline_shard::heartbeat::{Echo, HeartbeatPayload};
use raftline_shard::limits::{STOPPED_MACHINES_MAX, UNCONFIRMED_CHANGES_MAX};
use raftline_shard::topic_configs::options::TopicOptions;
use raftline_shard::types::{ChangeProgress, Condition, FreeCapacity, Headroom, SideMessage};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// A decoded and validated peer message.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Inbound {
    /// A node's heartbeat.
    Heartbeat {
        boot: BootId,
        sign: HeartbeatPayload,
    },
    /// The leader of a group, as far as the sender knows.
    Leads {
        group: GroupId,
        news: LeaderAnnouncement,
    },
    /// The complete list of the Raft groups whose replica is offline on the sender.
    Closed { groups: Vec<GroupId> },
    /// The sender has applied the metadata up to and including this entry, and serves it to clients.
    Applied { index: Index },
    /// A message between replicas outside the Raft protocol.
    Side {
        group: GroupId,
        message: SideMessage,
        payload: Option<Bytes>,
    },
    /// A Raft message.
    Raft {
        group: GroupId,
        message: Message,
        /// The positions of the message's entries in the list of its frame.
        entries: Range<usize>,
        payload: Option<Bytes>,
    },
}

/// The reason why a peer's message is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Malformed {
    #[error("a message for Raft group {group} arrived without a body, or is of an unknown kind")]
    NoBody { group: GroupId },
    #[error("a frame ends in the middle of a message")]
    Truncated,
    #[error("a message for Raft group {group} cannot be decoded: {reason}")]
    Undecodable { group: GroupId, reason: String },
    #[error("field `{field}` is missing from a message for Raft group {group}")]
    Missing { group: GroupId, field: &'static str },
    #[error(
        "field `{field}` of a message for Raft group {group} is {found}, which exceeds the limit of {max}"
    )]
    OutOfRange {
        group: GroupId,
        field: &'static str,
        found: u64,
        max: u64,
    },
    #[error(
        "this broker cannot decode the member list in a message for Raft group {group} ({error})"
    )]
    Membership { group: GroupId, error: PayloadError },
    #[error("failed to decode the log entries in a message for Raft group {group}: {error}")]
    Entries { group: GroupId, error: EntryError },
    #[error("a log entry that this broker cannot decode. {}. Detail: {error}", error.advice())]
    NotUnderstood { group: GroupId, error: EntryError },
    #[error("a message for Raft group {group} contains a log entry (index {}, term {}) that belongs to Raft \
         group {addressed}",
        found.index, found.term)]
    Misdirected {
        group: GroupId,
        found: EntryId,
        addressed: GroupId,
    },
    #[error(
        "a message for Raft group {group} contains entries that are not consecutive: entry {} of term {} \
         does not follow entry {} of term {}",
        found.index, found.term, previous.index, previous.term
    )]
    NotConsecutive {
        group: GroupId,
        previous: EntryId,
        found: EntryId,
    },
}

impl Malformed {
    /// Returns how much this error affects: only the message, one replica, or the whole connection. A bad entry never
    /// affects other Raft groups.
    pub(crate) const fn impact(&self) -> Impact {
        match *self {
            Self::NoBody { .. }
            | Self::Truncated
            | Self::Undecodable { .. }
            | Self::Missing { .. }
            | Self::OutOfRange { .. }
            | Self::Membership { .. } => Impact::Connection,
            Self::Entries { .. } | Self::Misdirected { .. } | Self::NotConsecutive { .. } => {
                Impact::Message
            }
            Self::NotUnderstood { group, .. } => Impact::Replica(group),
        }
    }
}

/// The consequence of receiving a malformed message from a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Impact {
    /// The message is dropped, as if the network had lost it. Its entries were intact when the sender read them, and
    /// the sender resends them when no reply arrives.
    Message,
    /// This broker's replica of the Raft group is taken offline, because its log would have to hold an entry that this
    /// version cannot decode.
    Replica(GroupId),
    /// The connection is closed, because the sender violates the protocol.
    Connection,
}

/// Converts a message to protobuf.
pub(crate) fn encode(message: PeerMessage, boot: BootId) -> pb::GroupMessage {
    let group = message.group.0;
    let message = match message.body {
        PeerBody::Alive(HeartbeatPayload {
            wall,
            recorded,
            deaf,
            condition,
            sent,
            echo,
        }) => Body::Alive(pb::Alive {
            sent_us: sent.0,
            echoed_us: echo.map_or(0, |echo| echo.sent.0),
            held_us: echo.map_or(0, |echo| {
                u64::try_from(echo.held.as_micros()).unwrap_or(u64::MAX)
            }),
            deaf,
            boot: boot.0,
            wall_ms: wall.get(),
            shards: condition.shards,
            stuck: condition.stuck,
            full: condition.full,
            slow: condition.slow,
            stopping: condition.stopping,
            disk: condition.capacity.disk.map(encode_headroom),
            table_memory: condition.capacity.memory.map(encode_headroom),
            stopped_machines: condition
                .stopped_machines
                .iter()
                .map(|group| group.0)
                .collect(),
            clock_off: condition.clock_off,
            metadata_closed: condition.metadata_closed,
            replicas_max: condition.replicas_max,
            feature_level_max: condition.feature_level_max,
            lacks_controller: condition.lacks_controller,
            last_topic_change: condition.topic_changes.applied.0,
            unconfirmed_topic_changes: condition
                .topic_changes
                .unconfirmed
                .iter()
                .map(|index| index.0)
                .collect(),
            topic_options: condition
                .topic_options
                .entries()
                .map(|(name, value)| (name.to_owned(), value))
                .collect(),
            recorded,
        }),
        PeerBody::Leads(news) => Body::Leads(pb::Leads {
            term: news.term.0,
            leader: news.leader.map(|node| node.0),
            in_sync: news.in_sync.iter().map(|node| node.0).collect(),
        }),
        PeerBody::Closed { groups } => Body::Closed(pb::Closed {
            groups: groups.iter().map(|group| group.0).collect(),
        }),
        PeerBody::Applied(index) => Body::Applied(pb::Applied { index: index.0 }),
        PeerBody::Side { message, entries } => Body::Side(side::encode(message, entries)),
        PeerBody::Raft { message, entries } => encode_raft(message, &entries),
    };

    pb::GroupMessage {
        group,
        message: Some(message),
    }
}

fn encode_raft(message: Message, entries: &[Bytes]) -> Body {
    match message {
        Message::PreVote { term, last } => Body::PreVote(pb::PreVote {
            term: term.0,
            last: Some(entry_id(last)),
        }),
        Message::PreVoteReply {
            term,
            granted,
            leader,
        } => Body::PreVoteReply(pb::PreVoteReply {
            term: term.0,
            granted,
            leader: leader.map(|node| node.0),
        }),
        Message::Vote {
            term,
            last,
            transfer,
        } => Body::Vote(pb::Vote {
            term: term.0,
            last: Some(entry_id(last)),
            transfer,
        }),
        Message::VoteReply { term, granted } => Body::VoteReply(pb::VoteReply {
            term: term.0,
            granted,
        }),
        Message::Append {
            term,
            previous,
            commit,
            ack,
            round,
        } => Body::Append(pb::Append {
            term: term.0,
            previous: Some(entry_id(previous)),
            commit: commit.0,
            ack_memory: ack == AckWanted::Memory,
            round: round.0,
            entries: joined(entries),
        }),
        Message::AppendReply {
            term,
            result,
            round,
        } => {
            let result = match result {
                AppendResult::Matched {
                    durable,
                    received,
                    commit,
                    joining,
                } => ReplyResult::Matched(pb::Matched {
                    durable: durable.0,
                    received: received.0,
                    commit: commit.0,
                    joining,
                }),
                AppendResult::Rejected { previous, hint } => ReplyResult::Rejected(pb::Rejected {
                    previous: previous.0,
                    hint: Some(entry_id(hint)),
                }),
                AppendResult::Torn { last } => ReplyResult::Torn(pb::Torn {
                    last: Some(entry_id(last)),
                }),
            };

            Body::AppendReply(pb::AppendReply {
                term: term.0,
                result: Some(result),
                round: round.0,
            })
        }
        Message::TimeoutNow { term } => Body::TimeoutNow(pb::TimeoutNow { term: term.0 }),
        Message::SteppedDown { term } => Body::SteppedDown(pb::SteppedDown { term: term.0 }),
        Message::Vouched { term, entry } => Body::Vouched(pb::Vouched {
            term: term.0,
            entry: Some(entry_id(entry)),
        }),
        Message::Reset {
            term,
            start,
            membership,
            commit,
        } => Body::Reset(pb::Reset {
            // The membership comes from the log, so it can always be encoded.
            membership: membership
                .and_then(|membership| encode_membership(&membership).ok())
                .unwrap_or_default()
                .into(),
            term: term.0,
            previous: Some(entry_id(start.previous)),
            commit: commit.0,
            start_offset: start.offset.0,
        }),
    }
}

/// Concatenates the byte slices of a message's entries. There are several slices only if the entries span segments.
fn joined(parts: &[Bytes]) -> Bytes {
    match parts.len() {
        0 => Bytes::new(),
        1 => parts[0].clone(),
        _ => {
            let mut bytes = BytesMut::with_capacity(parts.iter().map(Bytes::len).sum());
            for part in parts {
                bytes.extend_from_slice(part);
            }
            bytes.freeze()
        }
    }
}

/// Decodes and validates one message. It verifies the entries' checksums, so it should run on a network thread.
/// The entries are added to `decoded`.
pub(crate) fn decode(
    message: pb::GroupMessage,
    decoded: &mut Vec<EntryInfo>,
) -> Result<Inbound, Malformed> {
    let group = GroupId(message.group);
    let fields = Fields { group };
    let body = message.message.ok_or(Malformed::NoBody { group })?;
    let raft = |message| Inbound::Raft {
        group,
        message,
        entries: 0..0,
        payload: None,
    };

    Ok(match body {
        Body::Alive(alive) => {
            let pb::Alive {
                boot,
                wall_ms,
                recorded,
                deaf,
                sent_us,
                echoed_us,
                held_us,
                ..
            } = alive;

            let echo = (echoed_us > 0).then_some(Echo {
                sent: Monotonic(echoed_us),
                held: Duration::from_micros(held_us),
            });

            let pb::Alive {
                shards,
                stuck,
                full,
                clock_off,
                metadata_closed,
                replicas_max,
                ..
            } = alive;

            let feature_level_max = alive.feature_level_max;
            let stopped = alive
                .stopped_machines
                .into_iter()
                .take(STOPPED_MACHINES_MAX);
            let unconfirmed = alive
                .unconfirmed_topic_changes
                .into_iter()
                .take(UNCONFIRMED_CHANGES_MAX);
            let condition = Condition {
                lacks_controller: alive.lacks_controller,
                is_outdated: false,
                topic_changes: ChangeProgress {
                    applied: Index(alive.last_topic_change),
                    unconfirmed: unconfirmed.map(Index).collect(),
                },
                topic_options: TopicOptions::from_fn(|name| alive.topic_options.get(name).copied()),
                slow: alive.slow,
                stopping: alive.stopping,
                capacity: FreeCapacity {
                    disk: alive.disk.map(decode_headroom),
                    memory: alive.table_memory.map(decode_headroom),
                },
                stopped_machines: Arc::new(stopped.map(GroupId).collect_set()),
                shards,
                stuck,
                full,
                clock_off,
                metadata_closed,
                replicas_max,
                feature_level_max,
            };

            Inbound::Heartbeat {
                boot: BootId(boot),
                sign: HeartbeatPayload {
                    wall: Timestamp(wall_ms),
                    recorded,
                    deaf,
                    condition,
                    sent: Monotonic(sent_us),
                    echo,
                },
            }
        }
        Body::Leads(leads) => {
            let in_sync: Vec<NodeId> = leads.in_sync.into_iter().map(NodeId).collect();
            let found = in_sync.len() as u64;
            fields.bounded("in_sync", found, VOTERS_MAX as u64)?;

            let term = fields.term(leads.term)?;
            let leader = leads.leader.map(NodeId);
            Inbound::Leads {
                group,
                news: LeaderAnnouncement {
                    term,
                    leader,
                    in_sync,
                },
            }
        }
        Body::Applied(applied) => Inbound::Applied {
            index: fields.index("index", applied.index)?,
        },
        Body::Closed(closed) => Inbound::Closed {
            groups: closed.groups.into_iter().map(GroupId).collect(),
        },
        Body::PreVote(body) => raft(Message::PreVote {
            term: fields.term(body.term)?,
            last: fields.entry_id("last", body.last)?,
        }),
        Body::PreVoteReply(body) => raft(Message::PreVoteReply {
            term: fields.term(body.term)?,
            granted: body.granted,
            leader: body.leader.map(NodeId),
        }),
        Body::Vote(body) => raft(Message::Vote {
            term: fields.term(body.term)?,
            last: fields.entry_id("last", body.last)?,
            transfer: body.transfer,
        }),
        Body::VoteReply(body) => raft(Message::VoteReply {
            term: fields.term(body.term)?,
            granted: body.granted,
        }),
        Body::Side(body) => side::decode(&fields, body)?,
        Body::Append(body) => fields.append(body, decoded)?,
        Body::AppendReply(body) => {
            let result = body.result.ok_or(Malformed::Missing {
                group,
                field: "result",
            })?;
            let result = match result {
                ReplyResult::Matched(matched) => fields.matched(matched)?,
                ReplyResult::Rejected(rejected) => AppendResult::Rejected {
                    previous: fields.index("previous", rejected.previous)?,
                    hint: fields.entry_id("hint", rejected.hint)?,
                },
                ReplyResult::Torn(torn) => AppendResult::Torn {
                    last: fields.entry_id("last", torn.last)?,
                },
            };

            raft(Message::AppendReply {
                term: fields.term(body.term)?,
                result,
                round: Round(body.round),
            })
        }
        Body::TimeoutNow(body) => raft(Message::TimeoutNow {
            term: fields.term(body.term)?,
        }),
        Body::Vouched(body) => raft(Message::Vouched {
            term: fields.term(body.term)?,
            entry: fields.entry_id("entry", body.entry)?,
        }),
        Body::SteppedDown(body) => raft(Message::SteppedDown {
            term: fields.term(body.term)?,
        }),
        Body::Reset(body) => raft(Message::Reset {
            term: fields.term(body.term)?,
            start: LogStart {
                previous: fields.entry_id("previous", body.previous)?,
                offset: Offset(fields.bounded(
                    "start_offset",
                    body.start_offset,
                    INDEX_OR_OFFSET_MAX,
                )?),
            },
            membership: match body.membership.is_empty() {
                true => None,
                false => {
                    let found = decode_membership(&body.membership);
                    Some(
                        found
                            .map_err(|error| Malformed::Membership { group, error })?
                            .into(),
                    )
                }
            },
            commit: fields.index("commit", body.commit)?,
        }),
    })
}

/// A validating reader for the fields of one group's message.
pub(crate) struct Fields {
    pub(crate) group: GroupId,
}

impl Fields {
    #[inline]
    pub(crate) fn matched(&self, matched: pb::Matched) -> Result<AppendResult, Malformed> {
        Ok(AppendResult::Matched {
            durable: self.index("durable", matched.durable)?,
            received: self.index("received", matched.received)?,
            commit: self.index("commit", matched.commit)?,
            joining: matched.joining,
        })
    }

    #[inline]
    pub(crate) fn append(
        &self,
        body: pb::Append,
        decoded: &mut Vec<EntryInfo>,
    ) -> Result<Inbound, Malformed> {
        let group = self.group;
        let previous = self.entry_id("previous", body.previous)?;
        let message = Message::Append {
            term: self.term(body.term)?,
            previous,
            commit: self.index("commit", body.commit)?,
            ack: if body.ack_memory {
                AckWanted::Memory
            } else {
                AckWanted::Durable
            },
            round: Round(body.round),
        };

        if body.entries.is_empty() {
            return Ok(Inbound::Raft {
                group,
                message,
                entries: 0..0,
                payload: None,
            });
        }

        let first = decoded.len();
        let mut before = previous;
        for entry in decode_entries(&body.entries) {
            let entry = entry.map_err(|error| classify_entry_error(group, &body.entries, error))?;
            let found = entry.header.id;
            if entry.header.group != group {
                return Err(Malformed::Misdirected {
                    group,
                    found,
                    addressed: entry.header.group,
                });
            }

            if found.index != before.index.next() || found.term < before.term {
                return Err(Malformed::NotConsecutive {
                    group,
                    previous: before,
                    found,
                });
            }

            before = found;
            decoded.push(entry);
        }

        Ok(Inbound::Raft {
            group,
            message,
            entries: first..decoded.len(),
            payload: Some(body.entries),
        })
    }

    pub(crate) fn term(&self, found: u64) -> Result<Term, Malformed> {
        self.bounded("term", found, TERM_MAX).map(Term)
    }

    fn index(&self, field: &'static str, found: u64) -> Result<Index, Malformed> {
        self.bounded(field, found, INDEX_OR_OFFSET_MAX).map(Index)
    }

    fn entry_id(
        &self,
        field: &'static str,
        found: Option<pb::EntryId>,
    ) -> Result<EntryId, Malformed> {
        let found = found.ok_or(Malformed::Missing {
            group: self.group,
            field,
        })?;
        Ok(EntryId {
            term: self.term(found.term)?,
            index: self.index(field, found.index)?,
        })
    }

    fn bounded(&self, field: &'static str, found: u64, max: u64) -> Result<u64, Malformed> {
        if found > max {
            return Err(Malformed::OutOfRange {
                group: self.group,
                field,
                found,
                max,
            });
        }
        Ok(found)
    }
}

/// Classifies a decoding error: either the bytes were corrupted in transit, or another version wrote an intact entry.
fn classify_entry_error(group: GroupId, entries: &[u8], error: EntryError) -> Malformed {
    let mut rest = entries;
    while let Ok(header) = EntryHeader::decode(rest)
        && let Some((entry, after)) = usize::try_from(header.entry_bytes())
            .ok()
            .and_then(|bytes| rest.split_at_checked(bytes))
        && EntryHeader::verify(entry).is_ok()
        && EntryInfo::decode(header, &entry[HEADER_BYTES..]).is_ok()
    {
        rest = after;
    }

    if starts_with_intact_entry(rest) {
        Malformed::NotUnderstood { group, error }
    } else {
        Malformed::Entries { group, error }
    }
}

const fn entry_id(id: EntryId) -> pb::EntryId {
    pb::EntryId {
        term: id.term.0,
        index: id.index.0,
    }
}

/// The largest accepted index or offset. No real value comes near it, and incrementing a hostile value cannot overflow.
const INDEX_OR_OFFSET_MAX: u64 = i64::MAX.cast_unsigned() - 1;

const fn encode_headroom(headroom: Headroom) -> pb::Headroom {
    pb::Headroom {
        free_bytes: headroom.free_bytes,
        used_percent: headroom.used_percent,
    }
}

const fn decode_headroom(headroom: pb::Headroom) -> Headroom {
    Headroom {
        free_bytes: headroom.free_bytes,
        used_percent: headroom.used_percent,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message as _;
    use raftline_proto::entry::EntryBody;
    use raftline_proto::ids::Membership;

    const GROUP: GroupId = GroupId(7);
    const BOOT: BootId = BootId(0xb007);

    fn id(term: u64, index: u64) -> EntryId {
        EntryId::new(Term(term), Index(index))
    }

    fn no_op(group: GroupId, id: EntryId) -> Bytes {
        let info = EntryInfo::new(group, id, Offset(3), EntryBody::NoOp);
        Bytes::copy_from_slice(&info.header.encode(&[]))
    }

    fn append(previous: EntryId) -> Message {
        Message::Append {
            term: Term(5),
            previous,
            commit: Index(2),
            ack: AckWanted::Memory,
            round: Round(7),
        }
    }

    /// Encodes a message in both layouts, and checks that they decode alike. Returns the result and its entries.
    fn in_both_layouts(message: &PeerMessage) -> (Result<Inbound, Malformed>, Vec<EntryInfo>) {
        let sent = encode(message.clone(), BOOT).encode_to_vec();
        let mut entries = Vec::new();
        let inbound = decode(
            pb::GroupMessage::decode(sent.as_slice()).unwrap(),
            &mut entries,
        );

        let fixed = crate::fixed_layout::round_trip(message.clone(), BOOT);
        assert_eq!((&fixed.0, &fixed.1), (&inbound, &entries));
        fixed
    }

    fn raft_message(message: Message, entries: Vec<Bytes>) -> PeerMessage {
        PeerMessage {
            group: GROUP,
            body: PeerBody::Raft {
                message,
                entries: entries.into(),
            },
        }
    }

    fn through_the_wire(message: Message, entries: Vec<Bytes>) -> Result<Inbound, Malformed> {
        in_both_layouts(&raft_message(message, entries)).0
    }

    #[test]
    fn every_peer_message_round_trips() {
        let matched = AppendResult::Matched {
            durable: Index(4),
            received: Index(6),
            commit: Index(3),
            joining: false,
        };

        let rejected = AppendResult::Rejected {
            previous: Index(9),
            hint: id(2, 4),
        };
        let torn = AppendResult::Torn { last: id(2, 4) };
        let term = Term(5);
        let messages = [
            Message::PreVote {
                term,
                last: id(4, 9),
            },
            Message::PreVoteReply {
                term,
                granted: true,
                leader: None,
            },
            Message::PreVoteReply {
                term,
                granted: false,
                leader: Some(NodeId(3)),
            },
            Message::Vote {
                term,
                last: id(4, 9),
                transfer: true,
            },
            Message::Vote {
                term,
                last: EntryId::ZERO,
                transfer: false,
            },
            Message::VoteReply {
                term,
                granted: true,
            },
            append(id(4, 9)),
            Message::Append {
                term,
                previous: EntryId::ZERO,
                commit: Index::ZERO,
                ack: AckWanted::Durable,
                round: Round(0),
            },
            Message::AppendReply {
                term,
                result: matched,
                round: Round(3),
            },
            Message::AppendReply {
                term,
                result: rejected,
                round: Round(0),
            },
            Message::AppendReply {
                term,
                result: torn,
                round: Round(0),
            },
            Message::TimeoutNow { term },
            Message::SteppedDown { term },
            Message::Vouched {
                term,
                entry: id(4, 9),
            },
            Message::Reset {
                term,
                start: LogStart {
                    previous: id(3, 100),
                    offset: Offset(77),
                },
                membership: Some(Membership::of_voters(vec![NodeId(1), NodeId(4)]).into()),
                commit: Index(120),
            },
        ];

        for sent in messages {
            let Inbound::Raft {
                group,
                message,
                entries,
                payload,
            } = through_the_wire(sent.clone(), Vec::new()).unwrap()
            else {
                panic!("{sent:?} was not decoded as a Raft message")
            };

            assert_eq!((group, message), (GROUP, sent));
            assert!(entries.is_empty() && payload.is_none());
        }

        let condition = Condition {
            shards: 4,
            stuck: vec![1, 3],
            full: true,
            clock_off: true,
            metadata_closed: true,
            replicas_max: 700,
            capacity: FreeCapacity {
                disk: Headroom::new(300, 1000),
                memory: None,
            },
            feature_level_max: 2,
            slow: false,
            stopping: true,
            lacks_controller: true,
            is_outdated: false,
            topic_changes: ChangeProgress {
                applied: Index(9),
                unconfirmed: vec![Index(4), Index(9)],
            },
            topic_options: TopicOptions::from_fn(|name| (name == "retention.ms").then_some(-1)),
            stopped_machines: Arc::new([GroupId(3), GroupId(900)].into()),
        };

        let echo = Some(Echo {
            sent: Monotonic(70),
            held: Duration::from_micros(8),
        });
        let sign = HeartbeatPayload {
            wall: Timestamp(-5),
            recorded: 812,
            deaf: true,
            condition,
            sent: Monotonic(99),
            echo,
        };
        let body = PeerBody::Alive(sign.clone());
        let alive = PeerMessage {
            group: GroupId::METADATA,
            body,
        };

        let Inbound::Heartbeat {
            boot: BOOT,
            sign: come,
        } = in_both_layouts(&alive).0.unwrap()
        else {
            panic!("not a heartbeat")
        };
        assert_eq!(come, sign);
    }

    #[test]
    fn entries_in_several_parts_arrive_concatenated() {
        let parts = vec![no_op(GROUP, id(4, 10)), no_op(GROUP, id(5, 11))];
        let (inbound, decoded) = in_both_layouts(&raft_message(append(id(4, 9)), parts.clone()));
        let Inbound::Raft {
            entries, payload, ..
        } = inbound.unwrap()
        else {
            panic!("not a raft message")
        };

        assert_eq!(
            decoded[entries]
                .iter()
                .map(|entry| entry.header.id)
                .collect::<Vec<_>>(),
            [id(4, 10), id(5, 11)]
        );
        assert_eq!(payload.unwrap(), parts.concat());
    }

    #[test]
    fn corrupt_misdirected_and_unordered_entries_drop_the_message() {
        let mut damaged = no_op(GROUP, id(4, 10)).to_vec();
        damaged[20] ^= 1;
        let cases = [
            (Bytes::from(damaged), "checksum mismatch"),
            (Bytes::from_static(b"short"), "an entry is incomplete"),
            (no_op(GroupId(8), id(4, 10)), "belongs to Raft group 8"),
            (no_op(GROUP, id(4, 11)), "does not follow entry 9 of term 4"),
            (no_op(GROUP, id(3, 10)), "does not follow entry 9 of term 4"),
        ];

        for (part, expected) in cases {
            let malformed = through_the_wire(append(id(4, 9)), vec![part]).unwrap_err();
            assert_eq!(malformed.impact(), Impact::Message);
            let found = malformed.to_string();
            assert!(
                found.contains(expected) && found.contains("group 7"),
                "{found}"
            );
        }
    }

    #[test]
    fn an_intact_unknown_entry_is_distinguished_from_a_corrupt_one() {
        let sealed = |mut entry: Vec<u8>| {
            let crc = crc32fast::hash(&entry[4..]);
            entry[..4].copy_from_slice(&crc.to_le_bytes());
            Bytes::from(entry)
        };
        let good = no_op(GROUP, id(4, 10));

        for at in [6, 7] {
            let mut newer = no_op(GROUP, id(4, 11)).to_vec();
            newer[at] = 99;
            let parts = vec![good.clone(), sealed(newer.clone())];
            let malformed = through_the_wire(append(id(4, 9)), parts).unwrap_err();
            assert_eq!(malformed.impact(), Impact::Replica(GROUP), "{malformed}");
            let parts = vec![good.clone(), Bytes::from(newer)];
            let malformed = through_the_wire(append(id(4, 9)), parts).unwrap_err();
            assert_eq!(malformed.impact(), Impact::Message, "{malformed}");
        }
    }

    #[test]
    fn invalid_fields_are_named_in_the_error() {
        let decode_body = |body| {
            let message = pb::GroupMessage {
                group: GROUP.0,
                message: body,
            };
            decode(message, &mut Vec::new()).unwrap_err().to_string()
        };

        let vote = |term, last| {
            Some(Body::Vote(pb::Vote {
                term,
                last,
                transfer: false,
            }))
        };
        assert!(decode_body(None).contains("without a body"));
        assert!(decode_body(vote(1, None)).contains("`last` is missing"));

        let last = Some(pb::EntryId {
            term: 1,
            index: u64::MAX,
        });
        assert!(decode_body(vote(1, last)).contains(&format!(
            "`last` of a message for Raft group {GROUP} is {}",
            u64::MAX
        )));

        let last = Some(pb::EntryId::default());
        assert!(decode_body(vote(u64::MAX, last)).contains("`term`"));

        let reply = Some(Body::AppendReply(pb::AppendReply {
            term: 1,
            result: None,
            round: 0,
        }));
        assert!(decode_body(reply).contains("`result` is missing"));
    }
}
