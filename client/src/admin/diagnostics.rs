//! Admin requests for diagnosis: a broker's metrics, log and clients, and the trace of one produced record.

use super::{Admin, Recipient};
use crate::clock;
use crate::descriptions::{ClientConnections, Diagnostics, LogLevel, ProduceTrace};
use crate::error::{AdminError, ErrorCode, Refusal, SendError};
use crate::partitioner::partition_of_key;
use crate::producer::{OpenBatch, record_bytes_max};
use crate::record::Record;
use crate::wire::{Compression, Convert};
use raftline_proto::api;
use raftline_proto::ids::{NodeId, PartitionIndex};
use raftline_proto::limits::{BATCH_BYTES_MAX, RECORD_HEADERS_MAX};
use std::time::Duration;

impl Admin {
    /// Returns a broker's metrics in the Prometheus text format. The request is not retried.
    ///
    /// # Errors
    /// The node does not answer, or this client may not describe the cluster.
    pub async fn node_metrics(&self, node: NodeId) -> Result<String, AdminError> {
        Ok(self
            .request_once(node, |mut stub| async move {
                stub.read_metrics(api::ReadMetricsRequest {}).await
            })
            .await?
            .text)
    }

    /// Returns a broker's configuration and most recent log lines. The request is not retried.
    ///
    /// # Errors
    /// The node does not answer, or this client may not alter the cluster.
    pub async fn node_diagnostics(&self, node: NodeId) -> Result<Diagnostics, AdminError> {
        self.request_once(node, |mut stub| async move {
            stub.read_diagnostics(api::ReadDiagnosticsRequest {}).await
        })
        .await
        .map(Convert::convert)
    }

    /// Returns the client connections of all of a broker's listeners. The request is not retried.
    ///
    /// # Errors
    /// The node does not answer, or this client may not alter the cluster.
    pub async fn node_clients(&self, node: NodeId) -> Result<ClientConnections, AdminError> {
        self.request_once(node, |mut stub| async move {
            stub.list_clients(api::ListClientsRequest {}).await
        })
        .await
        .map(Convert::convert)
    }

    /// Returns a broker's log level. The request is not retried.
    ///
    /// # Errors
    /// The node does not answer, or this client may not describe the cluster's configs.
    pub async fn log_level(&self, node: NodeId) -> Result<LogLevel, AdminError> {
        let asked = self.request_once(node, |mut stub| async move {
            stub.get_log_level(api::GetLogLevelRequest {}).await
        });
        accepted_level(asked.await?)
    }

    /// Changes a broker's log level, or restores the configured one if `level` is `None`. The change ends after
    /// `duration`, or when the broker restarts. The request is not retried.
    ///
    /// # Errors
    /// The level is invalid, the node does not answer, or this client may not alter the cluster's configs.
    pub async fn set_log_level(
        &self,
        node: NodeId,
        level: Option<&str>,
        duration: Option<Duration>,
    ) -> Result<LogLevel, AdminError> {
        let request = api::SetLogLevelRequest {
            level: level.map(str::to_owned),
            duration_ms: duration
                .map(|duration| duration.as_millis().try_into().unwrap_or(u64::MAX)),
        };

        accepted_level(
            self.request_once(
                node,
                |mut stub| async move { stub.set_log_level(request).await },
            )
            .await?,
        )
    }

    /// **Writes the record**, and returns its location and a latency breakdown. A record without a partition or key goes to
    /// partition 0. The write is not idempotent: a leader failure can duplicate the record.
    ///
    /// # Errors
    /// The broker rejects the record, for the same reasons as for a producer.
    pub async fn trace_produce(
        &self,
        record: &Record,
    ) -> Result<(PartitionIndex, ProduceTrace), AdminError> {
        let topic = &*record.topic;
        let partitions = self
            .describe_topic(topic)
            .await?
            .topic
            .map_or(1, |found| found.partitions.len().max(1));
        let by_key = record
            .key
            .as_ref()
            .map(|key| partition_of_key(key, partitions.try_into().unwrap_or(1)));
        let partition = record.partition.or(by_key).unwrap_or_default();
        let mut batch = OpenBatch::new(Compression::None);

        let too_large = || Refusal {
            code: ErrorCode::BatchTooLarge,
            message: if record.headers.len() > RECORD_HEADERS_MAX as usize {
                SendError::TooManyHeaders {
                    found: record.headers.len(),
                }
                .to_string()
            } else {
                format!(
                    "the record needs up to {} bytes, but a batch can hold at most {BATCH_BYTES_MAX} bytes. \
                     Send a smaller record",
                    record_bytes_max(record)
                )
            },
        };

        batch
            .push(record, record.timestamp.unwrap_or_else(clock::wall))
            .ok_or_else(too_large)?;

        let request = &api::ProduceRequest {
            topic: topic.to_owned(),
            partition: partition.0,
            batch: batch.close().bytes(),
            durability: record.durability.unwrap_or_default().convert().into(),
            ..Default::default()
        };

        self.request(
            "trace a record",
            Recipient::Leader { topic, partition },
            |mut stub| async move { stub.trace_produce(request.clone()).await },
        )
        .await
        .map(|trace| (partition, trace.convert()))
    }
}

fn accepted_level(mut reply: api::LogLevelReply) -> Result<LogLevel, AdminError> {
    match reply.error.take() {
        Some(error) => Err(AdminError::Refused(error.convert())),
        None => Ok(reply.convert()),
    }
}
