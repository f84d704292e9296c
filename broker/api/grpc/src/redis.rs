//! The `RedisTables` service, through which the Rust client and the CLI reach any Redis table. It reports a missing
//! table as etcd's API does, so that the client handles both kinds of table alike.

use crate::errors::denial_status;
use crate::etcd::errors::of_opening;
use crate::limits::{REDIS_REQUEST_BYTES_MAX, TABLE_CHUNK_BYTES};
use crate::method_rules::EXECUTE_COMMANDS;
use crate::middleware::{GatedService, context};
use crate::table_body;
use futures_util::future::join_all;
use raftline_proto::TABLE_HEADER;
use raftline_proto::access::{Operation, QuotaKind, Resource};
use raftline_proto::ids::NodeId;
use raftline_proto::redis::describe_reply::Region;
use raftline_proto::redis::redis_tables_server::{RedisTables, RedisTablesServer};
use raftline_proto::redis::{
    DescribeReply, DescribeRequest, ExecuteReply, ExecuteRequest, SplitReply, SplitRequest,
};
use raftline_proto::resp::request::split_command;
use raftline_services::admission::permissions::RequiredPermission::{self, ByName};
use raftline_services::broker::Broker;
use raftline_services::request::{RequestContext, Work};
use raftline_services::tables::pipeline::{CROSS_SLOT, Pipeline, RedisTable, error_reply};
use raftline_shard::topic_configs::tables::TableKind;
use raftline_tables::redis::commands::{self, Access};
use raftline_tables::redis::limits::REPLY_BYTES_MAX;
use raftline_tables::redis::slots_message;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Response, Status};

/// The implementation of the service.
#[derive(Clone)]
pub struct RedisService(Arc<Broker>);

/// Returns the service, behind the checks that every gRPC request passes.
pub(crate) fn service(broker: &Arc<Broker>) -> GatedService<RedisTablesServer<RedisService>> {
    let server = RedisTablesServer::new(RedisService(Arc::clone(broker)))
        .max_decoding_message_size(REDIS_REQUEST_BYTES_MAX);
    GatedService::for_clients(server, broker, &METHODS)
}

impl RedisTables for RedisService {
    async fn execute_commands(
        &self,
        request: Request<ExecuteRequest>,
    ) -> Result<Response<ExecuteReply>, Status> {
        let (context, mut table) = self.open(&request, Operation::Describe)?;
        let mut pipeline = Pipeline::new(&self.0.budgets, table_body::account_of(&request)?);
        pipeline.set_user(self.0.redis_shares(&context.principal));
        pipeline.database =
            database_of(request.get_ref(), &table).map_err(Status::invalid_argument)?;
        let encoded = match pipeline.database {
            0 => &request.get_ref().commands,
            _ => &request.get_ref().database_commands,
        };
        let [reads, writes] = parse(encoded, &table, &mut pipeline)?;
        let admission = &self.0.admission;
        for (operation, _) in [(Operation::Read, reads), (Operation::Write, writes)]
            .into_iter()
            .filter(|it| it.1)
        {
            admission
                .require(&context, operation, Resource::topic(&table.topic.name))
                .map_err(denial_status)?;
        }

        let resource = Resource::topic(&table.topic.name);
        pipeline.scripts_may_write = admission.may(&context, Operation::Write, resource);

        if writes {
            admission
                .throttle(admission.charge(&context, QuotaKind::Produce, pipeline.bytes()))
                .await;
        }

        let mut replies = Vec::new();
        let mut bytes = 0;
        while !pipeline.is_empty() {
            let Some(mut reply) = pipeline.pop_reply() else {
                self.0
                    .tables
                    .advance(&mut table, &mut pipeline, &|_| true)
                    .await;
                let amplified = pipeline.take_amplified_bytes();
                if amplified > 0 {
                    admission
                        .throttle(admission.charge(&context, QuotaKind::Produce, amplified))
                        .await;
                }
                continue;
            };

            if bytes + reply.len() > REPLY_BYTES_MAX {
                reply = error_reply(
                    "ERR the command ran, but its reply was dropped, because the replies to one request may \
                     total at most 64 MiB. Read less data per request",
                );
            }
            bytes += reply.len();
            replies.push(reply);
        }

        admission
            .throttle(admission.charge(&context, QuotaKind::Fetch, bytes))
            .await;
        if bytes < TABLE_CHUNK_BYTES {
            return Ok(Response::new(ExecuteReply {
                replies: replies.concat().into(),
            }));
        }

        let mut head = vec![REPLIES_KEY];
        prost::encode_length_delimiter(bytes, &mut head).expect("a vector grows");
        replies.insert(0, head.into());
        table_body::unary(replies).await
    }

    async fn describe_regions(
        &self,
        request: Request<DescribeRequest>,
    ) -> Result<Response<DescribeReply>, Status> {
        let (context, table) = self.open(&request, Operation::Describe)?;
        let tables = &self.0.tables;
        let deadline = self.0.clock.no_later_than(context.deadline, USAGE_WAIT);
        let regions = table.map.regions();
        let usages = join_all(
            regions
                .iter()
                .map(|it| tables.region_usage(table.partition(it.partition), deadline)),
        )
        .await;

        let regions = regions.iter().zip(usages).map(|(region, usage)| Region {
            partition: region.partition.0,
            slots: Some(slots_message(&region.slots)),
            leader: tables
                .leader(table.partition(region.partition).group)
                .map(NodeId::get),
            usage,
            splitting_at: table
                .map
                .split_of(region.partition)
                .map(|split| split.slots.start.into()),
        });

        Ok(Response::new(DescribeReply {
            is_sharded: table.is_sharded,
            regions: regions.collect(),
        }))
    }

    async fn split_region(
        &self,
        request: Request<SplitRequest>,
    ) -> Result<Response<SplitReply>, Status> {
        let (context, table) = self.open(&request, Operation::Alter)?;
        let slot = u16::try_from(request.get_ref().slot).unwrap_or(u16::MAX);
        match self
            .0
            .tables
            .begin_split(&table.topic, slot, context.deadline)
            .await
        {
            Ok(()) => Ok(Response::new(SplitReply {})),
            Err(refused) if refused.is_retriable() => Err(Status::unavailable(refused.text)),
            Err(refused) => Err(Status::failed_precondition(refused.text)),
        }
    }
}

impl RedisService {
    /// Checks a permission on the table that a request names, and looks the table up.
    fn open<T>(
        &self,
        request: &Request<T>,
        operation: Operation,
    ) -> Result<(Arc<RequestContext>, Arc<RedisTable>), Status> {
        let context = context(request)?;
        let name = request
            .metadata()
            .get(TABLE_HEADER)
            .and_then(|it| it.to_str().ok());
        let name = name.ok_or_else(|| {
            Status::invalid_argument(format!(
                "the request names no Redis table: set the header {TABLE_HEADER}"
            ))
        })?;

        self.0
            .admission
            .require(&context, operation, Resource::topic(name))
            .map_err(denial_status)?;

        let table = self.0.tables.redis_table(name, None);
        Ok((
            context,
            table.map_err(|error| of_opening(name, TableKind::Redis, error))?,
        ))
    }
}

fn database_of(request: &ExecuteRequest, table: &RedisTable) -> Result<u8, String> {
    if request.database == 0 {
        return Ok(0);
    }

    Ok(commands::parse_database(
        request.database.to_string().as_bytes(),
        table.is_sharded,
    )?)
}

/// Fills a pipeline, and returns whether it reads and whether it writes.
fn parse(
    mut encoded: &[u8],
    table: &RedisTable,
    pipeline: &mut Pipeline,
) -> Result<[bool; 2], Status> {
    let mut arguments = Vec::new();
    let mut reads = false;
    let mut writes = false;

    while !encoded.is_empty() {
        if pipeline.len() >= COMMANDS_MAX {
            return Err(Status::invalid_argument(
                "the request has more than 10,000 commands: split it",
            ));
        }

        let rest = split_command(encoded, &mut arguments).ok_or_else(|| {
            Status::invalid_argument("a command in the request is not a valid RESP array")
        })?;
        let known = arguments.first().and_then(|name| commands::find(name));
        let command = known.filter(|it| it.accepts(arguments.len()));

        match command.map(|command| (command.access_for(&arguments), table.route(command, &arguments))) {
            None => match known {
                Some(known) => {
                    pipeline
                        .push_error(&format!("ERR wrong number of arguments for '{}' command", known.name));
                }
                None => pipeline.push_error(
                    "ERR unknown command: the gRPC API accepts only Redis commands that read or write keys",
                ),
            },
            Some((_, None)) => pipeline.push_error(CROSS_SLOT),
            Some((access, Some(route))) => {
                reads = reads || access != Access::Write;
                writes = writes || access != Access::Read;
                pipeline.push(route, &[&encoded[..encoded.len() - rest.len()]]);
            }
        }

        encoded = rest;
    }

    Ok([reads, writes])
}

/// The methods, each with its kind of work. The handlers check the permissions on the table.
pub(crate) const METHODS: [(&str, Work, RequiredPermission); 3] = [
    (EXECUTE_COMMANDS, Work::Produce, ByName),
    ("DescribeRegions", Work::Describe, ByName),
    ("SplitRegion", Work::Alter, ByName),
];

/// The protobuf key of `ExecuteReply.replies`: field 1, with a length.
const REPLIES_KEY: u8 = 1 << 3 | 2;

const COMMANDS_MAX: usize = 10_000;

/// How long a description waits for each region's size.
const USAGE_WAIT: Duration = Duration::from_secs(2);
