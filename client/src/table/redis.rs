//! The client of Redis tables. It serves administration and tools; applications usually use a Redis client.

use super::transport::Resend;
use super::{Table, TableError};
use crate::limits::TABLE_RESPONSE_BYTES_MAX;
use crate::session::Session;
use raftline_proto::ids::{NodeId, PartitionIndex};
use raftline_proto::redis::redis_tables_client::RedisTablesClient;
use raftline_proto::redis::{DescribeRequest, ExecuteRequest, SplitRequest, describe_reply};
use raftline_proto::resp::reply::{RedisReply, decode_replies};
use raftline_proto::resp::request::encode_command;
use std::ops::Range;

/// A handle to a Redis table, which it reaches through the gRPC listener. Cheap to clone.
///
/// ```no_run
/// # async fn example(client: raftline_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use raftline_client::RedisReply;
///
/// let replies = client.redis_table("redis").execute(&[["INCR", "visits"], ["TTL", "visits"]]).await?;
/// assert_eq!(replies[1], RedisReply::Integer(-1));
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct RedisTable {
    table: Table,
    database: u8,
}

/// The regions of a Redis table.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RedisTableStatus {
    pub is_sharded: bool,
    /// In slot order. A table that is not sharded has one.
    pub regions: Vec<RegionStatus>,
}

/// One partition of a Redis table, with the hash slots that it owns.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RegionStatus {
    pub partition: PartitionIndex,
    pub slots: Range<u32>,
    pub leader: Option<NodeId>,
    /// The first slot that a running split is moving to a new region.
    pub splitting_at: Option<u32>,
    /// `None` if the region did not answer.
    pub size: Option<RegionSize>,
}

/// The amount of data in a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RegionSize {
    pub keys: u64,
    /// The bytes that count against the quota.
    pub bytes: u64,
    pub quota_bytes: u64,
    /// The slot that divides the bytes most evenly, if at least two slots hold data.
    pub middle_slot: Option<u32>,
}

impl RedisTable {
    pub(crate) const fn new(table: Table) -> Self {
        Self { table, database: 0 }
    }

    /// Returns a handle whose commands run in a numbered database, from 0 to 15. The default is 0.
    ///
    /// Other databases need an unsharded table.
    #[must_use]
    pub fn database(&self, database: u8) -> Self {
        Self {
            table: self.table.clone(),
            database,
        }
    }

    /// Returns the table's name, which is also the name of the topic that holds its changes.
    #[must_use]
    pub fn name(&self) -> &str {
        self.table.name()
    }

    /// Executes a pipeline of data commands, and returns one reply for each. A command that fails has an error reply.
    /// The limits are 10,000 commands and 8 MiB. `SCAN`, `DBSIZE` and similar commands cover all regions.
    ///
    /// # Errors
    /// [`TableError::OutcomeUnknown`] if the commands may have been executed. They are never sent twice.
    pub async fn execute<C: AsRef<[A]>, A: AsRef<[u8]>>(
        &self,
        commands: &[C],
    ) -> Result<Vec<RedisReply>, TableError> {
        self.send(commands, Resend::IfNotExecuted).await
    }

    /// Executes commands that can safely run twice, such as reads. Unlike [`RedisTable::execute`], it sends them again
    /// if a broker fails before it replies.
    ///
    /// # Errors
    /// [`TableError::TimedOut`] if no broker replies within the request timeout.
    pub async fn execute_idempotent<C: AsRef<[A]>, A: AsRef<[u8]>>(
        &self,
        commands: &[C],
    ) -> Result<Vec<RedisReply>, TableError> {
        self.send(commands, Resend::Always).await
    }

    async fn send<C: AsRef<[A]>, A: AsRef<[u8]>>(
        &self,
        commands: &[C],
        resend: Resend,
    ) -> Result<Vec<RedisReply>, TableError> {
        let count = commands.len();
        let action = "execute Redis commands";
        let commands = commands
            .iter()
            .map(|command| encode_command(command.as_ref()))
            .collect::<Vec<_>>()
            .concat()
            .into();

        let mut request = ExecuteRequest {
            database: self.database.into(),
            ..ExecuteRequest::default()
        };
        match self.database {
            0 => request.commands = commands,
            _ => request.database_commands = commands,
        }

        let call = |session, request| async move { stub(session).execute_commands(request).await };
        let reply = self.table.request(action, resend, request, call).await?;

        decode_replies(&reply.replies)
            .filter(|replies| replies.len() == count)
            .ok_or_else(|| {
                let last_failure =
                    "this client cannot parse the broker's reply. Check that their versions are \
                compatible"
                        .to_owned();
                TableError::OutcomeUnknown {
                    table: self.name().to_owned(),
                    action,
                    last_failure,
                }
            })
    }

    /// Returns the table's regions with their leaders and sizes.
    pub async fn status(&self) -> Result<RedisTableStatus, TableError> {
        let call = |session, request| async move { stub(session).describe_regions(request).await };
        let reply = self
            .table
            .request(
                "describe the Redis data",
                Resend::Always,
                DescribeRequest {},
                call,
            )
            .await?;

        Ok(RedisTableStatus {
            is_sharded: reply.is_sharded,
            regions: reply.regions.into_iter().map(region).collect(),
        })
    }

    /// Starts a split, after which a new region begins at `slot`. [`RedisTable::status`] shows its progress.
    ///
    /// # Errors
    /// [`TableError::Refused`] if the table is not sharded, a region already starts there, or another split is running.
    pub async fn begin_split(&self, slot: u32) -> Result<(), TableError> {
        let call = |session, request| async move { stub(session).split_region(request).await };
        self.table
            .request(
                "split a hash slot range",
                Resend::Always,
                SplitRequest { slot },
                call,
            )
            .await
            .map(drop)
    }
}

fn stub(session: Session) -> RedisTablesClient<Session> {
    RedisTablesClient::new(session).max_decoding_message_size(TABLE_RESPONSE_BYTES_MAX)
}

fn region(region: describe_reply::Region) -> RegionStatus {
    RegionStatus {
        partition: PartitionIndex(region.partition),
        slots: region.slots.map_or(0..0, |slots| slots.from..slots.up_to),
        leader: region.leader.map(NodeId),
        splitting_at: region.splitting_at,
        size: region.usage.map(|it| RegionSize {
            keys: it.keys,
            bytes: it.bytes,
            quota_bytes: it.quota_bytes,
            middle_slot: it.middle_slot,
        }),
    }
}
