use super::*;

fn path(name: &str) -> PathBuf {
    Path::new("/data").join(name)
}

fn disk() -> SimDisk {
    let disk = SimDisk::new();
    disk.create_dir_all(Path::new("/data")).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    disk
}

/// Creates a file whose name and initial content are durable.
fn durable_file(disk: &SimDisk, name: &str, content: &[u8]) -> Arc<SimFile> {
    let file = disk.create(&path(name)).unwrap();
    file.write_at(&[IoSlice::new(content)], 0).unwrap();
    file.sync_data().unwrap();
    disk.sync_dir(Path::new("/data")).unwrap();
    file
}

#[test]
fn unsynced_sectors_survive_in_any_combination() {
    let disk = disk();
    let file = durable_file(&disk, "a", &[b'0'; 2048]);
    file.write_at(&[IoSlice::new(&[b'1'; 2048])], 0).unwrap();

    let mut outcomes = std::collections::BTreeSet::new();
    for seed in 0..2000 {
        let found = disk.crash(seed).read(&path("a")).unwrap();
        for sector in found.chunks(512) {
            assert!(
                sector.iter().all(|byte| *byte == sector[0]),
                "a sector is never torn"
            );
        }
        outcomes.insert(found.iter().step_by(512).copied().collect::<Vec<u8>>());
    }

    assert_eq!(outcomes.len(), 16, "all subsets of four sectors");
    assert_eq!(disk.durable().read(&path("a")).unwrap(), [b'0'; 2048]);
    assert_eq!(disk.kill().read(&path("a")).unwrap(), [b'1'; 2048]);

    file.sync_data().unwrap();
    for seed in 0..50 {
        assert_eq!(disk.crash(seed).read(&path("a")).unwrap(), [b'1'; 2048]);
    }
}

#[test]
fn sector_may_survive_in_an_intermediate_version() {
    let disk = disk();
    let file = durable_file(&disk, "a", &[b'0'; 512]);
    for byte in *b"123" {
        file.write_at(&[IoSlice::new(&[byte; 512])], 0).unwrap();
    }
    let found = (0..500).map(|seed| disk.crash(seed).read(&path("a")).unwrap()[0]);
    assert_eq!(found.collect::<std::collections::BTreeSet<u8>>().len(), 4);
}

#[test]
fn file_size_and_content_survive_independently() {
    let disk = disk();
    let file = durable_file(&disk, "a", b"four");
    file.write_at(&[IoSlice::new(&[1; 1020])], 4).unwrap();

    let mut outcomes = std::collections::BTreeSet::new();
    for seed in 0..500 {
        let found = disk.crash(seed).read(&path("a")).unwrap();
        assert!(found.starts_with(b"four"));
        outcomes.insert((found.len(), found.get(4).copied(), found.get(600).copied()));
    }

    assert!(outcomes.contains(&(4, None, None)));
    assert!(
        outcomes.contains(&(1024, Some(0), Some(0)))
            && outcomes.contains(&(1024, Some(1), Some(1)))
    );
    assert!(
        outcomes.contains(&(1024, Some(0), Some(1)))
            && outcomes.contains(&(1024, Some(1), Some(0)))
    );
}

#[test]
fn names_survive_randomly_until_the_directory_is_synced() {
    let disk = disk();
    durable_file(&disk, "old", b"1");
    disk.remove(&path("old")).unwrap();

    let new = disk.create(&path("new")).unwrap();
    new.write_at(&[IoSlice::new(b"2")], 0).unwrap();
    new.sync_data().unwrap();

    let outcomes: std::collections::BTreeSet<Vec<String>> = (0..100)
        .map(|seed| disk.crash(seed).list(Path::new("/data")).unwrap())
        .collect();
    assert_eq!(outcomes.len(), 4);
    assert_eq!(disk.durable().list(Path::new("/data")).unwrap(), ["old"]);

    disk.sync_dir(Path::new("/data")).unwrap();
    assert_eq!(disk.crash(1).list(Path::new("/data")).unwrap(), ["new"]);
}

#[test]
fn rename_is_atomic_across_a_crash() {
    let disk = disk();
    durable_file(&disk, "state", b"old");
    let aside = disk.create(&path("aside")).unwrap();
    aside.write_at(&[IoSlice::new(b"new")], 0).unwrap();
    aside.sync_data().unwrap();
    disk.rename(&path("aside"), &path("state")).unwrap();

    let mut outcomes = std::collections::BTreeSet::new();
    for seed in 0..100 {
        outcomes.insert(disk.crash(seed).read(&path("state")).unwrap());
    }
    assert_eq!(outcomes.into_iter().collect::<Vec<_>>(), [b"new", b"old"]);
}

#[test]
fn directory_contents_are_durable_only_with_the_directorys_name() {
    let disk = disk();
    disk.create_dir_all(&path("groups/7")).unwrap();
    let file = disk.create(&path("groups/7/a")).unwrap();
    file.sync_data().unwrap();
    disk.sync_dir(&path("groups/7")).unwrap();
    disk.sync_dir(&path("groups")).unwrap();
    assert!(
        disk.durable().list(&path("groups")).is_err(),
        "the name in /data was not synced"
    );

    disk.sync_dir(Path::new("/data")).unwrap();
    assert_eq!(disk.durable().list(&path("groups/7")).unwrap(), ["a"]);
    disk.remove_dir_all(&path("groups/7")).unwrap();
    assert!(disk.open(&path("groups/7/a")).is_err());
    assert_eq!(
        disk.durable().list(&path("groups/7")).unwrap(),
        ["a"],
        "nor was its removal"
    );
}

#[test]
fn failed_sync_discards_dirty_data_and_poisons_the_handle() {
    let disk = disk();
    let file = durable_file(&disk, "a", &[0; 512]);
    file.write_at(&[IoSlice::new(&[1; 512])], 0).unwrap();
    disk.fail_next_sync();
    assert!(file.sync_data().is_err());
    assert!(file.sync_data().is_err());

    // Another handle sees a clean file, and its sync "succeeds".
    let other = disk.open(&path("a")).unwrap();
    other.sync_data().unwrap();
    assert_eq!(disk.read(&path("a")).unwrap(), [1; 512]);
    assert_eq!(disk.crash(1).read(&path("a")).unwrap(), [0; 512]);

    other.write_at(&[IoSlice::new(&[1; 512])], 0).unwrap();
    other.sync_data().unwrap();
    assert_eq!(disk.crash(1).read(&path("a")).unwrap(), [1; 512]);
}

#[test]
fn full_disk_rejects_growth_until_a_file_is_removed() {
    let disk = disk();
    disk.set_capacity(Some(1000));
    let file = disk.create(&path("a")).unwrap();
    file.allocate(0, 900).unwrap();
    assert_eq!(disk.free_bytes(Path::new("/data")).unwrap(), 100);
    assert_eq!(
        file.allocate(900, 1001).unwrap_err().kind(),
        io::ErrorKind::StorageFull
    );
    assert_eq!(
        file.write_at(&[IoSlice::new(&[1; 101])], 900)
            .unwrap_err()
            .kind(),
        io::ErrorKind::StorageFull
    );

    file.write_at(&[IoSlice::new(&[1; 900])], 0).unwrap();
    assert_eq!((disk.used_bytes(), file.len().unwrap()), (900, 900));
    assert_eq!(disk.crash(3).shared.lock().capacity, Some(1000));

    disk.remove(&path("a")).unwrap();
    assert_eq!(disk.used_bytes(), 0);
}

#[test]
fn handles_of_a_killed_process_do_not_affect_the_new_disk() {
    let disk = disk();
    let file = durable_file(&disk, "a", b"1");
    let next = disk.kill();
    file.write_at(&[IoSlice::new(b"2")], 0).unwrap();
    assert_eq!(next.read(&path("a")).unwrap(), b"1");
    assert_eq!(next.counters(), disk.counters().clone_without_write());
}

impl SimCounters {
    fn clone_without_write(self) -> Self {
        Self {
            writes: self.writes - 1,
            bytes_written: self.bytes_written - 1,
            ..self
        }
    }
}

#[test]
fn same_seed_gives_the_same_crash() {
    let disk = disk();
    let file = durable_file(&disk, "a", &[0; 4096]);
    for byte in 1..9 {
        file.write_at(&[IoSlice::new(&[byte; 2000])], u64::from(byte) * 200)
            .unwrap();
    }

    for seed in 0..20 {
        assert_eq!(
            disk.crash(seed).read(&path("a")).unwrap(),
            disk.crash(seed).read(&path("a")).unwrap()
        );
    }
}

#[test]
fn descriptor_limit_blocks_opens_but_not_existing_handles() {
    let disk = disk();
    let file = durable_file(&disk, "a", b"a");
    let held = disk.hold_dir(Path::new("/data")).unwrap();
    assert_eq!(disk.descriptors(), 2);

    disk.set_descriptors_max(Some(2));
    for refused in [
        disk.open(&path("a")).map(drop),
        disk.create(&path("b")).map(drop),
        disk.list(&path("")).map(drop),
    ] {
        assert!(crate::is_out_of_descriptors(&refused.unwrap_err()));
    }

    file.sync_data().unwrap();
    disk.sync_dir(Path::new("/data")).unwrap();
    drop(held);
    assert!(disk.create(&path("b")).is_ok());
    assert_eq!((disk.descriptors(), disk.counters().shortages), (1, 3));
}
