//! Fuzzes SCRAM messages on both sides. No login may succeed without the password.
#![no_main]

use libfuzzer_sys::fuzz_target;
use raftline_proto::access::ScramMechanism::Sha256;
use raftline_security::Secret;
use raftline_security::scram::{ScramClient, ScramServer, credential};

fuzz_target!(|messages: (&[u8], &[u8])| {
    let (first, last) = messages;
    for first in [first, b"n,,n=a,r=1"] {
        let known = |_: &str| credential(Sha256, b"salted", b"salt", 4096);
        if let Ok((server, _)) = ScramServer::begin(Sha256, first, "2", known) {
            assert!(server.finish(last).is_err());
            assert!(server.finish(&[b"c=biws,r=12,p=", last].concat()).is_err());
        }
    }
    let _ = ScramClient::begin(Sha256, "a", "1".into())
        .0
        .prove(last, &Secret::new("b"));
});
