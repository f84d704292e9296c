//! Tests of corruption at the end of the state file, and of the size of the floors file.

use super::tests::{SHARD, dir, disk, flush, open, vote};
use super::*;

#[test]
fn flipped_bit_in_the_last_synced_record_is_corruption_after_a_power_cut() {
    let disk = disk();
    let mut state = open(&disk);
    for term in 1..=3 {
        state.set_hard_state(GroupId(7), vote(term, 1));
        assert!(flush(&mut state, LazyWrites::Hold));
    }

    let file = dir().join("state");
    let bytes = disk.read(&file).unwrap();
    let open_with_flipped = |bit: usize| {
        let disk = disk.durable();
        disk.damage(&file, bit as u64 / 8, &[bytes[bit / 8] ^ (1 << (bit % 8))])
            .unwrap();
        StateFile::open(disk, &dir(), SHARD)
    };

    for bit in 3 * 512..4 * 512 {
        let error = open_with_flipped(bit).err();
        assert!(
            matches!(error, Some(StateError::Damaged { at: 192, .. })),
            "bit {bit}: {error:?}"
        );
    }

    // The next slot was never written.
    for bit in 4 * 512..5 * 512 {
        assert_eq!(
            open_with_flipped(bit).unwrap().get(GroupId(7)).hard_state,
            vote(3, 1),
            "bit {bit}"
        );
    }
}

#[test]
fn the_floors_file_reuses_the_slots_of_removed_groups() {
    let disk = disk();
    let mut state = open(&disk);
    for group in (1..=200).map(GroupId) {
        state.note_floor(group, Position(group.0));
        state.write_floors().unwrap();
        if group.0 > 2 {
            state.remove(GroupId(group.0 - 2), Index(group.0));
        }
    }

    state.write_floors().unwrap();
    assert_eq!(disk.read(&dir().join("floors")).unwrap().len(), 4 * 32);

    let expected = [199, 200].map(|group| (GroupId(group), Position(group)));
    assert_eq!(StateFile::floors(&disk, &dir()), expected.into());
}
