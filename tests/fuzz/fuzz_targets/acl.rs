//! Fuzzes ACL patterns and hosts. Every accepted ACL can be stored, and matches exactly the names that it covers.
#![no_main]

use libfuzzer_sys::fuzz_target;
use raftline_proto::access::{AccessRecord, Acl, Operation, Resource};
use raftline_proto::metadata::MetadataRecord;
use raftline_proto::payload::{decode_metadata, encode_metadata};
use raftline_shard::image::access::{Access, Ruling, UserGroups};
use std::net::IpAddr;

fuzz_target!(|asked: (&str, IpAddr, Vec<(bool, &str, Option<&str>)>)| {
    let ((name, address, acls), mut access) = (asked, Access::default());
    for (is_prefixed, pattern, host) in acls {
        let codes = [2, 3 + i32::from(is_prefixed), 3, 3];
        let Ok(acl) = Acl::from_parts(codes, [pattern, "User:a", host.unwrap_or("*")]) else {
            continue;
        };
        let change = AccessRecord::AclCreated(acl);
        access.apply(&change);
        let records = vec![MetadataRecord::Access(change)];
        assert_eq!(
            encode_metadata(&records).and_then(|bytes| decode_metadata(&bytes)),
            Ok(records)
        );
    }
    let ruling = access.acls.evaluate(
        "User:a",
        &UserGroups::default(),
        Some(address),
        Operation::Read,
        Resource::topic(name),
    );
    let applies = access
        .acls
        .iter()
        .any(|acl| acl.pattern.covers(name) && acl.hosts.contain(Some(address)));
    assert_eq!(matches!(ruling, Ruling::By(_)), applies);
});
