//! Builds Kafka requests in which one list is as long as the limits allow, from the requests' shapes.

use super::Capped;
use super::long_lists::{Names, Row};
use crate::common::{TEST_TIMEOUT, batch};
use crate::kafka::client::{fetch, frame, produce, sized, text};
use crate::kafka::shares;
use bytes::{BufMut, Bytes};
use kafka_protocol::messages::{ShareAcknowledgeRequest, share_acknowledge_request};
use raftline_kafka::api::Api;
use raftline_kafka::limits::{
    BODY_BYTES_MAX, DECODED_BYTES_MAX, REQUEST_ELEMENTS_MAX, SHARE_ACKNOWLEDGEMENTS_MAX,
};
use raftline_kafka::messages;
use raftline_kafka::precheck::{Element, Kind, Null, Shape};
use raftline_kafka::topic_ids::has_offset_topic_ids;
use raftline_kafka::uuid::Uuid;
use raftline_kafka::wire::Encoding;

/// Sends the API's requests, each until it is answered or its connection is closed. Returns their number.
pub async fn send_all(broker: &Capped, api: Api, row: &Row) -> usize {
    let topic = broker.kafka().await.topic_id("t").await;
    let newest = api.last_version();
    let requests = match messages::shape(api) {
        // Only the older version can have long topic names.
        Some(shape) if has_offset_topic_ids(api, newest) => [newest - 1, newest]
            .map(|version| of_shape(api, version, shape, row, topic))
            .concat(),
        Some(shape) => of_shape(api, newest, shape, row, topic),
        None => without_shape(api, row, topic)
            .into_iter()
            .map(|request| (String::new(), request))
            .collect(),
    };

    for (label, request) in &requests {
        let mut kafka = broker.kafka().await;
        kafka.send_bytes(request).await;
        let answered = kafka
            .frame_within(10 * TEST_TIMEOUT)
            .await
            .map(|response| response.len());
        println!(
            "{api:?} {label}: {} bytes, answered with {answered:?}",
            request.len()
        );
    }
    requests.len()
}

fn of_shape(api: Api, version: i16, shape: &Shape, row: &Row, topic: Uuid) -> Vec<(String, Bytes)> {
    let mut requests = Vec::new();
    for path in lists(shape, version) {
        let writer = |names| RequestWriter {
            api,
            version,
            row,
            names,
            topic,
        };
        let limit_of_stored = writer(Names::Stored).limit(shape, &path);

        for names in [Names::Stored, Names::Longest] {
            let writer = writer(names);
            let limit = writer.limit(shape, &path);
            let has_no_names = path.len() == 1 && limit == limit_of_stored;
            if names == Names::Longest && has_no_names {
                continue;
            }

            let repeats = row.repeats(limit, names);
            let body = writer.structure(shape, &path, repeats, false);
            requests.push((
                format!("{path:?} {names:?} x{repeats}"),
                writer.framed(&body),
            ));
        }
    }
    requests
}

/// Returns the field names that lead to each list of a structure.
fn lists(shape: &Shape, version: i16) -> Vec<Vec<&'static str>> {
    let mut paths = Vec::new();
    for field in shape.fields(version) {
        let Kind::Array(element) = field.kind() else {
            continue;
        };
        paths.push(vec![field.name()]);

        if let Element::Structure(nested) = element {
            for path in lists(nested, version) {
                paths.push([vec![field.name()], path].concat());
            }
        }
    }
    paths
}

/// An encoder for one version of a request.
struct RequestWriter<'a> {
    api: Api,
    version: i16,
    row: &'a Row,
    names: Names,
    topic: Uuid,
}

impl RequestWriter<'_> {
    /// Returns the most elements of the list at `path` that pass the precheck.
    fn limit(&self, shape: &Shape, path: &[&str]) -> usize {
        let [none, one] = [0, 1].map(|repeats| {
            let body = self.structure(shape, path, repeats, false);
            messages::cost(self.api, self.version, &body.into()).unwrap()
        });

        let by_size = (BODY_BYTES_MAX - size_of::<u32>() - none.body_bytes)
            / (one.body_bytes - none.body_bytes);
        let by_count = (REQUEST_ELEMENTS_MAX - none.elements) / (one.elements - none.elements);
        let by_memory =
            (DECODED_BYTES_MAX - none.decoded_bytes) / (one.decoded_bytes - none.decoded_bytes);
        by_size.min(by_count).min(by_memory)
    }

    /// Encodes a structure. Lists off the path are null, which asks for everything, or else have one element.
    fn structure(&self, shape: &Shape, path: &[&str], repeats: usize, is_in_list: bool) -> Vec<u8> {
        let mut output = Vec::new();
        for field in shape.fields(self.version) {
            let name = field.name();
            let rest = path.strip_prefix(&[name]);
            let is_null =
                field.null() == Null::Allowed && rest.is_none() && self.row.get(name).is_none();

            output.extend(match field.kind() {
                Kind::Fixed(bytes) => self.fixed(name, bytes),
                Kind::Optional(_) => vec![u8::MAX],
                Kind::Text if is_null => self.size(None, size_of::<i16>()),
                Kind::Text => self.text(name, is_in_list),
                Kind::Bytes => self.size(Some(0), size_of::<i32>()),
                Kind::Array(_) if is_null => self.size(None, size_of::<i32>()),
                Kind::Array(element) => {
                    let count = if matches!(rest, Some([])) { repeats } else { 1 };
                    let element = match element {
                        Element::Fixed(bytes) => self.fixed(name, bytes),
                        Element::Text => self.text(name, true),
                        Element::Structure(nested) => {
                            self.structure(nested, rest.unwrap_or_default(), repeats, true)
                        }
                    };
                    [
                        self.size(Some(count), size_of::<i32>()),
                        element.repeat(count),
                    ]
                    .concat()
                }
            });
        }

        output.extend(self.is_flexible().then_some(NO_TAGS));
        output
    }

    fn fixed(&self, field: &str, bytes: usize) -> Vec<u8> {
        match size_of::<i64>().checked_sub(bytes) {
            Some(skipped) => self.row.number(field).to_be_bytes()[skipped..].to_vec(),
            None => self.topic.as_bytes().to_vec(),
        }
    }

    fn text(&self, field: &str, is_in_list: bool) -> Vec<u8> {
        let text = self
            .row
            .text(field, self.names, is_in_list)
            .unwrap_or_default();
        [self.size(Some(text.len()), size_of::<i16>()), text.into()].concat()
    }

    fn size(&self, size: Option<usize>, fixed_bytes: usize) -> Vec<u8> {
        let size = size.map_or(-1, |size| i64::try_from(size).unwrap());
        let mut output = Vec::new();
        match self.is_flexible() {
            true => prost::encoding::encode_varint((size + 1).cast_unsigned(), &mut output),
            false => output.put_int(size, fixed_bytes),
        }
        output
    }

    fn framed(&self, body: &[u8]) -> Bytes {
        let mut request = Vec::new();
        request.put_i16(self.api.key());
        request.put_i16(self.version);
        // The correlation id, and an empty client id.
        request.put_bytes(0, size_of::<i32>() + size_of::<i16>());
        request.extend(self.is_flexible().then_some(NO_TAGS));
        request.extend_from_slice(body);
        sized(&request)
    }

    fn is_flexible(&self) -> bool {
        self.api.encoding(self.version) == Encoding::Flexible
    }
}

/// Builds the requests of the APIs that have hand-written decoders.
fn without_shape(api: Api, row: &Row, topic: Uuid) -> Vec<Bytes> {
    fn repeat<T: Clone>(list: &mut Vec<T>, repeats: usize) {
        list.resize(repeats, list[0].clone());
    }

    let repeats = row.repeats(REQUEST_ELEMENTS_MAX - 2, Names::Stored);
    let share_repeats = repeats.min(SHARE_ACKNOWLEDGEMENTS_MAX - 2);
    match api {
        Api::ApiVersions => Vec::new(),
        Api::Produce => {
            let mut request = produce(-1, "t", 1, batch(0, &["v"]));
            repeat(&mut request.topic_data[0].partition_data, repeats);
            vec![frame(9, 0, &request)]
        }
        Api::Fetch => vec![frame(11, 0, &fetch("t", &vec![(0, 0, i32::MAX); repeats]))],
        Api::ShareFetch => {
            let mut request = shares::fetch("m0", topic, 0).with_group_id(Some(text("s").into()));
            repeat(&mut request.topics[0].partitions, share_repeats);
            vec![frame(1, 0, &request)]
        }
        Api::ShareAcknowledge => {
            let topic = share_acknowledge_request::AcknowledgeTopic::default()
                .with_topic_id(topic)
                .with_partitions(vec![<_>::default(); share_repeats]);
            let request = ShareAcknowledgeRequest::default()
                .with_group_id(Some(text("s").into()))
                .with_member_id(Some(text("m0")))
                .with_topics(vec![topic]);
            vec![frame(1, 0, &request)]
        }
        Api::DescribeShareGroupOffsets => {
            let mut partitions = shares::offsets(text("s").into());
            repeat(
                &mut partitions.groups[0].topics.as_mut().unwrap()[0].partitions,
                repeats,
            );

            let mut groups = shares::offsets(text("s").into());
            groups.groups[0].topics = None;
            repeat(&mut groups.groups, repeats);
            vec![frame(0, 0, &partitions), frame(0, 0, &groups)]
        }
        other => panic!("{other:?} has no shape: build its requests here"),
    }
}

const NO_TAGS: u8 = 0;
