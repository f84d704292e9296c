//! What is served, and by whom: the table of APIs.

use super::call::{Call, Close, Decision, Later, Written};
use super::listener::ListenerState;
use super::{
    acls, commits, config_resources, configs, consumers, deletion, elections, fetch, groups, log_dirs,
    metadata, offsets, produce, quorum, quotas, reassignments, registrations, sasl, topic_pages, topics,
    users,
};
use crate::services::request::Work;
use raftline_kafka::api::{Api, Served};
use raftline_kafka::api_versions::ApiVersionsRequest;
use raftline_kafka::messages::Body;
use std::sync::Arc;

/// What an API needs beside its handler.
#[derive(Clone, Copy)]
pub(super) struct Needs {
    /// Kafka's name of it.
    pub(super) name: &'static str,
    pub(super) work: Work,
    pub(super) overlap: Overlap,
}

/// How a request goes with those around it on its connection, and with the end of the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Overlap {
    /// It begins when those before it have begun, and goes on while others begin.
    Overlaps,
    /// Alone. Nobody misses it once its client is gone.
    EndsWithClient,
    /// Alone. It changes several things, one after the other: none is left out since the client does not wait for the answer.
    RunsOut,
}

/// The future of [`handle`] is as large as the largest handler's, and is copied for each request. Only those that records pass stay in it.
macro_rules! placed {
    (Produce, $handling:expr) => {
        $handling
    };
    (Fetch, $handling:expr) => {
        $handling
    };
    ($other:ident, $handling:expr) => {
        Box::pin($handling)
    };
}

/// A row for each API that [`Body`] knows: its handler, what work it makes, and what may go on beside it. Each handler is
/// `async fn(&ListenerState, &Call, Request) -> impl Decision` (one whose answer outlives the call takes the `Arc`).
macro_rules! apis {
    ($($api:ident: $handler:path, $work:ident, $overlap:ident;)+) => {
        /// Everything that is advertised, and nothing else is let in.
        pub(super) const SERVED: Served = Served::new(&[$(Api::$api.advised(),)+]);

        /// What the API needs.
        pub(super) const fn needs(api: Api) -> Needs {
            match api {
                $(Api::$api => Needs { name: stringify!($api), work: Work::$work, overlap: Overlap::$overlap },)+
            }
        }

        /// Decides a request.
        pub(super) async fn handle(listener: &Arc<ListenerState>, call: &Call, body: Body) -> Result<Later, Close> {
            match body {
                $(Body::$api(body) => placed!($api, $handler(listener, call, body)).await.later(call, &listener.broker.admission),)+
            }
        }
    };
}

apis! {
    Produce: produce::submit, Produce, Overlaps;
    Fetch: fetch::fetch, Fetch, EndsWithClient;
    ListOffsets: offsets::list, Describe, EndsWithClient;
    // It may make several topics.
    Metadata: metadata::metadata, Describe, RunsOut;
    OffsetCommit: commits::commit, Groups, EndsWithClient;
    OffsetFetch: commits::fetch, Groups, EndsWithClient;
    FindCoordinator: groups::find, Groups, EndsWithClient;
    JoinGroup: groups::join, Groups, EndsWithClient;
    Heartbeat: groups::heartbeat, Groups, EndsWithClient;
    LeaveGroup: groups::leave, Groups, EndsWithClient;
    SyncGroup: groups::sync, Groups, EndsWithClient;
    DescribeGroups: groups::describe, Describe, EndsWithClient;
    ListGroups: groups::list, Describe, EndsWithClient;
    SaslHandshake: sasl::handshake_out_of_turn, Describe, EndsWithClient;
    ApiVersions: versions, Describe, EndsWithClient;
    CreateTopics: topics::create, Alter, RunsOut;
    DeleteTopics: topics::delete, Alter, RunsOut;
    DeleteRecords: deletion::delete, Alter, RunsOut;
    InitProducerId: topics::init_producer, Produce, EndsWithClient;
    OffsetForLeaderEpoch: offsets::of_leader_epochs, Describe, EndsWithClient;
    DescribeAcls: acls::describe, Describe, EndsWithClient;
    CreateAcls: acls::create, Alter, RunsOut;
    DeleteAcls: acls::delete, Alter, RunsOut;
    DescribeConfigs: configs::describe, Describe, EndsWithClient;
    AlterConfigs: configs::alter, Alter, RunsOut;
    DescribeLogDirs: log_dirs::describe, Describe, EndsWithClient;
    SaslAuthenticate: sasl::authenticate_out_of_turn, Describe, EndsWithClient;
    CreatePartitions: topics::add_partitions, Alter, RunsOut;
    DeleteGroups: groups::delete, Alter, RunsOut;
    ElectLeaders: elections::elect, Alter, RunsOut;
    IncrementalAlterConfigs: configs::alter_some, Alter, RunsOut;
    AlterPartitionReassignments: reassignments::alter, Alter, RunsOut;
    ListPartitionReassignments: reassignments::list, Describe, EndsWithClient;
    OffsetDelete: commits::delete, Alter, RunsOut;
    DescribeClientQuotas: quotas::describe, Describe, EndsWithClient;
    AlterClientQuotas: quotas::alter, Alter, RunsOut;
    DescribeUserScramCredentials: users::describe, Describe, EndsWithClient;
    AlterUserScramCredentials: users::alter, Alter, RunsOut;
    DescribeQuorum: quorum::describe, Describe, EndsWithClient;
    DescribeCluster: metadata::describe_cluster, Describe, EndsWithClient;
    UnregisterBroker: registrations::unregister, Alter, RunsOut;
    ConsumerGroupHeartbeat: consumers::heartbeat, Groups, EndsWithClient;
    ConsumerGroupDescribe: consumers::describe, Describe, EndsWithClient;
    ListConfigResources: config_resources::list, Describe, EndsWithClient;
    DescribeTopicPartitions: topic_pages::describe, Describe, EndsWithClient;
}

/// Answers ApiVersions.
async fn versions(listener: &ListenerState, call: &Call, request: ApiVersionsRequest) -> Written {
    let error =
        request.check(&metadata::cluster_id(listener), metadata::node_id(listener.broker.identity.node()));
    if error != raftline_kafka::error::ErrorCode::None {
        listener.broker.admission.count_error(&call.context);
    }
    Written::now(Ok(vec![request.answer(call.correlation_id, error, call.throttle_ms(), SERVED)]))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_request_carries_a_small_future() {
        fn bytes<A, B, C, F>(_: impl Fn(A, B, C) -> F) -> usize {
            size_of::<F>()
        }
        assert!(bytes(super::handle) <= 4096, "{} bytes", bytes(super::handle));
    }
}
