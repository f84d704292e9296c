//! Generates `generated/*.rs` from `proto/*.proto`.

use std::error::Error;
use std::path::{Path, PathBuf};

/// Returns the folder of the checked-in generated code.
pub fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("generated")
}

/// Writes a file for each package, and the descriptors of the client API.
pub fn generate(into: &Path) -> Result<(), Box<dyn Error>> {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("proto");
    let queues = protox::Compiler::new([&sources])?
        .open_file("queues.proto")?
        .encode_file_descriptor_set();
    std::fs::write(into.join("raftline.queues.v1.binpb"), queues)?;

    // This also writes an incomplete file for the imported `api.proto`, which the next step replaces.
    tonic_prost_build::configure()
        .bytes(".")
        .btree_map(".")
        .extern_path(".raftline.api.v1", "crate::api")
        .out_dir(into)
        .compile_fds(protox::compile(["queues.proto"], [&sources])?)?;

    let links = protox::Compiler::new([&sources])?
        .open_file("links.proto")?
        .encode_file_descriptor_set();
    std::fs::write(into.join("raftline.links.v1.binpb"), links)?;

    let backups = protox::Compiler::new([&sources])?
        .open_file("backups.proto")?
        .encode_file_descriptor_set();
    std::fs::write(into.join("raftline.backups.v1.binpb"), backups)?;

    let balancer = protox::Compiler::new([&sources])?
        .open_file("balancer.proto")?
        .encode_file_descriptor_set();
    std::fs::write(into.join("raftline.balancer.v1.binpb"), balancer)?;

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
    tonic_prost_build::configure()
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
    const CLIENT_CALL: &str = "self.inner.unary(req, path, codec)";

    // Each method creates its codec, and then makes its call.
    let mut parts = code.split(CODEC);
    let mut output = parts.next().unwrap_or_default().to_owned();

    for part in parts {
        if part.contains(SERVER_CALL) {
            output.push_str("let (codec, method) = crate::unary::boxed(method);");
            output.push_str(part);
        } else if part.contains(CLIENT_CALL) {
            let call = "crate::unary::call(&mut self.inner, req, path)";
            output.push_str(&part.trim_start().replace(CLIENT_CALL, call));
        } else {
            output.push_str(CODEC);
            output.push_str(part);
        }
    }

    output
}
