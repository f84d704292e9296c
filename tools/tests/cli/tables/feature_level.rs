//! The table features that wait for feature level 16 or 17, tried on the data of a release at level 15.

use super::redis::{data_dir, exchange, words};
use crate::common::{Broker, eventually_contains};
use crate::released_data::start_on;

const RELEASE: &str = "35f1a8a0";
const FINALIZE: &str = "cluster upgrade finalize";

#[test]
fn new_redis_commands_work_only_after_the_upgrade_is_finalized() {
    let broker = start_on(RELEASE, &["--redis-table", "unsharded"]);
    let ask = |commands: &str| exchange(&data_dir(&broker), format!("{commands}\n"));
    let commands = [
        ("SELECT 1", "+OK"),
        ("COPY list copy DB 1", ":1"),
        ("XADD stream 1-1 field value", "$3 1-1"),
        ("PFADD sketch a", ":1"),
        ("BITFIELD bits INCRBY u8 0 7", "*1 :7"),
        ("SORT list STORE sorted", ":1"),
        ("MOVE sorted 1", ":1"),
        ("EVAL return(7) 0", ":7"),
        ("PUBLISH news hello", ":0"),
        ("CONFIG SET notify-keyspace-events Ex", "+OK"),
        (
            "MULTI\nBLPOP list 1\nEXEC",
            "+OK +QUEUED *1 *2 $4 list $1 5",
        ),
    ];
    assert_eq!(ask("SELECT 0\nRPUSH list 5"), "+OK :1");

    for (command, _) in commands {
        let reply = ask(command);
        assert!(reply.contains(FINALIZE), "{command}: {reply}");
    }

    let start_tracking = || ask("HELLO 3\nCLIENT TRACKING ON");
    assert!(start_tracking().contains(FINALIZE));

    // A client that ignores the refusal must not write to database 0.
    ask("SELECT 1\nSET stray 1");
    assert_eq!(ask("KEYS *"), "*1 $4 list");

    broker.ok(&words(FINALIZE), b"");
    eventually_contains("+OK", || ask("SELECT 1"));

    for (command, reply) in commands {
        assert_eq!(ask(command), reply, "{command}");
    }
    assert!(start_tracking().ends_with("+OK"));
}

#[test]
fn bindings_imports_and_snapshots_work_only_after_the_upgrade_is_finalized() {
    let source = Broker::start();
    let file = source.data().join("exported").display().to_string();
    source.ok(&words("table create kv"), b"");
    source.ok(&words("table put kv colour green"), b"");
    source.ok(&["table", "export", "kv", &file], b"");

    let broker = start_on(RELEASE, &[]);
    let colour = || broker.text(&words("table get settings colour"), b"");
    let commands = [
        words("table bind settings ann"),
        vec!["table", "import", "settings", file.as_str(), "--replace"],
        vec!["table", "export", "settings", file.as_str()],
    ];

    for command in &commands {
        let message = broker.refused(command, b"");
        assert!(message.contains(FINALIZE), "{command:?}: {message}");
    }
    assert_eq!(colour(), "blue");

    broker.ok(&words(FINALIZE), b"");
    for command in &commands {
        broker.ok(command, b"");
    }
    assert_eq!(colour(), "green");
}
