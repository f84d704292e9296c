//! Decodes request bodies after the precheck, and encodes responses as frames.
//!
//! Produce, Fetch, ApiVersions and the messages in [`crate::shares`] are hand-written. The other messages use the types of the
//! `kafka-protocol` crate. [`crate::legacy`] has the versions that this crate lacks.

use crate::api::Api;
use crate::api_versions::ApiVersionsRequest;
use crate::fetch::FetchRequest;
use crate::legacy::{self, base_version};
use crate::limits::REQUEST_ELEMENTS_MAX;
use crate::outcome::MayFail;
use crate::precheck::{Cost, PrecheckError, Shape, precheck};
use crate::produce::ProduceRequest;
use crate::request::Request;
use crate::shapes;
use crate::shares::ShareRequest;
use crate::shares::offsets::ShareOffsetsRequest;
use crate::wire::{FrameWriter, Input, WireError};
use bytes::Bytes;
use core::fmt;
use core::time::Duration;
use kafka_protocol::messages as m;
use kafka_protocol::protocol::{Decodable, Encodable};

/// Sets the throttle time in the responses that have one.
macro_rules! set_throttle_time {
    (SaslHandshake, $answer:ident, $millis:ident) => {
        _ = $millis
    };
    (SaslAuthenticate, $answer:ident, $millis:ident) => {
        _ = $millis
    };
    (WriteTxnMarkers, $answer:ident, $millis:ident) => {
        _ = $millis
    };
    (DescribeQuorum, $answer:ident, $millis:ident) => {
        _ = $millis
    };
    ($api:ident, $answer:ident, $millis:ident) => {
        $answer.throttle_time_ms = $millis
    };
}

macro_rules! messages {
    ($($api:ident: $request:ident, $answer:ident, $shape:ident $(, $legacy_encoder:ident)?;)+) => {
        /// A decoded request body, with one variant per supported API.
        #[derive(Clone, Debug, PartialEq)]
        pub enum Body {
            Produce(ProduceRequest),
            Fetch(FetchRequest),
            ApiVersions(ApiVersionsRequest),
            ShareFetch(ShareRequest),
            ShareAcknowledge(ShareRequest),
            DescribeShareGroupOffsets(ShareOffsetsRequest),
            $($api(m::$request),)+
        }

        impl Body {
            /// Prechecks and decodes the body of a request. Strings and byte fields share the frame's memory.
            ///
            /// # Errors
            /// [`DecodeError`] if the body is malformed or over a limit. The caller must close the connection.
            pub fn decode(request: &Request) -> Result<Self, DecodeError> {
                let version = request.header.version;
                let body = &request.body;
                match request.header.api {
                    Api::Produce => Ok(Self::Produce(ProduceRequest::decode(version, body)?)),
                    Api::Fetch => Ok(Self::Fetch(FetchRequest::decode(version, body)?)),
                    Api::ApiVersions => Ok(Self::ApiVersions(ApiVersionsRequest::decode(version, body)?)),
                    api @ Api::ShareFetch => Ok(Self::ShareFetch(ShareRequest::decode(api, version, body)?)),
                    api @ Api::ShareAcknowledge => Ok(Self::ShareAcknowledge(ShareRequest::decode(api, version, body)?)),
                    Api::DescribeShareGroupOffsets => Ok(Self::DescribeShareGroupOffsets(ShareOffsetsRequest::decode(body)?)),
                    Api::CreateTopics if version == 0 => decode_by_hand(request, legacy::requests::create_topics).map(Self::CreateTopics),
                    Api::DescribeAcls if version == 0 => decode_by_hand(request, legacy::requests::describe_acls).map(Self::DescribeAcls),
                    Api::CreateAcls if version == 0 => decode_by_hand(request, legacy::requests::create_acls).map(Self::CreateAcls),
                    Api::DeleteAcls if version == 0 => decode_by_hand(request, legacy::requests::delete_acls).map(Self::DeleteAcls),
                    Api::DescribeConfigs if version == 0 => decode_by_hand(request, legacy::requests::describe_configs).map(Self::DescribeConfigs),
                    $(Api::$api => decode(Api::$api, &shapes::$shape, version, body).map(Self::$api),)+
                }
            }
        }

        impl Body {
            /// Returns the client's timeout, if the request has a positive one.
            #[must_use]
            pub fn client_timeout(&self) -> Option<Duration> {
                let millis = match self {
                    Self::Produce(request) => request.timeout_ms,
                    Self::CreateTopics(request) => request.timeout_ms,
                    Self::DeleteTopics(request) => request.timeout_ms,
                    Self::CreatePartitions(request) => request.timeout_ms,
                    Self::DeleteRecords(request) => request.timeout_ms,
                    Self::ElectLeaders(request) => request.timeout_ms,
                    Self::AlterPartitionReassignments(request) => request.timeout_ms,
                    Self::ListOffsets(request) => request.timeout_ms,
                    Self::Fetch(_)
                    | Self::Metadata(_)
                    | Self::OffsetCommit(_)
                    | Self::OffsetFetch(_)
                    | Self::FindCoordinator(_)
                    | Self::JoinGroup(_)
                    | Self::Heartbeat(_)
                    | Self::LeaveGroup(_)
                    | Self::SyncGroup(_)
                    | Self::DescribeGroups(_)
                    | Self::ListGroups(_)
                    | Self::SaslHandshake(_)
                    | Self::ApiVersions(_)
                    | Self::InitProducerId(_)
                    | Self::AddPartitionsToTxn(_)
                    | Self::AddOffsetsToTxn(_)
                    | Self::EndTxn(_)
                    | Self::WriteTxnMarkers(_)
                    | Self::TxnOffsetCommit(_)
                    | Self::DescribeProducers(_)
                    | Self::DescribeTransactions(_)
                    | Self::ListTransactions(_)
                    | Self::OffsetForLeaderEpoch(_)
                    | Self::DescribeAcls(_)
                    | Self::CreateAcls(_)
                    | Self::DeleteAcls(_)
                    | Self::DescribeConfigs(_)
                    | Self::AlterConfigs(_)
                    | Self::DescribeLogDirs(_)
                    | Self::SaslAuthenticate(_)
                    | Self::DeleteGroups(_)
                    | Self::IncrementalAlterConfigs(_)
                    | Self::ListPartitionReassignments(_)
                    | Self::OffsetDelete(_)
                    | Self::DescribeClientQuotas(_)
                    | Self::AlterClientQuotas(_)
                    | Self::DescribeUserScramCredentials(_)
                    | Self::AlterUserScramCredentials(_)
                    | Self::DescribeQuorum(_)
                    | Self::ListConfigResources(_)
                    | Self::DescribeCluster(_)
                    | Self::UnregisterBroker(_)
                    | Self::UpdateFeatures(_)
                    | Self::ConsumerGroupHeartbeat(_)
                    | Self::ConsumerGroupDescribe(_)
                    | Self::ShareGroupHeartbeat(_)
                    | Self::ShareGroupDescribe(_)
                    | Self::ShareFetch(_)
                    | Self::ShareAcknowledge(_)
                    | Self::DescribeShareGroupOffsets(_)
                    | Self::AlterShareGroupOffsets(_)
                    | Self::DeleteShareGroupOffsets(_)
                    | Self::DescribeTopicPartitions(_) => return None,
                };
                u64::try_from(millis).ok().filter(|millis| *millis > 0).map(Duration::from_millis)
            }
        }

        /// Returns the wire layout against which an API's requests are checked before decoding. Returns `None` if the
        /// API has a hand-written decoder, which does its own checks.
        #[must_use]
        pub const fn shape(api: Api) -> Option<&'static Shape> {
            match api {
                Api::Produce | Api::Fetch | Api::ApiVersions => None,
                Api::ShareFetch | Api::ShareAcknowledge | Api::DescribeShareGroupOffsets => None,
                $(Api::$api => Some(&shapes::$shape),)+
            }
        }

        $(impl Response for m::$answer {
            const API: Api = Api::$api;
            $(const LEGACY_ENCODER: Option<BodyEncoder<Self>> = Some(legacy::responses::$legacy_encoder);)?

            fn set_throttle_time(&mut self, millis: i32) {
                set_throttle_time!($api, self, millis);
            }
        })+
    };
}

messages! {
    ListOffsets: ListOffsetsRequest, ListOffsetsResponse, LIST_OFFSETS;
    Metadata: MetadataRequest, MetadataResponse, METADATA;
    OffsetCommit: OffsetCommitRequest, OffsetCommitResponse, OFFSET_COMMIT;
    OffsetFetch: OffsetFetchRequest, OffsetFetchResponse, OFFSET_FETCH;
    FindCoordinator: FindCoordinatorRequest, FindCoordinatorResponse, FIND_COORDINATOR;
    JoinGroup: JoinGroupRequest, JoinGroupResponse, JOIN_GROUP;
    Heartbeat: HeartbeatRequest, HeartbeatResponse, HEARTBEAT;
    LeaveGroup: LeaveGroupRequest, LeaveGroupResponse, LEAVE_GROUP;
    SyncGroup: SyncGroupRequest, SyncGroupResponse, SYNC_GROUP;
    DescribeGroups: DescribeGroupsRequest, DescribeGroupsResponse, DESCRIBE_GROUPS;
    ListGroups: ListGroupsRequest, ListGroupsResponse, LIST_GROUPS;
    SaslHandshake: SaslHandshakeRequest, SaslHandshakeResponse, SASL_HANDSHAKE;
    CreateTopics: CreateTopicsRequest, CreateTopicsResponse, CREATE_TOPICS, create_topics;
    DeleteTopics: DeleteTopicsRequest, DeleteTopicsResponse, DELETE_TOPICS, delete_topics;
    DeleteRecords: DeleteRecordsRequest, DeleteRecordsResponse, DELETE_RECORDS;
    InitProducerId: InitProducerIdRequest, InitProducerIdResponse, INIT_PRODUCER_ID;
    AddPartitionsToTxn: AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ADD_PARTITIONS_TO_TXN;
    AddOffsetsToTxn: AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, ADD_OFFSETS_TO_TXN;
    EndTxn: EndTxnRequest, EndTxnResponse, END_TXN;
    WriteTxnMarkers: WriteTxnMarkersRequest, WriteTxnMarkersResponse, WRITE_TXN_MARKERS;
    TxnOffsetCommit: TxnOffsetCommitRequest, TxnOffsetCommitResponse, TXN_OFFSET_COMMIT;
    DescribeProducers: DescribeProducersRequest, DescribeProducersResponse, DESCRIBE_PRODUCERS;
    DescribeTransactions: DescribeTransactionsRequest, DescribeTransactionsResponse, DESCRIBE_TRANSACTIONS;
    ListTransactions: ListTransactionsRequest, ListTransactionsResponse, LIST_TRANSACTIONS;
    OffsetForLeaderEpoch: OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OFFSET_FOR_LEADER_EPOCH;
    DescribeAcls: DescribeAclsRequest, DescribeAclsResponse, DESCRIBE_ACLS, describe_acls;
    CreateAcls: CreateAclsRequest, CreateAclsResponse, CREATE_ACLS;
    DeleteAcls: DeleteAclsRequest, DeleteAclsResponse, DELETE_ACLS, delete_acls;
    DescribeConfigs: DescribeConfigsRequest, DescribeConfigsResponse, DESCRIBE_CONFIGS, describe_configs;
    AlterConfigs: AlterConfigsRequest, AlterConfigsResponse, ALTER_CONFIGS;
    DescribeLogDirs: DescribeLogDirsRequest, DescribeLogDirsResponse, DESCRIBE_LOG_DIRS;
    SaslAuthenticate: SaslAuthenticateRequest, SaslAuthenticateResponse, SASL_AUTHENTICATE;
    CreatePartitions: CreatePartitionsRequest, CreatePartitionsResponse, CREATE_PARTITIONS;
    DeleteGroups: DeleteGroupsRequest, DeleteGroupsResponse, DELETE_GROUPS;
    ElectLeaders: ElectLeadersRequest, ElectLeadersResponse, ELECT_LEADERS;
    IncrementalAlterConfigs:
        IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, INCREMENTAL_ALTER_CONFIGS;
    AlterPartitionReassignments:
        AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ALTER_PARTITION_REASSIGNMENTS;
    ListPartitionReassignments:
        ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, LIST_PARTITION_REASSIGNMENTS;
    OffsetDelete: OffsetDeleteRequest, OffsetDeleteResponse, OFFSET_DELETE;
    DescribeClientQuotas:
        DescribeClientQuotasRequest, DescribeClientQuotasResponse, DESCRIBE_CLIENT_QUOTAS;
    AlterClientQuotas: AlterClientQuotasRequest, AlterClientQuotasResponse, ALTER_CLIENT_QUOTAS;
    DescribeUserScramCredentials:
        DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse, DESCRIBE_USER_SCRAM_CREDENTIALS;
    AlterUserScramCredentials:
        AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, ALTER_USER_SCRAM_CREDENTIALS;
    DescribeQuorum: DescribeQuorumRequest, DescribeQuorumResponse, DESCRIBE_QUORUM;
    UpdateFeatures: UpdateFeaturesRequest, UpdateFeaturesResponse, UPDATE_FEATURES;
    DescribeCluster: DescribeClusterRequest, DescribeClusterResponse, DESCRIBE_CLUSTER;
    UnregisterBroker: UnregisterBrokerRequest, UnregisterBrokerResponse, UNREGISTER_BROKER;
    ConsumerGroupHeartbeat:
        ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, CONSUMER_GROUP_HEARTBEAT;
    ConsumerGroupDescribe:
        ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, CONSUMER_GROUP_DESCRIBE;
    ListConfigResources: ListConfigResourcesRequest, ListConfigResourcesResponse, LIST_CONFIG_RESOURCES;
    DescribeTopicPartitions:
        DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, DESCRIBE_TOPIC_PARTITIONS;
    ShareGroupHeartbeat: ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, SHARE_GROUP_HEARTBEAT;
    ShareGroupDescribe: ShareGroupDescribeRequest, ShareGroupDescribeResponse, SHARE_GROUP_DESCRIBE;
    AlterShareGroupOffsets: AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, ALTER_SHARE_GROUP_OFFSETS;
    DeleteShareGroupOffsets:
        DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, DELETE_SHARE_GROUP_OFFSETS;
}

/// The response message of one API.
pub trait Response: Encodable + MayFail {
    /// The API that this response belongs to.
    const API: Api;

    /// The encoder of the API's legacy versions, if their layout differs from their base version's.
    const LEGACY_ENCODER: Option<BodyEncoder<Self>> = None;

    /// Sets the quota throttle time, in milliseconds. Early versions of some APIs do not encode it.
    fn set_throttle_time(&mut self, millis: i32);
}

/// A function that writes the body of a response in the given version.
pub type BodyEncoder<A> = fn(&A, i16, &mut FrameWriter);

/// Encodes a complete response frame for the request with this version and correlation id.
///
/// # Errors
/// [`EncodeError`] if the response sets a field that `version` lacks and that cannot be omitted. This is a bug in the
/// caller.
// Inlined, each encoder would be compiled again by the crate that calls it.
#[inline(never)]
pub fn encode<A: Response>(
    version: i16,
    correlation_id: i32,
    answer: &A,
) -> Result<Bytes, EncodeError> {
    let api = A::API;
    let layout = base_version(api, version);
    let is_legacy = layout != version;

    let body_bytes = answer.compute_size(layout).unwrap_or(0);
    let mut output = start_frame(api, version, correlation_id, body_bytes);

    if is_legacy && let Some(encode_body) = A::LEGACY_ENCODER {
        encode_body(answer, version, &mut output);
        return Ok(output.finish(0));
    }

    answer
        .encode(output.buffer(), layout)
        .map_err(|error| unencodable(api, version, &error))?;

    Ok(output.finish(0))
}

// This and the other helpers of `encode` and `decode` are not inlined, because each message type would get a copy.
#[inline(never)]
fn start_frame(api: Api, version: i16, correlation_id: i32, body_bytes: usize) -> FrameWriter {
    let bytes = HEADER_BYTES_MAX + body_bytes;
    let mut output = FrameWriter::frame(api.response_header_encoding(version), bytes);
    output.i32(correlation_id);
    output.no_tags();

    output
}

#[inline(never)]
fn unencodable(api: Api, version: i16, reason: &dyn fmt::Display) -> EncodeError {
    EncodeError {
        api,
        version,
        reason: reason.to_string(),
    }
}

/// Checks the sizes in a request body without decoding it, like the first step of [`Body::decode`], and returns the
/// resources that decoding would need. Produce and Fetch report zero, because their decoders enforce the limits
/// themselves.
///
/// # Errors
/// The precheck error that [`Body::decode`] would return.
pub fn cost(api: Api, version: i16, body: &Bytes) -> Result<Cost, DecodeError> {
    match shape(api) {
        Some(shape) => Ok(precheck(shape, version, api.encoding(version), body)?),
        None => Ok(Cost::default()),
    }
}

fn decode<M: Decodable>(
    api: Api,
    shape: &Shape,
    version: i16,
    body: &Bytes,
) -> Result<M, DecodeError> {
    let mut rest = prechecked(api, shape, version, body)?;
    let message = M::decode(&mut rest, base_version(api, version))
        .map_err(|error| refused(api, version, &error))?;
    check_end(api, version, rest)?;

    Ok(message)
}

#[inline(never)]
fn prechecked(api: Api, shape: &Shape, version: i16, body: &Bytes) -> Result<Bytes, DecodeError> {
    let cost = precheck(shape, version, api.encoding(version), body)?;
    Ok(body.slice(..cost.body_bytes))
}

#[inline(never)]
fn check_end(api: Api, version: i16, rest: Bytes) -> Result<(), DecodeError> {
    if !rest.is_empty() {
        let reason = format!(
            "{} unexpected bytes follow the request's last field",
            rest.len()
        );
        return Err(refused(api, version, &reason));
    }

    Ok(())
}

#[inline(never)]
fn refused(api: Api, version: i16, reason: &dyn fmt::Display) -> DecodeError {
    DecodeError::Refused {
        api,
        version,
        reason: reason.to_string(),
    }
}

/// Prechecks a request of a legacy version, and decodes it with `fields`.
fn decode_by_hand<M>(
    request: &Request,
    fields: fn(&mut Input<'_>) -> Result<M, WireError>,
) -> Result<M, DecodeError> {
    let api = request.header.api;
    let version = request.header.version;
    let body = request
        .body
        .slice(..cost(api, version, &request.body)?.body_bytes);

    let mut input = Input::new(&body, api.encoding(version), REQUEST_ELEMENTS_MAX);
    let message = fields(&mut input)?;
    input.skip_tags()?;
    input.finish()?;

    Ok(message)
}

/// The reason why a request body could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DecodeError {
    /// The body failed the precheck: a size is inconsistent, or a limit is exceeded.
    Precheck(PrecheckError),
    /// The body passed the size precheck, but the decoder rejected it. The precheck's description of the request's
    /// layout therefore differs from the decoder's, which is a bug and should raise an alarm.
    Refused {
        api: Api,
        /// The version in the request header.
        version: i16,
        /// The decoder's error message.
        reason: String,
    },
    /// A malformed request of an API that is decoded by hand.
    Malformed(WireError),
}

impl From<PrecheckError> for DecodeError {
    fn from(error: PrecheckError) -> Self {
        Self::Precheck(error)
    }
}

impl From<WireError> for DecodeError {
    fn from(error: WireError) -> Self {
        Self::Malformed(error)
    }
}

impl fmt::Display for DecodeError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let summary = match self {
            Self::Precheck(PrecheckError {
                reason: WireError::TooMany { .. },
                ..
            })
            | Self::Malformed(WireError::TooMany { .. }) => {
                "the request exceeds a fixed size limit. Make the client send smaller requests"
            }
            _ => "the client sent a malformed request. Check or upgrade its Kafka library",
        };

        match self {
            Self::Precheck(error) => write!(formatter, "{summary}. Detail: {error}"),
            Self::Refused {
                api,
                version,
                reason,
            } => {
                write!(
                    formatter,
                    "internal error: the broker failed to decode a {api} request (version {version}). \
                     Please report it with `raftline debug bundle`. Detail for developers: {reason}"
                )
            }
            Self::Malformed(error) => write!(formatter, "{summary}. Detail: {error}"),
        }
    }
}

impl core::error::Error for DecodeError {}

/// A response that cannot be encoded in the requested version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodeError {
    pub api: Api,
    /// The version that the client requested.
    pub version: i16,
    /// The encoder's error message.
    pub reason: String,
}

impl fmt::Display for EncodeError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            api,
            version,
            reason,
        } = self;
        write!(
            formatter,
            "internal error: the broker failed to encode its response to {api} version {version}. Please \
             report it with `raftline debug bundle`. Detail for developers: {reason}"
        )
    }
}

impl core::error::Error for EncodeError {}

/// The size prefix, the correlation id and an empty list of tagged fields.
const HEADER_BYTES_MAX: usize = 9;
