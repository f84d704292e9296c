//! `raftline consume --share`: reads as a member of a share group, and acknowledges each record after printing it.

use super::selector::{Selection, Selector};
use super::{ConsumeArgs, END_CHECK_INTERVAL, Printer};
use crate::support::failure::{Code, OrCode as _, failure};
use crate::support::global_options::GlobalOptions;
use crate::support::output::note;
use crate::support::signals::StopSignals;
use crate::support::timeouts::{self, Source};
use anyhow::Context as _;
use clap::Args;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use raftline_client::{
    AcknowledgeError, Admin, Client, Confirmation, ErrorCode, QueueConsumer, QueueConsumerConfig,
    QueueDelivery, TopicPartition,
};
use raftline_collections::CollectOrdered;
use std::collections::{BTreeSet, HashSet};
use tokio::time::{Instant, sleep, timeout};

/// The options of `raftline consume` for share groups.
#[derive(Debug, Args)]
pub(super) struct ShareArgs {
    /// Join this share group: each record goes to one member, which acknowledges it after printing it. A new group
    /// starts at the end by default. The start and the isolation level are group configs (see `raftline share alter`).
    #[arg(long, value_name = "GROUP", conflicts_with_all = ["group", "partition", "regex", "from", "last", "until", "isolation"])]
    pub(super) share: Option<String>,
    /// With --share: release each record for another delivery, instead of accepting it.
    #[arg(long, requires = "share")]
    release: bool,
    /// With --share: reject each record, so that it goes to the group's dead-letter topic, or is skipped if there is
    /// none.
    #[arg(long, requires = "share", conflicts_with = "release")]
    reject: bool,
    /// With --share: what to do with records that --filter or --search does not match.
    #[arg(long, value_enum, value_name = "ACTION", requires = "share")]
    unmatched: Option<Unmatched>,
}

/// The values of `--unmatched`. There is no default, because each of them can take a record from the other members.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Unmatched {
    /// Finish the record, so that no member receives it.
    Accept,
    /// Return the record to the group. This uses one of its delivery attempts.
    Release,
    /// Send the record to the dead-letter topic, or skip it if there is none.
    Reject,
}

/// Prints records until a stop condition or signal. Then returns the prefetched records and leaves the group.
///
/// # Errors
/// The group cannot be joined, a record cannot be printed, or the last acknowledgements fail.
pub(super) async fn run(
    common: &GlobalOptions,
    client: &Client,
    group: &str,
    selector: &mut Selector,
    args: ConsumeArgs,
) -> anyhow::Result<()> {
    if (args.filter.is_some() || args.search.is_some()) && args.share.unmatched.is_none() {
        return Err(failure!(
            Code::InvalidArgument,
            "a share group must acknowledge the records that do not match: add --unmatched with accept, release or \
             reject. To search without changing the group, omit --share"
        ));
    }

    let admin = client.admin();
    let stops = StopSignals::new()?;
    let joining = async {
        let partitions = args.topics.find(&admin).await?.partitions();
        let topics: BTreeSet<&str> = partitions
            .iter()
            .map(|partition| &*partition.topic)
            .collect_set();
        let mut config = QueueConsumerConfig::default();
        let number = args.number.and_then(|number| usize::try_from(number).ok());
        config.in_flight_max = config.in_flight_max.min(number.unwrap_or(usize::MAX));

        let starts_at_end = starts_at_end(&admin, group).await;
        let consumer = client.queue_consumer(group, topics, config).await?;
        if starts_at_end {
            note(&format!(
                "note: share group {group} is new, so it receives only new records. To read existing records, stop \
                 the group's consumers and run `raftline share reset`"
            ));
        }

        Ok((partitions, consumer))
    };
    let (partitions, mut consumer) = timeouts::bounded(common, joining).await?;
    let printed = print_all(
        common,
        &admin,
        (group, &partitions),
        &mut consumer,
        selector,
        args,
        stops,
    )
    .await;

    let closed = timeout(common.timeout(), consumer.close()).await;
    printed?;
    let unconfirmed = "the last records were printed, but may be delivered again, because the broker did \
        not confirm this consumer's acknowledgements";

    closed
        .ok()
        .with_context(|| format!("{unconfirmed} within --timeout. Check `raftline cluster health`"))
        .or_code(Code::TimedOut)?
        .map_err(|error| failure!(Code::of(&error), "{unconfirmed}.\nCause: {}", cause(&error)))
}

/// Returns the reason why an acknowledgement failed, without the outcome.
fn cause(error: &AcknowledgeError) -> String {
    match error {
        AcknowledgeError::LockLost { reason } | AcknowledgeError::OutcomeUnknown { reason } => {
            reason.clone()
        }
        other => other.to_string(),
    }
}

async fn print_all(
    common: &GlobalOptions,
    admin: &Admin,
    (group, partitions): (&str, &[TopicPartition]),
    consumer: &mut QueueConsumer,
    selector: &mut Selector,
    mut args: ConsumeArgs,
    mut stops: StopSignals,
) -> anyhow::Result<()> {
    let mut printer = Printer::new(common, &mut args);
    let mut printed = 0;
    let mut since = common.began;
    let mut unconfirmed = FuturesUnordered::new();
    let source = || Source::Partitions(partitions.to_vec());

    let mut has_warned = false;
    while args.number != Some(printed) {
        let delivery = tokio::select! {
            biased;
            () = stops.received() => break,
            Some(confirmed) = unconfirmed.next() => {
                match confirmed {
                    Err(error @ AcknowledgeError::Refused(_)) => return Err(error.into()),
                    Err(error) if !std::mem::replace(&mut has_warned, true) => {
                        note(&format!(
                            "warning: some printed records may be delivered again, because the broker did \
                             not confirm this consumer's acknowledgements.\nCause: {}",
                            cause(&error)
                        ));
                    }
                    Ok(()) | Err(_) => {}
                }
                continue;
            }
            delivery = consumer.next() => delivery?,
            () = wait_until_drained(admin, group, partitions), if args.until_end => break,
            error = timeouts::wait_until_unreachable(common, admin, since, source) => return Err(error),
        };

        since = Instant::now();
        let selection = selector.select(delivery.record().clone()).await?;
        let record = match selection {
            Selection::Printed(record) => record,
            Selection::Unreadable => {
                unconfirmed.push(delivery.reject());
                continue;
            }
            Selection::Unmatched => {
                unconfirmed.push(match args.share.unmatched {
                    Some(Unmatched::Accept) => delivery.ack(),
                    Some(Unmatched::Reject) => delivery.reject(),
                    Some(Unmatched::Release) | None => delivery.nack(None),
                });
                continue;
            }
        };

        // Flush every record. If the process were killed, a buffered record could be accepted but never printed.
        printer.print(record)?;
        printer.flush()?;
        unconfirmed.push(args.share.acknowledge(delivery));
        printed += 1;
    }

    Ok(())
}

impl ShareArgs {
    fn acknowledge(&self, delivery: QueueDelivery) -> Confirmation {
        match (self.release, self.reject) {
            (true, _) => delivery.nack(None),
            (false, true) => delivery.reject(),
            (false, false) => delivery.ack(),
        }
    }
}

/// Returns true if the group does not exist yet and would skip the existing records, as far as the user may know that.
async fn starts_at_end(admin: &Admin, group: &str) -> bool {
    admin
        .describe_share_group(group)
        .await
        .is_err_and(|error| error.code() == Some(ErrorCode::GroupNotFound))
        && admin.group_configs(group).await.is_ok_and(|configs| {
            configs
                .iter()
                .any(|config| config.name == "share.auto.offset.reset" && config.is_default)
        })
}

/// Waits until the group has no backlog in these partitions.
async fn wait_until_drained(admin: &Admin, group: &str, partitions: &[TopicPartition]) {
    loop {
        sleep(END_CHECK_INTERVAL).await;

        // A failed request is retried at the next check.
        let Ok(described) = admin.describe_share_group(group).await else {
            continue;
        };

        let drained = described
            .partitions
            .iter()
            .filter(|found| found.backlog == Some(0));
        let drained: HashSet<_> = drained.map(|found| &found.partition).collect();
        if partitions
            .iter()
            .all(|partition| drained.contains(partition))
        {
            return;
        }
    }
}
