//! The balancer's thresholds and periods. Periods are counted in report intervals.

use core::time::Duration;

/// The time constant of the smoothed traffic.
pub const SMOOTHING_INTERVALS: u32 = 12;

/// The wait after an event that distorts the smoothed traffic. Less than a tenth of the distortion remains.
pub const MEASURING_INTERVALS: u32 = 30;

/// The wait after a restart, which erases the broker's smoothed traffic. Less than a thousandth of it is then missing.
/// A missing tenth would equal [`GAIN_PERCENT`], and move replicas in a balanced cluster.
pub const RESTART_INTERVALS: u32 = 90;

/// The time between plans. It lets every report show the effect of the last moves.
pub const PLAN_INTERVALS: u32 = 3;

/// The age at which a plan's remaining moves are planned again.
pub const PLAN_LIFETIME_INTERVALS: u32 = 60;

/// The age at which a report is stale, but at least [`REPORT_LIFETIME_MIN`].
pub const REPORT_LIFETIME_INTERVALS: u32 = 3;

/// The age below which no report is stale.
pub const REPORT_LIFETIME_MIN: Duration = Duration::from_secs(5);

/// The time without progress after which a requested rebalance stops waiting for new leaders, in addition to the lifetime
/// of a report. By default, a broker takes over leaderships once it has been healthy for 30 s.
pub const LEADER_WAIT: Duration = Duration::from_secs(60);

/// The time between ticks while nothing moves.
pub const IDLE_TICK: Duration = Duration::from_secs(1);

/// The time between ticks during a rebalance.
pub const BUSY_TICK: Duration = Duration::from_millis(250);

/// The most that one tick adds to a broker's downtime. A longer gap means that the controller itself was paused.
pub const TICK_GAP_MAX: Duration = Duration::from_secs(5);

/// The leader transfers that start in one tick. Clients must discover each new leader.
pub const TRANSFERS_PER_TICK: usize = 4;

/// The copies that start in one tick. Each is a command to the controller.
pub const COPIES_PER_TICK: usize = 32;

/// The share of a broker's traffic that a plan must take away, or of its fair share of replicas that it must add.
pub const GAIN_PERCENT: u64 = 10;

/// The distance from the mean traffic within which a broker counts as balanced.
pub const TRAFFIC_TOLERANCE_PERCENT: u64 = 5;

/// The share of the mean traffic above which a broker's largest partition may be reported as hot.
pub const HOT_PERCENT: u64 = 115;

/// A broker is filled if it has less than this part of its fair share of the replicas.
pub const UNDERFILLED_PERCENT: u64 = 75;

/// The percentage points below the usage limit at which the relief of a broker ends.
pub const RELIEF_MARGIN: u32 = 5;

/// The percentage points below the usage limit that the target of a relief or of a rack move keeps free.
pub const TARGET_MARGIN: u32 = 2;

/// The same for traffic and fill moves. It exceeds [`RELIEF_MARGIN`], so that they do not undo a relief.
pub const OPTIONAL_TARGET_MARGIN: u32 = 10;

/// The use of a disk or of table memory beyond which not even a lost replica is restored there.
pub const USAGE_PERCENT_CEILING: u32 = 90;

/// The use of its target's disk at which a running copy is cancelled.
pub const USAGE_PERCENT_ABORT: u32 = 95;

/// A table splits by load only until it has this many regions per broker, because regions never merge.
pub const REGIONS_PER_BROKER_MAX: usize = 2;
