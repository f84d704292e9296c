//! Reads of a group's log for replication, offset queries and snapshots, and the handling of read errors.

use crate::readmission::VOTES_LOST;
use bytes::Bytes;
use raftline_proto::command::Command;
use raftline_proto::entry::{EntryBody, EntryHeader, EntryInfo, EntryKind, decode_run};
use raftline_proto::ids::{GroupId, Index, NodeId, Offset};
use raftline_raft::types::{AppendResult, Message, ReplicateOutcome, Replicated, Urgency};
use raftline_shard::types::{
    Event, FailureCause, FetchError, FindBy, Reply, RequestId, SideMessage,
};
use raftline_storage::{
    CORRUPTION_ADVICE, DeferredRead, Disk, EntriesRead, Log, ReadError, Receiver, SearchKey,
    SegmentListing, Suspect, is_out_of_descriptors,
};

use super::background_reads::BackgroundRead;
use super::{Environment, Executor};
use crate::limits;
use crate::payload::{OutReply, Payload, PeerBody, PeerMessage, SendOutcome};

/// A request to send log entries to a follower, with the fields of an [`raftline_shard::types::Effect::Replicate`].
#[derive(PartialEq)]
pub(crate) struct Replicate {
    pub(crate) group: GroupId,
    pub(crate) to: NodeId,
    pub(crate) from: Index,
    pub(crate) up_to: Index,
    pub(crate) bytes_max: u64,
    pub(crate) message: Message,
    pub(crate) headers_only: bool,
    pub(crate) urgency: Urgency,
}

impl Replicate {
    pub(crate) fn unsent(&self, outcome: ReplicateOutcome) -> Event<Payload> {
        self.answer(self.from, 0, outcome)
    }

    fn answer(&self, up_to: Index, bytes: u64, outcome: ReplicateOutcome) -> Event<Payload> {
        let Self {
            group,
            to,
            from,
            message: Message::Append { term, .. },
            ..
        } = *self
        else {
            panic!(
                "internal error: log entries must be replicated in a Raft Append message, but the message \
                is {:?}",
                self.message
            )
        };

        Event::Replicated {
            group,
            replicated: Replicated {
                to,
                term,
                from,
                up_to,
                bytes,
                outcome,
            },
        }
    }
}

/// A request to find a record's offset in a log, with the fields of an [`raftline_shard::types::Effect::FindOffset`].
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct OffsetSearch {
    pub(crate) request: RequestId,
    pub(crate) by: FindBy,
    pub(crate) from: Offset,
    pub(crate) up_to: Offset,
}

impl OffsetSearch {
    pub(crate) fn defer<D: Disk>(self, log: &Log<D>) -> DeferredRead<OutReply> {
        let key = match self.by {
            FindBy::AtOrAfter(timestamp) => SearchKey::Time(timestamp),
            FindBy::MaxTimestamp => SearchKey::Newest,
            FindBy::EndOfTerm(term) => SearchKey::EndOfTerm(term),
        };
        log.defer_search(key, self.from, move |excerpt| self.run(excerpt))
    }

    /// Searches from the current log start, so that concurrent retention cannot make the search fail.
    fn run<D: Disk>(self, log: &Log<D>) -> Result<OutReply, ReadError> {
        let Self {
            by, from, up_to, ..
        } = self;
        if log.next_offset() < up_to {
            let why = FetchError::Storage(
                "the replica is being replaced with a copy of the leader's log. Retry the request"
                    .to_owned(),
            );
            return Ok(OutReply::Shard(Reply::Offset(Err(why))));
        }

        let at_time = |found| OutReply::FoundOffset {
            found,
            high_watermark: up_to,
        };

        match by {
            FindBy::AtOrAfter(timestamp) => log.offset_at_from(timestamp, from, up_to).map(at_time),
            FindBy::MaxTimestamp => log.newest_from(from, up_to).map(at_time),
            FindBy::EndOfTerm(term) => {
                let start = log.start().1.max(from);
                log.end_of_term_from(term, start, up_to)
                    .map(|found| OutReply::EndOfTerm { found, start })
            }
        }
    }
}

/// Returns the error for a client whose read of a log failed.
pub(crate) fn read_refusal(error: &ReadError) -> FetchError {
    FetchError::Storage(format!("{error}. {}", read_advice(error)))
}

/// Returns the next step after a failed read.
fn read_advice(error: &ReadError) -> &'static str {
    match error {
        ReadError::Trimmed { .. } => "Retry the request to search the remaining records",
        ReadError::Io { source, .. } if is_out_of_descriptors(source) => {
            "Raise the broker's limit on open files (ulimit -n)"
        }
        ReadError::Io { .. } => "If this repeats, fix the reported error on the broker's machine",
        ReadError::Unreadable { .. } | ReadError::Corrupt { .. } => {
            "Check the broker's disk, and run `raftline cluster health`"
        }
    }
}

impl<D: Disk> Executor<D> {
    /// Sends entries to a follower exactly as they are stored. Cached entries are sent at once, and others after a
    /// background read.
    pub(crate) fn replicate(
        &mut self,
        replicate: Replicate,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        let Replicate {
            group,
            from,
            up_to,
            bytes_max,
            headers_only,
            ..
        } = replicate;
        self.logs.write(group, &mut self.shortages);

        let Some(open) = self.logs.touch(group).filter(|open| !open.refused) else {
            // The entries may be missing from the log. The shard learns of the failed append before it retries.
            return answers.push(replicate.unsent(ReplicateOutcome::Busy));
        };

        let read = if from == up_to {
            Some(Ok(EntriesRead {
                up_to,
                ..EntriesRead::default()
            }))
        } else {
            // A witness gets headers with new checksums and cannot verify the originals, so they are verified here.
            let receiver = if headers_only {
                Receiver::Trusts
            } else {
                Receiver::Checks
            };
            open.log
                .read_entries_in_memory(receiver, from, up_to, bytes_max)
        };

        match read {
            Some(read) => self.send_entries(replicate, read, outside, answers),
            None => self.defer(
                group,
                BackgroundRead::Replicate(replicate),
                outside,
                answers,
            ),
        }
    }

    /// Sends a follower the entries that a background read on the leader has `found`. If that read found none, reads
    /// them from the log on this thread.
    pub(crate) fn replicate_late(
        &mut self,
        replicate: Replicate,
        found: Option<EntriesRead>,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        let Replicate {
            group,
            from,
            up_to,
            bytes_max,
            ..
        } = replicate;
        let Some(open) = self.logs.touch(group) else {
            return answers.push(replicate.unsent(ReplicateOutcome::Busy));
        };

        let read = found.map_or_else(|| open.log.read_entries(from, up_to, bytes_max), Ok);
        self.send_entries(replicate, read, outside, answers);
    }

    fn send_entries(
        &mut self,
        replicate: Replicate,
        read: Result<EntriesRead, ReadError>,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        let Replicate {
            group,
            to,
            headers_only,
            urgency,
            ..
        } = replicate;
        let EntriesRead {
            parts,
            up_to,
            bytes,
            failed,
        } = match read {
            Ok(read) => read,
            Err(ReadError::Trimmed { .. }) => {
                return answers.push(replicate.unsent(ReplicateOutcome::Trimmed));
            }
            Err(error) => {
                answers.push(replicate.unsent(ReplicateOutcome::Busy));
                return self.read_failed(group, &error, outside, answers);
            }
        };

        let parts = if headers_only {
            parts.iter().map(|part| without_records(part)).collect()
        } else {
            parts
        };
        let body = PeerBody::Raft {
            message: replicate.message.clone(),
            entries: parts,
        };

        answers.push(
            match send(outside, urgency, to, PeerMessage { group, body }) {
                SendOutcome::Sent => replicate.answer(up_to, bytes, ReplicateOutcome::Sent),
                SendOutcome::Busy => replicate.unsent(ReplicateOutcome::Busy),
            },
        );

        if let Some(error) = failed {
            self.read_failed(group, &error, outside, answers);
        }
    }

    /// Sends a Raft message that carries no entries. If this replica is a follower and the message acknowledges
    /// entries, they are first written to the log, because the leader may then acknowledge them to the producer. If
    /// that write fails, the message is dropped.
    pub(crate) fn send_message(
        &mut self,
        group: GroupId,
        to: NodeId,
        (message, urgency): (Message, Urgency),
        outside: &mut impl Environment<D>,
    ) {
        if let Message::AppendReply {
            result: AppendResult::Matched { .. },
            ..
        } = message
        {
            self.logs.write(group, &mut self.shortages);
            if self.logs.groups.get(&group).is_none_or(|open| open.refused) {
                // The acknowledged entries are missing. The leader will retry, and by then the shard knows of the
                // failure.
                return;
            }
        }

        let body = PeerBody::Raft {
            message,
            entries: Default::default(),
        };

        // A rejected message is like a lost one, which Raft tolerates.
        let _ = send(outside, urgency, to, PeerMessage { group, body });
    }

    /// Checks a position at which the background checksum scan found no valid entry, and takes the replica offline if
    /// its log is corrupt there. Returns true if the log is in use and intact at that position.
    pub fn examine(
        &mut self,
        suspect: Suspect,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) -> bool {
        let Suspect {
            group,
            sequence,
            at,
        } = suspect;

        // Usually the scrub has only reached the end of the file's entries. That must not mark an idle log as active.
        if self
            .logs
            .groups
            .get(&group)
            .is_some_and(|open| open.log.has_written(sequence, at))
            && let Some(open) = self.logs.touch(group)
            && let Err(error) = open.log.examine(sequence, at)
        {
            self.read_failed(group, &error, outside, answers);
            return false;
        }

        self.logs.groups.contains_key(&group)
    }

    /// Takes offline every replica whose log has a segment file missing from the directory `listing`.
    pub fn check_listed(
        &mut self,
        listing: &SegmentListing,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        let groups = self.logs.groups.iter();
        let lacking: Vec<_> = groups
            .filter_map(|(group, open)| {
                Some((*group, open.log.check_listed(*group, listing).err()?))
            })
            .collect();
        for (group, error) in lacking {
            self.read_failed(group, &error, outside, answers);
        }
    }

    /// Handles an error from reading a log. If the log has lost data, its replica is taken offline. If that replica was
    /// the leader, an intact replica takes over and serves the data.
    pub(crate) fn read_failed(
        &mut self,
        group: GroupId,
        error: &ReadError,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        if let ReadError::Unreadable { file, .. } | ReadError::Corrupt { file, .. } = error {
            self.set_damaged(group).suspect = Some(file.clone());
            self.fail(
                group,
                FailureCause::Damage,
                format!("{error}. {CORRUPTION_ADVICE}"),
                outside,
                answers,
            );
        } else if !matches!(error, ReadError::Trimmed { .. }) {
            tracing::warn!(partition = self.logs.name_of(group), %error,
                "failed to read log entries, but the replica stays online. {}", read_advice(error));
        }
    }

    /// Answers a client's offset query with the result that a background search of the log has `found`. If that search
    /// found nothing, searches the log on this thread.
    pub(crate) fn find_offset(
        &mut self,
        group: GroupId,
        search: OffsetSearch,
        found: Option<OutReply>,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        let request = search.request;
        let is_by_time = !matches!(search.by, FindBy::EndOfTerm(_));
        let found = self
            .logs
            .touch_for_read(group)
            .and_then(|open| match found {
                Some(found) => Ok(Ok(found)),
                // Reading whole segments would stall the shard. The client retries, and the scrub finds any damage.
                None if is_by_time && open.log.has_doubtful_headers() => Err(FetchError::Busy),
                None => Ok(search.run(&open.log)),
            });
        let refuse = |why| OutReply::Shard(Reply::Offset(Err(why)));

        match found {
            Ok(Ok(reply)) => outside.reply(request, reply),
            Ok(Err(error)) => {
                outside.reply(request, refuse(read_refusal(&error)));
                self.read_failed(group, &error, outside, answers);
            }
            Err(why) => outside.reply(request, refuse(why)),
        }
    }

    /// Answers a request with one part of a state machine's snapshot.
    pub(crate) fn read_snapshot(
        &mut self,
        request: RequestId,
        group: GroupId,
        index: Index,
        found: Option<EntriesRead>,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        let read = match found {
            Some(found) => Ok(Ok(found)),
            None => self
                .logs
                .touch_for_read(group)
                .map(|open| open.log.read_entries(index, index.next(), u64::MAX)),
        };

        let mut reply = OutReply::Shard(Reply::NoSnapshot);
        match read {
            Ok(Ok(found)) => {
                let entry = found
                    .parts
                    .first()
                    .and_then(|bytes| decode_run(bytes).ok()?.pop());

                if let Some(EntryInfo {
                    header,
                    body: EntryBody::Command(command),
                }) = entry
                    && let Command::MachineSnapshot { state, is_last, .. } = command
                {
                    reply = OutReply::Snapshot {
                        state,
                        offset: header.base_offset,
                        is_last,
                    };
                }
            }
            Ok(Err(error)) => self.read_failed(group, &error, outside, answers),
            Err(_) => {}
        }

        outside.reply(request, reply);
    }

    /// Completes a shard's reply with the details that only the executor knows, such as the log's size on disk.
    pub(crate) fn complete_reply(&self, reply: Reply) -> OutReply {
        match reply {
            Reply::Described(Some(mut description)) => {
                // The shard does not know the term of a log that is not open.
                description.term = description
                    .term
                    .max(self.state.get(description.group).hard_state.term);
                if self.vote_recovery.groups.contains_key(&description.group) {
                    description.failure = Some(VOTES_LOST.to_owned());
                    description.has_lost_votes = true;
                }

                for follower in &mut description.followers {
                    follower.bytes_behind = self.log(description.group).map_or(0, |log| {
                        log.bytes_after(follower.matched)
                            .saturating_sub(follower.bytes_shipped)
                    });
                }

                let log_bytes = self.log(description.group).map_or(0, Log::bytes);
                OutReply::Described {
                    description,
                    log_bytes,
                }
            }
            reply => OutReply::Shard(reply),
        }
    }
}

fn send<D: Disk>(
    outside: &mut impl Environment<D>,
    urgency: Urgency,
    to: NodeId,
    message: PeerMessage,
) -> SendOutcome {
    // Metadata messages are never delayed, because clients wait for all brokers to apply a change.
    if urgency == Urgency::Unhurried
        && message.group != GroupId::METADATA
        && message.entry_bytes() <= limits::UNHURRIED_BYTES_MAX
    {
        outside.send_unhurried(to, message)
    } else {
        outside.send(to, message)
    }
}

/// Replaces each record batch in the verified `entries` with a placeholder entry. The leader sends the result to a
/// witness, a replica that votes but stores no records.
fn without_records(mut entries: &[u8]) -> Bytes {
    let mut kept = Vec::new();
    while let Ok(header) = EntryHeader::decode(entries)
        && let Some(entry) = usize::try_from(header.entry_bytes())
            .ok()
            .and_then(|bytes| entries.split_off(..bytes))
    {
        match header.kind {
            EntryKind::Data => kept.extend(
                EntryHeader {
                    kind: EntryKind::Gap,
                    payload_bytes: 0,
                    ..header
                }
                .encode(&[]),
            ),
            _ => kept.extend(entry),
        }
    }

    kept.into()
}

/// Sends a message for repairing a log or copying segment files. If the transport drops it, nothing is done, because
/// the requesting replica retries.
pub(crate) fn send_side<D: Disk>(
    group: GroupId,
    to: NodeId,
    message: SideMessage,
    entries: Vec<Bytes>,
    outside: &mut impl Environment<D>,
) {
    let _ = outside.send(
        to,
        PeerMessage {
            group,
            body: PeerBody::Side { message, entries },
        },
    );
}
