//! The arguments that select keys, which `delete`, `scan` and `watch` share.

use crate::support::failure::{Code, require};
use bytes::Bytes;
use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};
use raftline_client::{KeyRange, RedisTable};
use raftline_tables::redis::limits::DATABASES;
use std::os::unix::ffi::OsStringExt as _;

/// One key, a prefix, or a range. Without any of them, the whole table.
#[derive(Clone, Debug, Args)]
pub(super) struct KeySelection {
    /// Select only this key.
    #[arg(value_parser = key_parser(), conflicts_with_all = ["prefix", "from", "until"])]
    key: Option<Bytes>,
    /// Select the keys that start with this text.
    #[arg(long, value_parser = key_parser(), conflicts_with_all = ["from", "until"])]
    prefix: Option<Bytes>,
    /// Select this key and all greater ones.
    #[arg(long, value_name = "KEY", value_parser = key_parser())]
    from: Option<Bytes>,
    /// Select the keys that sort before this one.
    #[arg(long, value_name = "KEY", value_parser = key_parser())]
    until: Option<Bytes>,
}

impl KeySelection {
    /// Returns the key, if exactly one is selected by name.
    pub(super) const fn single_key(&self) -> Option<&Bytes> {
        self.key.as_ref()
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.key.as_ref().is_none_or(|only| only == key)
            && self
                .prefix
                .as_ref()
                .is_none_or(|prefix| key.starts_with(prefix))
            && self.from.as_ref().is_none_or(|from| key >= from)
            && self.until.as_ref().is_none_or(|until| key < until)
    }

    /// Returns the selected keys.
    ///
    /// # Errors
    /// The bounds are in the wrong order.
    pub(super) fn into_range(self) -> anyhow::Result<KeyRange> {
        let from = self.from.unwrap_or_default();
        Ok(match (self.key, self.prefix, self.until) {
            (Some(key), ..) => KeyRange::key(key),
            (None, Some(prefix), _) => KeyRange::prefix(prefix),
            (None, None, Some(until)) => {
                require!(
                    from < until,
                    Code::InvalidArgument,
                    "the range is empty: --from must be below --until, even with --reverse"
                );
                KeyRange::between(from, until)
            }
            (None, None, None) => KeyRange::starting_at(from),
        })
    }
}

/// The option that chooses a numbered database of a Redis table.
#[derive(Clone, Copy, Debug, Args)]
pub(super) struct DatabaseChoice {
    /// Use this numbered database of a Redis table [default: 0, or all for `watch`].
    #[arg(long = "database", value_name = "N", value_parser = clap::value_parser!(u8).range(..i64::from(DATABASES)))]
    pub(super) number: Option<u8>,
}

impl DatabaseChoice {
    pub(super) fn of(self, table: &RedisTable) -> RedisTable {
        table.database(self.number.unwrap_or(0))
    }

    pub(super) fn includes(self, database: u8) -> bool {
        self.number.is_none_or(|number| number == database)
    }
}

/// Accepts any bytes except none. An unset shell variable in `--prefix "$P"` must not select the whole table.
pub(super) fn key_parser() -> impl TypedValueParser<Value = Bytes> {
    OsStringValueParser::new().try_map(|text| {
        if text.is_empty() {
            Err("the value must not be empty")
        } else {
            Ok(Bytes::from(text.into_vec()))
        }
    })
}

/// Returns a key as one line of text, for messages.
pub(super) fn key_text(key: &[u8]) -> String {
    crate::support::output::printable(&String::from_utf8_lossy(key))
}
