//! Tests input files in the forms that editors, spreadsheets and Windows tools save.

use crate::common::{Broker, cli_command};
use crate::wording::assert_wording;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;

const BOM: &str = "\u{feff}";
const AVRO: &str =
    r#"{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}"#;
const PROTOBUF: &str = "syntax = \"proto3\";\nmessage Order {\n  int64 id = 1;\n}\n";

struct Outcome {
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

impl Outcome {
    /// Asserts success without a warning, and returns stdout.
    #[track_caller]
    fn ok(self) -> String {
        assert_eq!((self.code, &*self.stderr), (Some(0), ""));
        self.stdout
    }

    /// Asserts the exit code, and compares stderr with the snapshot `title`.
    #[track_caller]
    fn reports(self, code: i32, title: &str) {
        assert_eq!(self.code, Some(code), "{}", self.stderr);
        assert_wording(title, &self.stderr);
    }

    #[track_caller]
    fn says(self, code: i32, expected: &[&str]) {
        assert_eq!(self.code, Some(code), "{}", self.stderr);
        for words in expected {
            assert_eq!(
                self.stderr.matches(words).count(),
                1,
                "`{words}` in: {}",
                self.stderr
            );
        }
    }
}

fn save(directory: &Path, name: &str, bytes: impl AsRef<[u8]>) {
    std::fs::write(directory.join(name), bytes).unwrap();
    std::fs::set_permissions(directory.join(name), PermissionsExt::from_mode(0o600)).unwrap();
}

/// Runs a command in the directory. The line may end in `< FILE`.
fn run_in(directory: &Path, brokers: &str, line: &str) -> Outcome {
    let (line, stdin) = match line.split_once(" < ") {
        Some((line, file)) => (
            line,
            std::fs::File::open(directory.join(file)).unwrap().into(),
        ),
        None => (line, Stdio::null()),
    };

    let mut command = cli_command();
    command
        .args(line.split(' '))
        .current_dir(directory)
        .env("XDG_CONFIG_HOME", directory)
        .stdin(stdin);

    let output = command
        .envs((!brokers.is_empty()).then_some(("RAFTLINE_BROKERS", brokers)))
        .output()
        .unwrap();
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();

    Outcome {
        code: output.status.code(),
        stdout: text(&output.stdout),
        stderr: text(&output.stderr),
    }
}

fn run(broker: &Broker, line: &str) -> Outcome {
    run_in(broker.data(), &broker.address, line)
}

/// Writes `bytes` to a file called `name`, and runs the command `line` with that name as its last argument.
fn run_on(broker: &Broker, line: &str, name: &str, bytes: impl AsRef<[u8]>) -> Outcome {
    save(broker.data(), name, bytes);
    run(broker, &format!("{line} {name}"))
}

fn utf16(text: &str) -> Vec<u8> {
    format!("{BOM}{text}")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect()
}

#[test]
fn lines_lose_their_byte_order_mark_and_other_surprises_are_reported() {
    let broker = Broker::start();
    let produce = |flags: &str, bytes: &[u8]| {
        run_on(
            &broker,
            &format!("produce {flags} -p 0 -K :"),
            "in.txt",
            bytes,
        )
    };

    let stored = |topic: &str| {
        run(
            &broker,
            &format!("consume {topic} --until-end -f %k=%s(%S)"),
        )
        .ok()
    };

    produce("bom", "\u{feff}ann:tea\nbob:\u{feff}\n".as_bytes()).ok();
    assert_eq!(stored("bom"), "ann=tea(3)bob=\u{feff}(3)");

    produce("crlf -Z", b"ann:tea\r\nbob:\r\n").reports(0, "CRLF lines");
    assert_eq!(stored("crlf"), "ann=tea\r(4)bob=(-1)");
    produce(
        r"split -Z -D \r\n",
        "\u{feff}ann:tea\r\nbob:\r\n".as_bytes(),
    )
    .ok();
    assert_eq!(stored("split"), "ann=tea(3)bob=(-1)");

    produce("blank", b"ann:tea\n\n\n").reports(0, "blank line");
    produce("keyless", b"a=1\nb=2\n").says(0, &["no key separator", "line 1"]);
    produce("default -k x", b"a=1\n").ok();
    produce("quoted", b"a:1\n\"b:c\":2\n\"d\":3\n").says(0, &["CSV quotes", "line 2"]);
    produce("cr", b"ann:tea\rbob:milk\r").says(0, &[r"-D '\r'"]);

    produce("bom", &utf16("ann:tea\nbob:milk\n")).says(1, &["in.txt", "UTF-16", "--binary"]);
    assert_eq!(stored("bom").matches('=').count(), 2, "nothing was added");
    produce("latin1", b"a:b\nK\xf6ln:c\n\xff:\n").reports(0, "Latin-1 line");

    produce("unmarked", &utf16("a:b")[2..]).says(0, &["line 1", "UTF-16", "--binary"]);
    assert_eq!(stored("unmarked"), "a\0=\0b\0(3)");
    produce("wide", &utf16("Привет\n")).says(1, &["UTF-16", "--binary"]);
    produce("framed", b"\xfe\xfe\0\x01:\0\x02\n").says(0, &["is sent unchanged"]);

    produce("binary -Z --binary", "\u{feff}ann:\r\n".as_bytes()).ok();
    assert_eq!(stored("binary"), "\u{feff}ann=\r(1)");
}

#[test]
fn json_lines_are_read_as_other_tools_write_them() {
    let broker = Broker::start();
    let produce = |flags: &str, bytes: &[u8]| {
        run_on(&broker, &format!("produce {flags} -p 0"), "in.jsonl", bytes)
    };

    let line = r#"{"key": "k", "value": "v", "headers": [{"key": "a", "value": "b"}]}"#;
    produce(
        "t --json",
        format!("{BOM}{line}\r\n\r\n{BOM}{line}\r\n").as_bytes(),
    )
    .ok();
    assert_eq!(
        run(&broker, "consume t --until-end -f %k:%s:%h;").ok(),
        "k:v:a=b;k:v:a=b;"
    );

    let wide = utf16(&format!("{line}\r\n{line}\r\n"));
    produce("w --json", &wide).ok();
    produce("w --json", &wide[2..]).says(1, &["line 1", "UTF-16 without a byte order mark"]);
    assert_eq!(
        run(&broker, "consume w --until-end -f %k:%s:%h;").ok(),
        "k:v:a=b;k:v:a=b;"
    );

    run(&broker, "topic create n -p 1 -c retention.ms=-1").ok();
    produce(
        "n --json",
        br#"{"value": 1, "partition": "0", "timestamp": 1798556394000.0}"#,
    )
    .ok();

    let seconds = "{\"value\": \"x\", \"timestamp\": 1798556394}\n".repeat(2);
    let outcome = produce("t --json", seconds.as_bytes());
    assert!(outcome.stderr.contains("1970"), "{}", outcome.stderr);
    outcome.reports(0, "timestamp in seconds");

    produce("t --json", b"{\"value\": 1}\n{\"value\": \"K\xf6ln\"}\n").reports(1, "Latin-1 JSON");
    produce("t --json", b"[\n{\"value\": 1}\n]\n").reports(1, "JSON list");

    run_on(&broker, "schema register o", "order.avsc", AVRO).ok();
    produce("s --schema o", b"[\n{\"id\": 7}\n]\n").says(1, &["one JSON object per line"]);
    assert!(
        produce(
            "s --schema o -o json",
            b"{\"id\": 1}\r\n{\"id\": 2}\r\n\r\n"
        )
        .ok()
        .contains(r#""records":2,"#)
    );
}

#[test]
fn offsets_are_imported_from_spreadsheets() {
    let broker = Broker::start();
    run(&broker, "produce off -p 0 --template x --count 5").ok();
    let import = |name: &str, bytes: &[u8]| {
        run_on(
            &broker,
            "group import g --new --dry-run -o json",
            name,
            bytes,
        )
    };
    let expected = import("plain.csv", b"off,0,4\noff,1,0\n").ok();
    assert!(expected.contains(r#""to_offset":4"#), "{expected}");

    let json =
        r#"[{"topic":"off","partition":0,"offset":4},{"topic":"off","partition":1,"offset":0}]"#;
    for (name, bytes) in [
        (
            "bom.csv",
            format!("{BOM}off,0,4\r\noff,1,0\r\n").into_bytes(),
        ),
        ("bom.json", format!("{BOM}{json}").into_bytes()),
        (
            "header.csv",
            "topic,partition,offset\noff,0,4\noff,1,0\n".into(),
        ),
        ("semicolons.csv", "off;0;4\noff;1;0\n".into()),
        (
            "described.txt",
            "\nGROUP  TOPIC  PARTITION  CURRENT-OFFSET  LOG-END-OFFSET  LAG\n\
             old    off    0          4               5               1\n\
             old    off    1          0               0               0\n"
                .into(),
        ),
        ("unicode.txt", utf16("off\t0\t4\r\noff\t1\t0\r\n")),
    ] {
        assert_eq!(import(name, &bytes).ok(), expected, "{name}");
    }

    import(
        "comma.json",
        b"[\n  {\"topic\": \"off\", \"partition\": 0, \"offset\": 4},\n]\n",
    )
    .reports(1, "trailing comma");
}

#[test]
fn schemas_are_read_whatever_their_encoding_and_errors_name_the_file() {
    let broker = Broker::start();
    for (name, bytes, text) in [
        ("bom.avsc", format!("{BOM}{AVRO}").into_bytes(), AVRO),
        ("utf16.avsc", utf16(AVRO), AVRO),
        (
            "bom.proto",
            format!("{BOM}{PROTOBUF}").into_bytes(),
            PROTOBUF,
        ),
        ("ORDER.PROTO", PROTOBUF.into(), PROTOBUF),
    ] {
        run_on(&broker, &format!("schema register {name}"), name, bytes).ok();
        let compact = |text: &str| text.replace(char::is_whitespace, "");
        assert_eq!(
            compact(&run(&broker, &format!("schema get {name}")).ok()),
            compact(text)
        );
    }

    for command in ["schema register s", "schema check bom.proto"] {
        run_on(
            &broker,
            command,
            "broken.proto",
            PROTOBUF.replace("1;", "1"),
        )
        .says(1, &["broken.proto", "line 4", "column", "';'"]);
    }

    let register = |name: &str, bytes: &[u8]| run_on(&broker, "schema register s", name, bytes);
    register("order.json", AVRO.as_bytes()).reports(1, "Avro in a .json file");
    register("order.txt", PROTOBUF.as_bytes()).says(1, &["--type protobuf"]);
    register("latin1.proto", b"\n// K\xf6ln\n").reports(1, "Latin-1 schema");
}

#[test]
fn passwords_come_from_files_and_a_wrong_one_is_not_a_health_problem() {
    let mut broker = Broker::start();
    save(broker.data(), "plain.txt", "secret");
    save(broker.data(), "bom.txt", format!("{BOM}secret\r\n"));
    save(broker.data(), "utf16.txt", utf16("secret\r\n"));
    save(broker.data(), "wrong.txt", "other");

    let users = [
        ("ann", "--password-stdin < bom.txt"),
        ("bob", "--password-stdin < utf16.txt"),
        ("cy", "--password-file bom.txt"),
        ("di", "--new-password-file utf16.txt"),
    ];

    for (user, source) in users {
        assert!(
            !run(&broker, &format!("user create {user} {source}"))
                .ok()
                .contains("password")
        );
    }

    broker.kill();
    broker.start_with_sasl(&[]);

    for (user, _) in users {
        run(
            &broker,
            &format!(
                "cluster health --wait --timeout 60 --username {user} --password-file plain.txt"
            ),
        )
        .ok();
    }

    run(&broker, "topic list --username ann --password-file bom.txt").ok();
    run(
        &broker,
        "user create eve --username ann --password-file bom.txt",
    )
    .says(0, &["--new-password-file"]);

    for flags in ["health", "health --broker 1", "health --watch"] {
        run(
            &broker,
            &format!("cluster {flags} --username ann --password-file wrong.txt"),
        )
        .reports(1, "wrong password");
    }
}

#[test]
fn a_contexts_file_may_hold_lists_and_booleans() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir(directory.path().join("raftline")).unwrap();
    let text = "current = 'prod'\r\n[contexts.prod]\r\nbrokers = ['a:1', 'b:2']\r\ntls = true\r\n";
    for bytes in [format!("{BOM}{text}").into_bytes(), utf16(text)] {
        save(directory.path(), "raftline/contexts.toml", bytes);
        assert_eq!(
            run_in(directory.path(), "", "context describe").ok(),
            "--brokers a:1,b:2\n--tls true\n"
        );
    }

    save(directory.path(), "raftline/contexts.toml", b"\n# K\xf6ln\n");
    run_in(directory.path(), "", "context list").reports(1, "Latin-1 contexts");
}

#[test]
fn the_broker_reads_a_certificate_with_a_byte_order_mark() {
    let directory = tempfile::tempdir().unwrap();
    let run = |line| run_in(directory.path(), "", line);
    run("cert dev --out certs").ok();
    let certificate = std::fs::read_to_string(directory.path().join("certs/node-1.pem")).unwrap();
    save(directory.path(), "bom.pem", format!("{BOM}{certificate}"));
    run("broker --dev --http tls://127.0.0.1:0 --tls-cert bom.pem --tls-key certs/node-1.key --check").ok();
}
