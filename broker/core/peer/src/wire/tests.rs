use super::*;
use crate::fixed_layout::{Endpoints, encode_protobuf};
use raftline_proto::ids::Incarnation;
use raftline_proto::peer::Append;
use std::future::poll_fn;
use std::task::Waker;
use tokio::io::{AsyncWriteExt, duplex};

/// Queues a batch with one append.
fn push_batch(outgoing: &mut SendBuffer, entries: Bytes) {
    let append = GroupMessage {
        group: 7,
        message: Some(Body::Append(Append {
            term: 3,
            entries,
            ..Append::default()
        })),
    };
    let endpoints = Endpoints {
        from: Incarnation(1),
        to: Incarnation(2),
    };
    encode_protobuf(vec![append], endpoints, outgoing);
}

/// Returns the frame of a batch with `bytes` of entries.
fn batch(bytes: usize) -> Bytes {
    let mut outgoing = SendBuffer::default();
    push_batch(&mut outgoing, (0..=250).cycle().take(bytes).collect());
    outgoing.into_bytes()
}

fn hello() -> Hello {
    Hello {
        from_node: 2,
        cluster_name: "a cluster".to_owned(),
        ..Hello::default()
    }
}

fn hello_frame() -> Vec<u8> {
    let mut outgoing = SendBuffer::default();
    outgoing.push_hello(hello());
    outgoing.into_bytes().into()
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
        outgoing.push_hello(hello());
        for size in sizes {
            outgoing.push_keep_alive();
            outgoing.push_part(batch(size));
        }

        tokio::spawn(
            async move { poll_fn(|context| outgoing.poll_write(&mut writing, context)).await },
        );

        let mut reader = FrameReader::new(reading);
        assert_eq!(reader.preface().await.unwrap(), ConnectionClass::FIRST_BULK);
        assert_eq!(reader.hello().await.unwrap(), Some(hello()));

        for size in sizes {
            assert!(
                reader.next().await.unwrap() == batch(size)[SIZE_BYTES..],
                "{size} in pieces of {piece_bytes}"
            );
        }

        assert_eq!(
            reader.hello().await.unwrap_err().kind(),
            io::ErrorKind::UnexpectedEof
        );
    }
}

#[test]
fn large_entries_are_sent_without_a_copy() {
    let entries = Bytes::from(vec![0; 4096]);
    let place = entries.as_ptr();

    let mut outgoing = SendBuffer::default();
    push_batch(&mut outgoing, entries);
    assert_eq!(outgoing.parts[1].as_ptr(), place);
}

#[tokio::test]
async fn frame_size_is_limited_before_and_after_the_handshake() {
    let too_large = u32::try_from(MESSAGE_BYTES_MAX + 1).unwrap().to_le_bytes();
    let stranger = batch(limits::PEER_HANDSHAKE_BYTES_MAX).to_vec();
    for (bytes, sound) in [
        (stranger, 0),
        ([&hello_frame()[..], &too_large].concat(), 1),
    ] {
        let mut reader = FrameReader::new(io::Cursor::new(bytes));
        for _ in 0..sound {
            reader.hello().await.unwrap();
        }
        let error = reader.hello().await.unwrap_err();
        assert!(error.to_string().contains("exceeds the limit"), "{error}");
    }
}

#[tokio::test]
async fn no_altered_byte_makes_the_reader_panic() {
    let sound = hello_frame();
    let mut refused = 0;
    for (at, value) in (0..sound.len()).flat_map(|at| [0, 1, 0x7f, 0xff].map(|value| (at, value))) {
        let mut bytes = sound.clone();
        bytes[at] = value;
        let read = FrameReader::new(io::Cursor::new(bytes)).hello().await;
        refused += usize::from(read.is_err_and(|error| error.kind() == io::ErrorKind::InvalidData));
    }
    assert!(refused > 20, "{refused}");
}

#[tokio::test]
async fn silence_counts_only_while_the_reader_waits() {
    let (mut writing, reading) = duplex(64);
    let mut reader = FrameReader::new(reading);
    let watch = reader.keep_alive_timer(ConnectionClass::Control);
    for _ in 0..10 {
        watch.count_tick().expect("nobody reads");
    }

    let mut reading = std::pin::pin!(reader.hello());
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
