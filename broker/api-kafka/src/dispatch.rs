//! The table of supported Kafka APIs and their handlers.

use super::call::{Call, CloseReason, EncodedResponse, HandlerOutput, PendingResponse};
use super::listener::ListenerState;
use super::{
    acls, committed_offsets, config_resources, configs, consumer_protocol, deletion, elections,
    fetch, groups, log_dirs, metadata, offsets, produce, quorum, quotas, reassignments, sasl,
    share_fetch, share_groups, topic_pages, topics, transaction_admin, transactions,
    unregister_broker, users,
};
use raftline_kafka::api::{Api, ServedApis};
use raftline_kafka::api_versions::{ApiVersionsRequest, Features};
use raftline_kafka::messages::Body;
use raftline_services::request::Work;
use raftline_shard::limits::TRANSACTIONS_LEVEL;
use std::sync::Arc;

/// The properties of an API, apart from its handler.
#[derive(Clone, Copy)]
pub(crate) struct ApiProperties {
    /// The API's name in Kafka.
    pub(crate) name: &'static str,
    pub(crate) work: Work,
    pub(crate) overlap: Overlap,
}

/// How a request is ordered with the others on its connection, and whether a disconnect cancels it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Overlap {
    /// The request starts once earlier requests have started, and runs concurrently with later requests.
    Overlaps,
    /// The request runs alone on its connection, and is cancelled if the client disconnects.
    EndsWithClient,
    /// The request runs alone on its connection. It finishes even if the client disconnects, because it makes several
    /// changes in sequence.
    RunsToCompletion,
}

/// Boxes the futures of all handlers except Produce and Fetch, to keep the future of [`handle`] small. That future is
/// as large as its largest unboxed handler, and is copied for every request.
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

/// Generates the dispatch code from one row per API in [`Body`]: its handler, its category and whether it may overlap
/// with other requests. Each handler is `async fn(&ListenerState, &Call, Request) -> impl HandlerOutput`. A handler
/// whose response outlives the call takes `&Arc<ListenerState>` instead.
macro_rules! apis {
    ($($api:ident: $handler:path, $work:ident, $overlap:ident;)+) => {
        /// The advertised APIs and versions. All others are rejected.
        pub(crate) const SERVED: ServedApis = ServedApis::new(&[$(Api::$api.recommended(),)+]);

        /// Returns the properties of an API.
        pub(crate) const fn properties(api: Api) -> ApiProperties {
            match api {
                $(Api::$api => ApiProperties { name: stringify!($api), work: Work::$work, overlap: Overlap::$overlap },)+
            }
        }

        /// Runs the handler for a request.
        pub(crate) async fn handle(listener: &Arc<ListenerState>, call: &Call, body: Body) -> Result<PendingResponse, CloseReason> {
            match body {
                $(Body::$api(body) => placed!($api, $handler(listener, call, body)).await.into_pending(call, &listener.broker.admission),)+
            }
        }
    };
}

apis! {
    Produce: produce::submit, Produce, Overlaps;
    Fetch: fetch::fetch, Fetch, EndsWithClient;
    ListOffsets: offsets::list, Describe, EndsWithClient;
    // Metadata may auto-create several topics.
    Metadata: metadata::metadata, Describe, RunsToCompletion;
    OffsetCommit: committed_offsets::commit, Groups, EndsWithClient;
    OffsetFetch: committed_offsets::fetch, Groups, EndsWithClient;
    FindCoordinator: groups::find, Groups, EndsWithClient;
    JoinGroup: groups::join, Groups, EndsWithClient;
    Heartbeat: groups::heartbeat, Groups, EndsWithClient;
    LeaveGroup: groups::leave, Groups, EndsWithClient;
    SyncGroup: groups::sync, Groups, EndsWithClient;
    DescribeGroups: groups::describe, Describe, EndsWithClient;
    ListGroups: groups::list, Describe, EndsWithClient;
    SaslHandshake: sasl::unexpected_handshake, Describe, EndsWithClient;
    ApiVersions: versions, Describe, EndsWithClient;
    CreateTopics: topics::create, Alter, RunsToCompletion;
    DeleteTopics: topics::delete, Alter, RunsToCompletion;
    DeleteRecords: deletion::delete, Alter, RunsToCompletion;
    InitProducerId: transactions::init_producer, Produce, EndsWithClient;
    OffsetForLeaderEpoch: offsets::of_leader_epochs, Describe, EndsWithClient;
    AddPartitionsToTxn: transactions::add_partitions, Produce, EndsWithClient;
    AddOffsetsToTxn: transactions::add_offsets, Produce, EndsWithClient;
    EndTxn: transactions::end, Produce, EndsWithClient;
    WriteTxnMarkers: transaction_admin::abort, Alter, RunsToCompletion;
    TxnOffsetCommit: transactions::commit_offsets, Groups, EndsWithClient;
    DescribeAcls: acls::describe, Describe, EndsWithClient;
    CreateAcls: acls::create, Alter, RunsToCompletion;
    DeleteAcls: acls::delete, Alter, RunsToCompletion;
    DescribeConfigs: configs::describe, Describe, EndsWithClient;
    AlterConfigs: configs::alter, Alter, RunsToCompletion;
    DescribeLogDirs: log_dirs::describe, Describe, EndsWithClient;
    SaslAuthenticate: sasl::unexpected_authenticate, Describe, EndsWithClient;
    CreatePartitions: topics::add_partitions, Alter, RunsToCompletion;
    DeleteGroups: groups::delete, Alter, RunsToCompletion;
    ElectLeaders: elections::elect, Alter, RunsToCompletion;
    IncrementalAlterConfigs: configs::alter_incrementally, Alter, RunsToCompletion;
    AlterPartitionReassignments: reassignments::alter, Alter, RunsToCompletion;
    ListPartitionReassignments: reassignments::list, Describe, EndsWithClient;
    OffsetDelete: committed_offsets::delete, Alter, RunsToCompletion;
    DescribeClientQuotas: quotas::describe, Describe, EndsWithClient;
    AlterClientQuotas: quotas::alter, Alter, RunsToCompletion;
    DescribeUserScramCredentials: users::describe, Describe, EndsWithClient;
    AlterUserScramCredentials: users::alter, Alter, RunsToCompletion;
    DescribeQuorum: quorum::describe, Describe, EndsWithClient;
    DescribeCluster: metadata::describe_cluster, Describe, EndsWithClient;
    DescribeProducers: transaction_admin::describe_producers, Describe, EndsWithClient;
    UnregisterBroker: unregister_broker::unregister, Alter, RunsToCompletion;
    DescribeTransactions: transaction_admin::describe, Describe, EndsWithClient;
    ListTransactions: transaction_admin::list, Describe, EndsWithClient;
    ConsumerGroupHeartbeat: consumer_protocol::heartbeat, Groups, EndsWithClient;
    ConsumerGroupDescribe: consumer_protocol::describe, Describe, EndsWithClient;
    ListConfigResources: config_resources::list, Describe, EndsWithClient;
    DescribeTopicPartitions: topic_pages::describe, Describe, EndsWithClient;
    ShareGroupHeartbeat: share_groups::heartbeat, Groups, EndsWithClient;
    ShareGroupDescribe: share_groups::describe, Describe, EndsWithClient;
    ShareFetch: share_fetch::fetch, Fetch, EndsWithClient;
    ShareAcknowledge: share_fetch::acknowledge, Groups, RunsToCompletion;
    DescribeShareGroupOffsets: share_groups::describe_offsets, Describe, EndsWithClient;
    AlterShareGroupOffsets: share_groups::alter_offsets, Alter, RunsToCompletion;
    DeleteShareGroupOffsets: share_groups::delete_offsets, Alter, RunsToCompletion;
}

/// Handles ApiVersions.
async fn versions(
    listener: &ListenerState,
    call: &Call,
    request: ApiVersionsRequest,
) -> EncodedResponse {
    let error = request.check(
        &metadata::cluster_id(listener),
        metadata::node_id(listener.broker.identity.node()),
    );
    if error != raftline_kafka::error::ErrorCode::None {
        listener.broker.admission.count_error(&call.context);
    }

    EncodedResponse::now(Ok(vec![request.encode_response(
        call.correlation_id,
        error,
        call.throttle_ms(),
        SERVED,
        Features {
            has_transactions: listener.broker.view.image().feature_level >= TRANSACTIONS_LEVEL,
        },
    )]))
}

#[cfg(test)]
mod tests {
    #[test]
    fn request_future_is_at_most_4_kib() {
        fn bytes<A, B, C, F>(_: impl Fn(A, B, C) -> F) -> usize {
            size_of::<F>()
        }
        assert!(
            bytes(super::handle) <= 4096,
            "{} bytes",
            bytes(super::handle)
        );
    }
}
