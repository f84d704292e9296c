//! A connection's subscriptions. While it stays open, it receives every message that was published after the
//! confirmation of a subscription, once and in order. If a message may have been lost, the connection is closed.

use crate::limits::{CHANNEL_BYTES_MAX, MESSAGE_BATCH_BYTES, SUBSCRIPTION_CHANGES_MAX};
use crate::local_commands::shown;
use crate::output::Closed;
use crate::session::{Refusal, Session};
use crate::subscription_memory::SubscriptionMemory;
use bytes::Bytes;
use raftline_proto::access::{Operation, QuotaKind};
use raftline_proto::redis::SubscriptionKind::{Channel, Pattern, ShardChannel};
use raftline_proto::redis::{SubscriptionChange, SubscriptionKind};
use raftline_proto::resp::reply::{Protocol, ReplyWriter};
use raftline_services::tables::feeds::RegionFeed;
use raftline_services::tables::mailbox::{ChannelMessage, Letter, Mailbox};
use raftline_tables::redis::CHANNELS_PARTITION;
use raftline_tables::redis::commands::Access;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The channels and patterns of one connection. Dropping them unsubscribes.
pub(crate) struct Subscriptions {
    /// Indexed by [`SubscriptionKind`].
    pub names: [BTreeSet<Bytes>; 3],
    table: Arc<str>,
    feed: Arc<RegionFeed>,
    mailbox: Arc<Mailbox>,
    memory: SubscriptionMemory,
    _counted: Arc<()>,
}

/// A command that changes subscriptions.
#[derive(Clone, Copy)]
pub(crate) struct SubscriptionCommand {
    name: &'static str,
    kind: SubscriptionKind,
    is_added: bool,
}

impl SubscriptionCommand {
    /// Looks a command up by its name in any case.
    pub fn find(name: &[u8]) -> Option<Self> {
        let commands = [
            ("subscribe", Channel, true),
            ("psubscribe", Pattern, true),
            ("ssubscribe", ShardChannel, true),
            ("unsubscribe", Channel, false),
            ("punsubscribe", Pattern, false),
            ("sunsubscribe", ShardChannel, false),
        ];

        let (name, kind, is_added) = commands
            .into_iter()
            .find(|(known, ..)| name.eq_ignore_ascii_case(known.as_bytes()))?;
        Some(Self {
            name,
            kind,
            is_added,
        })
    }
}

impl Subscriptions {
    /// Returns the number that a confirmation reports. Shard channels are counted apart.
    fn count(&self, kind: SubscriptionKind) -> usize {
        let [channels, patterns, shard_channels] = &self.names;

        match kind {
            Channel | Pattern => channels.len() + patterns.len(),
            ShardChannel => shard_channels.len(),
        }
    }

    /// Adds a name whose memory is reserved, or removes one. Returns `None` if nothing has changed, and otherwise
    /// the name. The feed must share its bytes, because the reservation covers only one copy.
    fn apply(&mut self, command: SubscriptionCommand, name: &[u8]) -> Option<Bytes> {
        let names = &mut self.names[command.kind as usize];
        let changed = if !command.is_added {
            names.take(name)
        } else if names.contains(name) {
            None
        } else {
            let added = Bytes::copy_from_slice(name);
            names.insert(added.clone());
            Some(added)
        };

        // A repeated subscription returns its memory, as an ended one does.
        if changed.is_some() != command.is_added {
            self.memory.release(command.kind, name);
        }

        changed
    }

    fn report(&self, kind: SubscriptionKind, names: Vec<Bytes>, is_added: bool) {
        let change = SubscriptionChange {
            kind: kind.into(),
            names,
            is_added,
        };
        self.feed.change_subscriptions(&self.mailbox, change);
    }
}

impl Drop for Subscriptions {
    fn drop(&mut self) {
        for kind in [Channel, Pattern, ShardChannel] {
            let names = Vec::from_iter(std::mem::take(&mut self.names[kind as usize]));

            for chunk in names.chunks(SUBSCRIPTION_CHANGES_MAX) {
                self.report(kind, chunk.to_vec(), false);
            }
        }
    }
}

impl Session {
    /// Returns whether the client could not tell a reply from a message.
    pub fn only_listens(&self) -> bool {
        self.subscriptions.is_some() && self.pipeline.protocol == Protocol::Resp2
    }

    /// Rejects the commands that a RESP2 subscriber may not send.
    pub fn check_subscriber_command(&self, name: &[u8]) -> Result<(), Refusal> {
        if !self.only_listens() || SubscriptionCommand::find(name).is_some() {
            return Ok(());
        }

        match &*shown(name).to_ascii_lowercase() {
            "ping" | "quit" | "reset" => Ok(()),
            name => Err(format!(
                "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / \
                 RESET are allowed in this context"
            )),
        }
    }

    pub async fn change_subscriptions(
        &mut self,
        command: SubscriptionCommand,
        names: &[&[u8]],
    ) -> Result<Result<(), Refusal>, Closed> {
        if self.transaction.is_open() {
            return Ok(Err("ERR Command not allowed inside a transaction".into()));
        }

        if command.is_added {
            match self.admit_subscriptions(command.kind, names).await {
                Ok(memory) => self.open_subscriptions(memory).await?,
                Err(refusal) => return Ok(Err(refusal)),
            }
        }
        self.flush().await?;

        if !names.is_empty() {
            for chunk in names.chunks(SUBSCRIPTION_CHANGES_MAX) {
                self.change_some(command, chunk).await?;
            }
        } else {
            self.unsubscribe_all(command).await?;
        }

        self.subscriptions
            .take_if(|subscriptions| subscriptions.names.iter().all(BTreeSet::is_empty));
        Ok(Ok(()))
    }

    /// Waits until [`Session::send_messages`] has something to do.
    pub async fn message_arrival(&self) {
        let Some(subscriptions) = &self.subscriptions else {
            return self.invalidation_arrival().await;
        };

        tokio::select! {
            () = subscriptions.mailbox.filled() => {}
            () = subscriptions.feed.ended.cancelled() => {}
            () = self.invalidation_arrival() => {}
        }
    }

    /// Sends the waiting invalidations, and some of the waiting messages. Returns true if it has reached the
    /// confirmation of a change. The replies of all executed commands must have been queued.
    pub async fn send_messages(&self) -> Result<bool, Closed> {
        self.send_invalidations().await?;

        let Some(subscriptions) = &self.subscriptions else {
            return Ok(false);
        };
        self.reauthorize_receiver(&subscriptions.table)?;

        let mut out = ReplyWriter::new(self.pipeline.protocol);
        let mut is_confirmed = false;

        while !is_confirmed && out.position() < MESSAGE_BATCH_BYTES {
            match subscriptions.mailbox.pop() {
                Some(Letter::Message(message, pattern)) => {
                    self.write_message(&message, pattern, &mut out).await?
                }
                Some(Letter::Confirmation) => is_confirmed = true,
                None if out.position() == 0 && subscriptions.feed.ended.is_cancelled() => {
                    return Err(Closed);
                }
                None => break,
            }
        }

        self.send_charged(out.into_bytes().into()).await?;
        Ok(is_confirmed)
    }

    async fn admit_subscriptions(
        &mut self,
        kind: SubscriptionKind,
        names: &[&[u8]],
    ) -> Result<SubscriptionMemory, Refusal> {
        self.authorize(Access::Read).await?;
        self.admit_read().await?;

        if names.iter().any(|name| name.len() > CHANNEL_BYTES_MAX) {
            return Err("ERR a channel name or pattern may have at most 4,096 bytes".into());
        }

        let budget = &self.listener.subscription_memory;
        let held = self.subscriptions.as_ref().map(|own| &own.memory);
        SubscriptionMemory::reserve(budget, self.pipeline.user(), held, (kind, names))
    }

    async fn open_subscriptions(&mut self, memory: SubscriptionMemory) -> Result<(), Closed> {
        if let Some(subscriptions) = &mut self.subscriptions {
            subscriptions.memory.merge(memory);
            return Ok(());
        }

        let group = self
            .existing_table()
            .ok_or(Closed)?
            .partition(CHANNELS_PARTITION)
            .group;
        let feed = self
            .listener
            .broker
            .tables
            .feed(group)
            .await
            .ok_or(Closed)?;
        let mailbox = feed.mailbox(self.closing.clone(), memory.user().cloned());

        self.subscriptions = Some(Box::new(Subscriptions {
            names: Default::default(),
            table: self.table_name(),
            feed,
            mailbox,
            memory,
            _counted: Arc::clone(&self.listener.broker.tables.redis_subscribers),
        }));
        Ok(())
    }

    async fn unsubscribe_all(&mut self, command: SubscriptionCommand) -> Result<(), Closed> {
        let names: Vec<Bytes> = self
            .subscriptions
            .iter()
            .flat_map(|own| &own.names[command.kind as usize])
            .cloned()
            .collect();

        if names.is_empty() {
            let mut out = ReplyWriter::new(self.pipeline.protocol);
            self.write_confirmation(command, None, &mut out);
            self.pipeline.push_reply(out.into_bytes());
        }

        for chunk in names.chunks(SUBSCRIPTION_CHANGES_MAX) {
            self.change_some(command, chunk).await?;
        }

        Ok(())
    }

    /// Changes subscriptions, and confirms them once the leader has.
    async fn change_some(
        &mut self,
        command: SubscriptionCommand,
        names: &[impl AsRef<[u8]>],
    ) -> Result<(), Closed> {
        let mut confirmations = ReplyWriter::new(self.pipeline.protocol);
        let mut changed = Vec::new();

        for name in names {
            let name = name.as_ref();
            if let Some(own) = &mut self.subscriptions {
                changed.extend(own.apply(command, name));
            }

            self.write_confirmation(command, Some(name), &mut confirmations);
        }

        if let Some(subscriptions) = &self.subscriptions
            && !changed.is_empty()
        {
            subscriptions.report(command.kind, changed, command.is_added);

            while !self.send_messages().await? {
                self.message_arrival().await;
            }
        }

        self.send_charged(confirmations.into_bytes().into()).await
    }

    fn write_confirmation(
        &self,
        command: SubscriptionCommand,
        name: Option<&[u8]>,
        out: &mut ReplyWriter,
    ) {
        out.push(3);
        out.bulk(command.name);
        out.optional(name);
        out.count(
            self.subscriptions
                .as_ref()
                .map_or(0, |own| own.count(command.kind)),
        );
    }

    async fn write_message(
        &self,
        message: &ChannelMessage,
        pattern: Option<Bytes>,
        out: &mut ReplyWriter,
    ) -> Result<(), Closed> {
        if let Some(pattern) = pattern {
            out.push(4);
            out.bulk("pmessage");
            out.bulk(pattern);
        } else {
            out.push(3);
            out.bulk(if message.kind == ShardChannel {
                "smessage"
            } else {
                "message"
            });
        }

        for string in [&message.channel, &message.payload] {
            if string.len() < MESSAGE_BATCH_BYTES {
                out.bulk(string);
                continue;
            }

            // A large string is not copied for each subscriber.
            out.raw(format!("${}\r\n", string.len()).as_bytes());
            let head = std::mem::replace(out, ReplyWriter::new(self.pipeline.protocol));
            self.send_charged(head.into_bytes().into()).await?;
            self.send_charged(string.clone()).await?;
            out.raw(b"\r\n");
        }

        Ok(())
    }

    async fn send_charged(&self, encoded: Bytes) -> Result<(), Closed> {
        self.charge(QuotaKind::Fetch, encoded.len()).await;
        self.output.send_messages(encoded).await
    }

    /// Fails if the client may no longer receive the messages and invalidations of a table.
    pub fn reauthorize_receiver(&self, table: &str) -> Result<(), Closed> {
        let admission = &self.listener.broker.admission;
        let has_login = self
            .login
            .as_ref()
            .is_none_or(|login| admission.is_login_valid(login));

        if !has_login || *table != *self.table_name() {
            return Err(Closed);
        }

        self.require(Operation::Read).or(Err(Closed))
    }
}
