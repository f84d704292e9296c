//! Tests sorting, bit operations, HyperLogLogs and `LCS`.

use super::*;

#[test]
fn hyperloglogs_have_valkeys_bytes_and_counts() {
    let mut leader = Leader::new(0, "0");
    leader.run("PFADD tiny a b c");
    let expected = b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80`\xf3\x80P\xb1\x84K\xfb\x80BZ";
    assert_eq!(
        leader.step(command("GET tiny")),
        Some(RedisReply::Bytes(expected.to_vec()))
    );

    leader.run(&format!("PFADD sparse {}", numbered("element#", 500)));
    leader.run(&format!("PFADD dense {}", numbered("element#", 20_000)));
    leader.expect_replies(
        0,
        &[
            ("PFCOUNT missing", "0"),
            ("PFCOUNT sparse", "501"),
            ("PFCOUNT dense", "20069"),
            ("BITCOUNT dense 16 -1", "14880"),
            ("PFADD dense element7", "0"),
            ("PFMERGE dense tiny", "OK"),
            ("PFCOUNT dense", "20071"),
            ("APPEND tiny x", "28"),
            ("PFCOUNT tiny", "INVALIDOBJ Corrupted HLL object detected"),
        ],
    );
}

#[test]
fn sort_follows_patterns_and_ignores_expired_keys() {
    let mut leader = Leader::new(0, "0");
    for line in [
        "RPUSH l 2 10 1",
        "MSET w1 5 w2 3",
        "SET w10 9 PX 1",
        "HSET h2 f two",
    ] {
        leader.run(line);
    }

    leader.now.wall.0 += 1;
    leader.expect_replies(
        0,
        &[
            ("SORT l", "1 2 10"),
            ("SORT l ALPHA DESC LIMIT 1 5", "10 1"),
            ("SORT l BY w* GET # GET h*->f", "10 nil 2 two 1 nil"),
            ("SORT l BY nosort DESC STORE l", "3"),
            ("LRANGE l 0 -1", "1 10 2"),
            ("SORT_RO l STORE x", "ERR syntax error"),
        ],
    );
}

#[test]
fn bit_commands_handle_overflow_and_padding() {
    Leader::new(0, "0").expect_replies(
        0,
        &[
            ("BITFIELD a SET i8 0 127 INCRBY i8 0 1", "0 -128"),
            ("BITFIELD a OVERFLOW FAIL INCRBY i8 0 -1", "nil"),
            ("BITFIELD a OVERFLOW SAT INCRBY u8 0 999", "255"),
            ("BITPOS a 0", "8"),
            ("BITPOS a 0 0 -1", "-1"),
            ("BITPOS a 1 3 5 BIT", "3"),
            ("SET b xy", "OK"),
            ("BITOP AND c a b", "2"),
            ("BITFIELD_RO c GET u8 #0 GET u8 #1", "120 0"),
        ],
    );
}

#[test]
fn lcs_finds_ranges_and_refuses_long_strings() {
    let mut leader = Leader::new(0, "0");
    leader.run("MSET a raftline b craft-lane");
    leader.expect_replies(
        0,
        &[
            ("LCS a b", "raftlne"),
            (
                "LCS a b IDX MINMATCHLEN 2 WITHMATCHLEN",
                "matches 6 7 8 9 2 0 3 1 4 4 len 7",
            ),
        ],
    );

    leader.run("SETRANGE a 20000 x");
    assert!(leader.run("LCS a a").contains("too much data"));
}
