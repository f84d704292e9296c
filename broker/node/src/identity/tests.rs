use super::*;
use raftline_proto::ids::{BootId, Term};

const DISK: Incarnation = Incarnation(0xd15c);
const START: Start = Start { number: 3, boot: BootId(0xb0), recorded: 40 };

fn claim(directory: &Path) -> Result<Identity, IdentityError> {
    Identity::claim(directory, NodeId(1), "test", DISK)
}

fn refusal(result: Result<Identity, IdentityError>) -> String {
    result.unwrap_err().to_string()
}

#[test]
fn what_was_learnt_is_there_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("not/there/yet");
    let identity = claim(&path).unwrap();
    assert!(identity.formatted());
    assert_eq!(identity.meet(NodeId(2), Incarnation(7), START).unwrap(), Meeting::First);
    identity.learn_cluster(ClusterId(9)).unwrap();
    drop(identity);

    let identity = Identity::claim(&path, NodeId(1), "test", Incarnation(5)).unwrap();
    assert!(!identity.formatted());
    assert_eq!(identity.incarnation(), DISK);
    assert_eq!(identity.cluster_id(), Some(ClusterId(9)));
    assert_eq!(identity.peer(NodeId(2)), Some(Incarnation(7)));
    assert_eq!(identity.meet(NodeId(2), Incarnation(7), START).unwrap(), Meeting::Known);
    let other = identity.meet(NodeId(2), Incarnation(8), START).unwrap();
    assert_eq!(other, Meeting::Other { known: Incarnation(7) });
    assert!(matches!(
        identity.learn_cluster(ClusterId(10)),
        Err(IdentityError::OtherCluster { known: ClusterId(9), found: ClusterId(10) })
    ));
}

/// A full disk has no room for another file.
#[test]
fn two_files_take_turns() {
    use std::os::unix::fs::MetadataExt;
    let directory = tempfile::tempdir().unwrap();
    let identity = claim(directory.path()).unwrap();
    let inode = |name: &str| std::fs::metadata(directory.path().join(name)).unwrap().ino();
    identity.meet(NodeId(2), Incarnation(7), START).unwrap();
    let [mut own, mut other] = ["identity", "identity.tmp"].map(inode);
    for node in 3..6 {
        identity.meet(NodeId(node), Incarnation(7), START).unwrap();
        std::mem::swap(&mut own, &mut other);
        assert_eq!(["identity", "identity.tmp"].map(inode), [own, other]);
    }
}

#[test]
fn a_second_process_is_refused_by_name() {
    let directory = tempfile::tempdir().unwrap();
    let _identity = claim(directory.path()).unwrap();
    let text = refusal(claim(directory.path()));
    assert!(text.contains(&format!("process {}", std::process::id())), "{text}");
    assert!(text.contains(directory.path().to_str().unwrap()), "{text}");
}

#[test]
fn a_released_directory_is_free_and_is_not_written_any_more() {
    let directory = tempfile::tempdir().unwrap();
    let identity = claim(directory.path()).unwrap();
    identity.release();
    let next = claim(directory.path()).unwrap();
    assert!(matches!(identity.meet(NodeId(2), Incarnation(7), START), Err(IdentityError::Released)));
    assert_eq!(next.peer(NodeId(2)), None);
}

#[test]
fn another_nodes_or_clusters_directory_is_refused_by_name() {
    let directory = tempfile::tempdir().unwrap();
    drop(claim(directory.path()).unwrap());
    let text = refusal(Identity::claim(directory.path(), NodeId(2), "test", DISK));
    assert!(text.contains("belongs to node 1") && text.contains("configured as node 2"), "{text}");
    let text = refusal(Identity::claim(directory.path(), NodeId(1), "prod", DISK));
    assert!(text.contains("cluster `test`") && text.contains("cluster `prod`"), "{text}");
}

#[test]
fn data_without_identity_is_not_formatted_over() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir(directory.path().join("groups")).unwrap();
    let text = refusal(claim(directory.path()));
    assert!(text.contains("`groups`") && text.contains("no identity file"), "{text}");
}

#[test]
fn every_damaged_byte_of_the_file_is_noticed() {
    let directory = tempfile::tempdir().unwrap();
    let identity = claim(directory.path()).unwrap();
    identity.meet(NodeId(2), Incarnation(7), START).unwrap();
    drop(identity);
    let path = directory.path().join(file::NAME);
    let good = std::fs::read(&path).unwrap();
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 0x03;
        std::fs::write(&path, bad).unwrap();
        let found = claim(directory.path());
        let refused = matches!(found, Err(IdentityError::Damaged { .. } | IdentityError::Newer { .. }));
        assert!(refused, "byte {at}: {found:?}");
    }
    for length in 0..good.len() {
        std::fs::write(&path, &good[..length]).unwrap();
        assert!(matches!(claim(directory.path()), Err(IdentityError::Damaged { .. })), "length {length}");
    }
    std::fs::write(&path, &good).unwrap();
    claim(directory.path()).unwrap();
}

#[test]
fn every_single_flipped_bit_of_the_file_is_corrected() {
    let directory = tempfile::tempdir().unwrap();
    claim(directory.path()).unwrap().meet(NodeId(2), Incarnation(7), START).unwrap();
    let path = directory.path().join(file::NAME);
    let (good, facts) = (std::fs::read(&path).unwrap(), file::read(directory.path()).unwrap().unwrap().facts);
    for bit in 0..good.len() * 8 {
        let mut bad = good.clone();
        bad[bit / 8] ^= 1 << (bit % 8);
        std::fs::OpenOptions::new().write(true).open(&path).unwrap().write_all(&bad).unwrap();
        let found = file::read(directory.path()).unwrap().unwrap();
        assert_eq!((&found.facts, found.is_copy), (&facts, false), "bit {bit}");
    }
}

#[test]
fn no_flipped_bit_in_the_record_count_refuses_the_directory() {
    let directory = tempfile::tempdir().unwrap();
    claim(directory.path()).unwrap().note_shards(vec![1], 812).unwrap();
    let path = directory.path().join(witness::NAME);
    let good = std::fs::read(&path).unwrap();
    assert_eq!(witness::read(directory.path(), true).unwrap(), Note::Own(812));
    for bit in 0..good.len() * 8 {
        let mut bad = good.clone();
        bad[bit / 8] ^= 1 << (bit % 8);
        std::fs::OpenOptions::new().write(true).open(&path).unwrap().write_all(&bad).unwrap();
        assert_eq!(witness::read(directory.path(), true).unwrap(), Note::Unreadable, "bit {bit}");
    }
    claim(directory.path()).unwrap().note_shards(vec![2], 812).unwrap();
}

#[test]
fn a_copy_is_refused_by_name_and_taken_when_told_so_once() {
    let directory = tempfile::tempdir().unwrap();
    drop(claim(directory.path()).unwrap());
    let path = directory.path().join(file::NAME);
    // Put back in place, as from a backup: the same bytes in another file.
    let aside = directory.path().join("aside");
    std::fs::copy(&path, &aside).unwrap();
    drop(claim(directory.path()).unwrap());
    std::fs::rename(&aside, &path).unwrap();
    let text = refusal(claim(directory.path()));
    assert!(text.contains("is a copy") && text.contains("can be adopted"), "{text}");
    let taken = Identity::claim_even(directory.path(), NodeId(1), "test", DISK, Copies::Taken).unwrap();
    assert_eq!(taken.starts(), 2);
    drop(taken);
    assert_eq!(claim(directory.path()).unwrap().starts(), 3, "it is no copy any more");
}

#[test]
fn an_older_start_of_a_peer_is_told_from_a_newer_one() {
    let directory = tempfile::tempdir().unwrap();
    let identity = claim(directory.path()).unwrap();
    let meet = |identity: &Identity, number, boot| {
        let start = Start { number, boot: BootId(boot), recorded: 0 };
        identity.meet(NodeId(2), Incarnation(7), start).unwrap()
    };
    assert_eq!(meet(&identity, 5, 1), Meeting::First);
    assert_eq!(meet(&identity, 5, 1), Meeting::Known);
    assert_eq!(meet(&identity, 6, 2), Meeting::Known);
    drop(identity);
    let identity = claim(directory.path()).unwrap();
    let older = |found| Meeting::Older(Outdated::Started { known: 6, found });
    assert_eq!(meet(&identity, 5, 1), older(5));
    assert_eq!(meet(&identity, 6, 3), older(6), "two processes, one start");
    assert_eq!(meet(&identity, 6, 2), Meeting::Known);
}

#[test]
fn a_peer_that_comes_with_less_than_it_told_is_known_as_an_older_one() {
    let directory = tempfile::tempdir().unwrap();
    let identity = claim(directory.path()).unwrap();
    let meet = |identity: &Identity, number, recorded| {
        let start = Start { number, boot: BootId(number), recorded };
        identity.meet(NodeId(2), Incarnation(7), start).unwrap()
    };
    let older = |known, found| Meeting::Older(Outdated::Recorded { known, found });
    assert_eq!(meet(&identity, 1, 40), Meeting::First);
    identity.heard(NodeId(2), Incarnation(7), 90);
    identity.heard(NodeId(2), Incarnation(7), 70);
    assert_eq!(meet(&identity, 2, 89), older(90, 89));
    // It is remembered over starts of this node, too: since the handshake at least, and all once it was kept.
    drop(identity);
    let identity = claim(directory.path()).unwrap();
    assert_eq!(meet(&identity, 2, 39), older(40, 39));
    identity.heard(NodeId(2), Incarnation(7), 90);
    identity.keep_heard().unwrap();
    drop(identity);
    let identity = claim(directory.path()).unwrap();
    assert_eq!(meet(&identity, 2, 89), older(90, 89));
    assert_eq!(meet(&identity, 2, 90), Meeting::Known);
}

#[test]
fn an_old_copy_that_was_refused_is_not_started_until_it_passes_for_a_new_one() {
    let directory = tempfile::tempdir().unwrap();
    let identity = claim(directory.path()).unwrap();
    identity.note_refused("node 2 says: start 7 of its \"directory\"").unwrap();
    drop(identity);
    for copies in [Copies::Refused, Copies::Taken] {
        let text = refusal(Identity::claim_even(directory.path(), NodeId(1), "test", DISK, copies));
        assert!(text.contains("node 2 says: start 7"), "{text}");
    }
}

#[test]
fn the_format_before_is_read_and_written_anew() {
    let directory = tempfile::tempdir().unwrap();
    let body = "node = 1\nincarnation = \"000000000000d15c\"\ncluster-name = \"test\"\n\n[peers]\n2 = \"0000000000000007\"\n";
    let crc = crc32fast::hash(body.as_bytes());
    let text = format!("raftline identity, format 1, crc {crc:08x}\n{body}");
    std::fs::write(directory.path().join(file::NAME), text).unwrap();
    let identity = Identity::claim(directory.path(), NodeId(1), "test", Incarnation(9)).unwrap();
    assert_eq!((identity.incarnation(), identity.starts()), (DISK, 1));
    assert_eq!(identity.meet(NodeId(2), Incarnation(7), START).unwrap(), Meeting::Known);
    drop(identity);
    assert_eq!(claim(directory.path()).unwrap().starts(), 2);
}

#[test]
fn a_newer_format_is_refused_by_number() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join(file::NAME), "raftline identity, format 9, crc 00000000\n").unwrap();
    let text = refusal(claim(directory.path()));
    assert!(text.contains("format 9") && text.contains("newer Raftline"), "{text}");
}

#[test]
fn less_on_record_than_was_noted_is_an_old_part() {
    let directory = tempfile::tempdir().unwrap();
    let identity = claim(directory.path()).unwrap();
    identity.note_shards(vec![1], 0).unwrap();
    identity.recorded().raise(812);
    identity.witness().unwrap();
    drop(identity);
    let next = claim(directory.path()).unwrap();
    let text = next.note_shards(vec![2], 811).unwrap_err().to_string();
    assert!(text.contains("had recorded 812 state changes, but now have 811"), "{text}");
    next.note_shards(vec![2], 812).unwrap();
}

/// `cp` onto files that are there leaves them the same files, with the same birth.
#[test]
fn a_copy_that_was_written_over_the_right_files_is_refused_as_is_a_lost_note() {
    let directory = tempfile::tempdir().unwrap();
    let identity = claim(directory.path()).unwrap();
    identity.note_shards(vec![1], 0).unwrap();
    let note = directory.path().join(witness::NAME);
    let old = std::fs::read(&note).unwrap();
    identity.recorded().raise(812);
    identity.witness().unwrap();
    drop(identity);
    let right = std::fs::read(&note).unwrap();

    let words = ["is not as its broker left it", "can be adopted"];
    let refused = |what: &str| {
        let text = refusal(claim(directory.path()));
        assert!(text.contains(what) && words.iter().all(|word| text.contains(word)), "{text}");
    };
    std::fs::write(&note, old).unwrap();
    refused("`recorded` is a copy");
    std::fs::write(&note, "0812\n").unwrap();
    refused("`recorded` is a copy");
    std::fs::remove_file(&note).unwrap();
    refused("`recorded` is missing");
    let taken = Identity::claim_even(directory.path(), NodeId(1), "test", DISK, Copies::Taken).unwrap();
    taken.note_shards(vec![2], 900).unwrap();
    drop(taken);
    drop(claim(directory.path()).unwrap());

    // What a power cut leaves.
    std::fs::write(&note, "").unwrap();
    drop(claim(directory.path()).unwrap());
    std::fs::write(&note, right).unwrap();
    refused("`recorded` is a copy");
}

#[test]
fn a_note_of_the_version_before_is_taken_once() {
    let directory = tempfile::tempdir().unwrap();
    drop(claim(directory.path()).unwrap());
    let note = directory.path().join(witness::NAME);
    std::fs::write(&note, "00000000000000000812\n").unwrap();
    let identity = claim(directory.path()).unwrap();
    assert!(matches!(identity.note_shards(vec![1], 811), Err(IdentityError::SetBack { known: 812, .. })));
    identity.note_shards(vec![1], 812).unwrap();
    drop(identity);
    claim(directory.path()).unwrap();
}

/// A majority of other brokers could decide against what the cluster's have decided.
#[test]
fn once_it_is_part_of_a_cluster_a_directory_keeps_to_its_brokers() {
    let directory = tempfile::tempdir().unwrap();
    let brokers = |count| (1..=count).map(NodeId).collect::<std::collections::BTreeSet<_>>();
    let claim = || Identity::claim(directory.path(), NodeId(1), "c", Incarnation(1)).unwrap();
    // Before that a slip can be mended.
    claim().configure_members(brokers(2)).unwrap();
    let joined = claim();
    joined.configure_members(brokers(3)).unwrap();
    joined.learn_feature_level(2).unwrap();
    drop(joined);
    let again = claim();
    again.configure_members(brokers(4)).unwrap();
    assert_eq!(again.members(), [1, 2, 3].map(NodeId), "the fourth has joined since");
    drop(again);
    let refused = claim().configure_members(brokers(2)).unwrap_err().to_string();
    assert!(refused.contains("the brokers 1, 2, 3, and --peer names 1, 2:"), "{refused}");
}

#[test]
fn a_replaced_disk_stays_replaced_whatever_older_metadata_say() {
    let directory = tempfile::tempdir().unwrap();
    let (old, new, peer) = (Incarnation(7), Incarnation(8), NodeId(2));
    let identity = claim(directory.path()).unwrap();
    identity.meet(peer, old, START).unwrap();
    assert!(!identity.replace_peer(peer, Some(old), Index(3)).unwrap(), "that is known");
    assert!(identity.replace_peer(peer, None, Index(5)).unwrap() && identity.is_gone(peer));
    assert!(identity.replace_peer(peer, Some(new), Index(9)).unwrap() && !identity.is_gone(peer));
    let addresses = BTreeMap::from([(peer, "b:2".to_owned())]);
    identity.keep_addresses(addresses.clone()).unwrap();
    let joined = Joined { term: Term(4), applied: Index(9) };
    identity.join([NodeId(1)].into(), Some(joined)).unwrap();
    drop(identity);

    let identity = claim(directory.path()).unwrap();
    assert_eq!((identity.addresses(), identity.joined()), (addresses, Some(joined)));
    assert!(!identity.replace_peer(peer, Some(old), Index(3)).unwrap());
    assert_eq!(identity.meet(peer, new, START).unwrap(), Meeting::Known);
    assert_eq!(identity.meet(peer, old, START).unwrap(), Meeting::Other { known: new });
}

#[test]
fn the_peers_of_a_directory_of_the_first_release_are_known_until_it_is_converted() {
    let directory = tempfile::tempdir().unwrap();
    let body = "node = 1\nincarnation = \"d15c\"\ncluster-name = \"test\"\n[peers]\n3 = \"07\"\n";
    let text = format!("raftline identity, format 1, crc {:08x}\n{body}", crc32fast::hash(body.as_bytes()));
    std::fs::write(directory.path().join(file::NAME), text).unwrap();
    assert_eq!(first_release_peers(directory.path()), Some([NodeId(3)].into()));
    drop(claim(directory.path()).unwrap());
    assert_eq!(first_release_peers(directory.path()), None);
}
