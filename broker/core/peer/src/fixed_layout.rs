//! The fixed layout of a batch of peer messages (docs/internals/transport.md).
//!
//! Every message starts with a header of the same size. The header holds all fields of an append or of its successful
//! reply. Any other message follows its header as protobuf. Entries come last, and are not copied when they are read.

use crate::convert::{self, Fields, Inbound, Malformed};
use crate::wire::{self, COPIED_BYTES_MAX, SendBuffer};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message as _;
use raftline_executor::payload::{PeerBody, PeerMessage};
use raftline_proto::entry::EntryInfo;
use raftline_proto::ids::{BootId, GroupId, Incarnation};
use raftline_proto::peer as pb;
use raftline_raft::types::{AckWanted, AppendResult, Message, Round};

/// The start of such a frame, in the place where other frames have the size of their protobuf message.
pub(crate) const MARKER: [u8; 4] = [0; 4];

/// The ids of the data directories between which a batch travels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Endpoints {
    pub(crate) from: Incarnation,
    pub(crate) to: Incarnation,
}

/// A received batch, from which messages are read one by one.
#[derive(Debug)]
pub(crate) struct FixedBatch {
    pub(crate) endpoints: Endpoints,
    rest: Bytes,
}

impl FixedBatch {
    /// Reads the start of a frame that has no size prefix.
    pub(crate) fn new(mut frame: Bytes) -> Result<Self, Malformed> {
        if frame.len() < START_BYTES {
            return Err(Malformed::Truncated);
        }

        frame.advance(MARKER.len());
        let endpoints = Endpoints {
            from: Incarnation(frame.get_u64_le()),
            to: Incarnation(frame.get_u64_le()),
        };
        Ok(Self {
            endpoints,
            rest: frame,
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Decodes and validates the next message, like [`convert::decode`].
    #[inline]
    pub(crate) fn decode_next(
        &mut self,
        decoded: &mut Vec<EntryInfo>,
    ) -> Result<Inbound, Malformed> {
        let header = Header::decode(self.rest.first_chunk().ok_or(Malformed::Truncated)?);
        self.rest.advance(HEADER_BYTES);

        let group = header.group;
        let fields = Fields { group };
        match (header.kind, header.fields) {
            (APPEND | APPEND_ACK_MEMORY, [term, round, commit, previous_term, previous_index]) => {
                let append = pb::Append {
                    term,
                    previous: Some(pb::EntryId {
                        term: previous_term,
                        index: previous_index,
                    }),
                    commit,
                    ack_memory: header.kind == APPEND_ACK_MEMORY,
                    round,
                    entries: self.take(header.entry_bytes)?,
                };
                fields.append(append, decoded)
            }
            (MATCHED | MATCHED_JOINING, [term, round, commit, durable, received])
                if header.entry_bytes == 0 =>
            {
                let joining = header.kind == MATCHED_JOINING;
                let message = Message::AppendReply {
                    term: fields.term(term)?,
                    result: fields.matched(pb::Matched {
                        durable,
                        received,
                        commit,
                        joining,
                    })?,
                    round: Round(round),
                };
                Ok(Inbound::Raft {
                    group,
                    message,
                    entries: 0..0,
                    payload: None,
                })
            }
            (PROTOBUF, [message_bytes, ..]) => {
                self.decode_protobuf(&header, message_bytes, decoded)
            }
            _ => Err(Malformed::NoBody { group }),
        }
    }

    fn decode_protobuf(
        &mut self,
        header: &Header,
        message_bytes: u64,
        decoded: &mut Vec<EntryInfo>,
    ) -> Result<Inbound, Malformed> {
        let undecodable = |reason| Malformed::Undecodable {
            group: header.group,
            reason,
        };
        let mut message = pb::GroupMessage::decode(self.take(message_bytes)?)
            .map_err(|error| undecodable(error.to_string()))?;

        if header.entry_bytes > 0 {
            let entries = wire::entries_of(&mut message)
                .ok_or_else(|| undecodable("its type cannot carry log entries".to_owned()))?;
            *entries = self.take(header.entry_bytes)?;
        }

        convert::decode(message, decoded)
    }

    fn take(&mut self, size: u64) -> Result<Bytes, Malformed> {
        match usize::try_from(size) {
            Ok(size) if size <= self.rest.len() => Ok(self.rest.split_to(size)),
            _ => Err(Malformed::Truncated),
        }
    }
}

/// Adds one frame with `messages` to `outgoing`.
pub(crate) fn encode(
    messages: &[PeerMessage],
    endpoints: Endpoints,
    boot: BootId,
    outgoing: &mut SendBuffer,
) {
    let copied_bytes = |message: &PeerMessage| {
        let entry_bytes = usize::try_from(message.entry_bytes()).ok();
        HEADER_BYTES
            + entry_bytes
                .filter(|bytes| *bytes <= COPIED_BYTES_MAX)
                .unwrap_or(0)
    };
    let capacity =
        wire::SIZE_BYTES + START_BYTES + messages.iter().map(copied_bytes).sum::<usize>();
    let mut frame = FrameParts::new(endpoints, capacity);

    for message in messages {
        frame.push_message(message, boot);
    }
    frame.finish(outgoing);
}

/// Adds one frame with arbitrary protobuf messages to `outgoing`, as a faulty peer might.
#[cfg(test)]
pub(crate) fn encode_protobuf(
    messages: Vec<pb::GroupMessage>,
    endpoints: Endpoints,
    outgoing: &mut SendBuffer,
) {
    let mut frame = FrameParts::new(endpoints, 0);
    for message in messages {
        frame.push_protobuf(message);
    }
    frame.finish(outgoing);
}

/// A frame that is being encoded.
struct FrameParts {
    copied: BytesMut,
    /// The entries that are too large to copy, each with the position in `copied` at which it belongs.
    shared: Vec<(usize, Bytes)>,
}

impl FrameParts {
    fn new(endpoints: Endpoints, capacity: usize) -> Self {
        let mut copied = BytesMut::with_capacity(capacity);
        copied.put_u32_le(0);
        copied.extend_from_slice(&MARKER);
        copied.put_u64_le(endpoints.from.0);
        copied.put_u64_le(endpoints.to.0);

        Self {
            copied,
            shared: Vec::new(),
        }
    }

    fn push_message(&mut self, message: &PeerMessage, boot: BootId) {
        let group = message.group;
        if let PeerBody::Raft {
            message: raft,
            entries,
        } = &message.body
            && let Some((kind, fields)) = fixed_fields(raft)
        {
            let header = Header {
                kind,
                entry_bytes: message.entry_bytes(),
                group,
                fields,
            };
            self.copied.extend_from_slice(&header.encode());
            for part in entries {
                self.push_entries(part);
            }
            return;
        }

        self.push_protobuf(convert::encode(message.clone(), boot));
    }

    fn push_protobuf(&mut self, mut converted: pb::GroupMessage) {
        let group = GroupId(converted.group);
        let entries = wire::entries_of(&mut converted)
            .map(std::mem::take)
            .unwrap_or_default();
        let encoded = converted.encode_to_vec();

        let header = Header {
            kind: PROTOBUF,
            entry_bytes: entries.len() as u64,
            group,
            fields: [encoded.len() as u64, 0, 0, 0, 0],
        };
        self.copied.extend_from_slice(&header.encode());
        self.copied.extend_from_slice(&encoded);
        self.push_entries(&entries);
    }

    fn push_entries(&mut self, entries: &Bytes) {
        if entries.len() <= COPIED_BYTES_MAX {
            self.copied.extend_from_slice(entries);
        } else {
            self.shared.push((self.copied.len(), entries.clone()));
        }
    }

    fn finish(mut self, outgoing: &mut SendBuffer) {
        let shared_bytes: usize = self.shared.iter().map(|(_, entries)| entries.len()).sum();
        let size = self.copied.len() - wire::SIZE_BYTES + shared_bytes;
        wire::put_size(&mut &mut self.copied[..], size);

        let mut copied = self.copied.freeze();
        let mut start = 0;
        for (position, entries) in self.shared {
            outgoing.push_part(copied.split_to(position - start));
            outgoing.push_part(entries);
            start = position;
        }
        outgoing.push_part(copied);
    }
}

/// Returns the kind and the fields of a message that needs no protobuf.
fn fixed_fields(message: &Message) -> Option<(u64, [u64; 5])> {
    match *message {
        Message::Append {
            term,
            previous,
            commit,
            ack,
            round,
        } => {
            let kind = match ack {
                AckWanted::Durable => APPEND,
                AckWanted::Memory => APPEND_ACK_MEMORY,
            };
            Some((
                kind,
                [term.0, round.0, commit.0, previous.term.0, previous.index.0],
            ))
        }
        Message::AppendReply {
            term,
            result:
                AppendResult::Matched {
                    durable,
                    received,
                    commit,
                    joining,
                },
            round,
        } => {
            let kind = if joining { MATCHED_JOINING } else { MATCHED };
            Some((kind, [term.0, round.0, commit.0, durable.0, received.0]))
        }
        _ => None,
    }
}

/// The start of a message. The kind and the size take four bytes each.
struct Header {
    kind: u64,
    entry_bytes: u64,
    group: GroupId,
    fields: [u64; 5],
}

impl Header {
    fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        let (words, _) = bytes.as_chunks_mut();
        words[0] = (self.kind | (self.entry_bytes << 32)).to_le_bytes();
        words[1] = self.group.0.to_le_bytes();
        words[2..].copy_from_slice(&self.fields.map(u64::to_le_bytes));
        bytes
    }

    fn decode(bytes: &[u8; HEADER_BYTES]) -> Self {
        let (words, _) = bytes.as_chunks();
        let word = |position: usize| u64::from_le_bytes(words[position]);
        Self {
            kind: word(0) & u64::from(u32::MAX),
            entry_bytes: word(0) >> 32,
            group: GroupId(word(1)),
            fields: [word(2), word(3), word(4), word(5), word(6)],
        }
    }
}

/// Decodes any bytes as a frame, for fuzzing, and returns the number of valid messages.
///
/// # Panics
/// Panics if a Raft message changes when it is encoded and decoded again.
#[must_use]
pub fn check_round_trip(frame: Bytes) -> usize {
    let Ok(mut batch) = FixedBatch::new(frame) else {
        return 0;
    };

    let mut valid = 0;
    while !batch.is_empty() {
        let mut decoded = Vec::new();
        let inbound = match batch.decode_next(&mut decoded) {
            Ok(inbound) => inbound,
            Err(malformed) if malformed.impact() == convert::Impact::Connection => break,
            Err(_) => continue,
        };

        valid += 1;
        if let Inbound::Raft {
            group,
            message,
            payload,
            ..
        } = inbound.clone()
        {
            let body = PeerBody::Raft {
                message,
                entries: payload.into_iter().collect(),
            };
            assert_eq!(
                round_trip(PeerMessage { group, body }, BootId(1)),
                (Ok(inbound), decoded)
            );
        }
    }

    valid
}

/// Encodes a message as a frame, and decodes it again with its entries.
pub(crate) fn round_trip(
    message: PeerMessage,
    boot: BootId,
) -> (Result<Inbound, Malformed>, Vec<EntryInfo>) {
    let mut decoded = Vec::new();
    let inbound = FixedBatch::new(frame_of(&[message], boot))
        .and_then(|mut batch| batch.decode_next(&mut decoded));
    (inbound, decoded)
}

fn frame_of(messages: &[PeerMessage], boot: BootId) -> Bytes {
    let endpoints = Endpoints {
        from: Incarnation(1),
        to: Incarnation(2),
    };
    let mut outgoing = SendBuffer::default();
    encode(messages, endpoints, boot, &mut outgoing);

    let mut frame = outgoing.into_bytes();
    assert_eq!(frame.get_u32_le() as usize, frame.len());
    frame
}

const START_BYTES: usize = MARKER.len() + 2 * size_of::<u64>();
const HEADER_BYTES: usize = 56;

const PROTOBUF: u64 = 1;
const APPEND: u64 = 2;
const APPEND_ACK_MEMORY: u64 = 3;
const MATCHED: u64 = 4;
const MATCHED_JOINING: u64 = 5;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{append, entry};
    use raftline_proto::ids::Index;

    /// Returns a frame with copied entries, entries that are too large to copy, and a protobuf message.
    fn mixed_frame() -> Bytes {
        let large: Vec<u8> = (5..60).flat_map(|index| entry(8, index)).collect();
        assert!(large.len() > COPIED_BYTES_MAX);

        let applied = PeerMessage {
            group: GroupId(0),
            body: PeerBody::Applied(Index(9)),
        };
        frame_of(
            &[
                append(7, vec![entry(7, 5)]),
                applied,
                append(8, vec![large.into(), entry(8, 60)]),
            ],
            BootId(1),
        )
    }

    #[test]
    fn an_append_has_the_documented_layout() {
        let entry = entry(7, 5);
        let frame = frame_of(&[append(7, vec![entry.clone()])], BootId(1));

        let words = [1, 2, 2 + ((entry.len() as u64) << 32), 7, 2, 0, 3, 1, 4];
        assert_eq!(
            frame,
            [
                &[0; 4][..],
                words.map(u64::to_le_bytes).as_flattened(),
                &entry
            ]
            .concat()
        );
    }

    #[test]
    fn a_truncated_frame_yields_only_its_whole_messages() {
        let frame = mixed_frame();
        assert_eq!(check_round_trip(frame.clone()), 3);

        for size in 0..frame.len() {
            assert!(check_round_trip(frame.slice(..size)) < 3, "{size}");
        }
    }

    #[test]
    fn an_altered_byte_in_an_entry_is_detected_and_none_causes_a_panic() {
        let frame = mixed_frame();
        let first_entry =
            START_BYTES + HEADER_BYTES..START_BYTES + HEADER_BYTES + entry(7, 5).len();

        for position in 0..300 {
            for mask in [1, 0x80] {
                let mut altered = frame.to_vec();
                altered[position] ^= mask;

                let valid = check_round_trip(altered.into());
                assert!(valid == 2 || !first_entry.contains(&position), "{position}");
            }
        }
    }
}
