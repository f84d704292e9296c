//! The procedures that use the backups in a bucket.

use super::page::Procedure;
use crate::common::Broker;

pub fn bucket_backups(page: &Procedure) {
    let bucket = tempfile::tempdir().unwrap();
    let restored = tempfile::tempdir().unwrap();
    let url = bucket.path().to_str().unwrap();
    let broker = Broker::start_with(&["--bucket", url]);

    broker.ok(&["topic", "create", "NAME", "-p", "1"], b"");
    broker.ok(&["produce", "NAME"], b"good\n");

    let create: Vec<_> = page.command("backup create").split(' ').collect();
    let backup = broker.json(&create, b"");
    let id = backup["id"].as_str().unwrap();

    let read = |topic: &str| broker.text(&["consume", topic, "--until-end"], b"");
    let run = |command: &str| {
        let words = page.command(command).split(' ').map(|word| match word {
            "ID" => id,
            "URL" => url,
            "DIR" => restored.path().to_str().unwrap(),
            other => other,
        });
        broker.text(&words.collect::<Vec<_>>(), b"")
    };

    broker.ok(&["produce", "NAME"], b"bad\n");
    run("topic delete NAME");
    run("topic restore NAME");
    assert_eq!(read("NAME"), "good\nbad\n");

    assert!(run("backup list").contains(id));
    run("topic restore NAME --backup ID --as COPY");
    assert_eq!(read("COPY"), "good\n");

    run("topic delete NAME");
    run("topic restore NAME --backup ID --with-groups");
    assert_eq!(read("NAME"), "good\n");

    let last_directory = restored.path().join("node-3");
    run("cluster restore --from-bucket URL --nodes 1,2,3 --dry-run");
    assert!(!last_directory.exists());

    run("cluster restore --from-bucket URL --nodes 1,2,3 --to DIR");

    let dump = |node: &str| {
        let directory = restored.path().join(node);
        broker.text(
            &["log", "dump", "--records", directory.to_str().unwrap()],
            b"",
        )
    };
    let records = ["node-1", "node-2", "node-3"].map(dump).concat();
    assert_eq!(
        records.matches("good").count(),
        2,
        "NAME and COPY have one replica each: {records}"
    );
}
