//! A RESP2 connection to the Redis that an import copies.

use super::source_login::SourceLogin;
use crate::support::failure::{Code, OrCode as _, failure};
use crate::support::output::printable;
use anyhow::anyhow;
use raftline_security::tls;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Pipeline, RedisConnectionInfo, RedisError, RedisResult, Value};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;

pub(super) const MALFORMED: &str =
    "it sent no valid Redis reply. Check the address and --source-tls";

pub(super) struct Connection {
    redis: MultiplexedConnection,
    patience: Duration,
    /// Dropping this closes the socket.
    _driver: JoinSet<()>,
}

/// The replies to a pipeline that has been started.
pub(super) type Replies = JoinHandle<RedisResult<Vec<Value>>>;

impl Connection {
    pub(super) async fn open(
        address: &str,
        login: &SourceLogin,
        patience: Duration,
    ) -> anyhow::Result<Self> {
        let connecting = tls::connect(address, login.tls()?.map(Arc::new));
        let socket = timeout(patience, connecting).await.map_err(|_| silent())?;
        let socket = socket
            .map_err(|error| failure!(Code::Unreachable, "cannot connect to {address}: {error}"))?;

        let settings = RedisConnectionInfo::default().set_skip_set_lib_name();
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let (redis, traffic) = MultiplexedConnection::new_with_config(&settings, socket, config)
            .await
            .map_err(explain)?;
        let mut driver = JoinSet::new();
        driver.spawn(traffic);
        let connection = Self {
            redis,
            patience,
            _driver: driver,
        };

        if let Some(password) = login.password()? {
            let mut command = vec!["AUTH"];
            command.extend(login.source_username.as_deref());
            command.push(&password);
            connection
                .ask(&command)
                .await
                .or_code(Code::NotAuthenticated)?;
        }

        Ok(connection)
    }

    /// Returns the reply to one command, and fails if it is an error.
    pub(super) async fn ask(&self, command: &[&str]) -> anyhow::Result<Value> {
        let mut pipeline = redis::pipe();
        pipeline.cmd(command[0]).arg(&command[1..]);

        let mut replies = self.receive(self.send(pipeline)).await?;
        replies.pop().ok_or_else(|| anyhow!(MALFORMED))
    }

    /// Starts a pipeline without waiting, so that several share one round trip.
    pub(super) fn send(&self, pipeline: Pipeline) -> Replies {
        let mut redis = self.redis.clone();
        tokio::spawn(async move { pipeline.query_async(&mut redis).await })
    }

    /// Waits for the replies to a pipeline.
    pub(super) async fn receive(&self, replies: Replies) -> anyhow::Result<Vec<Value>> {
        let replies = timeout(self.patience, replies)
            .await
            .map_err(|_| silent())?;
        replies?.map_err(explain)
    }
}

fn explain(error: RedisError) -> anyhow::Error {
    if error.is_connection_dropped() {
        return failure!(
            Code::Unreachable,
            "it closed the connection. Check that it is running, and --source-tls"
        );
    }

    let answers = error.into_server_errors();
    let Some((_, answer)) = answers.as_deref().and_then(<[_]>::first) else {
        return anyhow!(MALFORMED);
    };

    match answer.code() {
        "NOAUTH" => failure!(
            Code::NotAuthenticated,
            "it requires a password. Use --source-password-file"
        ),
        "MOVED" | "ASK" => resharded(),
        code => anyhow!(
            "it answered: {} {}",
            printable(code),
            printable(answer.details().unwrap_or_default())
        ),
    }
}

pub(super) fn resharded() -> anyhow::Error {
    failure!(
        Code::InvalidState,
        "its hash slots moved during the copy. Try again when the cluster is stable"
    )
}

fn silent() -> anyhow::Error {
    failure!(
        Code::TimedOut,
        "it did not answer in time. Check the address and --source-tls, or raise --timeout"
    )
}
