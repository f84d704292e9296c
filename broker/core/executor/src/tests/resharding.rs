//! Tests of changing a data directory's number of shards, with a kill or power cut at any step.

use super::*;
use crate::readmission::Readmitted;
use crate::resharding::{Resharding, settle};
use crate::shard_dirs::{self, ShardDirsError, is_on, shard_dir, staged_dir};
use parking_lot::Mutex;
use raftline_identity::CopyPolicy;
use raftline_storage::sim::SimFile;
use raftline_storage::{DiskFile, GroupState};

const VOTELESS: GroupId = GroupId(11);

fn data() -> &'static Path {
    Path::new("/data")
}

fn groups_of(shard: u32, shards: u32) -> impl Iterator<Item = GroupId> {
    (0..6)
        .map(GroupId)
        .filter(move |group| is_on(*group, shard, shards))
}

/// A data directory, with the open counts of its Raft state files that its identity file would record.
struct Directory {
    disk: SimDisk,
    promised: Vec<u64>,
}

impl Directory {
    /// Returns a directory after `kill -9`. Each group has voted, and has a second entry that is durable only in a
    /// journal.
    fn of(shards: u32) -> Self {
        let disk = SimDisk::new();
        for shard in 0..shards {
            let mut machine = Machine::on_shard(disk.clone(), shard);
            machine.executor = machine.executor.with_laps_of(8192, limits::LAP_AGE);
            for group in groups_of(shard, shards) {
                drop(machine.open(group));
            }

            let state = &mut machine.executor.state;
            for group in groups_of(shard, shards) {
                state.note_commit(group, Index(1));
                let vote = HardState {
                    term: Term(1 + group.0),
                    voted_for: Some(PEER),
                    joining: false,
                };
                state.set_hard_state(group, vote);
            }

            if is_on(VOTELESS, shard, shards) {
                state.set_hard_state(VOTELESS, GroupState::VOTES_UNKNOWN);
                state.advance_deletions(Index(9));
            }

            for index in 1..=2 {
                for group in groups_of(shard, shards) {
                    machine.append_to_at(group, index, 1);
                }
                machine.turn();
                assert_eq!(machine.world.rounds[0].journaled() > 0, index == 2);
                machine.finish_sync();
            }
        }

        Self {
            disk: disk.kill(),
            promised: vec![1; shards as usize],
        }
    }

    fn on(&self, disk: SimDisk) -> Self {
        Self {
            disk,
            promised: self.promised.clone(),
        }
    }

    /// Runs the startup steps that precede creating the executors.
    fn start(&mut self, wanted: u32) -> Result<u32, ShardDirsError> {
        let promised = Mutex::new(self.promised.clone());
        let started = start_on(&self.disk, &promised, wanted);
        self.promised = promised.into_inner();
        started
    }

    /// Returns a copy of the directory from before each step of a start.
    fn steps(&self, wanted: u32) -> Vec<Self> {
        let promised = Arc::new(Mutex::new(self.promised.clone()));
        let stepping = Stepping {
            disk: self.disk.kill(),
            promised,
            steps: Arc::default(),
        };
        assert_eq!(
            start_on(&stepping, &stepping.promised, wanted).unwrap(),
            wanted
        );

        stepping.step();
        std::mem::take(&mut stepping.steps.lock())
    }

    /// Reads the group states as the offline tools do.
    fn states(&self) -> BTreeMap<GroupId, GroupState> {
        shard_dirs::check_promised(&self.disk, data(), &self.promised, CopyPolicy::Refused)
            .unwrap();
        let shards = shard_dirs::count(&self.promised);
        let dir = |shard| shard_dirs::current_dir(&self.disk, data(), shard, shards);
        (0..shards)
            .flat_map(|shard| StateFile::inspect(&self.disk, &dir(shard), shard).unwrap())
            .collect()
    }

    fn machines(&self) -> Vec<Machine> {
        let disk = self.disk.kill();
        (0..shard_dirs::count(&self.promised))
            .map(|shard| Machine::on_shard(disk.clone(), shard))
            .collect()
    }

    fn recorded(&self) -> u64 {
        self.machines()
            .iter()
            .map(|machine| machine.executor.recorded())
            .sum()
    }

    fn lose_votes(&self, shard: u32, starts: u64, readmitted: Readmitted) {
        readmitted
            .replace_state(
                &self.disk,
                data(),
                shard,
                (self.promised[shard as usize], starts),
            )
            .unwrap();
    }
}

fn start_on(
    disk: &impl Disk,
    identity: &Mutex<Vec<u64>>,
    wanted: u32,
) -> Result<u32, ShardDirsError> {
    let promised = &identity.lock().clone();
    settle(disk, data(), promised)?;
    let resharding = Resharding {
        disk,
        data_dir: data(),
        owner: Incarnation(1),
        promised,
        copies: CopyPolicy::Refused,
    };
    let shards = resharding.run(wanted, |generations, _| {
        *identity.lock() = generations;
        Ok::<_, ShardDirsError>(())
    })?;

    shard_dirs::check_promised(disk, data(), &identity.lock(), CopyPolicy::Refused)?;
    shard_dirs::check(disk, data(), shards as usize)?;
    assert_eq!(
        disk.list(data())?.len(),
        1 + shards as usize,
        "nothing is left beside the logs and the shards"
    );

    Ok(shards)
}

#[test]
fn crash_at_any_step_of_resharding_loses_nothing() {
    for (before, wanted) in [(1, 3), (3, 2)] {
        let first = Directory::of(before);
        let live = first.states();
        let recorded = first.recorded();
        let durable = first.on(first.disk.durable()).states();
        assert_ne!(live, durable, "the last floors are in the page cache alone");

        for (seed, step) in (0..).zip(first.steps(wanted)) {
            let synced = if step.promised == first.promised {
                &durable
            } else {
                &live
            };

            for next in 1..=3 {
                let cut = step.disk.crash(3 * seed + u64::from(next));
                for (disk, least) in [
                    (step.disk.kill(), &live),
                    (step.disk.durable(), synced),
                    (cut, synced),
                ] {
                    let case = format!("{before} to {wanted}, step {seed}, then {next}");
                    let mut directory = step.on(disk);
                    let found = directory.states();
                    for (group, state) in &live {
                        assert!(
                            (least[group].floor..=state.floor).contains(&found[group].floor),
                            "{case}"
                        );
                        assert_eq!(
                            GroupState {
                                floor: state.floor,
                                ..found[group]
                            },
                            *state,
                            "{case}"
                        );
                    }

                    assert_eq!(directory.start(next).expect(&case), next);
                    assert_eq!(directory.states(), found, "{case}");
                    directory.disk = directory.disk.durable();
                    directory.start(next).expect(&case);

                    let mut machines = directory.machines();
                    assert_eq!(
                        machines
                            .iter()
                            .map(|it| it.executor.recorded())
                            .sum::<u64>(),
                        recorded,
                        "{case}"
                    );

                    for (shard, machine) in (0..).zip(&mut machines) {
                        if is_on(VOTELESS, shard, next) {
                            assert_eq!(machine.executor.followed(), Index(9), "{case}");
                            assert!(
                                machine
                                    .executor
                                    .vote_recovery
                                    .groups
                                    .contains_key(&VOTELESS),
                                "{case}"
                            );
                        }

                        for group in groups_of(shard, next) {
                            let OpenedGroup {
                                hard_state,
                                last,
                                torn,
                                ..
                            } = machine.open(group).1;
                            assert_eq!(
                                (hard_state, last, torn),
                                (live[&group].hard_state, id(1, 2), false),
                                "{case}"
                            );
                        }
                    }
                }
            }
        }
    }
}

#[test]
fn torn_journal_marks_its_logs_as_torn_on_their_new_shards() {
    let mut first = Directory::of(3);
    first.disk = first.disk.durable();
    first
        .disk
        .damage(Path::new("/data/shard-2/journal"), 8192 + 400, b"bad")
        .unwrap();

    for (seed, step) in (0..).zip(first.steps(2)) {
        for next in 1..=3 {
            let mut directory = step.on(step.disk.crash(seed));
            directory.start(next).unwrap();
            let opened = || {
                Machine::on_shard(directory.disk.clone(), 5 % next)
                    .open(GroupId(5))
                    .1
            };
            let found = opened();
            assert_eq!(
                (found.last, found.torn),
                (id(1, 1), true),
                "step {seed}, then {next}"
            );
            assert!(
                opened().torn,
                "the mark outlasts a restart, as without resharding"
            );
        }
    }
}

#[test]
fn full_disk_starts_with_the_previous_number_of_shards() {
    let first = Directory::of(1);
    let mut started = BTreeSet::new();

    // Begin with the space that any start needs.
    for room in (132..400).step_by(4) {
        let mut directory = first.on(first.disk.kill());
        directory
            .disk
            .set_capacity(Some(directory.disk.used_bytes() + (room << 10)));
        started.insert(directory.start(3).unwrap());
        assert_eq!(
            (directory.states(), directory.recorded()),
            (first.states(), first.recorded())
        );
    }

    assert_eq!(started, [1, 3].into());
}

#[test]
fn resharding_waits_for_a_shard_that_does_not_know_its_groups() {
    let mut directory = Directory::of(2);
    directory.lose_votes(1, 2, Readmitted::nothing());
    assert_eq!(directory.start(3).unwrap(), 2);
}

#[test]
fn readmission_after_resharding_raises_the_recorded_count() {
    let mut directory = Directory::of(3);
    let readmitted = || Readmitted {
        groups: BTreeMap::new(),
        followed: Index(9),
    };
    for shard in 0..3 {
        directory.lose_votes(shard, 5, readmitted());
    }

    directory.start(1).unwrap();
    let heard = directory.recorded() + 1_000_000;
    directory.lose_votes(0, 7, readmitted());
    assert!(directory.recorded() > heard);
}

#[test]
fn resharding_rejects_outdated_or_missing_state_files() {
    let mut first = Directory::of(3);
    let mut directory = first.on(first.disk.kill());
    directory.promised[2] += 1;
    assert!(matches!(
        directory.start(2),
        Err(ShardDirsError::Older { .. })
    ));

    directory
        .disk
        .remove_dir_all(&shard_dir(data(), 2))
        .unwrap();
    assert!(matches!(
        directory.start(2),
        Err(ShardDirsError::Missing { .. })
    ));

    // The identity dates from before a resharding.
    for (promised, wanted) in [(1, 1), (1, 2), (2, 2), (4, 4)] {
        let mut directory = Directory {
            disk: first.disk.kill(),
            promised: vec![1; promised],
        };
        let refused = directory.start(wanted);
        assert!(matches!(
            refused,
            Err(ShardDirsError::Count { .. } | ShardDirsError::Misplaced { .. })
        ));
        assert_eq!(first.on(directory.disk).states(), first.states());
    }

    let states = first.states();
    first.start(2).unwrap();
    drop(StateFile::open(first.disk.clone(), &staged_dir(data(), 1, 2), 1).unwrap());
    first.start(2).unwrap();
    assert_eq!(
        first.states(),
        states,
        "a restored staged directory replaces nothing"
    );
}

/// A disk that saves a copy of itself before each directory change and each fsync.
#[derive(Clone)]
struct Stepping {
    disk: SimDisk,
    promised: Arc<Mutex<Vec<u64>>>,
    steps: Arc<Mutex<Vec<Directory>>>,
}

struct SteppingFile(Arc<SimFile>, Stepping);

impl Stepping {
    fn step(&self) -> &SimDisk {
        self.steps.lock().push(Directory {
            disk: self.disk.kill(),
            promised: self.promised.lock().clone(),
        });
        &self.disk
    }
}

impl Disk for Stepping {
    type File = SteppingFile;

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.step().create_dir_all(dir)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.disk.list(dir)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<SteppingFile>> {
        Ok(Arc::new(SteppingFile(
            self.step().create(path)?,
            self.clone(),
        )))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<SteppingFile>> {
        Ok(Arc::new(SteppingFile(self.disk.open(path)?, self.clone())))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.step().rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.open(path).and_then(|_| self.step().remove(path))
    }

    /// Removes the files one by one, as a real disk does.
    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.list(dir)?
            .iter()
            .try_for_each(|name| self.remove(&dir.join(name)))?;
        self.step().remove_dir_all(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.step().sync_dir(dir)
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.disk.free_bytes(dir)
    }
}

impl DiskFile for SteppingFile {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn write_at(&self, parts: &[io::IoSlice<'_>], at: u64) -> io::Result<()> {
        self.0.write_at(parts, at)
    }

    fn read_at(&self, into: &mut [u8], at: u64) -> io::Result<()> {
        self.0.read_at(into, at)
    }

    fn allocate(&self, from: u64, up_to: u64) -> io::Result<()> {
        self.0.allocate(from, up_to)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.1.step();
        self.0.sync_data()
    }

    fn read(&self, from: u64, up_to: u64) -> io::Result<bytes::Bytes> {
        self.0.read(from, up_to)
    }
}
