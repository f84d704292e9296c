use super::*;
use raftline_proto::ids::{BootId, Term};

const DISK: Incarnation = Incarnation(0xd15c);
const START: StartStamp = StartStamp {
    number: 3,
    boot: BootId(0xb0),
    recorded: 40,
};

fn claim(directory: &Path) -> Result<Identity, IdentityError> {
    Identity::claim(directory, NodeId(1), "test", DISK)
}

fn refusal(result: Result<Identity, IdentityError>) -> String {
    result.unwrap_err().to_string()
}

#[test]
fn identity_survives_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("not/there/yet");
    let identity = claim(&path).unwrap();
    assert!(identity.formatted());
    assert_eq!(
        identity
            .check_peer(NodeId(2), Incarnation(7), START)
            .unwrap(),
        PeerDiskStatus::First
    );

    identity
        .save_cluster(ClusterId(9), FEATURE_LEVEL_MIN)
        .unwrap();
    drop(identity);

    let identity = Identity::claim(&path, NodeId(1), "test", Incarnation(5)).unwrap();
    assert!(!identity.formatted());
    assert_eq!(identity.incarnation(), DISK);
    assert_eq!(identity.cluster_id(), Some(ClusterId(9)));
    assert_eq!(identity.peer(NodeId(2)), Some(Incarnation(7)));
    assert_eq!(
        identity
            .check_peer(NodeId(2), Incarnation(7), START)
            .unwrap(),
        PeerDiskStatus::Known
    );

    let other = identity
        .check_peer(NodeId(2), Incarnation(8), START)
        .unwrap();
    assert_eq!(
        other,
        PeerDiskStatus::Other {
            known: Incarnation(7)
        }
    );
    assert!(matches!(
        identity.save_cluster(ClusterId(10), FEATURE_LEVEL_MIN),
        Err(IdentityError::OtherCluster {
            known: ClusterId(9),
            found: ClusterId(10)
        })
    ));
}

/// Reusing two files lets the write succeed on a full disk, which has no space for a new file.
#[test]
fn writes_alternate_between_two_files() {
    use std::os::unix::fs::MetadataExt;

    let directory = tempfile::tempdir().unwrap();
    let identity = claim(directory.path()).unwrap();
    let inode = |name: &str| {
        std::fs::metadata(directory.path().join(name))
            .unwrap()
            .ino()
    };

    identity
        .check_peer(NodeId(2), Incarnation(7), START)
        .unwrap();

    let [mut own, mut other] = ["identity", "identity.tmp"].map(inode);
    for node in 3..6 {
        identity
            .check_peer(NodeId(node), Incarnation(7), START)
            .unwrap();
        std::mem::swap(&mut own, &mut other);
        assert_eq!(["identity", "identity.tmp"].map(inode), [own, other]);
    }
}

#[test]
fn a_second_process_is_rejected_with_the_holders_pid() {
    let directory = tempfile::tempdir().unwrap();
    let _identity = claim(directory.path()).unwrap();
    let text = refusal(claim(directory.path()));
    assert!(
        text.contains(&format!("process {}", std::process::id())),
        "{text}"
    );
    assert!(text.contains(directory.path().to_str().unwrap()), "{text}");
}

#[test]
fn a_released_directory_is_unlocked_and_read_only() {
    let directory = tempfile::tempdir().unwrap();
    let identity = claim(directory.path()).unwrap();
    identity.release();
    let next = claim(directory.path()).unwrap();
    assert!(matches!(
        identity.check_peer(NodeId(2), Incarnation(7), START),
        Err(IdentityError::Released)
    ));
    assert_eq!(next.peer(NodeId(2)), None);
}

#[test]
fn a_dropped_lock_is_released_while_its_descriptor_is_shared() {
    let directory = tempfile::tempdir().unwrap();
    let held = lock(directory.path()).unwrap();
    // A child process holds such a duplicate between fork and exec.
    let _inherited = held.0.try_clone().unwrap();

    drop(held);
    drop(claim(directory.path()).unwrap());
}

#[test]
fn a_directory_of_another_node_or_cluster_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    drop(claim(directory.path()).unwrap());
    let text = refusal(Identity::claim(directory.path(), NodeId(2), "test", DISK));
    assert!(
        text.contains("belongs to broker 1") && text.contains("configured as broker 2"),
        "{text}"
    );

    let text = refusal(Identity::claim(directory.path(), NodeId(1), "prod", DISK));
    assert!(
        text.contains("cluster `test`") && text.contains("cluster `prod`"),
        "{text}"
    );
}

#[test]
fn data_without_an_identity_file_is_not_formatted() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir(directory.path().join("groups")).unwrap();
    let text = refusal(claim(directory.path()));
    assert!(
        text.contains("`groups`") && text.contains("no identity file"),
        "{text}"
    );
}

#[test]
fn every_corrupt_byte_of_the_file_is_detected() {
    let directory = tempfile::tempdir().unwrap();
    let identity = claim(directory.path()).unwrap();
    identity
        .check_peer(NodeId(2), Incarnation(7), START)
        .unwrap();
    drop(identity);

    let path = directory.path().join(file::NAME);
    let good = std::fs::read(&path).unwrap();
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 0x03;
        std::fs::write(&path, bad).unwrap();
        let found = claim(directory.path());
        let refused = matches!(
            found,
            Err(IdentityError::Damaged { .. } | IdentityError::Newer { .. })
        );
        assert!(refused, "byte {at}: {found:?}");
    }

    for length in 0..good.len() {
        std::fs::write(&path, &good[..length]).unwrap();
        assert!(
            matches!(claim(directory.path()), Err(IdentityError::Damaged { .. })),
            "length {length}"
        );
    }

    std::fs::write(&path, &good).unwrap();
    claim(directory.path()).unwrap();
}

#[test]
fn every_single_flipped_bit_of_the_file_is_corrected() {
    let directory = tempfile::tempdir().unwrap();
    claim(directory.path())
        .unwrap()
        .check_peer(NodeId(2), Incarnation(7), START)
        .unwrap();

    let path = directory.path().join(file::NAME);
    let good = std::fs::read(&path).unwrap();
    let facts = file::read(directory.path()).unwrap().unwrap().facts;
    for bit in 0..good.len() * 8 {
        let mut bad = good.clone();
        bad[bit / 8] ^= 1 << (bit % 8);
        std::fs::OpenOptions::new()
            .write(true)
            .open(&path)
            .unwrap()
            .write_all(&bad)
            .unwrap();

        let found = file::read(directory.path()).unwrap().unwrap();
        assert_eq!((&found.facts, found.is_copy), (&facts, false), "bit {bit}");
    }
}

#[test]
fn no_flipped_bit_in_the_record_count_refuses_the_directory() {
    let directory = tempfile::tempdir().unwrap();
    claim(directory.path())
        .unwrap()
        .save_shard_generations(vec![1], 812)
        .unwrap();

    let path = directory.path().join(rollback_marker::NAME);
    let good = std::fs::read(&path).unwrap();
    assert_eq!(
        rollback_marker::read(directory.path(), true).unwrap(),
        RollbackMarker::Own(812)
    );

    for bit in 0..good.len() * 8 {
        let mut bad = good.clone();
        bad[bit / 8] ^= 1 << (bit % 8);
        std::fs::OpenOptions::new()
            .write(true)
            .open(&path)
            .unwrap()
            .write_all(&bad)
            .unwrap();
        assert_eq!(
            rollback_marker::read(directory.path(), true).unwrap(),
            RollbackMarker::Unreadable,
            "bit {bit}"
        );
    }

    claim(directory.path())
        .unwrap()
        .save_shard_generations(vec![2], 812)
        .unwrap();
}

#[test]
fn a_copy_is_rejected_until_it_is_adopted_once() {
    let directory = tempfile::tempdir().unwrap();
    drop(claim(directory.path()).unwrap());
    let path = directory.path().join(file::NAME);

    // Simulate a restored backup: the same bytes in a different file.
    let aside = directory.path().join("aside");
    std::fs::copy(&path, &aside).unwrap();
    drop(claim(directory.path()).unwrap());
    std::fs::rename(&aside, &path).unwrap();

    let text = refusal(claim(directory.path()));
    assert!(
        text.contains("is a copy") && text.contains("Put the original back"),
        "{text}"
    );

    let taken = Identity::claim_with_policy(
        directory.path(),
        NodeId(1),
        "test",
        DISK,
        CopyPolicy::Adopted,
    )
    .unwrap();
    assert_eq!(taken.starts(), 2);

    drop(taken);
    assert_eq!(
        claim(directory.path()).unwrap().starts(),
        3,
        "it is no copy any more"
    );
}

#[test]
fn a_peer_with_an_older_start_count_is_detected() {
    let directory = tempfile::tempdir().unwrap();
    let identity = claim(directory.path()).unwrap();
    let meet = |identity: &Identity, number, boot| {
        let start = StartStamp {
            number,
            boot: BootId(boot),
            recorded: 0,
        };
        identity
            .check_peer(NodeId(2), Incarnation(7), start)
            .unwrap()
    };

    assert_eq!(meet(&identity, 5, 1), PeerDiskStatus::First);
    assert_eq!(meet(&identity, 5, 1), PeerDiskStatus::Known);
    assert_eq!(meet(&identity, 6, 2), PeerDiskStatus::Known);

    drop(identity);
    let identity = claim(directory.path()).unwrap();
    let older = |found| PeerDiskStatus::RolledBack(Rollback::Started { known: 6, found });
    assert_eq!(meet(&identity, 5, 1), older(5));
    assert_eq!(meet(&identity, 6, 3), older(6), "two processes, one start");
    assert_eq!(meet(&identity, 6, 2), PeerDiskStatus::Known);
}

#[test]
fn a_peer_with_a_lower_record_count_is_detected() {
    let directory = tempfile::tempdir().unwrap();
    let identity = claim(directory.path()).unwrap();
    let meet = |identity: &Identity, number, recorded| {
        let start = StartStamp {
            number,
            boot: BootId(number),
            recorded,
        };
        identity
            .check_peer(NodeId(2), Incarnation(7), start)
            .unwrap()
    };

    let older = |known, found| PeerDiskStatus::RolledBack(Rollback::Recorded { known, found });
    assert_eq!(meet(&identity, 1, 40), PeerDiskStatus::First);
    identity.heard(NodeId(2), Incarnation(7), 90);
    identity.heard(NodeId(2), Incarnation(7), 70);
    assert_eq!(meet(&identity, 2, 89), older(90, 89));

    // After this node restarts, it knows the count from the handshake, and later counts only if they were saved.
    drop(identity);
    let identity = claim(directory.path()).unwrap();
    assert_eq!(meet(&identity, 2, 39), older(40, 39));

    identity.heard(NodeId(2), Incarnation(7), 90);
    identity.save_peer_counts().unwrap();
    drop(identity);

    let identity = claim(directory.path()).unwrap();
    assert_eq!(meet(&identity, 2, 89), older(90, 89));
    assert_eq!(meet(&identity, 2, 90), PeerDiskStatus::Known);
}

#[test]
fn a_removal_is_remembered_whatever_its_wording() {
    let directory = tempfile::tempdir().unwrap();
    let identity = claim(directory.path()).unwrap();
    identity.mark_removed("any wording").unwrap();
    drop(identity);

    assert!(matches!(
        claim(directory.path()),
        Err(IdentityError::OldCopy {
            is_removal: true,
            ..
        })
    ));
}

#[test]
fn a_directory_rejected_as_an_old_copy_never_starts_again() {
    let directory = tempfile::tempdir().unwrap();
    let identity = claim(directory.path()).unwrap();
    identity
        .mark_refused("broker 2 says: start 7 of its \"directory\"")
        .unwrap();
    drop(identity);

    for copies in [CopyPolicy::Refused, CopyPolicy::Adopted] {
        let text = refusal(Identity::claim_with_policy(
            directory.path(),
            NodeId(1),
            "test",
            DISK,
            copies,
        ));
        assert!(text.contains("broker 2 says: start 7"), "{text}");
    }
}

#[test]
fn format_1_is_read_and_upgraded() {
    let directory = tempfile::tempdir().unwrap();
    let body = "node = 1\nincarnation = \"000000000000d15c\"\ncluster-name = \"test\"\n\n[peers]\n2 = \"0000000000000007\"\n";
    let crc = crc32fast::hash(body.as_bytes());
    let text = format!("raftline identity, format 1, crc {crc:08x}\n{body}");
    std::fs::write(directory.path().join(file::NAME), text).unwrap();

    let identity = Identity::claim(directory.path(), NodeId(1), "test", Incarnation(9)).unwrap();
    assert_eq!((identity.incarnation(), identity.starts()), (DISK, 1));
    assert_eq!(
        identity
            .check_peer(NodeId(2), Incarnation(7), START)
            .unwrap(),
        PeerDiskStatus::Known
    );

    drop(identity);
    assert_eq!(claim(directory.path()).unwrap().starts(), 2);
}

#[test]
fn a_newer_format_is_rejected_with_its_number() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(
        directory.path().join(file::NAME),
        "raftline identity, format 9, crc 00000000\n",
    )
    .unwrap();

    let text = refusal(claim(directory.path()));
    assert!(
        text.contains("format 9") && text.contains("newer Raftline"),
        "{text}"
    );
}

#[test]
fn a_lower_record_count_than_saved_is_a_rollback() {
    let directory = tempfile::tempdir().unwrap();
    let identity = claim(directory.path()).unwrap();
    identity.save_shard_generations(vec![1], 0).unwrap();
    identity.recorded().raise(812);
    identity.write_rollback_marker().unwrap();
    drop(identity);

    let next = claim(directory.path()).unwrap();
    let text = next
        .save_shard_generations(vec![2], 811)
        .unwrap_err()
        .to_string();
    assert!(
        text.contains("write counter went back from 812 to 811"),
        "{text}"
    );

    next.save_shard_generations(vec![2], 812).unwrap();
}

/// `cp` onto existing files keeps their inodes and creation times, so those values alone do not reveal the copy.
#[test]
fn an_overwritten_or_missing_rollback_marker_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let identity = claim(directory.path()).unwrap();
    identity.save_shard_generations(vec![1], 0).unwrap();

    let note = directory.path().join(rollback_marker::NAME);
    let old = std::fs::read(&note).unwrap();
    identity.recorded().raise(812);
    identity.write_rollback_marker().unwrap();
    drop(identity);

    let right = std::fs::read(&note).unwrap();

    let words = [
        "may lack acknowledged data",
        "Put the original directory back",
    ];
    let refused = |what: &str| {
        let text = refusal(claim(directory.path()));
        assert!(
            text.contains(what) && words.iter().all(|word| text.contains(word)),
            "{text}"
        );
    };

    std::fs::write(&note, old).unwrap();
    refused("`recorded` is a copy");
    std::fs::write(&note, "0812\n").unwrap();
    refused("`recorded` is a copy");
    std::fs::remove_file(&note).unwrap();
    refused("`recorded` is missing");

    let taken = Identity::claim_with_policy(
        directory.path(),
        NodeId(1),
        "test",
        DISK,
        CopyPolicy::Adopted,
    )
    .unwrap();
    taken.save_shard_generations(vec![2], 900).unwrap();
    drop(taken);
    drop(claim(directory.path()).unwrap());

    // A power failure can leave an empty file.
    std::fs::write(&note, "").unwrap();
    drop(claim(directory.path()).unwrap());
    std::fs::write(&note, right).unwrap();
    refused("`recorded` is a copy");
}

#[test]
fn a_rollback_marker_of_the_previous_version_is_accepted() {
    let directory = tempfile::tempdir().unwrap();
    drop(claim(directory.path()).unwrap());
    let note = directory.path().join(rollback_marker::NAME);
    std::fs::write(&note, "00000000000000000812\n").unwrap();

    let identity = claim(directory.path()).unwrap();
    assert!(matches!(
        identity.save_shard_generations(vec![1], 811),
        Err(IdentityError::RolledBack { known: 812, .. })
    ));

    identity.save_shard_generations(vec![1], 812).unwrap();
    drop(identity);
    claim(directory.path()).unwrap();
}

/// The list of initial brokers must not change. Otherwise a different majority could overrule the cluster's earlier
/// decisions.
#[test]
fn initial_brokers_are_fixed_once_the_directory_has_joined() {
    let directory = tempfile::tempdir().unwrap();
    let brokers = |count| {
        (1..=count)
            .map(NodeId)
            .collect::<std::collections::BTreeSet<_>>()
    };

    let claim = || Identity::claim(directory.path(), NodeId(1), "c", Incarnation(1)).unwrap();
    // Before the directory joins, a mistaken list can still be corrected.
    claim().configure_members(brokers(2)).unwrap();

    let joined = claim();
    joined.configure_members(brokers(3)).unwrap();
    joined
        .save_cluster(ClusterId(1), FEATURE_LEVEL_MIN)
        .unwrap();
    drop(joined);

    let again = claim();
    again.configure_members(brokers(4)).unwrap();
    assert_eq!(
        again.members(),
        [1, 2, 3].map(NodeId),
        "the fourth has joined since"
    );

    drop(again);
    let refused = claim()
        .configure_members(brokers(2))
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains("the brokers 1, 2, 3, but --peer names 1, 2:"),
        "{refused}"
    );
}

#[test]
fn older_metadata_cannot_undo_a_disk_replacement() {
    let directory = tempfile::tempdir().unwrap();
    let old = Incarnation(7);
    let new = Incarnation(8);
    let peer = NodeId(2);
    let identity = claim(directory.path()).unwrap();
    identity.check_peer(peer, old, START).unwrap();
    assert!(
        !identity.replace_peer(peer, Some(old), Index(3)).unwrap(),
        "that is known"
    );
    assert!(identity.replace_peer(peer, None, Index(5)).unwrap() && identity.is_removed(peer));
    assert!(
        identity.replace_peer(peer, Some(new), Index(9)).unwrap() && !identity.is_removed(peer)
    );

    let addresses = BTreeMap::from([(peer, "b:2".to_owned())]);
    identity.save_addresses(addresses.clone()).unwrap();
    let joined = Joined {
        term: Term(4),
        applied: Index(9),
    };
    identity.join([NodeId(1)].into(), Some(joined)).unwrap();
    drop(identity);

    let identity = claim(directory.path()).unwrap();
    assert_eq!(
        (identity.addresses(), identity.joined()),
        (addresses, Some(joined))
    );
    assert!(!identity.replace_peer(peer, Some(old), Index(3)).unwrap());
    assert_eq!(
        identity.check_peer(peer, new, START).unwrap(),
        PeerDiskStatus::Known
    );
    assert_eq!(
        identity.check_peer(peer, old, START).unwrap(),
        PeerDiskStatus::Other { known: new }
    );
}

#[test]
fn the_peers_of_a_directory_of_the_first_release_are_known_until_it_is_converted() {
    let directory = tempfile::tempdir().unwrap();
    let body = "node = 1\nincarnation = \"d15c\"\ncluster-name = \"test\"\n[peers]\n3 = \"07\"\n";
    let text = format!(
        "raftline identity, format 1, crc {:08x}\n{body}",
        crc32fast::hash(body.as_bytes())
    );
    std::fs::write(directory.path().join(file::NAME), text).unwrap();

    let old = old_formats::OldIdentity::read(directory.path()).unwrap();
    assert_eq!(old.feature_level, 1);
    assert_eq!(old.unlisted_founders, [NodeId(3)].into());

    let converted = claim(directory.path()).unwrap();
    assert_eq!(converted.feature_level(), FEATURE_LEVEL_MIN);
    assert!(old_formats::OldIdentity::read(directory.path()).is_none());
}

#[test]
fn an_added_or_replaced_directory_is_an_original_only_once_vouched_for() {
    let rejoined = Joined {
        term: Term(2),
        applied: Index(9),
    };

    for (founder, joined, is_founding) in [
        (1, None, true),
        (2, None, false),
        (1, Some(rejoined), false),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let start = || {
            let identity = claim(directory.path()).unwrap();
            identity
                .join(BTreeSet::from([NodeId(founder)]), joined)
                .unwrap();
            identity
        };
        assert_eq!(start().is_original(), is_founding);
        assert_eq!(start().is_original(), is_founding, "after a restart");

        start().mark_as_copy().unwrap();
        assert!(start().is_marked_as_copy());
        assert!(!start().is_original());

        start().mark_as_original().unwrap();
        assert!(start().is_original());

        // A copy of the directory has the file `vouched` too.
        start().mark_as_copy().unwrap();
        assert!(!start().is_original());
    }
}
