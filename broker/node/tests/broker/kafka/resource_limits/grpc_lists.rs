//! Builds gRPC requests in which one list is as long as the limits allow, from the `.proto` files.

use super::long_lists::{Names, Row};
use super::{Capped, MIB};
use crate::common::TEST_TIMEOUT;
use bytes::{BufMut, Bytes};
use http_body_util::{BodyExt, Full};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor};
use raftline_proto::{TABLE_HEADER, queues, redis};
use tokio::time::timeout;
use tonic::body::Body;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};
use tower::ServiceExt;

/// Returns every method that clients can call.
pub fn methods() -> Vec<MethodDescriptor> {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../proto/proto");
    let mut files: Vec<_> = std::fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().file_name())
        .filter(|name| name != "peer.proto")
        .collect();
    files.sort();

    let mut compiler = protox::Compiler::new([folder]).unwrap();
    let pool = compiler.open_files(files).unwrap().descriptor_pool();
    pool.services()
        .flat_map(|service| service.methods().collect::<Vec<_>>())
        .collect()
}

/// Sends the method's requests, each until it is answered or refused. Returns their number.
pub async fn send_all(broker: &Capped, method: &MethodDescriptor, row: &Row) -> usize {
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    let requests = requests(method, row);
    let count = requests.len();

    for (label, request) in requests {
        let bytes = request.len();
        let mut messages = vec![request];
        if method.name() == "ConsumeQueue" {
            let request = Some(queues::queue_request::Request::Group("s".into()));
            messages.insert(0, queues::QueueRequest { request }.encode_to_vec());
        }

        let outcome = ask(broker, &path, &messages).await;
        println!(
            "{path} {label}: {bytes} bytes, answered with {:.150}",
            format!("{outcome:?}")
        );
        let code = outcome.err().map(|status| status.code());
        assert!(
            !matches!(code, Some(Code::Internal | Code::Unimplemented)),
            "{path} was not understood"
        );
    }
    count
}

/// Sends the messages of a call. Returns the size of the response's first frame, or the call's error.
pub async fn ask(broker: &Capped, path: &str, messages: &[Vec<u8>]) -> Result<usize, Status> {
    let asking = async {
        let mut response = call(channel(broker).await, path, messages).await.unwrap();
        if let Some(status) = Status::from_header_map(response.headers()) {
            return Err(status);
        }

        let frame = response.body_mut().frame().await.unwrap().unwrap();
        match frame.trailers_ref() {
            Some(trailers) => Err(Status::from_header_map(trailers).unwrap()),
            None => Ok(frame.into_data().unwrap().len()),
        }
    };
    timeout(TEST_TIMEOUT, asking).await.expect(path)
}

/// Opens a connection that buffers little of an unread response.
pub async fn channel(broker: &Capped) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{}", broker.grpc)).unwrap();
    endpoint
        .initial_stream_window_size(16 << 10)
        .connect()
        .await
        .unwrap()
}

/// Starts a call, and returns its response unread.
pub async fn call(
    channel: Channel,
    path: &str,
    messages: &[Vec<u8>],
) -> Result<hyper::Response<Body>, tonic::transport::Error> {
    let mut body = Vec::new();
    for message in messages {
        body.put_u8(0);
        body.put_u32(message.len().try_into().unwrap());
        body.extend_from_slice(message);
    }

    let table = if path.starts_with("/redis") {
        "redis"
    } else {
        "etcd"
    };
    let request = hyper::Request::post(path)
        .header("content-type", "application/grpc")
        .header(TABLE_HEADER, table)
        .body(Body::new(Full::new(Bytes::from(body))));
    channel.oneshot(request.unwrap()).await
}

fn requests(method: &MethodDescriptor, row: &Row) -> Vec<(String, Vec<u8>)> {
    let bytes_max = usize::try_from(row.number("KIB")).unwrap() << 10;
    let accepted = usize::try_from(row.number("ACCEPTED")).unwrap();
    let mut requests = Vec::new();

    // This method's list is in Redis' own encoding.
    if method.name() == "ExecuteCommands" {
        for repeats in [accepted, MIB / 4] {
            let pipeline = "*2\r\n$3\r\nGET\r\n$1\r\nk\r\n".repeat(repeats);
            let command = format!(
                "*{}\r\n$4\r\nMGET\r\n{}",
                repeats + 1,
                "$1\r\nk\r\n".repeat(repeats)
            );
            for commands in [pipeline, command] {
                let request = redis::ExecuteRequest {
                    database: 0,
                    database_commands: <_>::default(),
                    commands: commands.into(),
                };
                requests.push((format!("x{repeats}"), request.encode_to_vec()));
            }
        }
    }

    for path in lists(&method.input(), &[]) {
        let label: Vec<_> = path.iter().map(FieldDescriptor::name).collect();
        for (names, cap) in [
            (Names::Stored, accepted),
            (Names::Stored, usize::MAX),
            (Names::Longest, accepted),
        ] {
            let encode = |repeats| message(&method.input(), &path, repeats, (row, names), false);
            let element_bytes = encode(2).len() - encode(1).len();
            let limit = (bytes_max - LENGTHS_BYTES_MAX - encode(0).len()) / element_bytes;
            let repeats = row.repeats(limit, names).min(cap);
            requests.push((format!("{label:?} {names:?} x{repeats}"), encode(repeats)));
        }
    }
    requests
}

/// Returns the fields that lead to each list of a message, without entering a message type twice.
fn lists(descriptor: &MessageDescriptor, above: &[FieldDescriptor]) -> Vec<Vec<FieldDescriptor>> {
    let mut paths = Vec::new();
    if above
        .iter()
        .any(|field| field.parent_message() == descriptor)
    {
        return paths;
    }

    for field in descriptor.fields() {
        let path = [above, std::slice::from_ref(&field)].concat();
        if let Kind::Message(nested) = field.kind() {
            paths.extend(lists(&nested, &path));
        }
        if field.is_list() || field.is_map() {
            paths.push(path);
        }
    }
    paths
}

/// Encodes the fields on `path` and those that the row names.
fn message(
    descriptor: &MessageDescriptor,
    path: &[FieldDescriptor],
    repeats: usize,
    (row, names): (&Row, Names),
    is_in_list: bool,
) -> Vec<u8> {
    let mut output = Vec::new();
    for field in descriptor.fields() {
        let rest = path.strip_prefix(std::slice::from_ref(&field));
        if rest.is_none() && row.get(field.name()).is_none() {
            continue;
        }

        let is_repeated = matches!(rest, Some([]));
        let is_in_list = is_in_list || (rest.is_some() && (field.is_list() || field.is_map()));
        let content = match field.kind() {
            Kind::Message(nested) => Some(message(
                &nested,
                rest.unwrap_or_default(),
                repeats,
                (row, names),
                is_in_list,
            )),
            Kind::String | Kind::Bytes => Some(
                row.text(field.name(), names, is_in_list)
                    .unwrap_or_default()
                    .into(),
            ),
            _ => None,
        };

        let mut element = Vec::new();
        match content {
            Some(content) => prost::encoding::bytes::encode(field.number(), &content, &mut element),
            None => {
                encode_key(field.number(), WireType::Varint, &mut element);
                encode_varint(row.number(field.name()).cast_unsigned(), &mut element);
            }
        }
        output.extend(element.repeat(if is_repeated { repeats } else { 1 }));
    }
    output
}

/// The bytes by which the length prefixes around a list can grow.
const LENGTHS_BYTES_MAX: usize = 16;
