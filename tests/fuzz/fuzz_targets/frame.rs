//! Fuzzes network input: a peer's append with its entries, and a client's produce request.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use prost::Message;
use raftline_proto::api::ProduceRequest;
use raftline_proto::peer::{GroupMessage, group_message};
use raftline_proto::{batch, entry};

fuzz_target!(|bytes: &[u8]| {
    let bytes = Bytes::copy_from_slice(bytes);
    if let Ok(message) = GroupMessage::decode(bytes.clone())
        && let Some(group_message::Message::Append(append)) = message.message
    {
        let _ = entry::decode_run(&append.entries);
    }
    if let Ok(request) = ProduceRequest::decode(bytes) {
        let _ = batch::validate(&request.batch);
    }
});
