use super::*;
use crate::messages::Transition;
use crate::state::RegionId;
use bytes::Bytes;
use std::time::{Duration, SystemTime};
use tempfile::TempDir;

const CHILD: RegionId = RegionId(7);
const NEXT_ERA_TERM: u64 = 1 + (1 << 24);

struct Replica {
    machine: RegionMachine,
    directory: TempDir,
    term: u64,
    time: SystemTime,
}

impl Replica {
    fn blank() -> Self {
        let directory = TempDir::new().unwrap();

        Self {
            machine: RegionMachine::open(directory.path()).unwrap(),
            directory,
            term: 1,
            time: SystemTime::UNIX_EPOCH,
        }
    }

    /// Returns a first region in which each key has the value `old`.
    fn root(keys: &[&str]) -> Self {
        let mut root = Self::blank();
        root.change(Transition::Initialize).unwrap();

        for key in keys {
            root.put(key, "old").unwrap();
        }
        root
    }

    fn reopen(self) -> Self {
        drop(self.machine);

        Self {
            machine: RegionMachine::open(self.directory.path()).unwrap(),
            directory: self.directory,
            term: self.term,
            time: self.time,
        }
    }

    fn apply(&mut self, command: Command) -> Outcome {
        let entry = EntryInfo::new(self.term, 0, self.time);
        self.machine.apply(entry, command)
    }

    fn change(&mut self, transition: Transition) -> Outcome {
        self.apply(Command::Transition(transition))
    }

    fn put(&mut self, key: &str, value: &str) -> Outcome {
        self.apply(Command::Write(vec![put(key, value)]))
    }

    fn get(&self, key: &str) -> Outcome {
        self.machine.query(Query::Get {
            era: era_of(self.term),
            key: bytes(key),
        })
    }

    fn begin(&mut self, key: &str) {
        let key = bytes(key);
        self.change(Transition::Begin { key, child: CHILD })
            .unwrap();
    }

    fn hand_over(&mut self, bytes: u64) -> Outcome {
        self.change(Transition::HandOver {
            child: CHILD,
            pages: 1,
            bytes,
        })
    }

    /// Returns all keys in the file, including the moved ones.
    fn stored_keys(&self) -> Vec<Bytes> {
        let all = KeyRange::all();
        let page = self.machine.page(&all, Direction::Forward, PageLimit::FULL);

        let pairs = page.unwrap().pairs;
        pairs.into_iter().map(|(key, _)| key).collect()
    }
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn put(key: &str, value: &str) -> Change {
    Change {
        key: bytes(key),
        value: Some(bytes(value)),
    }
}

fn found(value: &str) -> Response {
    Response::Value(Some(bytes(value)))
}

#[test]
fn a_reopened_region_has_exactly_its_last_commit() {
    let mut region = Replica::root(&["a"]);
    assert_eq!(region.machine.checkpoint().unwrap(), None);

    region.machine.commit(b"first").unwrap();
    region.put("a", "uncommitted").unwrap();
    let region = region.reopen();

    assert_eq!(region.machine.checkpoint().unwrap().unwrap(), b"first");
    assert_eq!(region.get("a"), Ok(found("old")));
    assert_eq!(region.machine.state.bytes, 4);
}

#[test]
fn a_split_stops_writes_and_then_reads_of_the_upper_half() {
    let mut parent = Replica::root(&["a", "x"]);
    parent.begin("m");
    parent.put("b", "new").unwrap();
    parent.put("x", "new").unwrap();
    assert_eq!(parent.hand_over(4), Err(Refusal::Outdated));

    parent.change(Transition::Seal(CHILD)).unwrap();
    let batch = vec![put("a", "refused"), put("m", "refused")];
    assert_eq!(parent.apply(Command::Write(batch)), Err(Refusal::Busy));
    assert_eq!(parent.get("a"), Ok(found("old")));
    assert_eq!(parent.get("x"), Ok(found("new")));

    let changes = Response::Changes {
        changes: vec![put("x", "new")],
        has_more: false,
    };
    assert_eq!(parent.apply(Command::TakeChanges(CHILD)), Ok(changes));

    parent.hand_over(4).unwrap();
    assert_eq!(parent.get("x"), Err(Refusal::Outdated));
    assert_eq!(parent.put("x", "refused"), Err(Refusal::Outdated));
    assert_eq!(parent.machine.state.bytes, 8);
}

#[test]
fn an_aborted_attempt_cannot_continue() {
    let mut parent = Replica::root(&["x"]);
    parent.begin("m");
    parent.change(Transition::Seal(CHILD)).unwrap();
    parent.change(Transition::Abort(CHILD)).unwrap();

    assert_eq!(parent.put("x", "new"), Ok(Response::Done));
    assert_eq!(parent.hand_over(4), Err(Refusal::Outdated));
    assert_eq!(
        parent.apply(Command::TakeChanges(CHILD)),
        Err(Refusal::Outdated)
    );
}

#[test]
fn a_child_serves_only_a_complete_copy_and_then_refuses_pages() {
    let activate = || Transition::Activate {
        range: KeyRange::starting_at("m"),
        depth: 1,
        pages: 2,
        needs_check: false,
    };
    let mut child = Replica::blank();

    child.apply(Command::Load(vec![put("x", "old")])).unwrap();
    assert_eq!(child.change(activate()), Err(Refusal::Outdated));
    assert_eq!(child.get("x"), Err(Refusal::Outdated));

    child.apply(Command::Load(vec![put("x", "new")])).unwrap();
    child.change(activate()).unwrap();

    let late_page = Command::Load(vec![put("x", "late")]);
    assert_eq!(child.apply(late_page), Err(Refusal::Outdated));
    assert_eq!(child.change(Transition::Discard), Err(Refusal::Outdated));
    assert_eq!(child.get("x"), Ok(found("new")));
}

#[test]
fn moved_keys_stay_until_the_retention_after_the_activation() {
    let retention = Duration::from_secs(60);
    let expire = || Transition::Expire {
        child: CHILD,
        retention,
    };

    let mut parent = Replica::root(&["a", "x"]);
    parent.begin("m");
    parent.change(Transition::Seal(CHILD)).unwrap();
    parent.hand_over(4).unwrap();

    parent.time += retention;
    assert_eq!(parent.change(expire()), Err(Refusal::Outdated));

    parent.change(Transition::Finish(CHILD)).unwrap();
    assert_eq!(parent.change(expire()), Err(Refusal::Outdated));
    parent.apply(Command::Purge).unwrap();
    assert_eq!(parent.stored_keys(), ["a", "x"]);

    parent.time += retention;
    parent.change(expire()).unwrap();
    assert_eq!(parent.apply(Command::Purge), Ok(Response::Rest(None)));
    assert_eq!(parent.stored_keys(), ["a"]);
}

#[test]
fn a_region_serves_in_a_new_era_only_after_its_check() {
    let mut region = Replica::root(&["a", "n", "x"]);
    region.begin("m");

    region.term = NEXT_ERA_TERM;
    assert_eq!(region.get("a"), Err(Refusal::Busy));
    assert_eq!(region.put("n", "refused"), Err(Refusal::Busy));
    assert_eq!(
        region.change(Transition::Seal(CHILD)),
        Err(Refusal::Outdated)
    );

    let confirm = |era| Transition::Confirm {
        era,
        unclaimed: vec![KeyRange::new("", "m"), KeyRange::starting_at("t")],
        bytes: 4,
    };
    assert_eq!(region.change(confirm(0)), Err(Refusal::Outdated));
    region.change(confirm(1)).unwrap();
    region.apply(Command::Purge).unwrap();

    assert_eq!(region.get("a"), Ok(found("old")));
    assert_eq!(region.get("n"), Err(Refusal::Outdated));
    assert_eq!(region.stored_keys(), ["a", "x"]);
    assert_eq!(
        region.machine.state.moves[0].range,
        KeyRange::starting_at("t")
    );
}

#[test]
fn a_snapshot_has_the_moved_keys_and_the_changes_of_a_running_split() {
    let large = "v".repeat(PAGE_BYTES / 2);
    let mut region = Replica::root(&["x"]);
    region.begin("t");
    region.change(Transition::Seal(CHILD)).unwrap();
    region.hand_over(4).unwrap();

    region.begin("m");
    for key in ["a", "b", "c", "n"] {
        region.put(key, &large).unwrap();
    }
    region.machine.commit(b"checkpoint").unwrap();

    let mut snapshot = Vec::new();
    let frozen = region.machine.snapshot().unwrap();
    frozen.write_to(&mut snapshot).unwrap();

    let mut copy = Replica::blank();
    copy.machine.restore(&mut snapshot.as_slice()).unwrap();
    assert_eq!(copy.machine.state, region.machine.state);
    assert_eq!(copy.machine.checkpoint().unwrap(), None);
    assert!(copy.get("c") == Ok(found(&large)));

    let moved = disk::get(&copy.machine.disk.table(PAIRS).unwrap(), b"x").unwrap();
    assert_eq!(moved, Some(bytes("old")));

    let changes = Response::Changes {
        changes: vec![put("n", &large)],
        has_more: false,
    };
    assert!(copy.apply(Command::TakeChanges(CHILD)) == Ok(changes));

    let mut truncated = &snapshot[..snapshot.len() - 1];
    assert!(Replica::blank().machine.restore(&mut truncated).is_err());
}

#[test]
fn a_range_is_deleted_one_page_at_a_time() {
    let large = "v".repeat(PAGE_BYTES / 2);
    let mut region = Replica::root(&["z"]);
    region.put("a", &large).unwrap();
    region.put("b", &large).unwrap();

    let rest = KeyRange::new("b", "z");
    assert_eq!(
        region.apply(Command::DeleteRange(KeyRange::new("a", "z"))),
        Ok(Response::Rest(Some(rest.clone())))
    );
    assert_eq!(
        region.apply(Command::DeleteRange(rest)),
        Ok(Response::Rest(None))
    );
    assert_eq!(region.stored_keys(), ["z"]);
    assert_eq!(region.machine.state.bytes, 4);
}

#[test]
fn a_wrong_checksum_is_damage_and_a_cancelled_snapshot_is_not() {
    let mut region = Replica::root(&["a"]);
    region.machine.commit(b"intact").unwrap();

    let mut full = [0_u8; 4];
    let cancelled = region.machine.snapshot().unwrap();
    assert!(cancelled.write_to(&mut full.as_mut_slice()).is_err());
    assert!(!region.machine.is_damaged());

    let mut pairs = region.machine.disk.table(PAIRS).unwrap();
    pairs
        .insert(b"a".as_slice(), b"corrupt".as_slice())
        .unwrap();
    drop(pairs);
    region.machine.commit(b"corrupt").unwrap();

    let snapshot = region.machine.snapshot().unwrap();
    assert!(snapshot.write_to(&mut io::sink()).is_err());
    assert!(region.machine.is_damaged());

    let region = region.reopen();
    let query = std::panic::AssertUnwindSafe(|| region.get("a"));
    assert!(std::panic::catch_unwind(query).is_err());
    assert!(region.machine.is_damaged());
}

#[test]
fn a_running_snapshot_is_not_damage() {
    struct Observer(Arc<AtomicBool>);

    impl io::Write for Observer {
        fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
            assert!(!self.0.load(Ordering::SeqCst));
            Ok(buffer.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    let mut region = Replica::root(&["a"]);
    region.machine.commit(b"intact").unwrap();

    let mut observer = Observer(Arc::clone(&region.machine.is_damaged));
    let snapshot = region.machine.snapshot().unwrap();
    snapshot.write_to(&mut observer).unwrap();
    assert!(!region.machine.is_damaged());
}

#[test]
fn a_key_with_a_flipped_bit_does_not_read_as_absent() {
    for flipped in ["l", "o"] {
        let region = Replica::root(&["a", "m", "x"]);
        assert_eq!(region.get("n"), Ok(Response::Value(None)));

        let mut pairs = region.machine.disk.table(PAIRS).unwrap();
        let record = pairs
            .remove(b"m".as_slice())
            .unwrap()
            .unwrap()
            .value()
            .to_vec();
        pairs.insert(flipped.as_bytes(), record.as_slice()).unwrap();

        assert!(disk::get(&pairs, b"m").is_err());
    }
}

#[test]
fn a_delayed_redirect_cannot_abandon_a_complete_copy() {
    let second = RegionId(8);
    let redirect = |old, pages, new| Transition::Redirect {
        start: bytes("m"),
        old: Some(old),
        pages,
        new,
    };

    let mut parent = Replica::root(&["x"]);
    parent.begin("m");
    parent.change(Transition::Seal(CHILD)).unwrap();
    parent.hand_over(4).unwrap();
    parent.change(redirect(CHILD, Some(1), second)).unwrap();

    let recopied = Transition::Recopied {
        child: second,
        pages: 1,
    };
    parent.change(recopied).unwrap();

    let delayed = redirect(second, None, RegionId(9));
    assert_eq!(parent.change(delayed), Err(Refusal::Outdated));
    assert!(parent.machine.state.refers_to(second));
}
