//! Helpers for the property tests: naive reference implementations, and strategies that generate values.

mod commands;

use proptest::collection::{btree_map, btree_set, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::test_runner::Config;
use raftline_proto::access::{
    AccessRecord, Acl, QuotaEntity, QuotaKind, QuotaRate, ScramCredential, ScramMechanism,
};
use raftline_proto::batch::{Builder, Codec, Header};
use raftline_proto::command::{Command, TrimReason};
use raftline_proto::entry::ProducerBatch;
use raftline_proto::ids::{
    ClusterId, EntryId, GroupId, Incarnation, Index, Membership, NodeId, Offset, PartitionIndex,
    ProducerId, SchemaId, Term, TopicId,
};
use raftline_proto::metadata::{
    BrokerRecord, HistoryStamp, MetadataRecord, PLAINTEXT, PartitionRecord, ReplicaChanges, Schema,
    SchemaReference, Setback,
};
use raftline_proto::producers::{ProducerState, RememberedBatch, SEQUENCE_MAX};
use raftline_proto::snapshot::SnapshotPart;
use raftline_proto::table_binding::{TableApi, TableBinding};
use raftline_proto::time::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub const CODECS: [Codec; 5] = [
    Codec::None,
    Codec::Gzip,
    Codec::Snappy,
    Codec::Lz4,
    Codec::Zstd,
];

/// Returns a configuration with `cases` cases. A failure prints the minimal failing input instead of a seed, and writes
/// no file.
pub fn config(cases: u32) -> Config {
    Config {
        cases,
        failure_persistence: None,
        ..Config::default()
    }
}

/// Computes CRC-32C bit by bit from its polynomial.
pub fn crc32c_naive(bytes: &[u8]) -> u32 {
    !bytes.iter().fold(u32::MAX, |crc, byte| {
        (0..8).fold(crc ^ u32::from(*byte), |crc, _| {
            crc >> 1 ^ if crc & 1 == 1 { 0x82f6_3b78 } else { 0 }
        })
    })
}

/// Encodes a varint from its definition: 0, -1, 1, -2, 2 ... become 0, 1, 2, 3, 4 ..., in base 128 with the lowest
/// digit first.
pub fn varint_naive(value: i128) -> Vec<u8> {
    let mut rest = if value < 0 { -value * 2 - 1 } else { value * 2 };
    let mut digits = Vec::new();
    loop {
        let digit = u8::try_from(rest % 128).unwrap();
        rest /= 128;
        if rest == 0 {
            digits.push(digit);
            return digits;
        }
        digits.push(digit + 128);
    }
}

/// A record that owns its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnedRecord {
    pub timestamp: i64,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

pub fn record() -> impl Strategy<Value = OwnedRecord> {
    let part = || option::of(vec(any::<u8>(), 0..40));
    let name = prop_oneof![Just(b"trace".to_vec()), vec(any::<u8>(), 0..5)];
    (-1_i64..1 << 45, part(), part(), vec((name, part()), 0..4)).prop_map(
        |(timestamp, key, value, headers)| OwnedRecord {
            timestamp,
            key,
            value,
            headers,
        },
    )
}

pub fn producer() -> impl Strategy<Value = ProducerBatch> {
    (
        0..i64::MAX as u64,
        0..=i16::MAX.unsigned_abs(),
        0..=i32::MAX.unsigned_abs(),
    )
        .prop_map(|(id, epoch, base_sequence)| ProducerBatch {
            id: ProducerId(id),
            epoch,
            base_sequence,
        })
}

pub fn codec() -> impl Strategy<Value = Codec> {
    proptest::sample::select(CODECS.to_vec())
}

pub fn build(
    codec: Codec,
    producer: Option<ProducerBatch>,
    records: &[OwnedRecord],
) -> bytes::Bytes {
    let mut builder = Builder::new(codec);
    if let Some(producer) = producer {
        builder.set_producer(producer);
    }

    for record in records {
        let headers: Vec<Header<'_>> = record
            .headers
            .iter()
            .map(|(name, value)| Header {
                name,
                value: value.as_deref(),
            })
            .collect();

        builder
            .push(
                Timestamp(record.timestamp),
                record.key.as_deref(),
                record.value.as_deref(),
                &headers,
            )
            .unwrap();
    }

    builder.build()
}

/// Generates batches of 1 to 11 records, with any codec.
pub fn batch() -> impl Strategy<Value = bytes::Bytes> {
    (codec(), option::of(producer()), vec(record(), 1..12))
        .prop_map(|(codec, producer, records)| build(codec, producer, &records))
}

pub fn membership() -> impl Strategy<Value = Membership> {
    let outgoing = prop_oneof![Just(BTreeSet::new()), btree_set(any::<u32>(), 1..10)];
    let parts = (
        btree_set(any::<u32>(), 1..10),
        btree_set(any::<u32>(), 0..7),
        outgoing,
        0..3_u64,
    );

    parts.prop_map(
        |(voters, learners, outgoing, assignment_epoch)| Membership {
            assignment_epoch,
            learners: learners
                .difference(&voters)
                .map(|node| NodeId(*node))
                .collect(),
            voters: voters.into_iter().map(NodeId).collect(),
            outgoing: outgoing.into_iter().map(NodeId).collect(),
            witnesses: Vec::new(),
        },
    )
}

pub fn command() -> impl Strategy<Value = Command> {
    prop_oneof![
        (
            any::<[u64; 4]>(),
            proptest::collection::vec(any::<(u64, u64, i64)>(), 0..3)
        )
            .prop_map(|([through, end, before, start], points)| {
                let point = |(through, end, at)| raftline_proto::command::CompactionPoint {
                    through: Index(through),
                    end_offset: Offset(end),
                    at: Timestamp(at),
                };

                Command::Compact {
                    through: Index(through),
                    end_offset: Offset(end),
                    tombstones_before: Offset(before),
                    start_offset: Offset(start),
                    points: points.into_iter().map(point).collect(),
                }
            }),
        any::<u64>().prop_map(|through| Command::ForgetProducers {
            through: Index(through)
        }),
        (any::<u64>(), 0..3_usize).prop_map(|(offset, nth)| {
            let reason = [TrimReason::Asked, TrimReason::Age, TrimReason::Size][nth];
            Command::TrimTo {
                offset: Offset(offset),
                reason,
            }
        }),
        btree_map(any::<u64>(), producer_state(), 0..6).prop_map(|producers| Command::Producers {
            producers: producers
                .into_iter()
                .map(|(id, state)| ProducerState {
                    id: ProducerId(id),
                    ..state
                })
                .collect()
        }),
        (any::<u32>(), any::<bool>(), vec(any::<u8>(), 0..40)).prop_map(
            |(part, is_last, state)| {
                Command::MachineSnapshot {
                    part,
                    is_last,
                    state: state.into(),
                }
            }
        ),
        commands::link_state().prop_map(|state| Command::LinkState(state.into())),
        commands::manifest_change().prop_map(|change| Command::Manifest(change.into())),
    ]
}

fn producer_state() -> impl Strategy<Value = ProducerState> {
    let batch = (any::<(u64, u64, i64)>(), 0..=SEQUENCE_MAX, 0..=SEQUENCE_MAX);
    (any::<u16>(), btree_map(any::<u64>(), batch, 1..=5)).prop_map(|(epoch, batches)| {
        ProducerState {
            id: ProducerId(0),
            epoch,
            batches: batches
                .into_iter()
                .map(
                    |(index, ((term, offset, time), base_sequence, last_sequence))| {
                        RememberedBatch {
                            entry: EntryId::new(Term(term), Index(index)),
                            base_offset: Offset(offset),
                            max_timestamp: Timestamp(time),
                            base_sequence,
                            last_sequence,
                        }
                    },
                )
                .collect(),
            transaction: None,
        }
    })
}

fn partitions() -> impl Strategy<Value = Vec<PartitionRecord>> {
    let partition =
        (any::<u64>(), vec(any::<u32>().prop_map(NodeId), 0..16)).prop_map(|(group, replicas)| {
            PartitionRecord {
                group: GroupId(group),
                replicas,
                changes: None,
            }
        });
    vec(partition, 0..6)
}

/// Generates partitions whose replicas have changed.
fn placed() -> impl Strategy<Value = PartitionRecord> {
    let nodes = || vec(any::<u32>().prop_map(NodeId), 0..16);
    let lists = (
        nodes(),
        nodes(),
        nodes(),
        nodes(),
        nodes(),
        nodes(),
        nodes(),
    );

    let setback = any::<(u64, u64)>().prop_map(|(stamp, end)| Setback {
        stamp: HistoryStamp(stamp),
        end: Offset(end),
    });

    (any::<(u64, u64)>(), lists, vec(setback, 0..3)).prop_map(
        |((group, settled), lists, setbacks)| {
            let (replicas, first, before, leaving, lost, returning, former) = lists;
            let settled = Term(settled);
            let changes = ReplicaChanges {
                first,
                before,
                leaving,
                lost,
                returning,
                former,
                settled,
                assignment_epoch: settled.0,
                recovery: None,
                setbacks,
                witnesses: Vec::new(),
            };

            PartitionRecord {
                group: GroupId(group),
                replicas,
                changes: Some(changes.into()),
            }
        },
    )
}

/// Generates no listener, one with the default name, or several named ones.
fn listeners() -> impl Strategy<Value = BTreeMap<String, String>> {
    let plain = vec("[a-z]{0,9}:[0-9]{1,5}", 0..2).prop_map(|address| {
        address
            .into_iter()
            .map(|address| (PLAINTEXT.to_owned(), address))
            .collect()
    });
    let address = "[a-z]{0,9}:[0-9]{1,5}";
    prop_oneof![plain, btree_map("PLAINTEXT|[A-Z]{1,9}", address, 0..4)]
}

pub fn metadata() -> impl Strategy<Value = Vec<MetadataRecord>> {
    let configs = || btree_map("[a-z.]{1,8}", "\\PC{0,12}", 0..4);
    let id = || any::<u128>().prop_map(TopicId);
    let record = prop_oneof![
        (any::<u128>(), "\\PC{0,20}", any::<u32>()).prop_map(|(id, name, feature_level)| {
            MetadataRecord::Cluster {
                id: ClusterId(id),
                name,
                feature_level,
            }
        }),
        (
            any::<u32>(),
            any::<u64>(),
            "[a-z]{1,9}:[0-9]{1,5}",
            listeners(),
            proptest::option::of("[a-z]{0,5}"),
            proptest::collection::btree_set("[a-z]{1,9}", 0..3)
        )
            .prop_map(|(node, incarnation, grpc_address, kafka, rack, machines)| {
                let node = NodeId(node);
                let incarnation = Incarnation(incarnation);
                MetadataRecord::Broker(BrokerRecord {
                    node,
                    incarnation,
                    grpc_address,
                    kafka,
                    rack,
                    machines,
                })
            }),
        (id(), "[a-zA-Z0-9._-]{1,249}", partitions(), configs()).prop_map(
            |(id, name, partitions, configs)| {
                MetadataRecord::TopicCreated {
                    id,
                    name,
                    partitions,
                    configs,
                }
            }
        ),
        id().prop_map(|id| MetadataRecord::TopicDeleted { id }),
        ("[a-z]{0,249}", any::<u64>(), 0..3_usize, partitions()).prop_map(
            |(topic, index, stage, deleted)| {
                use raftline_proto::topic_change::{ChangeStage, TopicChange};

                MetadataRecord::TopicChange(TopicChange {
                    topic,
                    index: raftline_proto::ids::Index(index),
                    stage: [
                        ChangeStage::Pending,
                        ChangeStage::InForce,
                        ChangeStage::Complete,
                    ][stage],
                    deleted_quorums: deleted.into_iter().map(|it| it.replicas).collect(),
                })
            }
        ),
        (id(), configs()).prop_map(|(id, configs)| MetadataRecord::TopicConfigured { id, configs }),
        (id(), partitions())
            .prop_map(|(id, partitions)| MetadataRecord::PartitionsAdded { id, partitions }),
        (id(), any::<u32>(), placed()).prop_map(|(id, index, partition)| {
            MetadataRecord::PartitionPlaced {
                id,
                index: PartitionIndex(index),
                partition,
            }
        }),
        (any::<u32>(), configs()).prop_map(|(node, configs)| MetadataRecord::BrokerConfigured {
            node: NodeId(node),
            configs
        }),
        ("[a-z]{1,20}", configs())
            .prop_map(|(group, configs)| MetadataRecord::GroupConfigured { group, configs }),
        configs().prop_map(|configs| MetadataRecord::TopicDefaults { configs }),
        backup_state().prop_map(|state| MetadataRecord::Backups(state.into())),
        access_record().prop_map(MetadataRecord::Access),
        (
            "[a-z]{1,20}",
            0..2_usize,
            proptest::option::of("[a-z]{1,20}")
        )
            .prop_map(|(user, api, table)| {
                MetadataRecord::TableBound(TableBinding {
                    user: user.into(),
                    api: TableApi::ALL[api],
                    table: table.map(Into::into),
                })
            }),
        any::<(u32, u64)>().prop_map(|(node, incarnation)| MetadataRecord::BrokerRemoved {
            node: NodeId(node),
            incarnation: Incarnation(incarnation),
        }),
        (btree_set(any::<u32>().prop_map(NodeId), 1..9), any::<u32>()).prop_map(
            |(voters, wanted)| {
                MetadataRecord::CoordinatorVoters {
                    voters: voters.into_iter().collect(),
                    wanted,
                }
            }
        ),
        (
            any::<u128>(),
            btree_set(any::<u32>().prop_map(PartitionIndex), 0..9),
            any::<bool>()
        )
            .prop_map(
                |(id, partitions, is_pinned)| MetadataRecord::LeadersPinned {
                    id: TopicId(id),
                    partitions: partitions.into_iter().collect(),
                    is_pinned,
                }
            ),
        any::<u64>().prop_map(|next| MetadataRecord::ProducerIds {
            next: ProducerId(next)
        }),
        any::<u32>().prop_map(|level| MetadataRecord::FeatureLevel { level }),
        (any::<u64>(), btree_set(1..99_u64, 0..4)).prop_map(|(next, ends)| {
            let ends: Vec<GroupId> = ends.into_iter().map(GroupId).collect();
            let deleted = ends
                .as_chunks()
                .0
                .iter()
                .map(|&[first, last]| (first, last))
                .collect();
            MetadataRecord::Groups {
                next: GroupId(next),
                deleted,
            }
        }),
        schema_record(),
    ];

    vec(record, 0..6)
}

fn schema_record() -> impl Strategy<Value = MetadataRecord> {
    let reference =
        ("\\PC{0,9}", "\\PC{0,9}", any::<u32>()).prop_map(|(name, subject, version)| {
            SchemaReference {
                name,
                subject,
                version,
            }
        });

    let schema = (
        "[A-Z]{0,8}",
        "\\PC{0,300}",
        vec(reference, 0..4),
        "\\PC{0,30}",
        any::<[u8; 32]>(),
    )
        .prop_map(|(language, text, references, details, digest)| Schema {
            language,
            text,
            references,
            details,
            digest,
        });

    let subject = || "[a-z:.]{0,12}";
    prop_oneof![
        (subject(), any::<u32>(), schema).prop_map(|(context, id, schema)| {
            MetadataRecord::Schema {
                context,
                id: SchemaId(id),
                schema: Arc::new(schema),
            }
        }),
        (subject(), any::<(u32, u32, bool)>()).prop_map(|(subject, (version, id, is_deleted))| {
            MetadataRecord::SubjectVersion {
                subject,
                version,
                id: SchemaId(id),
                is_deleted,
            }
        }),
        (subject(), any::<u32>()).prop_map(|(subject, version)| {
            MetadataRecord::SubjectVersionRemoved { subject, version }
        }),
        (subject(), btree_map("[a-z.]{1,8}", "\\PC{0,12}", 0..4))
            .prop_map(|(subject, configs)| MetadataRecord::SubjectConfigured { subject, configs }),
        (subject(), any::<u32>()).prop_map(|(context, next)| MetadataRecord::SchemaIds {
            context,
            next: SchemaId(next)
        }),
    ]
}

pub fn snapshot_part() -> impl Strategy<Value = SnapshotPart> {
    (any::<u32>(), any::<bool>(), metadata()).prop_map(|(part, is_last, records)| {
        let records = records.into();
        SnapshotPart {
            part,
            is_last,
            records,
        }
    })
}

fn access_record() -> impl Strategy<Value = AccessRecord> {
    use proptest::{option, sample::select};

    let acl = || {
        (
            [2..4, 3..5, 2..13, 2..4],
            ".{1,9}",
            "User:.{1,9}",
            select(&["*", "::1", "10.0.0.0/8"][..]),
        )
            .prop_map(|(codes, name, principal, host)| {
                Acl::from_parts(codes, [&name, &principal, host]).expect("valid")
            })
    };

    let credential = (
        ".{0,9}",
        select(ScramMechanism::ALL),
        option::of((1_u32.., any::<Vec<u8>>())),
    )
        .prop_map(|(user, mechanism, made)| {
            let [stored_key, server_key] = [1, 2].map(|byte| vec![byte; mechanism.key_bytes()]);
            let credential = made.map(|(iterations, salt)| ScramCredential {
                iterations,
                salt,
                stored_key,
                server_key,
            });

            AccessRecord::Credential {
                user: user.into(),
                mechanism,
                credential,
            }
        });

    let quota = (
        select(&QuotaEntity::TYPES[..2]),
        option::of(".{0,9}"),
        select(QuotaKind::ALL),
        any::<f64>(),
    )
        .prop_map(|(of, name, kind, rate)| {
            let entity = QuotaEntity::from_parts([(of, name.as_deref())]).expect("valid");
            AccessRecord::Quota {
                entity,
                kind,
                rate: QuotaRate::new(rate).ok(),
            }
        });

    prop_oneof![
        acl().prop_map(AccessRecord::AclCreated),
        acl().prop_map(AccessRecord::AclDeleted),
        credential,
        quota
    ]
}

fn backup_state() -> impl Strategy<Value = raftline_proto::backups::BackupState> {
    use proptest::collection::{btree_map, btree_set};
    use proptest::option::of;
    use raftline_proto::backups::{
        BackupSettings, BackupState, BucketId, IssuedId, StoredSettings,
    };
    use raftline_proto::time::Timestamp;

    let node = || any::<u32>().prop_map(NodeId);
    let duration = || any::<u64>().prop_map(std::time::Duration::from_millis);
    let settings =
        (any::<bool>(), duration(), duration()).prop_map(|(all_topics, interval, retention)| {
            BackupSettings {
                all_topics,
                interval,
                retention,
            }
        });
    let stored = (of(any::<bool>()), of(duration()), of(duration())).prop_map(
        |(all_topics, interval, retention)| StoredSettings {
            all_topics,
            interval,
            retention,
        },
    );

    let id = any::<[u64; 3]>().prop_map(|[term, number, recoveries]| IssuedId {
        term: raftline_proto::ids::Term(term),
        number,
        recoveries,
    });

    (
        of(any::<u128>().prop_map(BucketId)),
        btree_set(node(), 0..4),
        btree_map(node(), settings, 0..4),
        stored,
        of(any::<i64>().prop_map(Timestamp)),
        of(id),
    )
        .prop_map(
            |(bucket, excluded, options, stored, restored_at, last_id)| BackupState {
                bucket,
                excluded,
                options,
                stored,
                restored_at,
                last_id,
            },
        )
}
