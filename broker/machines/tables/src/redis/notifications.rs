//! Keyspace notifications. An event is collected and undone together with the changes that it describes, and is
//! published like a message when they commit. `commands::events` names the events of commands.

use super::cell::Cell;
use alloc::format;
use alloc::vec::Vec;
use bytes::Bytes;
use raftline_proto::redis::{Publication, SubscriptionKind};
use raftline_shard::topic_configs::notifications::NotificationFlags;

/// Something that has happened to a key.
#[derive(Debug)]
pub(super) struct KeyEvent {
    /// The letter that selects the event in `notify-keyspace-events`.
    pub class: char,
    pub name: &'static str,
    pub key: Cell,
}

impl KeyEvent {
    pub const fn expired(key: Cell) -> Self {
        Self {
            class: 'x',
            name: "expired",
            key,
        }
    }

    /// Returns the event's message for each selected kind of channel.
    pub fn messages(&self, flags: NotificationFlags) -> Vec<Publication> {
        let database = self.key.database();
        let message = |channel: Vec<u8>, payload: &[u8]| Publication {
            kind: SubscriptionKind::Channel.into(),
            channel: channel.into(),
            payload: Bytes::copy_from_slice(payload),
            patterns: Vec::new(),
        };

        let mut messages = Vec::new();
        if flags.has('K') {
            let prefix = format!("__keyspace@{database}__:");
            let channel = [prefix.as_bytes(), self.key.name()].concat();
            messages.push(message(channel, self.name.as_bytes()));
        }
        if flags.has('E') {
            let channel = format!("__keyevent@{database}__:{}", self.name);
            messages.push(message(channel.into_bytes(), self.key.name()));
        }

        messages
    }
}
