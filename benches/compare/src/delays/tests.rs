//! Runs the two delay programs. A busy machine only makes a delay longer, so the tests check lower bounds.

use super::*;
use rand::Rng as _;
use std::thread;
use std::time::Duration;
use tempfile::TempDir;

#[test]
fn every_call_that_makes_data_durable_is_delayed() {
    // A Python that was built for an old C library has no flags for `os.pwritev`.
    let script = "
RWF_DSYNC, RWF_SYNC, RWF_APPEND = 0x02, 0x04, 0x10
libc = ctypes.CDLL(None)

def write_with(flag):
    byte = ctypes.c_char(b'x')
    vector = (ctypes.c_size_t * 2)(ctypes.addressof(byte), 1)
    assert libc.pwritev2(file, vector, 1, ctypes.c_long(0), flag) == 1

for call in (
    lambda: os.fsync(file),
    lambda: os.fdatasync(file),
    lambda: libc.syncfs(file),
    mmap.mmap(file, 1).flush,
    lambda: write_with(RWF_DSYNC),
    lambda: write_with(RWF_SYNC),
    lambda: os.open('file', os.O_WRONLY | os.O_SYNC),
):
    start = time.monotonic()
    call()
    assert time.monotonic() - start >= 0.02
write_with(RWF_APPEND)";

    let counters = run_python(slow_fsync(20.0), script);
    assert_eq!((counters.delayed, counters.synchronous_opens), (7, 1));
}

#[test]
fn fsyncs_of_different_threads_overlap() {
    // One after another, these calls would take 50 s.
    let script = format!("{CONCURRENT_FSYNCS}\nassert 0.5 <= seconds < 25");
    assert_eq!(run_python(slow_fsync(500.0), &script).delayed, 100);
}

#[test]
fn serial_fsyncs_follow_one_another() {
    let conditions = Conditions {
        is_fsync_serial: true,
        ..slow_fsync(5.0)
    };
    let script = format!("{CONCURRENT_FSYNCS}\nassert seconds >= 0.5");
    assert_eq!(run_python(conditions, &script).delayed, 100);
}

#[test]
fn a_round_trip_takes_at_least_its_delay() {
    let (_folder, folders) = temporary_folders();
    assert!(measure_round_trip_ms(SLOW_ROUND_TRIP, &folders).unwrap() >= 3.0);
}

#[test]
fn the_relay_delivers_all_data_to_a_late_reader_and_then_closes() {
    let (_folder, folders) = temporary_folders();
    let mut delays = Delays::new(SLOW_ROUND_TRIP, &folders, "test");
    let [mut near, mut far] = connect_through(&mut delays).unwrap();
    let mut data = vec![0; 64 << 20];
    rand::rng().fill_bytes(&mut data);

    // Write until the relay stops reading, because its queue is full.
    near.set_write_timeout(Some(Duration::from_millis(200)))
        .unwrap();
    let written = near.write(&data).unwrap();
    assert!(written < data.len());
    near.set_write_timeout(None).unwrap();

    let mut received = Vec::new();
    let rest = &data[written..];
    thread::scope(|scope| {
        scope.spawn(move || near.write_all(rest).unwrap());
        far.read_to_end(&mut received).unwrap();
    });

    assert!(received == data);
    assert!(delays.counts().unwrap().relayed_bytes >= data.len() as u64);
}

fn slow_fsync(fsync_ms: f64) -> Conditions {
    Conditions {
        fsync_ms: Some(fsync_ms),
        ..Conditions::default()
    }
}

/// Runs `script` as a broker would run. The script can use `file`, an open descriptor.
fn run_python(conditions: Conditions, script: &str) -> Counters {
    let (_folder, folders) = temporary_folders();
    let delays = Delays::new(conditions, &folders, "test");
    let prelude = "import ctypes, mmap, os, threading, time
file = os.open('file', os.O_RDWR | os.O_CREAT)
os.write(file, b'x')";

    let mut command = delays.command("python3", 1).unwrap();
    command.current_dir(&folders.data);
    output_of(command.args(["-c", &format!("{prelude}\n{script}")])).unwrap();
    Counters::read(&delays.fsync_counters(1)).unwrap()
}

fn temporary_folders() -> (TempDir, Folders) {
    let folder = tempfile::tempdir().unwrap();
    let folders = Folders {
        home: folder.path().into(),
        data: folder.path().into(),
        logs: folder.path().into(),
    };
    (folder, folders)
}

const SLOW_ROUND_TRIP: Conditions = Conditions {
    round_trip_ms: Some(3.0),
    fsync_ms: None,
    is_fsync_serial: false,
    has_tls: false,
    is_idempotent: false,
    compression: None,
    consumers: 0,
};
const CONCURRENT_FSYNCS: &str = "
threads = [threading.Thread(target=os.fsync, args=[file]) for _ in range(100)]
start = time.monotonic()
for thread in threads: thread.start()
for thread in threads: thread.join()
seconds = time.monotonic() - start";
