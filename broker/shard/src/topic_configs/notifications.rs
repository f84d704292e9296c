//! The config that selects the keyspace notifications of a Redis table. Its letters are those of Redis'
//! `notify-keyspace-events`.

use super::table::RAFTLINE_TABLE_REDIS_NOTIFICATIONS;
use super::tables::{TableKind, refusal};
use crate::types::ControllerError;
use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;

/// The name of the topic config.
pub const NOTIFICATIONS: &str = RAFTLINE_TABLE_REDIS_NOTIFICATIONS.name;

/// The selected classes of events and kinds of channel, with one bit for each letter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NotificationFlags(u16);

impl NotificationFlags {
    /// Returns the flags of a topic with these configs.
    #[must_use]
    pub fn of(configs: &BTreeMap<String, String>) -> Self {
        Self::parse(letters(configs)).unwrap_or_default()
    }

    /// Parses letters in any order.
    ///
    /// # Errors
    /// Returns a message that names the first unsupported letter.
    pub fn parse(letters: &str) -> Result<Self, String> {
        let mut bits = 0;

        for letter in letters.chars() {
            bits |= match LETTERS.find(letter) {
                Some(index) => 1 << index,
                None if letter == 'A' => ALL_CLASSES,
                None => {
                    return Err(format!(
                        "the event class {letter:?} is not supported. Use the letters A{LETTERS}"
                    ));
                }
            };
        }

        Ok(Self(bits))
    }

    /// Returns whether a letter other than `A` is selected.
    #[must_use]
    pub fn has(self, letter: char) -> bool {
        LETTERS
            .find(letter)
            .is_some_and(|index| self.0 & (1 << index) != 0)
    }

    /// Returns whether any event is sent, which takes both a class and a kind of channel.
    #[must_use]
    pub const fn is_enabled(self) -> bool {
        self.0 & ALL_CLASSES != 0 && self.0 & !ALL_CLASSES != 0
    }

    /// Returns the letters as Redis reports them.
    #[must_use]
    pub fn text(self) -> String {
        let letters: String = LETTERS.chars().filter(|letter| self.has(*letter)).collect();

        match letters.strip_prefix(&LETTERS[..CLASSES]) {
            Some(channels) => format!("A{channels}"),
            None => letters,
        }
    }
}

/// Checks that a topic can send the notifications that its configs select.
///
/// # Errors
/// Fails for an unsupported letter, and for a sharded table.
pub(super) fn check(configs: &BTreeMap<String, String>) -> Result<(), ControllerError> {
    let refuse = |why| refusal(&RAFTLINE_TABLE_REDIS_NOTIFICATIONS, configs, why);
    let flags = NotificationFlags::parse(letters(configs)).map_err(refuse)?;

    if flags.is_enabled() && TableKind::of(configs) == Some(TableKind::ShardedRedis) {
        let why = "a sharded table sends no keyspace notifications. Use a table with one partition, or read \
            the table's topic as a change feed";
        return Err(refuse(why.to_owned()));
    }

    Ok(())
}

fn letters(configs: &BTreeMap<String, String>) -> &str {
    configs.get(NOTIFICATIONS).map_or("", |text| text.trim())
}

/// The classes, followed by the two kinds of channel. The classes `e` and `d` have no events, because a table evicts
/// no keys and has no modules.
const LETTERS: &str = "g$lshzxetdKE";
const CLASSES: usize = 10;
const ALL_CLASSES: u16 = (1 << CLASSES) - 1;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_are_reported_as_in_valkey() {
        for (given, reported, is_enabled) in [
            ("", "", false),
            ("K", "K", false),
            ("A", "A", false),
            ("Egx", "gxE", true),
            ("KEA", "AKE", true),
            ("gxE$lshzetdK", "AKE", true),
        ] {
            let flags = NotificationFlags::parse(given).unwrap();
            assert_eq!(flags.text(), reported);
            assert_eq!(flags.is_enabled(), is_enabled, "{given}");
        }
    }

    #[test]
    fn notifications_that_would_not_be_sent_are_refused() {
        for (kind, letters, is_valid) in [
            (TableKind::Redis, "Ex", true),
            (TableKind::Redis, "Em", false),
            (TableKind::Redis, "En", false),
            (TableKind::ShardedRedis, "Ex", false),
            (TableKind::ShardedRedis, "", true),
        ] {
            let mut configs = kind.configs();
            configs.insert(NOTIFICATIONS.to_owned(), letters.to_owned());
            assert_eq!(check(&configs).is_ok(), is_valid, "{kind:?} {letters}");
        }
    }
}
