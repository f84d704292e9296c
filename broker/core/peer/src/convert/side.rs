//! Converts the messages that replicas exchange outside Raft to and from protobuf.

use super::{Fields, Inbound, Malformed, entry_id, joined};
use bytes::Bytes;
use raftline_proto::ids::{EntryRange, Index, SealedSegment, Term};
use raftline_proto::peer as pb;
use raftline_proto::peer::side::Message as Body;
use raftline_shard::types::{SegmentChunk, SideMessage};

pub(super) fn encode(message: SideMessage, entries: Vec<Bytes>) -> pb::Side {
    let put = |range: EntryRange| pb::EntryRange {
        previous: Some(entry_id(range.previous)),
        last: Some(entry_id(range.last)),
    };
    let body = match message {
        SideMessage::FetchRange(range) => Body::FetchRange(put(range)),
        SideMessage::Range(range) => Body::Range(put(range)),
        SideMessage::HasReaders => Body::HasReaders(pb::Done {}),
        SideMessage::Reopened => Body::Reopened(pb::Done {}),
        SideMessage::Chunk(chunk) => Body::Chunk(put_chunk(chunk)),
        SideMessage::Stored { chunk, bytes } => Body::Stored(pb::ChunkStored {
            chunk: Some(put_chunk(chunk)),
            bytes,
        }),
        SideMessage::Install { term, range } => Body::Install(pb::InstallSegments {
            term: term.0,
            range: Some(put(range)),
        }),
        SideMessage::ReadIndex { ticket } => Body::ReadIndex(ticket),
        SideMessage::ReadIndexReply { ticket, commit } => {
            Body::ReadIndexReply(pb::ReadIndexReply {
                ticket,
                commit: commit.0,
            })
        }
    };

    pb::Side {
        message: Some(body),
        entries: joined(&entries),
    }
}

/// Decodes a message that replicas exchange outside Raft. Its entries are verified later, when they are written.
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
        Body::HasReaders(_) => SideMessage::HasReaders,
        Body::Reopened(_) => SideMessage::Reopened,
        Body::Chunk(chunk) => SideMessage::Chunk(get_chunk(chunk)),
        Body::Stored(stored) => SideMessage::Stored {
            chunk: get_chunk(stored.chunk.ok_or(Malformed::Missing {
                group,
                field: "chunk",
            })?),
            bytes: stored.bytes,
        },
        Body::Install(install) => SideMessage::Install {
            term: Term(install.term),
            range: get(install.range.unwrap_or_default())?,
        },
        Body::ReadIndex(ticket) => SideMessage::ReadIndex { ticket },
        Body::ReadIndexReply(reply) => SideMessage::ReadIndexReply {
            ticket: reply.ticket,
            commit: fields.index("commit", reply.commit)?,
        },
    };

    Ok(Inbound::Side {
        group,
        message,
        payload: Some(side.entries).filter(|entries| !entries.is_empty()),
    })
}

const fn put_chunk(
    SegmentChunk {
        previous,
        segment,
        at,
    }: SegmentChunk,
) -> pb::SegmentChunk {
    pb::SegmentChunk {
        previous: previous.0,
        first: segment.first.0,
        bytes: segment.bytes,
        tag: segment.tag,
        at,
    }
}

/// Decodes the description of a segment chunk. It needs no bounds checks, because the numbers are only compared with
/// known values.
const fn get_chunk(
    pb::SegmentChunk {
        previous,
        first,
        bytes,
        tag,
        at,
    }: pb::SegmentChunk,
) -> SegmentChunk {
    SegmentChunk {
        previous: Index(previous),
        segment: SealedSegment {
            first: Index(first),
            bytes,
            tag,
        },
        at,
    }
}
