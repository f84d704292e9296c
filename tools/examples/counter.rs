//! Replicates a counter with Raft as a library. docs/embedding.md has the command and the calling contract.

use anyhow::{Result, anyhow, bail};
use bytes::Bytes;
use raftline_proto::batch::{self, BatchView, Builder, Codec};
use raftline_proto::entry::{
    EntryBody, EntryHeader, EntryInfo, EntryKind, HEADER_BYTES, decode_run,
};
use raftline_proto::ids::{GroupId, Index, Membership, NodeId};
use raftline_proto::time::{Monotonic, Timestamp};
use raftline_raft::types::{
    Entry, Input, Message, Output, Recovered, ReplicateOutcome::Sent, Replicated,
};
use raftline_raft::{Config, Raft};
use raftline_storage::{
    GroupState, LazyWrites, Log, LogOptions, OpenError, RealDisk, StateFile, log_dir,
};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

fn main() -> Result<()> {
    run(tempfile::tempdir()?.path(), &mut io::stdout())
}

fn run(root: &Path, out: &mut impl Write) -> Result<()> {
    let start = || {
        NODES
            .into_iter()
            .map(|node| Replica::open(root, node))
            .collect::<Result<Vec<_>>>()
    };
    let mut replicas = start()?;
    settle(&mut replicas, "Started", out)?.increment(5)?;

    // The leader fsyncs another increment, but crashes before its messages are delivered.
    let leader = settle(&mut replicas, "Added 5", out)?;
    leader.increment(100)?;
    leader.end_turn()?;

    let node = leader.node;
    replicas.retain(|replica| replica.node != node);
    replicas
        .iter_mut()
        .try_for_each(|peer| peer.step(Input::PeerDown { node }, &Bytes::new()))?;
    settle(&mut replicas, "Dropped the leader", out)?.increment(2)?;
    settle(&mut replicas, "Added 2", out)?;

    // After the restart, the first leader must truncate the increment of 100, which was never committed.
    drop(replicas);
    settle(&mut start()?, "Restarted all replicas", out).map(drop)
}

/// Delivers messages until every replica has applied the leader's log. Prints the counts and returns the leader.
fn settle<'a>(
    replicas: &'a mut [Replica],
    event: &str,
    out: &mut impl Write,
) -> Result<&'a mut Replica> {
    for nth in (0..replicas.len()).cycle().take(TURNS_MAX) {
        replicas[nth].end_turn()?;
        let from = replicas[nth].node;
        for (to, message, frames) in std::mem::take(&mut replicas[nth].outbox) {
            let Some(receiver) = replicas.iter_mut().find(|replica| replica.node == to) else {
                continue;
            };

            receiver.step(
                Input::Message {
                    from,
                    message,
                    entries: &raft_entries(&frames)?,
                },
                &frames,
            )?;
        }

        let raft = &replicas[nth].raft;
        if raft.knows_commit()
            && replicas
                .iter()
                .all(|replica| replica.applied == raft.last().index)
        {
            let counts: Vec<u64> = replicas.iter().map(|replica| replica.count).collect();
            writeln!(out, "{event}: term {}, counts {counts:?}", raft.term())?;
            return Ok(&mut replicas[nth]);
        }
    }

    bail!("the replicas did not agree within {TURNS_MAX} turns")
}

struct Replica {
    node: NodeId,
    raft: Raft,
    log: Log<RealDisk>,
    state: StateFile<RealDisk>,
    /// The empty file that exists from the discovery of a torn tail until the replica has caught up.
    torn_marker: Option<PathBuf>,
    /// A simulated clock. A real program reads a monotonic clock and waits for `Raft::deadline`.
    now: Monotonic,
    outbox: Vec<(NodeId, Message, Bytes)>,
    applied: Index,
    count: u64,
}

impl Replica {
    /// Recovers the term, the vote and the log. The count is rebuilt once a leader has committed an entry.
    fn open(root: &Path, node: NodeId) -> Result<Self> {
        let disk = RealDisk::new(root)?;
        let dir = root.join(format!("replica-{node}"));
        let state = StateFile::open(disk.clone(), &dir, 0)?;
        let GroupState {
            hard_state, floor, ..
        } = state.get(GROUP);

        // Recovery and later appends erase the traces of a torn tail, so the marker must be durable first.
        let marker = dir.join("torn");
        let on_torn_tail = || {
            create_durably(&marker, &dir).map_err(|source| OpenError::Io {
                file: marker.clone(),
                source,
            })
        };
        let log_dir = log_dir(&dir, GROUP);
        let log = Log::open_with(disk, &log_dir, GROUP, LOG_OPTIONS, floor, on_torn_tail)?;

        let term_starts = log.term_starts();
        let last = log.last();
        let torn = marker.try_exists()?;
        let entries =
            raft_entries(&read(&log, Index(1), last.index.next(), u64::MAX)?.0)?.into_iter();
        let memberships = entries
            .filter_map(|entry| Some((entry.id.index, entry.membership?)))
            .collect();

        let stored = Recovered {
            hard_state,
            term_starts,
            last,
            torn,
            memberships,
            ..Recovered::default()
        };

        let config = Config::new(node, Membership::of_voters(NODES.into()), node.get().into());
        let raft = Raft::new(config, stored, Monotonic::ZERO);
        let now = Monotonic::ZERO;
        let mut replica = Self {
            node,
            raft,
            log,
            state,
            torn_marker: torn.then_some(marker),
            now,
            outbox: vec![],
            applied: Index(0),
            count: 0,
        };

        NODES
            .into_iter()
            .try_for_each(|node| replica.step(Input::PeerUp { node }, &Bytes::new()))?;
        Ok(replica)
    }

    /// Proposes an increment. The log stores data as Kafka record batches, so the amount is a record's value.
    fn increment(&mut self, amount: u64) -> Result<()> {
        let mut builder = Builder::new(Codec::None);
        let mut outputs = Vec::new();
        builder.push(Timestamp(0), None, Some(&amount.to_le_bytes()), &[])?;

        let batch = builder.build();
        let proposed = self.raft.propose(
            self.now,
            (HEADER_BYTES + batch.len()) as u64,
            None,
            &mut outputs,
        );
        proposed.map_err(|error| anyhow!("the increment was rejected: {error:?}"))?;
        outputs
            .into_iter()
            .try_for_each(|output| self.perform(output, &batch))
    }

    /// Fsyncs all writes and reports them as durable. Raft withholds votes and acknowledgements until then.
    fn end_turn(&mut self) -> Result<()> {
        if let Some(ticket) = self.state.begin_sync(LazyWrites::Flush)? {
            ticket.run()?;
            self.state.done(ticket);
        }

        if let Some(ticket) = self.log.begin_sync() {
            ticket.run()?;
            self.log.durable_through(ticket.through());
        }

        // The floor lets the next start tell corruption of acknowledged entries from an incomplete write.
        self.state.note_floor(GROUP, self.log.durable_position());
        self.state.write_floors()?;

        let hard_state = self.state.get(GROUP).hard_state;
        self.step(
            Input::LogDurable {
                last: self.log.durable(),
            },
            &Bytes::new(),
        )?;
        self.step(Input::HardStateDurable { hard_state }, &Bytes::new())?;
        self.now = self.now + Duration::from_millis(10);
        self.step(Input::Tick, &Bytes::new())?;

        if let Some(marker) = self.torn_marker.take_if(|_| !self.raft.may_lack_entries()) {
            fs::remove_file(marker)?;
        }

        let mut outputs = Vec::new();
        self.raft.flush(self.now, &mut outputs);
        outputs
            .into_iter()
            .try_for_each(|output| self.perform(output, &Bytes::new()))
    }

    fn step(&mut self, input: Input<'_>, frames: &Bytes) -> Result<()> {
        let mut outputs = Vec::new();
        self.raft.step(self.now, input, &mut outputs);
        outputs
            .into_iter()
            .try_for_each(|output| self.perform(output, frames))
    }

    /// Performs one output. `bytes` holds the proposed batch or the received entries, which Raft never sees.
    fn perform(&mut self, output: Output, bytes: &Bytes) -> Result<()> {
        match output {
            Output::SaveHardState(hard_state) => self.state.set_hard_state(GROUP, hard_state),
            Output::Append(Entry { id, membership, .. }) => {
                let body = match membership {
                    Some(membership) => EntryBody::Membership(membership),
                    None if bytes.is_empty() => EntryBody::NoOp,
                    None => EntryBody::Data(batch::validate(bytes)?),
                };
                let offset = self.log.next_offset();
                let payload = body
                    .encode_payload()
                    .map(|payload| [payload.into(), Bytes::new()]);
                let payload = payload.unwrap_or_else(|| batch::stamped(bytes, offset, id.term));

                self.log
                    .append(EntryInfo::new(GROUP, id, offset, body).header, payload);
            }
            Output::Accept { skip } => {
                let headers: Vec<_> = decode_run(bytes)?
                    .iter()
                    .map(|entry| entry.header)
                    .collect();
                let skipped: u64 = headers[..skip].iter().map(EntryHeader::entry_bytes).sum();
                self.log
                    .append_encoded(&headers[skip..], bytes.slice(usize::try_from(skipped)?..));
            }
            Output::Truncate { from } => self.log.truncate(from)?,
            Output::Replicate {
                to,
                term,
                previous,
                from,
                up_to,
                bytes_max,
                commit,
                ack,
                round,
                ..
            } => {
                let (frames, up_to) = read(&self.log, from, up_to, bytes_max)?;
                let sent = Replicated {
                    to,
                    term,
                    from,
                    up_to,
                    bytes: frames.len() as u64,
                    outcome: Sent,
                };

                self.outbox.push((
                    to,
                    Message::Append {
                        term,
                        previous,
                        commit,
                        ack,
                        round,
                    },
                    frames,
                ));

                self.step(Input::Replicated(sent), &Bytes::new())?;
            }
            Output::Send { to, message } | Output::SendUnhurried { to, message } => {
                self.outbox.push((to, message, Bytes::new()));
            }
            Output::Committed { through } => {
                (self.applied.0..through.0).try_for_each(|_| self.apply())?
            }
            Output::Reset { .. } => {
                bail!("the leader has trimmed its log, which this program never does")
            }
            Output::Alarm(alarm) => bail!("replica {} must stop: {alarm}", self.node),
            Output::Received { .. } | Output::Confirmed { .. } => {}
            Output::RoleChanged { .. } | Output::MembershipChanged(_) => {}
        }

        Ok(self.log.write()?)
    }

    fn apply(&mut self) -> Result<()> {
        self.applied = self.applied.next();
        let (frame, _) = read(&self.log, self.applied, self.applied.next(), u64::MAX)?;
        if EntryHeader::decode(&frame)?.kind == EntryKind::Data {
            for record in BatchView::open(&frame.slice(HEADER_BYTES..))?.records() {
                self.count += u64::from_le_bytes(record?.value.unwrap_or_default().try_into()?);
            }
        }
        Ok(())
    }
}

fn create_durably(file: &Path, dir: &Path) -> io::Result<()> {
    File::create(file)?.sync_all()?;
    File::open(dir)?.sync_all()
}

/// Returns the encoded entries of `[from, up_to)` that fit in `bytes_max`, and the index after the last one.
fn read(log: &Log<RealDisk>, from: Index, up_to: Index, bytes_max: u64) -> Result<(Bytes, Index)> {
    let read = log.read_entries(from, up_to, bytes_max)?;
    read.failed.map_or_else(
        || Ok((read.parts.concat().into(), read.up_to)),
        |error| Err(error.into()),
    )
}

fn raft_entries(frames: &Bytes) -> Result<Vec<Entry>> {
    let convert = |EntryInfo { header, body }| {
        let membership = if let EntryBody::Membership(members) = body {
            Some(members)
        } else {
            None
        };

        Entry {
            id: header.id,
            entry_bytes: header.entry_bytes(),
            membership,
        }
    };

    Ok(decode_run(frames)?.into_iter().map(convert).collect())
}

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const GROUP: GroupId = GroupId(1);
const LOG_OPTIONS: LogOptions = LogOptions {
    segment_bytes: 1 << 20,
    segment_ms: i64::MAX,
};
const TURNS_MAX: usize = 10_000;

#[test]
fn prints_the_documented_output() {
    let mut page = b"--example counter\n".to_vec();
    run(tempfile::tempdir().unwrap().path(), &mut page).unwrap();
    let page = String::from_utf8(page).unwrap() + "```";
    assert!(
        include_str!("../../docs/embedding.md").contains(&page),
        "{page}"
    );
}

#[test]
fn remembers_a_torn_tail_until_the_replica_has_caught_up() {
    let root = tempfile::tempdir().unwrap();
    let open = |node| Replica::open(root.path(), node).unwrap();
    let mut replicas = NODES.map(open);
    let leader = settle(&mut replicas, "Started", &mut io::sink()).unwrap();
    leader.increment(100).unwrap();
    let node = leader.node;
    drop(replicas);

    // The increment was written but not fsynced. A power failure damages it.
    let dir = log_dir(&root.path().join(format!("replica-{node}")), GROUP);
    let segment = fs::read_dir(dir).unwrap().next().unwrap().unwrap().path();
    let mut bytes = fs::read(&segment).unwrap();
    *bytes.iter_mut().rfind(|byte| **byte != 0).unwrap() ^= 0xff;
    fs::write(&segment, bytes).unwrap();

    let mut first_start = open(node);
    assert!(first_start.log.recovery().torn);

    // An append erases the traces of the torn tail.
    let mut id = first_start.log.last();
    id.index = id.index.next();
    let append = Output::Append(Entry {
        id,
        entry_bytes: HEADER_BYTES as u64,
        membership: None,
    });
    first_start.perform(append, &Bytes::new()).unwrap();
    drop(first_start);

    let second_start = open(node);
    assert!(!second_start.log.recovery().torn);
    assert!(second_start.raft.may_lack_entries());
    drop(second_start);

    let mut replicas = NODES.map(open);
    settle(&mut replicas, "Restarted", &mut io::sink()).unwrap();
    for mut replica in replicas {
        replica.end_turn().unwrap();
    }

    assert!(!open(node).raft.may_lack_entries());
}
