//! JSON config files as other programs generate them.

use raftline_broker::config;
use std::ffi::OsString;

fn parse(members: &str) -> Result<(), String> {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("broker.json");
    std::fs::write(
        &file,
        format!(r#"{{"cluster": "c", "data-dir": "d", {members}}}"#),
    )
    .unwrap();

    let arguments: [OsString; 3] = ["raftlined".into(), "--config".into(), file.into()];
    config::parse(arguments)
        .map(drop)
        .map_err(|error| error.to_string())
}

#[test]
fn null_leaves_a_key_unset() {
    assert_eq!(parse(r#""node-id": 1, "shards": null"#), Ok(()));
}

#[test]
fn a_decimal_point_is_explained() {
    let error = parse(r#""node-id": 2.0"#).unwrap_err();
    assert!(
        error.contains("node-id") && error.contains("whole number"),
        "{error}"
    );
}
