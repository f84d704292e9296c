//! The table of supported Kafka APIs and their handlers.

use super::call::{
    Call, CloseReason, EncodedResponse, HandlerOutput, PendingResponse, ResponseFrames,
};
use super::listener::ListenerState;
use super::response_meter::{OnShortage, Shortage};
use super::{
    acls, committed_offsets, config_resources, configs, consumer_protocol, deletion, elections,
    features, fetch, groups, log_dirs, metadata, offsets, produce, quorum, quotas, reassignments,
    sasl, share_fetch, share_groups, topic_pages, topics, transaction_admin, transactions,
    unregister_broker, users,
};
use crate::limits::CROWDED_FETCH_WAIT_MS;
use raftline_kafka::api::{Api, ServedApis};
use raftline_kafka::api_versions::ApiVersionsRequest;
use raftline_kafka::messages::Body;
use raftline_kafka::request::Request;
use raftline_services::admission::list_memory::ListSize;
use raftline_services::admission::receive_memory::ReceiveMemory;
use raftline_services::request::Work;
use std::pin::pin;
use std::sync::Arc;

/// The properties of an API, apart from its handler.
#[derive(Clone, Copy)]
pub(crate) struct ApiProperties {
    /// The API's name in Kafka.
    pub(crate) name: &'static str,
    pub(crate) work: Work,
    pub(crate) overlap: Overlap,
    on_shortage: OnShortage,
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

/// Generates the dispatch code from one row per API in [`Body`]: its handler, its category, whether it may overlap
/// with other requests, and what it does when response memory is short.
///
/// Each handler is `async fn(&ListenerState, &Call, Request) -> impl HandlerOutput`. A handler
/// whose response outlives the call takes `&Arc<ListenerState>` instead.
macro_rules! apis {
    ($($api:ident: $handler:path, $work:ident, $overlap:ident, $on_shortage:ident;)+) => {
        /// The advertised APIs and versions. All others are rejected.
        pub(crate) const SERVED: ServedApis = ServedApis::new(&[$(Api::$api.recommended(),)+]);

        /// Returns the properties of an API.
        pub(crate) const fn properties(api: Api) -> ApiProperties {
            match api {
                $(Api::$api => ApiProperties { name: stringify!($api), work: Work::$work, overlap: Overlap::$overlap, on_shortage: OnShortage::$on_shortage },)+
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
    Produce: produce::submit, Produce, Overlaps, Overdraws;
    Fetch: fetch::fetch, Fetch, EndsWithClient, Overdraws;
    ListOffsets: offsets::list, Describe, EndsWithClient, Retries;
    // Metadata may auto-create several topics.
    Metadata: metadata::metadata, Describe, RunsToCompletion, Retries;
    OffsetCommit: committed_offsets::commit, Groups, EndsWithClient, Overdraws;
    OffsetFetch: committed_offsets::fetch, Groups, EndsWithClient, Retries;
    FindCoordinator: groups::find, Groups, EndsWithClient, Retries;
    JoinGroup: groups::join, Groups, EndsWithClient, Overdraws;
    Heartbeat: groups::heartbeat, Groups, EndsWithClient, Overdraws;
    LeaveGroup: groups::leave, Groups, EndsWithClient, Overdraws;
    SyncGroup: groups::sync, Groups, EndsWithClient, Overdraws;
    DescribeGroups: groups::describe, Describe, EndsWithClient, Retries;
    ListGroups: groups::list, Describe, EndsWithClient, Retries;
    SaslHandshake: sasl::unexpected_handshake, Describe, EndsWithClient, Retries;
    ApiVersions: versions, Describe, EndsWithClient, Retries;
    CreateTopics: topics::create, Alter, RunsToCompletion, Overdraws;
    DeleteTopics: topics::delete, Alter, RunsToCompletion, Overdraws;
    DeleteRecords: deletion::delete, Alter, RunsToCompletion, Overdraws;
    InitProducerId: transactions::init_producer, Produce, EndsWithClient, Overdraws;
    OffsetForLeaderEpoch: offsets::of_leader_epochs, Describe, EndsWithClient, Retries;
    AddPartitionsToTxn: transactions::add_partitions, Produce, EndsWithClient, Overdraws;
    AddOffsetsToTxn: transactions::add_offsets, Produce, EndsWithClient, Overdraws;
    EndTxn: transactions::end, Produce, EndsWithClient, Overdraws;
    WriteTxnMarkers: transaction_admin::abort, Alter, RunsToCompletion, Overdraws;
    TxnOffsetCommit: transactions::commit_offsets, Groups, EndsWithClient, Overdraws;
    DescribeAcls: acls::describe, Describe, EndsWithClient, Retries;
    CreateAcls: acls::create, Alter, RunsToCompletion, Overdraws;
    DeleteAcls: acls::delete, Alter, RunsToCompletion, Overdraws;
    DescribeConfigs: configs::describe, Describe, EndsWithClient, Retries;
    AlterConfigs: configs::alter, Alter, RunsToCompletion, Overdraws;
    DescribeLogDirs: log_dirs::describe, Describe, EndsWithClient, Retries;
    SaslAuthenticate: sasl::unexpected_authenticate, Describe, EndsWithClient, Retries;
    CreatePartitions: topics::add_partitions, Alter, RunsToCompletion, Overdraws;
    DeleteGroups: groups::delete, Alter, RunsToCompletion, Overdraws;
    ElectLeaders: elections::elect, Alter, RunsToCompletion, Overdraws;
    IncrementalAlterConfigs: configs::alter_incrementally, Alter, RunsToCompletion, Overdraws;
    AlterPartitionReassignments: reassignments::alter, Alter, RunsToCompletion, Overdraws;
    ListPartitionReassignments: reassignments::list, Describe, EndsWithClient, Retries;
    OffsetDelete: committed_offsets::delete, Alter, RunsToCompletion, Overdraws;
    DescribeClientQuotas: quotas::describe, Describe, EndsWithClient, Retries;
    AlterClientQuotas: quotas::alter, Alter, RunsToCompletion, Overdraws;
    DescribeUserScramCredentials: users::describe, Describe, EndsWithClient, Retries;
    AlterUserScramCredentials: users::alter, Alter, RunsToCompletion, Overdraws;
    DescribeQuorum: quorum::describe, Describe, EndsWithClient, Retries;
    UpdateFeatures: features::update, Alter, EndsWithClient, Overdraws;
    DescribeCluster: metadata::describe_cluster, Describe, EndsWithClient, Retries;
    DescribeProducers: transaction_admin::describe_producers, Describe, EndsWithClient, Retries;
    UnregisterBroker: unregister_broker::unregister, Alter, RunsToCompletion, Overdraws;
    DescribeTransactions: transaction_admin::describe, Describe, EndsWithClient, Retries;
    ListTransactions: transaction_admin::list, Describe, EndsWithClient, Retries;
    ConsumerGroupHeartbeat: consumer_protocol::heartbeat, Groups, EndsWithClient, Overdraws;
    ConsumerGroupDescribe: consumer_protocol::describe, Describe, EndsWithClient, Retries;
    ListConfigResources: config_resources::list, Describe, EndsWithClient, Retries;
    DescribeTopicPartitions: topic_pages::describe, Describe, EndsWithClient, Retries;
    ShareGroupHeartbeat: share_groups::heartbeat, Groups, EndsWithClient, Overdraws;
    ShareGroupDescribe: share_groups::describe, Describe, EndsWithClient, Retries;
    ShareFetch: share_fetch::fetch, Fetch, EndsWithClient, Overdraws;
    ShareAcknowledge: share_fetch::acknowledge, Groups, RunsToCompletion, Overdraws;
    DescribeShareGroupOffsets: share_groups::describe_offsets, Describe, EndsWithClient, Retries;
    AlterShareGroupOffsets: share_groups::alter_offsets, Alter, RunsToCompletion, Overdraws;
    DeleteShareGroupOffsets: share_groups::delete_offsets, Alter, RunsToCompletion, Overdraws;
}

/// Builds the response to a request that runs alone on its connection, within the budget for responses. The response's
/// memory is left in `call.meter`.
pub(crate) async fn respond(
    listener: &Arc<ListenerState>,
    call: &Call,
    (request, mut body): (&Request, Body),
    (lists, mut list_memory): (ListSize, Option<ReceiveMemory>),
) -> Result<ResponseFrames, CloseReason> {
    let ApiProperties {
        work, on_shortage, ..
    } = properties(request.header.api);
    let account = &call.meter.account;

    if list_memory.is_some() && !listener.broker.budgets.lets_fetch_wait() {
        shorten_fetch_wait(&mut body);
    }

    // Ordinary producers and consumers do not wait, and a parked fetch holds no response memory.
    let reserves_in_advance = match work {
        Work::Describe | Work::Alter => lists.is_counted(),
        Work::Produce | Work::Groups => lists.is_long(),
        Work::Fetch => false,
    };
    let mut memory = account.empty();
    if reserves_in_advance && !memory.try_grow_to(lists.response_bytes()) {
        // The wait may be for this client, so it must hold no memory that other clients need.
        drop((body, list_memory.take()));
        memory = account.reserve(lists.bytes()).await?;
        body = Body::decode(request).map_err(CloseReason::refused)?;
    }

    loop {
        call.meter.begin(memory, on_shortage);
        let built = call.meter.watch(pin!(handle(listener, call, body))).await;
        let needed = match built {
            Ok(response) => return response?.await,
            Err(Shortage::Retry(needed)) => needed,
            Err(shortage) => return Err(CloseReason::refused(shortage)),
        };

        drop((call.meter.take(), list_memory.take()));
        memory = account.reserve(needed.max(lists.bytes())).await?;
        body = Body::decode(request).map_err(CloseReason::refused)?;
    }
}

fn shorten_fetch_wait(body: &mut Body) {
    if let Body::Fetch(fetch) = body {
        fetch.wait_ms_max = fetch.wait_ms_max.min(CROWDED_FETCH_WAIT_MS);
    } else if let Body::ShareFetch(fetch) = body {
        fetch.wait_ms_max = fetch.wait_ms_max.min(CROWDED_FETCH_WAIT_MS);
    }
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
