//! Derives a run's faults from its seed. Each fault is randomly enabled and then given a random strength.

/// The splitmix64 random generator.
#[derive(Clone, Debug)]
pub struct Random(u64);

impl Random {
    pub fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    /// Returns true `permille` times in a thousand.
    pub fn chance(&mut self, permille: u64) -> bool {
        self.below(1000) < permille
    }
}

/// The faults of one run. Rates are in permille and times in µs.
#[derive(Clone, Debug)]
pub struct Faults {
    /// The factor by which all durations, including timeouts, are shortened. A value of 10 gives many short terms.
    pub pace: u64,
    pub voters: u32,
    pub learners: u32,
    pub pre_vote: bool,
    pub eager: bool,
    pub drop: u64,
    pub duplicate: u64,
    /// Whether messages of one link may overtake each other.
    pub reorder: bool,
    /// The rate of messages that are delayed by up to `late_us`.
    pub late: u64,
    pub late_us: u64,
    pub sync_us_max: u64,
    pub save_us_max: u64,
    /// The mean interval between crashes, in microseconds.
    pub crash_every_us: Option<u64>,
    /// The rate of leaders that crash right after their election.
    pub crash_new_leader: u64,
    /// Whether peers notice a crash immediately, because their connection is refused.
    pub crash_is_seen: bool,
    pub partition_every_us: Option<u64>,
    pub full_every_us: Option<u64>,
    pub trim_every_us: Option<u64>,
    pub transfer_every_us: Option<u64>,
    pub busy: u64,
    pub small_windows: bool,
    pub small_batches: bool,
    pub memory_acks: bool,
    pub propose_every_us: u64,
    /// The interval of random membership changes. Adds two spare replicas that may join.
    pub change_every_us: Option<u64>,
    /// The interval of replica reassignments. Adds three spare nodes.
    pub move_every_us: Option<u64>,
}

impl Faults {
    pub fn draw(seed: u64) -> Self {
        let mut random = Random::new(seed ^ 0x00fa_0175);
        let mut every = |coin: u64, from: u64, up_to: u64| {
            let on = random.chance(coin);
            let rate = from + random.below(up_to - from);
            on.then_some(rate)
        };
        let pace = if every(500, 1, 2).is_some() { 10 } else { 1 };

        Self {
            pace,
            crash_is_seen: every(500, 1, 2).is_some(),
            crash_new_leader: every(300, 100, 700).unwrap_or(0),
            voters: match every(1000, 0, 10) {
                Some(0) => 1,
                Some(1) => 2,
                Some(2) => 4,
                Some(3..6) => 5,
                _ => 3,
            },
            learners: u32::from(every(250, 1, 2).is_some()),
            pre_vote: every(150, 1, 2).is_none(),
            eager: every(300, 1, 2).is_some(),
            drop: every(500, 1, 250).unwrap_or(0),
            reorder: every(500, 1, 2).is_some(),
            duplicate: every(500, 1, 250).unwrap_or(0),
            late: every(500, 1, 200).unwrap_or(0),
            late_us: every(1000, 20_000, 3_000_000).unwrap_or(0) / pace,
            sync_us_max: (every(500, 2_000, 1_000_000).unwrap_or(2_000) / pace).max(1),
            save_us_max: (every(300, 2_000, 600_000).unwrap_or(2_000) / pace).max(1),
            crash_every_us: every(600, 200_000, 4_000_000).map(|us| us / pace),
            partition_every_us: every(600, 200_000, 3_000_000).map(|us| us / pace),
            full_every_us: every(250, 500_000, 4_000_000).map(|us| us / pace),
            trim_every_us: every(300, 100_000, 2_000_000).map(|us| us / pace),
            transfer_every_us: every(300, 100_000, 2_000_000).map(|us| us / pace),
            busy: every(300, 1, 300).unwrap_or(0),
            small_batches: every(400, 1, 2).is_some(),
            small_windows: every(400, 1, 2).is_some(),
            memory_acks: every(300, 1, 2).is_some(),
            propose_every_us: every(1000, 2_000, 60_000).unwrap_or(2_000) / pace,
            change_every_us: every(400, 50_000, 2_000_000).map(|us| us / pace),
            move_every_us: None,
        }
    }

    /// Returns the seed's faults, with three initial voters and continuous membership changes.
    pub fn changing(seed: u64) -> Self {
        Self {
            voters: 3,
            change_every_us: Some(20_000),
            pace: 10,
            ..Self::draw(seed)
        }
    }

    /// Returns the seed's faults, with continuous replica reassignments.
    pub fn moving(seed: u64) -> Self {
        let faults = Self::draw(seed);
        let voters = 1 + u32::try_from(seed % 3).unwrap();
        Self {
            voters,
            learners: 0,
            change_every_us: None,
            move_every_us: Some(50_000),
            pace: 10,
            ..faults
        }
    }

    /// Returns faults for five voters whose leaders crash soon after their election, with one entry per message. Old
    /// entries then often reach a majority under a leader that fails before committing an entry of its own term, as in
    /// Figure 8 of the Raft paper.
    pub fn short_reigns(seed: u64) -> Self {
        Self {
            pace: 10,
            voters: 5,
            learners: 0,
            pre_vote: true,
            eager: false,
            drop: seed % 4 * 60,
            duplicate: 0,
            late: 0,
            late_us: 0,
            reorder: false,
            sync_us_max: 300,
            save_us_max: 300,
            crash_every_us: None,
            crash_new_leader: 1000,
            crash_is_seen: true,
            partition_every_us: seed.is_multiple_of(2).then_some(40_000),
            full_every_us: None,
            trim_every_us: None,
            transfer_every_us: None,
            busy: 0,
            small_windows: true,
            small_batches: true,
            memory_acks: false,
            propose_every_us: 3_000,
            change_every_us: None,
            move_every_us: None,
        }
    }
}
