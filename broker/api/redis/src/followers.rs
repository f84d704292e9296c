//! `WAIT` and `WAITAOF`, which count the followers that have fsynced a connection's writes.

use crate::input::ClientInput;
use crate::session::{Refusal, Session};
use futures_util::future::join_all;
use raftline_common::backoff::Backoff;
use raftline_proto::resp::parse_integer;
use raftline_proto::resp::reply::ReplyWriter;
use raftline_services::limits::{REPLICA_POLL_PAUSE_MAX, REPLICA_POLL_PAUSE_MIN};
use std::time::Duration;
use tokio::time::{Instant, sleep};

impl Session {
    /// Answers `WAIT` or `WAITAOF`. The connection's earlier commands must have been executed.
    pub async fn answer_wait(
        &mut self,
        arguments: &[&[u8]],
        input: &mut ClientInput,
        out: &mut ReplyWriter,
    ) -> Result<(), Refusal> {
        let numbers: Option<Vec<_>> = arguments
            .iter()
            .map(|argument| parse_integer(argument))
            .collect();
        let Some([local @ .., wanted, timeout_ms]) = numbers.as_deref() else {
            return Err("ERR value is not an integer or out of range".into());
        };

        let timeout = match u64::try_from(*timeout_ms) {
            Err(_) => return Err("ERR timeout is negative".into()),
            Ok(_) if self.transaction.is_open() => Duration::ZERO,
            Ok(0) => Duration::MAX,
            Ok(millis) => Duration::from_millis(millis),
        };
        let wanted = usize::try_from(*wanted).unwrap_or(0);
        let count = self.await_followers(wanted, timeout, input).await;

        // `WAITAOF` first reports whether the leader has fsynced.
        if !local.is_empty() {
            out.array(2);
            out.flag(true);
        }
        out.count(count);
        Ok(())
    }

    /// Returns the number of followers that have the writes, once it reaches `wanted`, the time is up or the client has
    /// left. Of several regions, the one with the fewest counts.
    async fn await_followers(
        &mut self,
        wanted: usize,
        timeout: Duration,
        input: &mut ClientInput,
    ) -> usize {
        let Some(table) = self.existing_table() else {
            return 0;
        };

        let replicas = &self.listener.broker.replicas;
        let regions = self.pipeline.written_regions(&table);
        let mut indexes = vec![None; regions.len()];
        let began = Instant::now();
        let mut backoff = Backoff::new(REPLICA_POLL_PAUSE_MIN, REPLICA_POLL_PAUSE_MAX);

        loop {
            let mut counts = Vec::new();
            for (region, through) in regions.iter().zip(&mut indexes) {
                counts.push(replicas.count_followers(region, through));
            }
            let count = join_all(counts).await.into_iter().min().unwrap_or(0);

            let time_left = timeout.saturating_sub(began.elapsed());
            if count >= wanted || time_left.is_zero() {
                return count;
            }

            tokio::select! {
                () = sleep(backoff.next_pause().min(time_left)) => {}
                () = input.departure() => return count,
            }
        }
    }
}
