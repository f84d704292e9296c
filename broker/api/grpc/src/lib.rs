//! The gRPC API (`api.proto`), also called the native API. It translates requests into service calls, and their results
//! into replies.
//!
//! In reading order: `routes` (the services), `middleware` (the checks before every request), `login`, `operations`
//! (serves tables of unary methods, such as `client_operations`), `service` (the streams and other special methods of
//! `api.proto`), `produce`, `fetch` with `fetch_body`, `metadata`, `groups` (consumer groups), `transactions` with
//! `transaction_admin`, `schemas`, `queues`, `health`, `etcd` (etcd's API, for tables) and `redis` (Redis tables).

mod client_operations;
mod consistency;
mod deletion;
pub mod etcd;
mod fetch;
mod fetch_body;
mod forwarding;
mod groups;
mod health;
mod limits;
mod login;
mod machine_calls;
mod message_reader;
mod metadata;
mod method_rules;
mod middleware;
mod operations;
pub mod peer_frames;
mod produce;
mod queues;
mod redis;
mod request_lists;
mod response_body;
mod routes;
mod schemas;
mod service;
mod table_body;
mod transaction_admin;
mod transactions;

pub use routes::routes;

use raftline_admin::api_errors::{self as errors, find_group, find_topic, hosted_group};
use raftline_services::broker::Broker;
use std::pin::Pin;
use tokio_stream::Stream;
use tonic::Status;

type ReplyStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;
