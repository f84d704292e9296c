//! Checks that the parser of Redis' protocol never panics, and that its result does not depend on how the input is split.
#![no_main]

use libfuzzer_sys::fuzz_target;
use raftline_proto::resp::reply::decode_replies;
use raftline_proto::resp::request::{CommandScanner, split_command};

fuzz_target!(|input: &[u8]| {
    let whole = CommandScanner::default().scan(input);
    let mut scanner = CommandScanner::default();
    let mut results = (0..=input.len()).map(|end| scanner.scan(&input[..end]));
    assert_eq!(
        results
            .find(|result| *result != Ok(None))
            .unwrap_or(Ok(None)),
        whole
    );
    if let Ok(Some(frame)) = &whole {
        let encoded = frame.converted.as_deref().unwrap_or(&input[..frame.bytes]);
        assert_eq!(split_command(encoded, &mut Vec::new()), Some(&[][..]));
    }
    split_command(input, &mut Vec::new());
    drop(decode_replies(input));
});
