//! The free capacity that brokers report in heartbeats, by which new partitions are placed.

/// A broker's free disk space and table memory. `None` means unknown or unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FreeCapacity {
    pub disk: Option<Headroom>,
    pub memory: Option<Headroom>,
}

impl FreeCapacity {
    /// Adopts the measurements that differ clearly from the reported ones. Each change is an event for every shard of
    /// every broker, so small fluctuations must not cause one.
    pub(crate) fn follow(&mut self, measured: Self) {
        for (reported, measured) in [
            (&mut self.disk, measured.disk),
            (&mut self.memory, measured.memory),
        ] {
            if !reported
                .zip(measured)
                .is_some_and(|(old, new)| old.is_close_to(new))
            {
                *reported = measured;
            }
        }
    }
}

/// The unused part of one resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Headroom {
    pub free_bytes: u64,
    pub used_percent: u32,
}

impl Headroom {
    /// The most by which a reported `used_percent` differs from the measured one.
    pub(crate) const PERCENT_ERROR_MAX: u32 = 1;

    /// Returns the headroom of a resource, or `None` if its limit is zero.
    #[must_use]
    pub fn new(used_bytes: u64, limit_bytes: u64) -> Option<Self> {
        let used_bytes = used_bytes.min(limit_bytes);
        let percent = (u128::from(used_bytes) * 100).checked_div(limit_bytes.into())?;

        Some(Self {
            free_bytes: limit_bytes - used_bytes,
            used_percent: u32::try_from(percent).ok()?,
        })
    }

    const fn is_close_to(self, other: Self) -> bool {
        self.free_bytes.abs_diff(other.free_bytes) <= self.free_bytes / 8
            && self.used_percent.abs_diff(other.used_percent) <= Self::PERCENT_ERROR_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clear_changes_are_reported() {
        let measured = |used| FreeCapacity {
            disk: Headroom::new(used, 1000),
            memory: None,
        };
        let mut reported = FreeCapacity::default();

        for (used, expected) in [
            (500, 500),
            (499, 500),
            (519, 500),
            (520, 520),
            (519, 520),
            (990, 990),
            (995, 995),
        ] {
            reported.follow(measured(used));
            assert_eq!(reported, measured(expected));
        }
    }
}
