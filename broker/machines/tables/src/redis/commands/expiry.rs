//! The commands that read and change a key's time to live. The log gets a point in time, not a duration.

use super::arguments::{command_name, integer, is, shown};
use super::{CommandCall, Done};
use crate::redis::cell::KeyInfo;
use crate::redis::database::Failure;
use alloc::format;

/// The meaning of a number that describes an expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TimeUnit {
    Seconds,
    Millis,
    UnixSeconds,
    UnixMillis,
}

impl TimeUnit {
    pub fn of_option(word: &[u8]) -> Option<Self> {
        let options = [
            ("ex", Self::Seconds),
            ("px", Self::Millis),
            ("exat", Self::UnixSeconds),
            ("pxat", Self::UnixMillis),
        ];
        options
            .into_iter()
            .find(|(name, _)| is(word, name))
            .map(|(_, unit)| unit)
    }

    /// Parses a positive amount into milliseconds since 1970.
    pub fn positive_deadline(
        self,
        amount: &[u8],
        now: i64,
        args: &[&[u8]],
    ) -> Result<i64, Failure> {
        let amount = Some(integer(amount)?).filter(|amount| *amount > 0);
        amount
            .and_then(|amount| self.deadline(amount, now))
            .ok_or_else(|| invalid_time(args))
    }

    fn deadline(self, amount: i64, now: i64) -> Option<i64> {
        let (millis, origin) = self.scale(now);
        amount.checked_mul(millis)?.checked_add(origin)
    }

    /// Returns the milliseconds in one unit, and the time from which the units count.
    const fn scale(self, now: i64) -> (i64, i64) {
        match self {
            Self::Seconds => (1000, now),
            Self::Millis => (1, now),
            Self::UnixSeconds => (1000, 0),
            Self::UnixMillis => (1, 0),
        }
    }
}

pub(super) fn get(CommandCall { db, args, out }: CommandCall<'_>, unit: TimeUnit) -> Done {
    let (millis, origin) = unit.scale(db.now);
    let rounded = |at: i64| at.saturating_sub(origin).max(0).saturating_add(millis / 2) / millis;
    out.integer(
        db.store
            .key(args[1])
            .map_or(-2, |key| key.info().expires_at.map_or(-1, rounded)),
    );
    Ok(())
}

pub(super) fn set(CommandCall { db, args, out }: CommandCall<'_>, unit: TimeUnit) -> Done {
    const OPTIONS: [&str; 4] = ["nx", "xx", "gt", "lt"];

    if let Some(unknown) = args[3..]
        .iter()
        .find(|word| !OPTIONS.iter().any(|option| is(word, option)))
    {
        return Err(format!("ERR Unsupported option {}", shown(unknown)).into());
    }

    let [nx, xx, gt, lt] = OPTIONS.map(|option| args[3..].iter().any(|word| is(word, option)));
    if nx && (xx || gt || lt) {
        return Err("ERR NX and XX, GT or LT options at the same time are not compatible".into());
    }
    if gt && lt {
        return Err("ERR GT and LT options at the same time are not compatible".into());
    }

    let at = unit
        .deadline(integer(args[2])?, db.now)
        .ok_or_else(|| invalid_time(args))?;
    let is_allowed = |info: KeyInfo| match info.expires_at {
        None => !xx && !gt,
        Some(old) => !nx && (!gt || at > old) && (!lt || at < old),
    };
    let key = db
        .store
        .key(args[1])
        .filter(|key| is_allowed(key.info()))
        .cloned();

    out.flag(key.is_some());
    key.map_or(Ok(()), |key| {
        db.set_key(
            args[1],
            KeyInfo {
                expires_at: Some(at),
                ..key.info()
            },
            key.value(),
        )
    })
}

pub(super) fn persist(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let key = db
        .store
        .key(args[1])
        .filter(|key| key.info().expires_at.is_some())
        .cloned();
    out.flag(key.is_some());

    key.map_or(Ok(()), |key| {
        db.set_key(
            args[1],
            KeyInfo {
                expires_at: None,
                ..key.info()
            },
            key.value(),
        )
    })
}

fn invalid_time(args: &[&[u8]]) -> Failure {
    format!(
        "ERR invalid expire time in '{}' command",
        command_name(args)
    )
    .into()
}
