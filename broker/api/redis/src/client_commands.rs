//! `CLIENT`. A caller sees only the connections that use its own table.

use crate::clients::{ClientEntry, ClientStatus, Interruption};
use crate::limits::CLIENT_FILTERS_MAX;
use crate::local_commands::{shown, subcommand, unknown_subcommand};
use crate::session::{Refusal, Session};
use raftline_collections::{CollectOrdered, Order};
use raftline_proto::access::Operation;
use raftline_proto::resp::parse_integer;
use raftline_proto::resp::reply::ReplyWriter;
use raftline_shard::topic_configs::tables::TableKind;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A condition that a connection must meet.
enum ClientFilter<'a> {
    Ids(BTreeSet<u64>),
    OtherThan(u64),
    Address(&'a [u8]),
    User(&'a [u8]),
    IsSubscriber(bool),
    Nobody,
}

impl ClientFilter<'_> {
    fn of_ids(ids: &[&[u8]], error: &str) -> Result<Self, Refusal> {
        let ids: Option<Vec<u64>> = ids
            .iter()
            .map(|id| parse_integer(id).map(i64::cast_unsigned))
            .collect();
        ids.map(|ids| Self::Ids(ids.into_iter().collect_set()))
            .ok_or_else(|| error.into())
    }

    fn of_type(name: &[u8]) -> Result<Self, Refusal> {
        match &*shown(name).to_ascii_lowercase() {
            "normal" => Ok(Self::IsSubscriber(false)),
            "pubsub" => Ok(Self::IsSubscriber(true)),
            "master" | "replica" | "slave" => Ok(Self::Nobody),
            name => Err(format!("ERR Unknown client type '{name}'")),
        }
    }

    fn accepts(&self, entry: &ClientEntry, status: &ClientStatus) -> bool {
        match self {
            Self::Ids(ids) => ids.contains(&entry.id),
            Self::OtherThan(id) => entry.id != *id,
            Self::Address(address) => entry.address_text().as_bytes() == *address,
            Self::User(user) => status.user().as_bytes() == *user,
            Self::IsSubscriber(wanted) => status.is_subscriber() == *wanted,
            Self::Nobody => false,
        }
    }
}

impl Session {
    pub fn client(&mut self, args: &[&[u8]], out: &mut ReplyWriter) -> Result<(), Refusal> {
        let name = Arc::clone(&self.context.client_id);

        match (&*subcommand(args), &args[2..]) {
            ("id", []) => out.integer(self.id.cast_signed()),
            ("getname", []) => out.optional(Some(name.as_bytes()).filter(|name| !name.is_empty())),
            ("setname", [name]) => self.set_name(name).map(|()| out.ok())?,
            ("setinfo", [_, _]) | ("no-evict" | "no-touch", [_]) => out.ok(),
            ("info", []) => out.verbatim(&self.client_line(&self.entry)),
            ("list", options) => out.verbatim(&self.list_clients(options)?),
            // A local command runs when it is queued, so `DISCARD` could not undo these.
            ("caching" | "kill" | "tracking" | "unblock", _) if self.transaction.is_open() => {
                return Err("ERR Command not allowed inside a transaction".into());
            }
            ("caching", [choice]) => self.set_caching(choice).map(|()| out.ok())?,
            ("tracking", [switch, options @ ..]) => {
                self.set_tracking(switch, options)?;
                out.ok();
            }
            ("kill", [address]) => match self.kill(&[ClientFilter::Address(address)])? {
                0 => return Err("ERR No such client".into()),
                _ => out.ok(),
            },
            ("kill", options @ [_, ..]) => {
                let filters = self.kill_filters(options)?;
                out.count(self.kill(&filters)?);
            }
            ("unblock", [id]) => out.flag(self.unblock(id, b"timeout")?),
            ("unblock", [id, reason]) => out.flag(self.unblock(id, reason)?),
            _ => return Err(unknown_subcommand(args)),
        }

        Ok(())
    }

    /// Returns the address that this broker advertises to Redis clients.
    pub fn local_address(&self) -> &str {
        let options = &self.listener.broker.tables.options;
        options.redis_address.as_deref().unwrap_or_default()
    }

    fn list_clients(&self, options: &[&[u8]]) -> Result<String, Refusal> {
        self.require(Operation::Describe)?;

        let filter = match options {
            [] => None,
            [option, name] if option.eq_ignore_ascii_case(b"type") => {
                Some(ClientFilter::of_type(name)?)
            }
            [option, _, ..] if option.eq_ignore_ascii_case(b"id") => Some(ClientFilter::of_ids(
                &options[1..],
                "ERR Invalid client ID",
            )?),
            _ => return Err(SYNTAX.into()),
        };

        let clients = self.find_clients(filter.as_slice());
        Ok(clients
            .iter()
            .map(|entry| self.client_line(entry))
            .collect())
    }

    fn kill_filters<'a>(&self, options: &[&'a [u8]]) -> Result<Vec<ClientFilter<'a>>, Refusal> {
        let (pairs, rest) = options.as_chunks::<2>();
        if !rest.is_empty() || pairs.len() > CLIENT_FILTERS_MAX {
            return Err(SYNTAX.into());
        }

        let mut filters = Vec::new();
        let mut skips_caller = true;
        for &[option, value] in pairs {
            match &*shown(option).to_ascii_lowercase() {
                "id" => filters.push(ClientFilter::of_ids(
                    &[value],
                    "ERR client-id should be greater than 0",
                )?),
                "type" => filters.push(ClientFilter::of_type(value)?),
                "user" => filters.push(ClientFilter::User(value)),
                "addr" => filters.push(ClientFilter::Address(value)),
                "laddr" if value == self.local_address().as_bytes() => {}
                "laddr" => filters.push(ClientFilter::Nobody),
                "skipme" if value.eq_ignore_ascii_case(b"yes") => skips_caller = true,
                "skipme" if value.eq_ignore_ascii_case(b"no") => skips_caller = false,
                _ => return Err(SYNTAX.into()),
            }
        }

        filters.extend(skips_caller.then_some(ClientFilter::OtherThan(self.id)));
        Ok(filters)
    }

    fn kill(&mut self, filters: &[ClientFilter<'_>]) -> Result<usize, Refusal> {
        let targets = self.find_targets(filters)?;

        for target in &targets {
            if target.id == self.id {
                self.closes_after_reply = true;
            } else {
                self.listener.clients.lock().remove(&target.id);
                target.closing.cancel();
            }
        }

        Ok(targets.len())
    }

    /// Returns whether the client was blocked. An attempt in flight completes first, and may still return an item.
    fn unblock(&self, id: &[u8], reason: &[u8]) -> Result<bool, Refusal> {
        let interruption = match &*shown(reason).to_ascii_lowercase() {
            "timeout" => Interruption::Timeout,
            "error" => Interruption::Error,
            _ => return Err("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR".into()),
        };

        let filter = ClientFilter::of_ids(&[id], "ERR value is not an integer or out of range")?;
        let targets = self.find_targets(&[filter])?;
        let sender = targets
            .first()
            .and_then(|target| target.status.lock().unblock.take());

        Ok(sender.is_some_and(|sender| sender.send(interruption).is_ok()))
    }

    /// Finds connections to interrupt. Those of other users need permission to alter the table.
    fn find_targets(&self, filters: &[ClientFilter<'_>]) -> Result<Vec<Arc<ClientEntry>>, Refusal> {
        let targets = self.find_clients(filters);
        let caller = Some(&self.context.principal);

        if targets
            .iter()
            .any(|target| target.status.lock().principal.as_ref() != caller)
        {
            self.require(Operation::Alter)?;
        }

        Ok(targets)
    }

    fn find_clients(&self, filters: &[ClientFilter<'_>]) -> Vec<Arc<ClientEntry>> {
        let tables = &self.listener.broker.tables;
        let table = self.table_name();
        let uses_table = |principal: &str| tables.table_of(principal, TableKind::Redis) == table;

        let mut clients: Vec<_> = self.listener.clients.lock().values().cloned().collect();
        clients.retain(|entry| {
            let status = entry.status.lock();
            filters.iter().all(|filter| filter.accepts(entry, &status))
                && status.principal.as_deref().is_some_and(uses_table)
        });

        clients.order_by_key(|entry| entry.id);
        clients
    }

    fn client_line(&self, entry: &ClientEntry) -> String {
        let now = self.listener.broker.clock.monotonic();
        let status = entry.status.lock();
        let [channels, patterns, shard_channels] = status.subscriptions;

        // Client libraries fail without the fields of Redis' buffers, which have no counterpart here.
        format!(
            "id={id} addr={address} laddr={local} fd=-1 name={name} age={age} idle={idle} flags={flags} \
             db={database} sub={channels} psub={patterns} ssub={shard_channels} multi={queued} qbuf=0 \
             qbuf-free=0 argv-mem=0 multi-mem={bytes} rbs=0 rbp=0 obl=0 oll=0 omem=0 tot-mem={bytes} \
             events=r cmd={command} user={user} redir=-1 resp={protocol}\n",
            id = entry.id,
            address = entry.address_text(),
            local = self.local_address(),
            name = status.name,
            age = now.since(entry.connected_at).as_secs(),
            idle = now.since(status.active_at).as_secs(),
            flags = flags(&status),
            database = status.database,
            queued = status.queued.map_or(-1, usize::cast_signed),
            bytes = status.transaction_bytes,
            command = status.command.unwrap_or("NULL"),
            user = status.user().replace(char::is_whitespace, "_"),
            protocol = 2 + u8::from(status.is_resp3),
        )
    }
}

fn flags(status: &ClientStatus) -> String {
    let all = [
        ('P', status.is_subscriber()),
        ('x', status.queued.is_some()),
        ('b', status.unblock.is_some()),
        ('r', status.reads_anywhere),
    ];
    let flags: String = all
        .into_iter()
        .filter_map(|(flag, is_set)| is_set.then_some(flag))
        .collect();

    if flags.is_empty() { "N".into() } else { flags }
}

pub(crate) const SYNTAX: &str = "ERR syntax error";
