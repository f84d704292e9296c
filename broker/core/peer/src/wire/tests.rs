use super::*;
use raftline_proto::peer::{Append, Applied, Batch, Hello, Side};
use std::future::poll_fn;
use std::task::Waker;
use tokio::io::{AsyncWriteExt, duplex};

/// Builds a batch of three messages: one without entries, an append, and a message outside Raft. The last two have
/// `bytes` of entries each.
fn batch(bytes: usize) -> PeerFrame {
    let entries: Bytes = (0..=250).cycle().take(bytes).collect();
    let bodies = [
        Body::Append(Append {
            term: 3,
            entries: entries.clone(),
            ..Append::default()
        }),
        Body::Applied(Applied { index: 9 }),
        Body::Side(Side {
            message: None,
            entries,
        }),
    ];

    let messages = bodies
        .into_iter()
        .map(|body| GroupMessage {
            group: 7,
            message: Some(body),
        })
        .collect();

    PeerFrame {
        frame: Some(Frame::Batch(Batch {
            messages,
            ..Batch::default()
        })),
    }
}

fn hello() -> PeerFrame {
    PeerFrame {
        frame: Some(Frame::Hello(Hello {
            from_node: 2,
            ..Hello::default()
        })),
    }
}

fn encoded(frames: impl IntoIterator<Item = PeerFrame>) -> Vec<u8> {
    let mut outgoing = SendBuffer::default();
    for frame in frames {
        outgoing.push_frame(frame);
    }
    outgoing.parts.into_iter().flatten().collect()
}

#[tokio::test]
async fn frames_are_reassembled_from_pieces_of_any_size() {
    let sizes = [
        0,
        1,
        COPIED_BYTES_MAX,
        COPIED_BYTES_MAX + 1,
        BUFFER_BYTES / 2,
        3,
        BUFFER_BYTES * 2,
        0,
    ];

    for piece_bytes in [1, 7, 4096, 1 << 20] {
        let (mut writing, reading) = duplex(piece_bytes);
        let mut outgoing = SendBuffer::with_preface(ConnectionClass::FIRST_BULK);
        outgoing.push_frame(hello());
        for size in sizes {
            outgoing.push_keep_alive();
            outgoing.push_frame(batch(size));
        }

        tokio::spawn(
            async move { poll_fn(|context| outgoing.poll_write(&mut writing, context)).await },
        );

        let mut reader = FrameReader::new(reading);
        assert_eq!(reader.preface().await.unwrap(), ConnectionClass::FIRST_BULK);
        assert_eq!(reader.frame().await.unwrap(), hello());

        for size in sizes {
            assert!(
                reader.frame().await.unwrap() == batch(size),
                "{size} in pieces of {piece_bytes}"
            );
        }

        assert_eq!(
            reader.frame().await.unwrap_err().kind(),
            io::ErrorKind::UnexpectedEof
        );
    }
}

#[test]
fn large_entries_are_sent_without_a_copy() {
    let mut frame = batch(4096);
    let mut outgoing = SendBuffer::default();
    let place = entries_of(&mut messages_of(&mut frame)[0])
        .unwrap()
        .as_ptr();
    outgoing.push_frame(frame);
    assert_eq!(outgoing.parts[1].as_ptr(), place);
}

#[tokio::test]
async fn frame_size_is_limited_before_and_after_the_handshake() {
    let too_large = u32::try_from(MESSAGE_BYTES_MAX + 1).unwrap().to_le_bytes();
    let stranger = encoded([batch(limits::PEER_HANDSHAKE_BYTES_MAX)]);
    for (bytes, sound) in [
        (stranger, 0),
        ([&encoded([hello()])[..], &too_large].concat(), 1),
    ] {
        let mut reader = FrameReader::new(io::Cursor::new(bytes));
        for _ in 0..sound {
            reader.frame().await.unwrap();
        }
        let error = reader.frame().await.unwrap_err();
        assert!(error.to_string().contains("exceeds the limit"), "{error}");
    }
}

#[tokio::test]
async fn no_altered_byte_makes_the_reader_panic() {
    let sound = encoded([batch(20)]);
    let mut refused = 0;
    for (at, value) in (0..sound.len()).flat_map(|at| [0, 1, 0x7f, 0xff].map(|value| (at, value))) {
        let mut bytes = sound.clone();
        bytes[at] = value;
        let read = FrameReader::new(io::Cursor::new(bytes)).frame().await;
        refused += usize::from(read.is_err_and(|error| error.kind() == io::ErrorKind::InvalidData));
    }
    assert!(refused > 50, "{refused}");
}

#[tokio::test]
async fn silence_counts_only_while_the_reader_waits() {
    let (mut writing, reading) = duplex(64);
    let mut reader = FrameReader::new(reading);
    let watch = reader.keep_alive_timer(ConnectionClass::Control);
    for _ in 0..10 {
        watch.count_tick().expect("nobody reads");
    }

    let mut reading = std::pin::pin!(reader.frame());
    for _ in 0..10 {
        writing.write_all(&[0; SIZE_BYTES]).await.unwrap();
        assert!(
            reading
                .as_mut()
                .poll(&mut Context::from_waker(Waker::noop()))
                .is_pending()
        );
        watch.count_tick().expect("the other side is there");
    }

    watch.count_tick().expect("one keep-alive may be late");
    assert_eq!(
        watch.count_tick().unwrap_err().kind(),
        io::ErrorKind::TimedOut
    );
}
