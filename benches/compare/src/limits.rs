//! Measures the machine's raw disk, network and memory performance, without any broker.

use crate::clock;
use crate::floor::{Floor, connect};
use crate::results::median;
use crate::usage;
use anyhow::{Context as _, anyhow};
use serde::Serialize;
use std::fs::File;
use std::hint::black_box;
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::thread;
use std::time::Duration;

/// The machine's raw performance. A megabyte is a million bytes.
#[derive(Serialize)]
pub struct Limits {
    /// The median time to overwrite 4 KiB with `pwrite` and `fdatasync`.
    pub sync_ms_p50: f64,
    pub syncs_per_second: f64,
    /// The throughput of overwriting a file with 8 MiB `pwrite` calls, each followed by `fdatasync`.
    pub disk_mb_per_second: f64,
    /// The median time to send a record to another thread over loopback and receive a one-byte reply.
    pub round_trip_ms_p50: f64,
    pub loopback_mb_per_second: f64,
    /// Megabytes sent from the page cache per CPU-second of the sender, at 64 KiB per call.
    pub sendfile_mb_per_cpu_second: f64,
    /// Megabytes sent from the page cache per CPU-second of the sender, at 1 MiB per call.
    pub sendfile_large_mb_per_cpu_second: f64,
    pub memcpy_mb_per_second: f64,
    pub crc32c_mb_per_second: f64,
    pub floor: Floor,
}

impl Limits {
    /// Measures the machine's raw performance, using the disk that holds `folder`. Takes seven seconds.
    pub fn measure(folder: &Path) -> anyhow::Result<Self> {
        let bytes = vec![0x5a; FILE_BYTES];
        // Write page by page. Larger writes create larger page cache folios, which make a small fsync slower.
        let small = prepared(folder, &bytes[..16 << 20], 4 << 10)?;
        let syncs = overwrite(&small, &bytes[..16 << 20], 4 << 10)?;
        let file = prepared(folder, &bytes, 1 << 20)?;
        let large_syncs = overwrite(&file, &bytes, 8 << 20)?;
        let mut copy = vec![1; FILE_BYTES];
        let copies = repeat(|_| {
            black_box(&mut copy).copy_from_slice(&bytes);
            Ok(())
        })?;

        let checksums = repeat(|_| {
            black_box(crc32c::crc32c(black_box(&bytes[..64 << 10])));
            Ok(())
        })?;
        let writes = connected(drain, |mut stream| {
            repeat(|_| stream.write_all(&bytes[..256 << 10]))
        })?;

        Ok(Self {
            syncs_per_second: syncs.len() as f64 / syncs.iter().sum::<f64>(),
            sync_ms_p50: p50_ms(syncs),
            disk_mb_per_second: mb_per_second(&large_syncs, 8 << 20),
            round_trip_ms_p50: p50_ms(round_trips()?),
            loopback_mb_per_second: mb_per_second(&writes, 256 << 10),
            sendfile_mb_per_cpu_second: sendfile(&file, 64 << 10)?,
            sendfile_large_mb_per_cpu_second: sendfile(&file, 1 << 20)?,
            memcpy_mb_per_second: mb_per_second(&copies, FILE_BYTES),
            crc32c_mb_per_second: mb_per_second(&checksums, 64 << 10),
            floor: Floor::measure(folder)?,
        })
    }
}

fn prepared(folder: &Path, bytes: &[u8], piece_bytes: usize) -> anyhow::Result<File> {
    let mut file = tempfile::tempfile_in(folder)
        .with_context(|| format!("cannot write to {}", folder.display()))?;
    bytes
        .chunks(piece_bytes)
        .try_for_each(|piece| file.write_all(piece))?;
    file.sync_all()?;
    Ok(file)
}

fn overwrite(file: &File, bytes: &[u8], piece_bytes: usize) -> io::Result<Vec<f64>> {
    repeat(|number| {
        file.write_all_at(
            &bytes[..piece_bytes],
            (number * piece_bytes % bytes.len()) as u64,
        )?;
        file.sync_data()
    })
}

fn round_trips() -> anyhow::Result<Vec<f64>> {
    let echo = |mut stream: &TcpStream| {
        while stream.read_exact(&mut [0; 1024]).is_ok() && stream.write_all(&[0]).is_ok() {}
    };
    connected(echo, |mut stream| {
        repeat(|_| {
            stream
                .write_all(&[0; 1024])
                .and_then(|()| stream.read_exact(&mut [0]))
        })
    })
}

fn sendfile(file: &File, call_bytes: usize) -> anyhow::Result<f64> {
    connected(drain, |stream| {
        let before = usage::of_thread();
        let mut sent = 0;
        repeat(|_| {
            sent += rustix::fs::sendfile(
                stream,
                file,
                Some(&mut ((sent % FILE_BYTES) as u64)),
                call_bytes,
            )?;
            Ok(())
        })?;

        Ok(sent as f64 / 1e6 / (usage::of_thread() - before))
    })
}

fn drain(mut stream: &TcpStream) {
    let mut buffer = vec![0; 1 << 20];
    while stream.read(&mut buffer).is_ok_and(|bytes| bytes > 0) {}
}

/// Runs `near` on one end of a loopback connection, and `far` on the other end in its own thread.
fn connected<T>(
    far: fn(&TcpStream),
    near: impl FnOnce(&TcpStream) -> io::Result<T>,
) -> anyhow::Result<T> {
    let (near_end, far_end) = connect()?;
    let far = thread::Builder::new()
        .name("far end".into())
        .spawn(move || far(&far_end))?;
    let result = near(&near_end);
    drop(near_end);
    far.join().map_err(|_| anyhow!("the far end panicked"))?;
    Ok(result?)
}

/// Calls `step` repeatedly for [`SPAN`], and returns the duration of each call in seconds.
fn repeat(mut step: impl FnMut(usize) -> io::Result<()>) -> io::Result<Vec<f64>> {
    let start = clock::now();
    let mut times = Vec::new();
    let mut before = start;
    while before - start < SPAN {
        step(times.len())?;
        let after = clock::now();
        times.push((after - before).as_secs_f64());
        before = after;
    }
    Ok(times)
}

fn p50_ms(times: Vec<f64>) -> f64 {
    1000.0 * median(times).expect("every step is taken at least once")
}

fn mb_per_second(times: &[f64], step_bytes: usize) -> f64 {
    (times.len() * step_bytes) as f64 / 1e6 / times.iter().sum::<f64>()
}

/// The size of the file for the `sendfile` measurement. It equals the amount that a consumer reads in the consume
/// benchmark, so that both measurements benefit equally from CPU caches.
const FILE_BYTES: usize = crate::turn::CONSUMED_RECORDS as usize * crate::load::RECORD_BYTES;
const SPAN: Duration = Duration::from_millis(300);
