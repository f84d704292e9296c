//! Fuzzes the single messages that an unauthenticated client can send: PLAIN, OAUTHBEARER, the `Authorization` header,
//! and the first message of a gRPC login.
#![no_main]

use libfuzzer_sys::fuzz_target;
use prost::Message;
use raftline_security::sasl::Evidence;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(Evidence::Password { user, password }) = Evidence::of_plain(bytes) {
        assert!(bytes.ends_with(format!("\0{user}\0{}", password.expose()).as_bytes()));
    }
    let _ = (Evidence::of_oauth_bearer(bytes), Evidence::of_header(bytes));
    let _ = Evidence::of_header(&[b"Basic ", bytes].concat());
    let _ = raftline_proto::api::AuthenticateRequest::decode(bytes);
});
