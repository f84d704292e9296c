//! Generates `generated/*.rs` from `proto/*.proto`.

use std::error::Error;
use std::path::{Path, PathBuf};
use tonic_prost_build::Builder;

/// Returns the folder of the checked-in generated code.
pub fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("generated")
}

/// Writes a file for each package, and the descriptors of the client API.
pub fn generate(into: &Path) -> Result<(), Box<dyn Error>> {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("proto");
    for service in ["backups", "balancer", "links", "management", "queues"] {
        let descriptors = protox::Compiler::new([&sources])?
            .open_file(format!("{service}.proto"))?
            .encode_file_descriptor_set();
        std::fs::write(
            into.join(format!("raftline.{service}.v1.binpb")),
            descriptors,
        )?;
    }

    // This also writes an incomplete file for the imported `api.proto`, which a later step replaces.
    tonic_prost_build::configure()
        .bytes(".")
        .btree_map(".")
        .extern_path(".raftline.api.v1", "crate::api")
        .out_dir(into)
        .compile_fds(protox::compile(
            ["management.proto", "queues.proto"],
            [&sources],
        )?)?;

    let api = protox::Compiler::new([&sources])?
        .open_file("api.proto")?
        .encode_file_descriptor_set();
    std::fs::write(into.join("raftline.api.v1.binpb"), api)?;

    let etcd = protox::Compiler::new([&sources])?
        .include_imports(true)
        .open_files(["v3lockpb.proto", "v3electionpb.proto"])?
        .encode_file_descriptor_set();
    std::fs::write(into.join("etcd.binpb"), etcd)?;

    let descriptors = protox::compile(
        [
            "api.proto",
            "backups.proto",
            "balancer.proto",
            "links.proto",
            "peer.proto",
        ],
        [&sources],
    )?;
    with_json(tonic_prost_build::configure())
        .bytes(".")
        .btree_map(".")
        .out_dir(into)
        .compile_fds(descriptors)?;

    // The pure state machine uses these messages too, so their services depend on a feature.
    let only_with_grpc = "#[cfg(feature = \"grpc\")]";
    tonic_prost_build::configure()
        .bytes(".")
        .client_mod_attribute(".", only_with_grpc)
        .server_mod_attribute(".", only_with_grpc)
        .out_dir(into)
        .compile_fds(protox::compile(
            [
                "redis.proto",
                "shares.proto",
                "table.proto",
                "v3lockpb.proto",
                "v3electionpb.proto",
            ],
            [&sources],
        )?)?;

    for entry in std::fs::read_dir(into)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "rs") {
            let code = std::fs::read_to_string(&path)?;
            std::fs::write(&path, with_boxed_unary_calls(&without_async_trait(&code)))?;
        }
    }

    Ok(())
}

/// Derives `Serialize` for the messages that are shown as JSON, behind the feature `json`.
fn with_json(mut builder: Builder) -> Builder {
    for message in JSON_MESSAGES {
        builder = builder.message_attribute(
            format!(".raftline.{message}"),
            r#"#[cfg_attr(feature = "json", derive(serde::Serialize))]"#,
        );
    }

    for (field, form) in JSON_FIELDS {
        let option = match form {
            Form::Skipped => "skip".to_owned(),
            Form::Renamed(name) => format!(r#"rename = "{name}""#),
            Form::NullIfEmpty => r#"serialize_with = "crate::json::null_if_empty""#.to_owned(),
            Form::NameOf(of) => format!(r#"serialize_with = "crate::json::name::<{of}, _>""#),
        };
        builder = builder.field_attribute(
            format!(".raftline.{field}"),
            format!(r#"#[cfg_attr(feature = "json", serde({option}))]"#),
        );
    }

    builder
}

/// Rewrites the server traits so that their methods return `impl Future`, and can be implemented by a plain `async fn`.
///
/// `#[async_trait]` gives each method lifetime bounds, which disable the compiler's cache of proofs. Each handler would
/// then prove again that the whole broker is `Sync`, and that takes most of the time for checking the gRPC API.
fn without_async_trait(code: &str) -> String {
    let mut output = String::new();
    let mut is_in_trait = false;

    for line in code.lines() {
        match line {
            "    #[async_trait]" => {
                is_in_trait = true;
                continue;
            }
            "    }" => is_in_trait = false,
            _ => {}
        }

        let mut line = line.to_owned();
        if is_in_trait && !line.trim_start().starts_with("///") {
            line = line
                .replace("async fn ", "fn ")
                .replace(") -> ", ") -> impl Future<Output = ")
                .replace(">;", ">> + std::marker::Send;");
        }

        output.push_str(&line);
        output.push('\n');
    }

    output
}

/// Rewrites the unary methods of clients and servers to use `src/unary.rs`, so that tonic is compiled once for all.
fn with_boxed_unary_calls(code: &str) -> String {
    const CODEC: &str = "let codec = tonic_prost::ProstCodec::default();";
    const SERVER_CALL: &str = "grpc.unary(method, req)";
    const CLIENT_CALL: &str = "self.inner.unary(req, path, codec).await";

    // Each method creates its codec, and then makes its call.
    let mut parts = code.split(CODEC);
    let mut output = parts.next().unwrap_or_default().to_owned();

    for part in parts {
        if part.contains(SERVER_CALL) {
            output.push_str("let (codec, method) = crate::unary::boxed(method);");
            output.push_str(part);
        } else if let Some((body, rest)) = part.split_once(CLIENT_CALL) {
            // The whole body is replaced. It starts by waiting for the channel, and then names the path.
            let start = output.rfind("self.inner").expect("the method waits");
            let path = body.split('"').nth(1).expect("the method has a path");
            let lines = [
                "let (req, codec, unbox) = crate::unary::prepare(request.into_request());",
                format!("let path = \"{path}\";").as_str(),
                "unbox(crate::unary::call(&mut self.inner, req, path, codec).await)",
            ]
            .join("\n            ");

            output.truncate(start);
            output.push_str(&lines);
            output.push_str(rest);
        } else {
            output.push_str(CODEC);
            output.push_str(part);
        }
    }

    output
}

/// The way in which a field's JSON differs from the message.
enum Form {
    Skipped,
    Renamed(&'static str),
    NullIfEmpty,
    /// The name of a value of this enum, instead of its number.
    NameOf(&'static str),
}

/// The messages that have a JSON form. A field that is added to one of them appears in the JSON, and must then stay.
const JSON_MESSAGES: &[&str] = &[
    "backups.v1.BackupDescription",
    "backups.v1.BackupListing",
    "backups.v1.BackupPartition",
    "backups.v1.BackupTopic",
    "backups.v1.CleanBucketResponse",
    "backups.v1.ConfigureBackupsRequest",
    "balancer.v1.BrokerForecast",
    "balancer.v1.BrokerLoad",
    "balancer.v1.ConfigureRequest",
    "balancer.v1.Delay",
    "balancer.v1.DescribeResponse",
    "balancer.v1.Move",
    "balancer.v1.Obstacle",
    "balancer.v1.Pause",
    "balancer.v1.PlanResponse",
    "balancer.v1.Rebalance",
    "balancer.v1.Settings",
    "links.v1.AcceptedGap",
    "links.v1.CheckLinkResponse",
    "links.v1.Difference",
    "links.v1.LinkOverview",
    "links.v1.LinkSpec",
    "links.v1.LinkVerdict",
    "links.v1.PartitionCount",
    "links.v1.Problem",
    "links.v1.SourceTopic",
];

#[rustfmt::skip]
const JSON_FIELDS: &[(&str, Form)] = &[
    ("backups.v1.BackupDescription.topics", Form::Skipped),
    ("backups.v1.BackupTopic.left_out", Form::Skipped),
    ("backups.v1.CleanBucketResponse.done", Form::Skipped),
    ("backups.v1.CleanBucketResponse.doubts", Form::Renamed("reasons")),
    ("backups.v1.CleanBucketResponse.ticket", Form::Skipped),
    ("balancer.v1.Move.state", Form::NullIfEmpty),
    ("balancer.v1.Move.topic", Form::NullIfEmpty),
    ("balancer.v1.Obstacle.cause", Form::NullIfEmpty),
    ("balancer.v1.Obstacle.hot_slot_percent", Form::Skipped),
    ("balancer.v1.Obstacle.mean_traffic", Form::Skipped),
    ("balancer.v1.Obstacle.possible_replicas", Form::Skipped),
    ("balancer.v1.Obstacle.topic", Form::NullIfEmpty),
    ("balancer.v1.Obstacle.traffic", Form::Skipped),
    ("links.v1.CheckLinkResponse.source_cluster", Form::NullIfEmpty),
    ("links.v1.LinkOverview.partitions", Form::Renamed("partition_count")),
    ("links.v1.LinkOverview.problems", Form::Renamed("problem_count")),
    ("links.v1.LinkOverview.spec", Form::Renamed("settings")),
    ("links.v1.LinkOverview.state", Form::NameOf("LinkState")),
    ("links.v1.LinkOverview.topics", Form::Renamed("topic_count")),
    ("links.v1.LinkSpec.name", Form::Skipped),
    ("links.v1.Problem.severity", Form::NameOf("Severity")),
    ("links.v1.SourceTopic.bytes", Form::Renamed("size_bytes")),
    ("links.v1.SourceTopic.name", Form::Renamed("topic")),
    ("links.v1.SourceTopic.partitions", Form::Renamed("partition_count")),
];
