//! Side messages, to protobuf and back.

use super::{Fields, Inbound, Malformed, entry_id, joined};
use bytes::Bytes;
use raftline_proto::ids::EntryRange;
use raftline_proto::peer as pb;
use raftline_proto::peer::side::Message as Body;
use raftline_shard::types::SideMessage;

pub(super) fn encode(message: SideMessage, entries: Vec<Bytes>) -> pb::Side {
    let put = |range: EntryRange| pb::EntryRange {
        previous: Some(entry_id(range.previous)),
        last: Some(entry_id(range.last)),
    };
    let body = match message {
        SideMessage::FetchRange(range) => Body::FetchRange(put(range)),
        SideMessage::Range(range) => Body::Range(put(range)),
        SideMessage::Reopened => Body::Reopened(pb::Done {}),
        SideMessage::ReadIndex { ticket } => Body::ReadIndex(ticket),
        SideMessage::ReadIndexReply { ticket, commit } => {
            Body::ReadIndexReply(pb::ReadIndexReply { ticket, commit: commit.0 })
        }
    };
    pb::Side { message: Some(body), entries: joined(entries) }
}

/// The entries are verified by who writes them.
pub(super) fn decode(fields: &Fields, side: pb::Side) -> Result<Inbound, Malformed> {
    let group = fields.group;
    let get = |range: pb::EntryRange| {
        Ok(EntryRange {
            previous: fields.entry_id("previous", range.previous)?,
            last: fields.entry_id("last", range.last)?,
        })
    };
    let message = match side.message.ok_or(Malformed::NoBody { group })? {
        Body::FetchRange(range) => SideMessage::FetchRange(get(range)?),
        Body::Range(range) => SideMessage::Range(get(range)?),
        Body::Reopened(_) => SideMessage::Reopened,
        Body::ReadIndex(ticket) => SideMessage::ReadIndex { ticket },
        Body::ReadIndexReply(reply) => SideMessage::ReadIndexReply {
            ticket: reply.ticket,
            commit: fields.index("commit", reply.commit)?,
        },
    };
    Ok(Inbound::Side { group, message, payload: Some(side.entries).filter(|entries| !entries.is_empty()) })
}
