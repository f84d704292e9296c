//! Converts forwarded consumer group requests and their responses to and from protobuf.

use raftline_collections::CollectOrdered;
use raftline_coordinators::consumer_groups::record::Assignment;
use raftline_coordinators::consumer_groups::types::{
    Answer, ClassicDescription, ClassicMemberDescription, CommitOffset, ConsumerDescription,
    ConsumerHeartbeat, ConsumerHeartbeatAnswer, ConsumerMemberDescription, FetchedOffset,
    GroupError, GroupListing, GroupRequest, GroupResponse, GroupType, OffsetCommit, OffsetCopy,
    OffsetDelete, OffsetFetch, PartitionOutcome, TopicFilter, TopicPartition,
};
use raftline_proto::ids::NodeId;
use raftline_proto::peer as pb;
use raftline_proto::peer::consumer_group_reply::Reply;
use raftline_proto::peer::consumer_group_request::Request;
use std::net::IpAddr;
use std::sync::Arc;

/// Encodes a request. Returns `None` for requests that are never forwarded: classic members find their coordinator
/// themselves, and listing has its own call.
pub(crate) fn encode_request(
    cluster_name: String,
    asked: GroupRequest,
) -> Option<pb::ConsumerGroupRequest> {
    let request = match asked {
        GroupRequest::ConsumerHeartbeat(beat) => {
            Request::ConsumerHeartbeat(pb::ConsumerHeartbeat {
                group: beat.group,
                member_id: beat.member_id,
                member_epoch: beat.member_epoch,
                instance_id: beat.instance_id,
                rack_id: beat.rack_id,
                rebalance_timeout_ms: beat.rebalance_timeout_ms,
                subscribed_topics: beat.subscribed_topics.map(|names| pb::Names { names }),
                subscribed_regex: beat.subscribed_regex,
                server_assignor: beat.server_assignor,
                owned: beat.owned.map(assignment),
                client_id: beat.client_id,
                client_host: beat.client_host,
                fresh_id: bytes::Bytes::copy_from_slice(&beat.fresh_id.to_be_bytes()),
                principal: beat
                    .topic_filter
                    .as_ref()
                    .map(|filter| filter.principal.to_string()),
                address: beat
                    .topic_filter
                    .and_then(|filter| filter.address)
                    .map(|address| address.to_string()),
            })
        }
        GroupRequest::HoldHeartbeat {
            group,
            member_id,
            member_epoch,
        } => Request::HoldHeartbeat(pb::HeldHeartbeat {
            group,
            member_id,
            member_epoch,
        }),
        GroupRequest::OffsetCommit(commit) => Request::OffsetCommit(pb::OffsetCommit {
            group: commit.group,
            member_id: commit.member_id,
            instance_id: commit.instance_id,
            generation: commit.generation,
            offsets: commit.offsets.into_iter().map(committed).collect(),
        }),
        GroupRequest::OffsetCopy(copy) => Request::OffsetCopy(pb::OffsetCopy {
            group: copy.group,
            offsets: each(copy.offsets, |(offset, previous)| {
                pb::offset_copy::Replacement {
                    offset: Some(committed(offset)),
                    previous,
                }
            }),
        }),
        GroupRequest::OffsetFetch(fetch) => Request::OffsetFetch(pb::OffsetFetch {
            group: fetch.group,
            member_id: fetch.member_id,
            member_epoch: fetch.member_epoch,
            require_stable: fetch.require_stable,
            partitions: fetch.partitions.map(|some| pb::TopicPartitions {
                partitions: each(some, partition),
            }),
        }),
        GroupRequest::OffsetDelete(delete) => Request::OffsetDelete(pb::OffsetDelete {
            group: delete.group,
            partitions: each(delete.partitions, partition),
        }),
        GroupRequest::DeleteGroup { group } => Request::DeleteGroup(group),
        GroupRequest::Describe { group } => Request::DescribeClassic(group),
        GroupRequest::ConsumerDescribe { group } => Request::DescribeConsumer(group),
        GroupRequest::Join(_)
        | GroupRequest::Sync(_)
        | GroupRequest::Heartbeat(_)
        | GroupRequest::Leave(_)
        | GroupRequest::TransactionalCommit(..)
        | GroupRequest::Marker(_)
        | GroupRequest::PendingProducers
        | GroupRequest::List(_) => return None,
    };

    Some(pb::ConsumerGroupRequest {
        cluster_name,
        request: Some(request),
    })
}

/// Decodes a request. Returns `None` if it is invalid or unknown to this version.
///
/// `topic_filter` builds the filter of the client whose heartbeat was forwarded.
pub fn decode_request(
    request: pb::ConsumerGroupRequest,
    topic_filter: impl FnOnce(&Arc<str>, Option<IpAddr>) -> Option<TopicFilter>,
) -> Option<GroupRequest> {
    Some(match request.request? {
        Request::ConsumerHeartbeat(beat) => GroupRequest::ConsumerHeartbeat(ConsumerHeartbeat {
            group: beat.group,
            member_id: beat.member_id,
            member_epoch: beat.member_epoch,
            instance_id: beat.instance_id,
            rack_id: beat.rack_id,
            rebalance_timeout_ms: beat.rebalance_timeout_ms,
            subscribed_topics: beat.subscribed_topics.map(|topics| topics.names),
            subscribed_regex: beat.subscribed_regex,
            topic_filter: beat.principal.and_then(|principal| {
                topic_filter(
                    &principal.into(),
                    beat.address.and_then(|address| address.parse().ok()),
                )
            }),
            server_assignor: beat.server_assignor,
            owned: beat.owned.map(assigned),
            client_id: beat.client_id,
            client_host: beat.client_host,
            fresh_id: u128::from_be_bytes(beat.fresh_id.as_ref().try_into().ok()?),
        }),
        Request::HoldHeartbeat(pb::HeldHeartbeat {
            group,
            member_id,
            member_epoch,
        }) => GroupRequest::HoldHeartbeat {
            group,
            member_id,
            member_epoch,
        },
        Request::OffsetCommit(commit) => GroupRequest::OffsetCommit(OffsetCommit {
            group: commit.group,
            member_id: commit.member_id,
            instance_id: commit.instance_id,
            generation: commit.generation,
            retention_ms: None,
            offsets: each_of(commit.offsets, to_commit)?,
        }),
        Request::OffsetCopy(copy) => GroupRequest::OffsetCopy(OffsetCopy {
            group: copy.group,
            offsets: each_of(copy.offsets, |new| {
                Some((to_commit(new.offset?)?, new.previous))
            })?,
        }),
        Request::OffsetFetch(fetch) => GroupRequest::OffsetFetch(OffsetFetch {
            group: fetch.group,
            member_id: fetch.member_id,
            member_epoch: fetch.member_epoch,
            require_stable: fetch.require_stable,
            partitions: fetch
                .partitions
                .map(|some| each(some.partitions, topic_partition)),
        }),
        Request::OffsetDelete(delete) => GroupRequest::OffsetDelete(OffsetDelete {
            group: delete.group,
            partitions: each(delete.partitions, topic_partition),
        }),
        Request::DeleteGroup(group) => GroupRequest::DeleteGroup { group },
        Request::DescribeClassic(group) => GroupRequest::Describe { group },
        Request::DescribeConsumer(group) => GroupRequest::ConsumerDescribe { group },
    })
}

/// Encodes a response, with the group's coordinator if that is another broker. Returns `None` for responses to requests
/// that are never forwarded.
pub fn encode_reply(answer: Answer, coordinator: Option<NodeId>) -> Option<pb::ConsumerGroupReply> {
    let reply = match answer {
        Err(error) => Reply::Refused(refusal(error)),
        Ok(GroupResponse::Done) => Reply::Done(pb::Done {}),
        Ok(GroupResponse::ConsumerHeartbeat(answer)) => {
            Reply::ConsumerHeartbeat(pb::ConsumerHeartbeatAnswer {
                member_id: answer.member_id,
                member_epoch: answer.member_epoch,
                heartbeat_interval_ms: answer.heartbeat_interval_ms,
                session_timeout_ms: answer.session_timeout_ms,
                assignment: answer.assignment.map(assignment),
            })
        }
        Ok(GroupResponse::Partitions(outcomes)) => {
            let outcome = |outcome: PartitionOutcome| pb::PartitionOutcome {
                partition: Some(partition(outcome.topic_partition)),
                refused: outcome.error.map(refusal),
            };
            Reply::Partitions(pb::PartitionOutcomes {
                outcomes: each(outcomes, outcome),
            })
        }
        Ok(GroupResponse::Offsets(offsets)) => {
            let offset = |found: FetchedOffset| pb::CommittedOffset {
                partition: Some(partition(found.topic_partition)),
                offset: found.offset,
                leader_epoch: found.leader_epoch,
                metadata: found.metadata,
                is_unstable: found.is_unstable,
            };
            Reply::Offsets(pb::CommittedOffsets {
                offsets: each(offsets, offset),
            })
        }
        Ok(GroupResponse::Described(found)) => Reply::Classic(pb::ClassicDescription {
            state: found.state,
            protocol_type: found.protocol_type,
            protocol: found.protocol,
            members: each(found.members, classic_member),
        }),
        Ok(GroupResponse::ConsumerDescribed(found)) => Reply::Consumer(pb::ConsumerDescription {
            state: found.state,
            group_epoch: found.group_epoch,
            assignment_epoch: found.assignment_epoch,
            assignor: found.assignor,
            members: each(found.members, consumer_member),
        }),
        Ok(
            GroupResponse::Joined(_)
            | GroupResponse::Synced(_)
            | GroupResponse::Left(_)
            | GroupResponse::PendingProducers(_)
            | GroupResponse::Listed(_),
        ) => return None,
    };

    Some(pb::ConsumerGroupReply {
        reply: Some(reply),
        coordinator: coordinator.map(|node| node.0),
    })
}

/// Decodes a response. Returns `None` if it is invalid or unknown to this version.
pub(crate) fn decode_reply(reply: pb::ConsumerGroupReply) -> Option<Answer> {
    let response = match reply.reply? {
        Reply::Refused(refused) => return Some(Err(error(refused)?)),
        Reply::Done(_) => GroupResponse::Done,
        Reply::ConsumerHeartbeat(answer) => {
            GroupResponse::ConsumerHeartbeat(ConsumerHeartbeatAnswer {
                member_id: answer.member_id,
                member_epoch: answer.member_epoch,
                heartbeat_interval_ms: answer.heartbeat_interval_ms,
                session_timeout_ms: answer.session_timeout_ms,
                assignment: answer.assignment.map(assigned),
            })
        }
        Reply::Partitions(outcomes) => {
            let outcome = |outcome: pb::PartitionOutcome| {
                let error = match outcome.refused {
                    None => None,
                    Some(refused) => Some(error(refused)?),
                };
                Some(PartitionOutcome {
                    topic_partition: topic_partition(outcome.partition?),
                    error,
                })
            };

            GroupResponse::Partitions(each_of(outcomes.outcomes, outcome)?)
        }
        Reply::Offsets(offsets) => {
            let offset = |found: pb::CommittedOffset| {
                let is_unstable = found.is_unstable;
                let CommitOffset {
                    topic_partition,
                    offset,
                    leader_epoch,
                    metadata,
                } = to_commit(found)?;

                Some(FetchedOffset {
                    topic_partition,
                    offset,
                    leader_epoch,
                    metadata,
                    is_unstable,
                })
            };

            GroupResponse::Offsets(each_of(offsets.offsets, offset)?)
        }
        Reply::Classic(found) => GroupResponse::Described(ClassicDescription {
            state: found.state,
            protocol_type: found.protocol_type,
            protocol: found.protocol,
            members: each(found.members, |member| ClassicMemberDescription {
                member_id: member.member_id,
                instance_id: member.instance_id,
                client_id: member.client_id,
                client_host: member.client_host,
                metadata: member.metadata.into(),
                assignment: member.assignment.into(),
            }),
        }),
        Reply::Consumer(found) => GroupResponse::ConsumerDescribed(ConsumerDescription {
            state: found.state,
            group_epoch: found.group_epoch,
            assignment_epoch: found.assignment_epoch,
            assignor: found.assignor,
            members: each(found.members, |member| ConsumerMemberDescription {
                member_id: member.member_id,
                instance_id: member.instance_id,
                rack_id: member.rack_id,
                member_epoch: member.member_epoch,
                client_id: member.client_id,
                client_host: member.client_host,
                subscribed_topics: member.subscribed_topics,
                subscribed_regex: member.subscribed_regex,
                assignment: assigned(member.assignment.unwrap_or_default()),
                target: assigned(member.target.unwrap_or_default()),
                is_classic: member.is_classic,
            }),
        }),
    };

    Some(Ok(response))
}

/// Converts one consumer group's entry in a list of groups to protobuf.
pub fn encode_listing(group: GroupListing) -> pb::ConsumerGroupListing {
    pb::ConsumerGroupListing {
        group: group.group,
        protocol_type: group.protocol_type,
        state: group.state,
        is_consumer: group.group_type == GroupType::Consumer,
        members: group.members,
    }
}

pub(crate) fn decode_listing(group: pb::ConsumerGroupListing) -> GroupListing {
    GroupListing {
        group: group.group,
        protocol_type: group.protocol_type,
        state: group.state,
        group_type: if group.is_consumer {
            GroupType::Consumer
        } else {
            GroupType::Classic
        },
        members: group.members,
    }
}

fn classic_member(member: ClassicMemberDescription) -> pb::ClassicMember {
    pb::ClassicMember {
        member_id: member.member_id,
        instance_id: member.instance_id,
        client_id: member.client_id,
        client_host: member.client_host,
        metadata: member.metadata.into(),
        assignment: member.assignment.into(),
    }
}

fn consumer_member(member: ConsumerMemberDescription) -> pb::ConsumerMember {
    pb::ConsumerMember {
        member_id: member.member_id,
        instance_id: member.instance_id,
        rack_id: member.rack_id,
        member_epoch: member.member_epoch,
        client_id: member.client_id,
        client_host: member.client_host,
        subscribed_topics: member.subscribed_topics,
        subscribed_regex: member.subscribed_regex,
        assignment: Some(assignment(member.assignment)),
        target: Some(assignment(member.target)),
        is_classic: member.is_classic,
    }
}

fn committed(offset: CommitOffset) -> pb::CommittedOffset {
    pb::CommittedOffset {
        is_unstable: false,
        partition: Some(partition(offset.topic_partition)),
        offset: offset.offset,
        leader_epoch: offset.leader_epoch,
        metadata: offset.metadata,
    }
}

fn to_commit(offset: pb::CommittedOffset) -> Option<CommitOffset> {
    Some(CommitOffset {
        topic_partition: topic_partition(offset.partition?),
        offset: offset.offset,
        leader_epoch: offset.leader_epoch,
        metadata: offset.metadata,
    })
}

fn assignment(assignment: Assignment) -> pb::Assignment {
    let topic =
        |(topic, partitions): (String, std::collections::BTreeSet<i32>)| pb::AssignedTopic {
            topic,
            partitions: partitions.into_iter().collect(),
        };
    pb::Assignment {
        topics: assignment.into_iter().map(topic).collect(),
    }
}

fn assigned(assignment: pb::Assignment) -> Assignment {
    let topics = assignment.topics.into_iter();
    topics
        .map(|assigned| {
            (
                assigned.topic,
                assigned.partitions.into_iter().collect_set(),
            )
        })
        .collect_map()
}

fn partition(named: TopicPartition) -> pb::TopicPartition {
    pb::TopicPartition {
        topic: named.topic,
        partition: named.partition,
    }
}

fn topic_partition(named: pb::TopicPartition) -> TopicPartition {
    TopicPartition {
        topic: named.topic,
        partition: named.partition,
    }
}

fn each<A, B>(items: Vec<A>, convert: impl FnMut(A) -> B) -> Vec<B> {
    items.into_iter().map(convert).collect()
}

/// Converts all items. Returns `None` if any of them is invalid.
fn each_of<A, B>(items: Vec<A>, convert: impl FnMut(A) -> Option<B>) -> Option<Vec<B>> {
    items.into_iter().map(convert).collect()
}

fn refusal(error: GroupError) -> pb::ConsumerGroupRefusal {
    pb::ConsumerGroupRefusal {
        code: error.code().into(),
        text: error.detail().to_owned(),
    }
}

/// Decodes an error. Returns `None` if this version does not know its code.
fn error(refused: pb::ConsumerGroupRefusal) -> Option<GroupError> {
    GroupError::of_code(i16::try_from(refused.code).ok()?, refused.text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn name(text: &str) -> String {
        text.to_owned()
    }

    fn place(partition: i32) -> TopicPartition {
        TopicPartition {
            topic: name("orders"),
            partition,
        }
    }

    fn parts() -> Assignment {
        Assignment::from([
            (name("orders"), BTreeSet::from([0, 5])),
            (name("none"), BTreeSet::new()),
        ])
    }

    /// Builds a topic filter for tests. Filters are compared by their version, so the version is derived from both
    /// arguments.
    fn filter_of(principal: &Arc<str>, address: Option<IpAddr>) -> Option<TopicFilter> {
        let version = principal.len() as u64 + u64::from(address.is_some());
        Some(TopicFilter {
            principal: Arc::clone(principal),
            address,
            version,
            allows: Arc::new(|_| true),
        })
    }

    #[test]
    fn group_requests_round_trip() {
        let bare = ConsumerHeartbeat {
            group: name("g"),
            member_id: name("m"),
            member_epoch: -1,
            instance_id: None,
            rack_id: None,
            rebalance_timeout_ms: -1,
            subscribed_topics: None,
            subscribed_regex: None,
            topic_filter: None,
            server_assignor: None,
            owned: None,
            client_id: String::new(),
            client_host: String::new(),
            fresh_id: u128::MAX - 1,
        };

        let full = ConsumerHeartbeat {
            instance_id: Some(name("i")),
            rack_id: Some(String::new()),
            subscribed_topics: Some(Vec::new()),
            subscribed_regex: Some(name("o.*")),
            topic_filter: filter_of(&"User:ann".into(), "::1".parse().ok()),
            server_assignor: Some(name("range")),
            owned: Some(parts()),
            client_id: name("c"),
            client_host: name("/::1"),
            ..bare.clone()
        };

        let offset = |offset, metadata| CommitOffset {
            topic_partition: place(3),
            offset,
            leader_epoch: -1,
            metadata: name(metadata),
        };
        let commit = OffsetCommit {
            group: name("g"),
            member_id: String::new(),
            instance_id: None,
            generation: -1,
            retention_ms: None,
            offsets: vec![offset(7, "x"), offset(i64::MAX, "")],
        };

        let fetch = |partitions| {
            let member_id = Some(name("m"));
            let member_epoch = 4;
            GroupRequest::OffsetFetch(OffsetFetch {
                group: name("g"),
                member_id,
                member_epoch,
                partitions,
                require_stable: member_epoch > 0,
            })
        };

        let requests = [
            GroupRequest::ConsumerHeartbeat(bare),
            GroupRequest::ConsumerHeartbeat(full),
            GroupRequest::OffsetCommit(commit),
            fetch(None),
            fetch(Some(Vec::new())),
            fetch(Some(vec![place(1), place(0)])),
            GroupRequest::OffsetDelete(OffsetDelete {
                group: name("g"),
                partitions: vec![place(2)],
            }),
            GroupRequest::DeleteGroup { group: name("g") },
            GroupRequest::Describe { group: name("g") },
            GroupRequest::ConsumerDescribe { group: name("g") },
        ];

        for sent in requests {
            let passed =
                encode_request(name("test"), sent.clone()).expect("the request can be forwarded");
            assert_eq!(
                (
                    passed.cluster_name.as_str(),
                    decode_request(passed.clone(), filter_of)
                ),
                ("test", Some(sent))
            );
        }

        assert_eq!(
            decode_request(pb::ConsumerGroupRequest::default(), filter_of),
            None
        );
    }

    #[test]
    fn group_responses_round_trip() {
        let refusals = [
            GroupError::MemberIdRequired {
                member_id: name("m"),
            },
            GroupError::NotCoordinator,
        ];

        let outcome = |error| PartitionOutcome {
            topic_partition: place(1),
            error,
        };

        let heartbeat = |assignment| {
            GroupResponse::ConsumerHeartbeat(ConsumerHeartbeatAnswer {
                member_id: name("m"),
                member_epoch: 3,
                heartbeat_interval_ms: 5000,
                session_timeout_ms: 45_000,
                assignment,
            })
        };

        let topic_partition = place(9);
        let metadata = name("x");
        let offset = FetchedOffset {
            topic_partition,
            offset: -1,
            leader_epoch: 2,
            metadata,
            is_unstable: true,
        };

        let classic = ClassicMemberDescription {
            member_id: name("m"),
            instance_id: Some(name("i")),
            client_id: name("c"),
            client_host: name("/::1"),
            metadata: vec![1, 0],
            assignment: vec![255],
        };

        let consumer = ConsumerMemberDescription {
            member_id: name("m"),
            instance_id: None,
            rack_id: Some(name("r")),
            member_epoch: 2,
            client_id: name("c"),
            client_host: name("/::1"),
            subscribed_topics: vec![name("orders")],
            subscribed_regex: Some(name("o.*")),
            assignment: parts(),
            target: Assignment::new(),
            is_classic: true,
        };

        let responses = [
            GroupResponse::Done,
            heartbeat(None),
            heartbeat(Some(parts())),
            GroupResponse::Partitions(vec![
                outcome(None),
                outcome(Some(GroupError::GroupSubscribedToTopic)),
            ]),
            GroupResponse::Offsets(vec![offset]),
            GroupResponse::Described(ClassicDescription {
                state: name("Stable"),
                protocol_type: name("consumer"),
                protocol: name("range"),
                members: vec![classic],
            }),
            GroupResponse::ConsumerDescribed(ConsumerDescription {
                state: name("Reconciling"),
                group_epoch: 5,
                assignment_epoch: 4,
                assignor: name("uniform"),
                members: vec![consumer],
            }),
        ];

        for given in responses.into_iter().map(Ok).chain(refusals.map(Err)) {
            let told =
                encode_reply(given.clone(), Some(NodeId(2))).expect("the response can be encoded");
            assert_eq!(
                (told.coordinator, decode_reply(told.clone())),
                (Some(2), Some(given))
            );
        }

        assert_eq!(decode_reply(pb::ConsumerGroupReply::default()), None);
        for group_type in [GroupType::Classic, GroupType::Consumer] {
            let group = name("g");
            let found = GroupListing {
                group,
                protocol_type: name("p"),
                state: name("Dead"),
                group_type,
                members: 3,
            };
            assert_eq!(decode_listing(encode_listing(found.clone())), found);
        }
    }
}
