//! Checks the parser of Redis' protocol with well-formed, split and mangled input.

use proptest::collection::vec;
use proptest::prelude::*;
use raftline_proto::resp::parse_integer;
use raftline_proto::resp::reply::{Protocol, RedisReply, ReplyWriter, decode_replies};
use raftline_proto::resp::request::{CommandScanner, ProtocolError, encode_command, split_command};

type Command = Vec<Vec<u8>>;

/// Feeds `input` to a scanner in pieces of `step` bytes.
fn parse(input: &[u8], step: usize) -> (Vec<Command>, Option<ProtocolError>) {
    let mut scanner = CommandScanner::default();
    let mut commands = Vec::new();
    let mut start = 0;
    let mut end = 0;

    loop {
        match scanner.scan(&input[start..end]) {
            Err(error) => return (commands, Some(error)),
            Ok(None) if end == input.len() => return (commands, None),
            Ok(None) => end = input.len().min(end + step),
            Ok(Some(frame)) => {
                let encoded = frame
                    .converted
                    .as_deref()
                    .unwrap_or(&input[start..start + frame.bytes]);
                let mut arguments = Vec::new();
                assert_eq!(split_command(encoded, &mut arguments), Some(&[][..]));
                commands.push(arguments.into_iter().map(<[u8]>::to_vec).collect());
                start += frame.bytes;
            }
        }
    }
}

#[test]
fn inline_commands_have_quotes_and_escapes() {
    let (commands, error) = parse(b"set  \"a b\\x41\\n\" 'c\\'d'\r\n\r\nping\n", 1);
    let expected = [
        vec![b"set".to_vec(), b"a bA\n".to_vec(), b"c'd".to_vec()],
        vec![],
        vec![b"ping".to_vec()],
    ];
    assert_eq!((commands, error), (expected.to_vec(), None));
}

#[test]
fn oversized_input_is_rejected_before_it_arrives() {
    for (input, error) in [
        (&b"*1\r\n$8388608\r\n"[..], ProtocolError::StringLength),
        (b"*1\r\n$-1\r\n", ProtocolError::StringLength),
        (b"*3000000\r\n", ProtocolError::ArrayLength),
        (b"*11111111111111111111111111", ProtocolError::ArrayLength),
        (b"*1\r\n$1\r\nabc", ProtocolError::MissingLineEnd),
        (b"get \"a\"b\r\n", ProtocolError::UnbalancedQuotes),
        (&[b'a'; 70_000], ProtocolError::InlineTooLong),
    ] {
        assert_eq!(parse(input, 7), (Vec::new(), Some(error)));
    }
}

#[test]
fn an_error_text_cannot_pose_as_another_reply() {
    let mut writer = ReplyWriter::new(Protocol::Resp2);
    writer.error("ERR a\r\n+OK");
    assert_eq!(
        decode_replies(&writer.into_bytes()),
        Some(vec![RedisReply::Error("ERR a  +OK".into())])
    );
}

proptest! {
    #[test]
    fn commands_survive_any_split(commands in vec(vec(vec(any::<u8>(), 0..20), 0..5), 0..5), step in 1_usize..30) {
        let input: Vec<u8> = commands.iter().flat_map(|command| encode_command(command)).collect();
        prop_assert_eq!(parse(&input, step), (commands, None));
    }

    #[test]
    fn the_result_for_mangled_input_does_not_depend_on_the_split(
        input in vec(prop::sample::select(&b"**$$\r\n\r\n\r\n0112-\"'\\x a:+"[..]), 0..60),
        step in 1_usize..10,
    ) {
        prop_assert_eq!(parse(&input, step), parse(&input, 100));
        drop(decode_replies(&input));
    }

    #[test]
    fn integers_round_trip(number in prop_oneof![any::<i64>(), Just(i64::MIN), Just(0)]) {
        let mut writer = ReplyWriter::new(Protocol::Resp2);
        writer.integer(number);
        prop_assert_eq!(decode_replies(&writer.into_bytes()), Some(vec![RedisReply::Integer(number)]));
        prop_assert_eq!(parse_integer(format!("0{number}").as_bytes()), None);
    }
}
