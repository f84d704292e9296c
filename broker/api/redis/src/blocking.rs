//! Blocking commands. The connection sends the command, and sends it again each time the leader wakes it. Between the
//! attempts, nothing is in flight: a timeout, a departed client or a failover then loses no item.

use crate::clients::{BlockedMark, Interruption};
use crate::input::ClientInput;
use crate::limits::FEED_RETRY_PAUSE;
use crate::output::Closed;
use crate::session::{Refusal, Session};
use raftline_proto::resp::reply::ReplyWriter;
use raftline_proto::resp::request::split_command;
use raftline_services::tables::feeds::BlockedCommand;
use raftline_services::tables::pipeline::Route;
use raftline_tables::redis::commands::{AttemptResult, CommandSpec};
use std::pin::{Pin, pin};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep};

impl Session {
    /// Runs a blocking command until it has a reply. A timeout of zero means forever.
    pub async fn block(
        &mut self,
        command: &CommandSpec,
        encoded: &[u8],
        timeout: Duration,
        input: &mut ClientInput,
    ) -> Result<Result<(), Refusal>, Closed> {
        self.flush().await?;

        tokio::select! {
            biased;
            () = input.departure() => {
                self.pipeline.clear();
                Err(Closed)
            }
            handled = self.repeat_attempts(command, encoded.to_vec(), timeout) => handled,
        }
    }

    async fn repeat_attempts(
        &mut self,
        command: &CommandSpec,
        mut encoded: Vec<u8>,
        timeout: Duration,
    ) -> Result<Result<(), Refusal>, Closed> {
        let mut timer = pin!(sleep(if timeout.is_zero() {
            Duration::MAX
        } else {
            timeout
        }));
        let mut registration = None;
        let mut mark = None;

        loop {
            let mut args = Vec::new();
            split_command(&encoded, &mut args);

            // The permissions and the key's region may have changed during the wait.
            let route = match self.route(command, &args).await {
                Ok(route) => Route {
                    needs_leader: true,
                    ..route
                },
                Err(refusal) => return Ok(Err(refusal)),
            };

            let renewed = self.register(route, registration.take()).await?;
            let blocked = registration.insert(renewed);

            self.pipeline.waiter = Some(blocked.waiter);
            let reply = self.query(route, &encoded).await?.ok_or(Closed)?;

            match AttemptResult::of(&reply, &args) {
                AttemptResult::Answered => {
                    // An error may come from this broker, without the leader's knowledge.
                    blocked.is_queued = reply.starts_with(b"-");
                    self.pipeline.push_reply(reply);
                    return Ok(Ok(()));
                }
                AttemptResult::UnknownFeed if timer.deadline() <= Instant::now() => {}
                AttemptResult::UnknownFeed => {
                    sleep(FEED_RETRY_PAUSE).await;
                    continue;
                }
                AttemptResult::Blocked(next) => encoded = next,
            }

            drop(reply);
            let mark = mark.get_or_insert_with(|| self.mark_blocked());

            if let Some(interruption) = self.await_wake(blocked, mark, timer.as_mut()).await? {
                let mut out = ReplyWriter::new(self.pipeline.protocol);
                match interruption {
                    Interruption::Timeout => out.null_array(),
                    Interruption::Error => {
                        out.error("UNBLOCKED client unblocked via CLIENT UNBLOCK")
                    }
                }

                self.pipeline.push_reply(out.into_bytes());
                return Ok(Ok(()));
            }
        }
    }

    /// Returns a registration with the feed of a route's region, which is `earlier` if that is still valid.
    async fn register(
        &self,
        route: Route,
        earlier: Option<BlockedCommand>,
    ) -> Result<BlockedCommand, Closed> {
        let table = self.existing_table().ok_or(Closed)?;
        let region = table.map.owner(route.slot.unwrap_or(0));
        let group = table.partition(region.partition).group;

        if let Some(earlier) = earlier
            && earlier.feed.group == group
            && !earlier.feed.ended.is_cancelled()
        {
            return Ok(earlier);
        }

        let feed = self
            .listener
            .broker
            .tables
            .feed(group)
            .await
            .ok_or(Closed)?;
        Ok(feed.add_waiter())
    }

    /// Returns `None` if the command must be repeated.
    async fn await_wake(
        &mut self,
        blocked: &BlockedCommand,
        mark: &mut BlockedMark,
        mut timer: Pin<&mut Sleep>,
    ) -> Result<Option<Interruption>, Closed> {
        loop {
            tokio::select! {
                biased;
                () = &mut timer => return Ok(Some(Interruption::Timeout)),
                sent = &mut mark.interruption => return sent.map(Some).or(Err(Closed)),
                () = blocked.woken() => return Ok(None),
                () = self.message_arrival() => {}
            }

            self.send_messages().await?;
        }
    }
}
