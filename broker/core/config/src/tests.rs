//! Tests of the precedence of sources and of configuration errors.

use super::*;
use std::io::Write;

fn parse(args: &[&str], environment: &[(&str, &str)]) -> Result<Invocation, ConfigError> {
    let args = std::iter::once("raftlined")
        .chain(args.iter().copied())
        .map(OsString::from);
    let lookup = |wanted: &str| {
        let found = environment.iter().find(|(variable, _)| *variable == wanted);
        found.map(|(_, value)| OsString::from(*value))
    };
    parse_with(args, &lookup, 2)
}

fn config(args: &[&str], environment: &[(&str, &str)]) -> Config {
    match parse(args, environment).unwrap() {
        Invocation::Run(config) | Invocation::Check(config) => *config,
        Invocation::Print { listing, .. } => panic!("printed {listing}"),
    }
}

fn error(args: &[&str], environment: &[(&str, &str)]) -> String {
    parse(args, environment).unwrap_err().to_string()
}

fn file(text: &str) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file
}

const BASE: &[&str] = &["--node-id", "1", "--cluster", "c", "--data-dir", "d"];

#[test]
fn dev_mode_needs_no_other_setting() {
    let config = config(&["--dev"], &[]);
    assert_eq!(config.node, NodeId(1));
    assert_eq!(config.grpc, "127.0.0.1:9192");
    assert!(config.auto_create_topics);
    assert!(
        config.dev && config.log_level == "warn" && config.groups.initial_rebalance_delay.is_zero()
    );
    assert_eq!(config.default_replication, None);
    assert_eq!(
        config.peers,
        BTreeMap::from([(NodeId(1), "127.0.0.1:9192".to_owned())])
    );
}

#[test]
fn two_listeners_cannot_have_one_port() {
    let check = |flag| parse(&["--dev", "--check", "--insecure-listen", flag], &[]).map(drop);
    for (flag, told) in [
        (
            "--kafka=127.0.0.1:9192",
            "the grpc listener already uses 127.0.0.1:9192",
        ),
        (
            "--http=127.0.0.1:9092",
            "the kafka listener already uses 127.0.0.1:9092",
        ),
        (
            "--http=0.0.0.0:9192",
            "the grpc listener already uses 127.0.0.1:9192",
        ),
    ] {
        let error = check(flag).unwrap_err().to_string();
        assert!(error.contains(told), "{flag}: {error}");
    }

    for flag in [
        "--http=127.0.0.2:9192",
        "--http=[::1]:9192",
        "--http=0.0.0.0:9193",
    ] {
        check(flag).unwrap();
    }
}

#[test]
fn a_flag_wins_over_environment_over_file_over_default() {
    let file = file("workers = 5\nresend-ms = 300\nalive-interval-ms = 50\n");
    let path = file.path().to_str().unwrap();
    let environment = [
        ("RAFTLINE_WORKERS", "6"),
        ("RAFTLINE_RESEND_MS", "400"),
        ("RAFTLINE_CONFIG", path),
    ];

    let args = [BASE, &["--workers", "7"]].concat();
    let config = config(&args, &environment);
    assert_eq!(config.workers, 7);
    assert_eq!(config.timings.resend, Duration::from_millis(400));
    assert_eq!(config.timings.heartbeat_interval, Duration::from_millis(50));
    assert_eq!(
        config.timings.heartbeat_timeout,
        Duration::from_millis(1000)
    );
}

#[test]
fn network_threads_follow_the_cores_unless_they_are_set() {
    let workers = |flags: &[&str], cores| {
        let args = [&["raftlined", "--dev"][..], flags].concat();
        match parse_with(args.into_iter().map(OsString::from), &|_| None, cores).unwrap() {
            Invocation::Run(config) | Invocation::Check(config) => config.workers,
            Invocation::Print { listing, .. } => panic!("printed {listing}"),
        }
    };

    let defaults = [1, 2, 4, 16, 512].map(|cores| workers(&[], cores));
    assert_eq!(defaults, [2, 2, 3, 12, 64]);
    assert_eq!(workers(&["--workers", "1"], 16), 1);
}

fn listing(args: &[&str], environment: &[(&str, &str)]) -> (String, Option<String>) {
    match parse(args, environment).unwrap() {
        Invocation::Print { listing, refused } => (listing, refused.map(|error| error.to_string())),
        Invocation::Run(_) | Invocation::Check(_) => panic!("not printed"),
    }
}

#[test]
fn print_config_reports_an_invalid_value() {
    let (text, refused) = listing(&["--dev", "--log-level", "inof", "--print-config"], &[]);
    assert!(text.contains("inof"), "{text}");
    let refused = refused.unwrap();
    assert!(refused.contains("`log-level` = `inof`"), "{refused}");
}

#[test]
fn print_config_shows_every_origin() {
    let file = file("workers = 5\n");
    let path = file.path().to_str().unwrap();
    let args = [
        "--dev",
        "--node-id",
        "3",
        "--config",
        path,
        "--print-config",
    ];
    let (text, refused) = listing(&args, &[("RAFTLINE_RESEND_MS", "400")]);
    assert_eq!(refused, None);

    let origin = |key: &str| {
        let line = text
            .lines()
            .find(|line| line.split_whitespace().next() == Some(key))
            .unwrap();
        line.split_whitespace()
            .skip(1)
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!(origin("node-id"), "3 command line");
    assert_eq!(origin("resend-ms"), "400 environment RAFTLINE_RESEND_MS");
    assert_eq!(origin("workers"), format!("5 file {path}"));
    assert_eq!(origin("cluster"), "dev default of --dev");
    assert_eq!(origin("alive-lapse-ms"), "1000 default");
    assert_eq!(origin("advertise-grpc"), "- not set");
    assert_eq!(text.lines().count(), keys::KEYS.len());
}

#[test]
fn peers_come_from_flags_environment_and_lists() {
    let wanted = BTreeMap::from([(NodeId(1), "a:1".to_owned()), (NodeId(2), "b:2".to_owned())]);
    assert_eq!(
        config(
            &[BASE, &["--peer", "1=a:1", "--peer", "2=b:2"]].concat(),
            &[]
        )
        .peers,
        wanted
    );
    assert_eq!(
        config(BASE, &[("RAFTLINE_PEER", "1=a:1, 2=b:2")]).peers,
        wanted
    );

    let file = file("peer = [\"1=a:1\", \"2=b:2\"]\n");
    let args = [BASE, &["--config", file.path().to_str().unwrap()]].concat();
    let config = config(&args, &[]);
    assert_eq!(config.peers, wanted);
    assert_eq!(
        config.grpc, "a:1",
        "the listener is where the peers look for it"
    );
}

#[test]
fn one_file_configures_initial_and_later_brokers() {
    let file = file(
        "cluster = 'c'\ndata-dir = '/data/{id}'\npeer = ['1=k-0:1', '2=k-1:1']\nhostname-pattern = 'k-{id-1}.{rack}'\n\
         grpc = '0.0.0.0:1'\nadvertise-grpc = 'k-{id-1}:1'\nkafka = ['{hostname}:{id+9091}']\n",
    );
    let on = |host| {
        config(
            &["--config", file.path().to_str().unwrap()],
            &[("RAFTLINE_HOSTNAME", host)],
        )
    };
    let initial = on("k-1.east");
    let later = on("k-3.west.example.com");

    assert_eq!(
        (initial.node, initial.rack.as_deref()),
        (NodeId(2), Some("east"))
    );
    assert!(initial.peers.len() == 2 && initial.join.is_empty());
    assert_eq!(
        (later.node, later.rack.as_deref()),
        (NodeId(4), Some("west"))
    );
    assert!(later.peers.is_empty() && later.join == ["k-0:1", "k-1:1"]);
    assert_eq!(
        (later.data_dir.to_str(), later.advertise_grpc.as_deref()),
        (Some("/data/4"), Some("k-3:1"))
    );
    assert_eq!(later.kafka[0].bind, "k-3.west.example.com:9095");
}

#[test]
fn an_explicit_id_wins_over_a_file_over_the_host_name() {
    let id = file("7\n");
    let rack = file(" zone a\r\n");
    let by_name = ["--dev", "--hostname-pattern={rack}-{id}", "--hostname=r-5"];
    let files = [
        "--node-id-file",
        id.path().to_str().unwrap(),
        "--rack-file",
        rack.path().to_str().unwrap(),
    ];

    for (args, node, rack) in [
        (by_name.to_vec(), 5, "r"),
        ([&by_name[..], &files].concat(), 7, "zone a"),
        (
            [&by_name[..], &files, &["--node-id=9", "--rack=x"]].concat(),
            9,
            "x",
        ),
    ] {
        let config = config(&args, &[]);
        assert_eq!(
            (config.node, config.rack.as_deref()),
            (NodeId(node), Some(rack))
        );
    }

    let wrong = file("seven");
    let path = wrong.path().to_str().unwrap();
    let message = error(&["--dev", "--node-id-file", path], &[]);
    assert!(
        message.contains(&format!("`node-id` = `seven` (from file {path})")),
        "{message}"
    );
}

#[test]
fn errors_name_key_value_origin_and_expected_values() {
    let cases: &[(&[&str], &str)] = &[
        (
            &["--workers", "0"],
            "`workers` = `0` (from command line) is not valid: expected a whole number from 1",
        ),
        (
            &["--grpc", "nonsense"],
            "`grpc` = `nonsense` (from command line)",
        ),
        (&["--grpc", "0.0.0.0:9192"], "also set --advertise-grpc"),
        (
            &["--grpc", "127.0.0.1:9", "--peer", "1=127.0.0.1:8"],
            "127.0.0.1:8, which is this broker's address in --peer",
        ),
        (&["--disk-reserve", "5 elephants"], "a number with a unit"),
        (&["--default-segment-bytes", "1"], "from 4096 to"),
        (&["--log-format", "xml"], "text or json"),
        (
            &["--peer", "2=b:2", "--join", "b:2"],
            "either --join or --peer",
        ),
        (
            &["--peer", "2=b:2", "--acls", "enforce"],
            "also needs `--peer-tls required`",
        ),
        (
            &["--hostname-pattern", "kafka"],
            "a host name with {id}, {rack} or both",
        ),
        (
            &["--hostname-pattern", "k-{id}", "--hostname", "k-0"],
            "host name, `k-0`. Note that {id} does not match 0",
        ),
        (
            &["--rack-file", "/dev/null"],
            "`rack-file` = `/dev/null` (from command line)",
        ),
        (&["--rack-file", "/dev/null"], "but it is empty"),
        (&["--rack-file", "/no/such/file"], "but it cannot be read"),
        (
            &["--advertise-grpc", "{rack}:1"],
            "give --rack, which is needed for --advertise-grpc",
        ),
        (&["--peer-tls-name", "{id}.{id}"], "at most one {id}"),
        (
            &["--peer", "1=a:1", "--peer", "1=b:2"],
            "a different id and a different address for each broker",
        ),
        (&["--peer", "1:a:1"], "ID=HOST:PORT"),
        (&["--peer", "1=a:0"], "ID=HOST:PORT"),
        (
            &["--alive-lapse-ms", "150"],
            "at least 300, which is three times --alive-interval-ms",
        ),
        (
            &["--group-consumer-session-timeout-ms", "9000"],
            "at least 10000, which is twice --group-consumer-heartbeat-interval-ms",
        ),
        (
            &["--election-timeout-max-ms", "400"],
            "at least 450, which is 1.5 times --election-timeout-min-ms",
        ),
    ];

    for (args, expected) in cases {
        let found = error(&[BASE, args].concat(), &[]);
        assert!(found.contains(expected), "{args:?}: {found}");
    }

    let found = error(BASE, &[("RAFTLINE_WORKERS", "many")]);
    assert!(
        found.contains("(from environment RAFTLINE_WORKERS)"),
        "{found}"
    );
}

#[test]
fn unknown_variables_are_reported_with_a_suggestion() {
    let names = [
        "RAFTLINE_PEERS",
        "RAFTLINE_PEER",
        "RAFTLINE_BROKERS",
        "PATH",
        "RAFTLINE_Cluster",
        "RAFTLINE_TIMEOUT",
        "RAFTLINE_",
    ];
    let unknown = keys::unknown_variables(names.map(str::to_owned));
    let unknown: Vec<_> = unknown
        .iter()
        .map(|(name, nearest)| (name.as_str(), nearest.as_deref()))
        .collect();

    assert_eq!(
        unknown,
        [
            ("RAFTLINE_PEERS", Some("RAFTLINE_PEER")),
            ("RAFTLINE_Cluster", Some("RAFTLINE_CLUSTER")),
            ("RAFTLINE_TIMEOUT", None),
            ("RAFTLINE_", None),
        ]
    );
}

#[test]
fn an_invalid_log_level_is_rejected() {
    for text in ["inof", "info,raftlined", "verbose"] {
        let found = error(&[BASE, &["--log-level", text]].concat(), &[]);
        assert!(
            found.contains("`log-level`") && found.contains("info,raftline_peer=debug"),
            "{found}"
        );
    }

    for text in [
        "warn",
        "raftline_broker=debug,info",
        "off",
        "DEBUG",
        "h2=info",
        "raftline_broker",
    ] {
        assert_eq!(
            config(&[BASE, &["--log-level", text]].concat(), &[]).log_level,
            text
        );
    }
}

#[test]
fn kafka_listeners_have_names_and_addresses() {
    let listener = |name: &str, bind: &str, advertise: Option<&str>| KafkaListener {
        name: name.to_owned(),
        bind: bind.to_owned(),
        advertise: advertise.map(str::to_owned),
        security: <_>::default(),
    };

    let kafka = |args: &[&str]| config(&[BASE, args].concat(), &[]).kafka;
    assert_eq!(kafka(&[]), []);
    assert_eq!(
        kafka(&["--kafka", "127.0.0.1:9092"]),
        [listener("PLAINTEXT", "127.0.0.1:9092", None)]
    );
    assert_eq!(
        kafka(&[
            "--kafka",
            "PLAINTEXT://0.0.0.0:9092",
            "--advertise-kafka",
            "a.example:9092"
        ]),
        [listener(
            "PLAINTEXT",
            "0.0.0.0:9092",
            Some("a.example:9092")
        )]
    );

    let both = [
        listener("INSIDE", "10.0.0.1:9092", None),
        listener("OUTSIDE", "0.0.0.0:19092", Some("a:1")),
    ];
    let args = [
        "--kafka",
        "INSIDE=10.0.0.1:9092,outside=0.0.0.0:19092",
        "--advertise-kafka",
        "Outside=a:1",
    ];
    assert_eq!(kafka(&args), both);

    let environment = [
        (
            "RAFTLINE_KAFKA",
            "INSIDE=10.0.0.1:9092, outside=PLAINTEXT://0.0.0.0:19092",
        ),
        ("RAFTLINE_ADVERTISE_KAFKA", "OUTSIDE=a:1"),
    ];
    assert_eq!(config(BASE, &environment).kafka, both);

    let file = file(
        "kafka = [\"INSIDE=10.0.0.1:9092\", \"OUTSIDE=0.0.0.0:19092\"]\nadvertise-kafka = \"OUTSIDE=a:1\"\n",
    );
    assert_eq!(kafka(&["--config", file.path().to_str().unwrap()]), both);
}

#[test]
fn kafka_listener_errors_describe_the_expected_values() {
    let cases: &[(&[&str], &str)] = &[
        (&["--kafka", "nonsense"], "[NAME=][SCHEME://]HOST:PORT"),
        (&["--kafka", "SSL://a:1"], "give --tls-cert"),
        (&["--kafka", "OUT=SASL_SSL://a:1"], "give --tls-cert"),
        (&["--kafka", "SSL=a:1"], "give --tls-cert"),
        (&["--kafka", "grpc=b:1"], "GRPC is reserved"),
        (&["--kafka", "INSIDE://a:1"], "write INSIDE=a:1"),
        (&["--kafka", "=a:1"], "a listener's name of 1 to 64"),
        (
            &["--kafka", "A=a:1,a=b:1"],
            "two listeners have the name A.",
        ),
        (
            &["--kafka", "A=a:1,B=a:1"],
            "two listeners have the address a:1",
        ),
        (
            &["--kafka", "a:1,b:1"],
            "two listeners have the name PLAINTEXT",
        ),
        (
            &["--kafka", "A=0.0.0.0:1"],
            "also set --advertise-kafka A=HOST:PORT",
        ),
        (
            &["--kafka", "A=a:1,B=b:1", "--advertise-kafka", "c:1"],
            "NAME=HOST:PORT, because there are several",
        ),
        (
            &["--kafka", "A=a:1", "--advertise-kafka", "B=c:1"],
            "B is not one of: A",
        ),
        (
            &["--kafka", "A=a:1", "--advertise-kafka", "A=c:1,A=d:1"],
            "A has two",
        ),
        (
            &["--kafka", "A=a:1", "--advertise-kafka", "A=0.0.0.0:1"],
            "that clients can connect to",
        ),
        (&["--advertise-kafka", "a:1"], "--kafka to be set too"),
    ];

    for (args, expected) in cases {
        let found = error(&[BASE, args].concat(), &[]);
        assert!(found.contains(expected), "{args:?}: {found}");
    }
}

#[test]
fn invalid_cluster_names_and_node_ids_are_rejected() {
    for name in ["", "a/b", "a b", "ä"] {
        let found = error(
            &["--node-id", "1", "--cluster", name, "--data-dir", "d"],
            &[],
        );
        assert!(found.contains("`cluster`"), "{found}");
    }

    let found = error(
        &["--node-id", "0", "--cluster", "c", "--data-dir", "d"],
        &[],
    );
    assert!(found.contains("`node-id` = `0`"), "{found}");
}

#[test]
fn a_missing_key_says_how_to_set_it() {
    let found = error(&["--node-id", "1", "--data-dir", "d"], &[]);
    assert!(
        found.contains("--cluster") && found.contains("RAFTLINE_CLUSTER"),
        "{found}"
    );
}

#[test]
fn invalid_config_files_are_rejected() {
    let unknown = file("node_id = 1\n");
    let path = unknown.path().to_str().unwrap();
    let found = error(&["--config", path], &[]);
    assert!(
        found.contains("`node_id`") && found.contains(path) && found.contains("`node-id`"),
        "{found}"
    );

    let found = error(&["--config", "/nowhere/raftline.toml"], &[]);
    assert!(found.contains("/nowhere/raftline.toml"), "{found}");

    let broken = file("node-id = = 1\n");
    assert!(error(&["--config", broken.path().to_str().unwrap()], &[]).contains("line 1"));

    let table = file("[grpc]\nhost = 1\n");
    assert!(error(&["--config", table.path().to_str().unwrap()], &[]).contains("`grpc`"));
}

#[test]
fn only_ipv6_addresses_keep_their_brackets() {
    assert_eq!(crate::host_port("[127.0.0.1]:1").unwrap(), "127.0.0.1:1");
    assert_eq!(crate::host_port("[::1]:1").unwrap(), "[::1]:1");
}

#[test]
fn sizes_have_binary_suffixes() {
    let cases = [
        ("17", Some(17)),
        ("4KiB", Some(4096)),
        ("2 GiB", Some(2 << 30)),
        ("1m", Some(1 << 20)),
        ("2Gi", Some(2 << 30)),
        ("1G", Some(1 << 30)),
        ("1GB", Some(1_000_000_000)),
        ("1.5MiB", Some(3 << 19)),
    ];
    for (text, expected) in cases {
        assert_eq!(size(text), expected, "{text}");
    }

    for text in ["", "MiB", "-1", "1.000", "1,5GB", "99999999999TiB"] {
        assert_eq!(size(text), None, "{text}");
    }
}

#[test]
fn schemes_set_the_listener_security() {
    for (written, expected) in [
        ("a=sasl+tls://", "sasl+tls"),
        ("SASL_SSL=", "sasl+tls"),
        ("SSL://", "tls"),
        ("a=Optional+SASL+mtls://", "optional+sasl+mtls"),
    ] {
        let flags = [
            "--kafka",
            &format!("{written}a:1"),
            "--tls-cert=c",
            "--tls-key=k",
            "--tls-ca=a",
        ];
        assert_eq!(
            config(&[BASE, &flags].concat(), &[]).kafka[0]
                .security
                .to_string(),
            expected
        );
    }
}

#[test]
fn incomplete_security_settings_are_rejected() {
    for (flags, expected) in [
        (
            "--acls=enforce --join=a:1",
            "also needs `--peer-tls required`",
        ),
        (
            "--grpc=sasl://a:2 --join=a:1",
            "also needs `--peer-tls required`",
        ),
        ("--tls-cert=c --tls-key=k", "nothing would be encrypted"),
        ("--http=tls://a:1 --tls-cert=c", "give --tls-key"),
        (
            "--http=mtls://a:1 --tls-cert=c --tls-key=k",
            "give --tls-client-ca",
        ),
        (
            "--peer-tls=optional --tls-cert=c --tls-key=k",
            "give --tls-ca",
        ),
        ("--http=https://a:1", "tls, mtls"),
        ("--oauth-jwks=http://idp/keys", "https://"),
        (
            "--oauth-jwks=https://a:planted@idp/keys",
            "`https://(hidden)`",
        ),
        ("--tls-key=-----BEGINplanted", "`(hidden)`"),
        ("--oauth-jwks=f --oauth-issuer=i", "give --oauth-audience"),
        ("--oauth-groups-claim=groups", "give --oauth-jwks"),
        ("--sasl-mechanisms=OAUTHBEARER", "requires --oauth-jwks"),
        ("--super-users=User:a,User:b", "semicolons"),
        (
            "--max-connections=NOBODY=1",
            "the name of a --kafka listener",
        ),
    ] {
        let found = error(&[BASE, &flags.split(' ').collect::<Vec<_>>()].concat(), &[]);
        assert!(
            found.contains(expected) && !found.contains("planted"),
            "{flags}: {found}"
        );
    }
}
