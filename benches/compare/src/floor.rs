//! The floor: the least that a durable log with three replicas can cost on this machine.
//!
//! Three threads stand for the brokers. Each takes the bytes that its socket has, checksums them, writes them to its own
//! file and fsyncs. The leader first forwards them, and answers once it and one follower have fsynced. There is no
//! protocol, no partition and no election.

use crate::clock;
use crate::load::RECORD_BYTES;
use crate::results::median;
use crate::usage;
use anyhow::{Context as _, anyhow};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{FallocateFlags, OFlags};
use serde::Serialize;
use std::fs::File;
use std::hint::black_box;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::thread;
use std::time::Duration;

/// The floor's figures for records of [`RECORD_BYTES`].
#[derive(Serialize)]
pub struct Floor {
    /// The median latency with one record at a time.
    pub one_record_ms: f64,
    /// The CPU time of all three replicas for each of those records.
    pub one_record_cpu_us: f64,
    /// The median latency at [`BUSY_RATE`], with the records sent once per millisecond.
    pub busy_ms: f64,
    /// Records per CPU-second of the replicas at the maximum rate, with direct I/O if the file system has it.
    pub records_per_cpu_second: f64,
}

/// The records per second of the busy fixed-rate workloads.
pub const BUSY_RATE: u32 = 15_000;

impl Floor {
    /// Measures the floor on the disk that holds `folder`. Takes about four seconds.
    pub fn measure(folder: &Path) -> anyhow::Result<Self> {
        let (single, single_cpu) = replicate(folder, Space::Recycled, one_at_a_time)?;
        let (busy, _) = replicate(folder, Space::Recycled, at_busy_rate)?;
        let (records, flat_cpu) = replicate(folder, Space::New, flat_out)?;
        Ok(Self {
            one_record_cpu_us: 1e6 * single_cpu / single.len() as f64,
            one_record_ms: median(single).context("no record was acknowledged")?,
            busy_ms: median(busy).context("no record was acknowledged")?,
            records_per_cpu_second: records as f64 / flat_cpu,
        })
    }
}

/// Returns the latency of each record, in milliseconds.
fn one_at_a_time(mut leader: &TcpStream) -> io::Result<Vec<f64>> {
    let end = clock::now() + SPAN;
    let mut latencies = Vec::new();
    while let sent = clock::now()
        && sent < end
    {
        leader.write_all(&[7; RECORD_BYTES])?;
        while read_count(leader)? < ((latencies.len() + 1) * RECORD_BYTES) as u64 {}
        latencies.push(1000.0 * (clock::now() - sent).as_secs_f64());
    }
    Ok(latencies)
}

/// Returns the latency of each millisecond's records, counted from when they were due.
fn at_busy_rate(mut leader: &TcpStream) -> io::Result<Vec<f64>> {
    let start = clock::now();
    let burst = vec![7; BUSY_RATE as usize / 1000 * RECORD_BYTES];
    let due = (0..)
        .map(Duration::from_millis)
        .take_while(|at| *at < SPAN)
        .map(move |at| start + at);

    thread::scope(|scope| {
        let mut schedule = due.clone();
        let burst = &burst;
        scope.spawn(move || {
            schedule.try_for_each(|at| {
                clock::sleep_until(at);
                leader.write_all(burst)
            })
        });

        let mut acknowledged = 0;
        let latency = |(bursts, at)| {
            while acknowledged < bursts * burst.len() as u64 {
                acknowledged = read_count(leader)?;
            }
            Ok(1000.0 * clock::now().saturating_duration_since(at).as_secs_f64())
        };
        (1_u64..).zip(due).map(latency).collect()
    })
}

/// Returns the number of acknowledged records.
fn flat_out(mut leader: &TcpStream) -> io::Result<u64> {
    let end = clock::now() + SPAN;
    let burst = vec![7; 256 * RECORD_BYTES];
    let mut sent = 0;
    let mut acknowledged = 0;

    while clock::now() < end && sent < NEW_FILE_BYTES - WINDOW_BYTES {
        leader.write_all(&burst)?;
        sent += burst.len() as u64;
        while sent - acknowledged >= WINDOW_BYTES {
            acknowledged = read_count(leader)?;
        }
    }

    while acknowledged < sent {
        acknowledged = read_count(leader)?;
    }
    Ok(sent / RECORD_BYTES as u64)
}

/// Runs `client` against three replicas. Returns its result, and the replicas' CPU time in seconds.
fn replicate<T>(
    folder: &Path,
    space: Space,
    client: fn(&TcpStream) -> io::Result<T>,
) -> anyhow::Result<(T, f64)> {
    let [own, first, second] = [
        Log::create(folder, space)?,
        Log::create(folder, space)?,
        Log::create(folder, space)?,
    ];
    let (to_leader, from_client) = connect()?;
    let to_first = connect()?;
    let to_second = connect()?;

    // A replica ends with an error when its socket closes. An earlier error closes the client's socket.
    let timed = |run: Box<dyn FnOnce() -> io::Result<()> + Send>| {
        thread::Builder::new()
            .name("floor-replica".to_owned())
            .spawn(move || {
                drop(run());
                usage::of_thread()
            })
    };

    let replicas = [
        timed(Box::new(move || {
            lead(own, &from_client, [&to_first.0, &to_second.0])
        }))?,
        timed(Box::new(move || follow(first, &to_first.1)))?,
        timed(Box::new(move || follow(second, &to_second.1)))?,
    ];

    let result = client(&to_leader);
    to_leader.shutdown(Shutdown::Both)?;
    let seconds = replicas
        .into_iter()
        .map(|replica| replica.join().map_err(|_| anyhow!("a replica panicked")));

    Ok((
        result.context("a replica of the floor failed")?,
        seconds.sum::<anyhow::Result<f64>>()?,
    ))
}

fn lead(mut log: Log, mut client: &TcpStream, followers: [&TcpStream; 2]) -> io::Result<()> {
    let mut on_a_follower = 0;
    let mut answered = 0;
    loop {
        let mut sockets =
            [followers[0], followers[1], client].map(|socket| PollFd::new(socket, PollFlags::IN));
        poll(&mut sockets, None)?;

        let is_ready = sockets.map(|socket| !socket.revents().is_empty());
        for (follower, _) in followers
            .iter()
            .zip(is_ready)
            .filter(|(_, is_ready)| *is_ready)
        {
            on_a_follower = read_count(follower)?.max(on_a_follower);
        }

        if on_a_follower > answered {
            answered = on_a_follower;
            client.write_all(&answered.to_le_bytes())?;
        }

        if is_ready[2] {
            log.append(client, |bytes| {
                followers
                    .into_iter()
                    .try_for_each(|mut to| to.write_all(bytes))
            })?;
        }
    }
}

fn follow(mut log: Log, mut leader: &TcpStream) -> io::Result<()> {
    loop {
        log.append(leader, |_| Ok(()))?;
        leader.write_all(&log.end.to_le_bytes())?;
    }
}

/// The disk space into which a replica writes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Space {
    /// Space that was written before, like a write-ahead journal's.
    Recycled,
    /// Space that is only reserved, like a new segment's.
    New,
}

struct Log {
    file: File,
    is_direct: bool,
    /// Holds the file's incomplete last block from its first aligned byte on.
    buffer: Vec<u8>,
    end: u64,
}

impl Log {
    fn create(folder: &Path, space: Space) -> io::Result<Self> {
        let mut file = tempfile::tempfile_in(folder)?;
        match space {
            Space::Recycled => (0..RECYCLED_BYTES / BLOCK_BYTES)
                .try_for_each(|_| file.write_all(&[0; BLOCK_BYTES]))?,
            Space::New => rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, NEW_FILE_BYTES)?,
        }

        file.sync_all()?;
        let is_direct =
            space == Space::New && rustix::fs::fcntl_setfl(&file, OFlags::DIRECT).is_ok();
        Ok(Self {
            file,
            is_direct,
            buffer: vec![1; READ_BYTES + 3 * BLOCK_BYTES],
            end: 0,
        })
    }

    /// Takes the bytes that `from` has, passes them to `forward`, and makes them durable.
    fn append(
        &mut self,
        mut from: &TcpStream,
        forward: impl FnOnce(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let aligned = self.buffer.as_ptr().align_offset(BLOCK_BYTES);
        let buffer = &mut self.buffer[aligned..];
        let start = usize::try_from(self.end % BLOCK_BYTES as u64).map_err(io::Error::other)?;
        let end = match from.read(&mut buffer[start..start + READ_BYTES])? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => start + count,
        };
        black_box(crc32c::crc32c(&buffer[start..end]));
        forward(&buffer[start..end])?;

        match self.is_direct {
            true => self.file.write_all_at(
                &buffer[..end.next_multiple_of(BLOCK_BYTES)],
                self.end - start as u64,
            )?,
            false => self.file.write_all_at(&buffer[start..end], self.end)?,
        }

        self.file.sync_data()?;
        buffer.copy_within(end - end % BLOCK_BYTES..end, 0);
        self.end += (end - start) as u64;
        Ok(())
    }
}

/// Reads one acknowledgement: the total number of durable bytes.
fn read_count(mut from: &TcpStream) -> io::Result<u64> {
    let mut bytes = [0; 8];
    from.read_exact(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}

/// Returns both ends of a loopback connection.
pub fn connect() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let near = TcpStream::connect(listener.local_addr()?)?;
    let far = listener.accept()?.0;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    Ok((near, far))
}

const SPAN: Duration = Duration::from_secs(1);
const BLOCK_BYTES: usize = 4096;
const READ_BYTES: usize = 1 << 20;
const RECYCLED_BYTES: usize = 32 << 20;
const NEW_FILE_BYTES: u64 = 512 << 20;
/// The most unacknowledged bytes at the maximum rate.
const WINDOW_BYTES: u64 = 16 << 20;
