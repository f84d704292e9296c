//! HyperLogLogs, with Redis' string format and hash function, so that values can move between the two.
//!
//! The header has `HYLL`, the encoding, three unused bytes, and a cached count whose top bit marks it as stale. The dense
//! encoding packs registers of six bits, lowest bits first. The sparse encoding lists runs: `00llllll` and
//! `01llllll llllllll` for zeros, and `1vvvvvll` for other values. It stores each length and value minus one.

use crate::redis::commands::{CommandCall, Done};
use crate::redis::database::{Database, Failure};
use alloc::vec;
use alloc::vec::Vec;

pub(super) fn add(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let mut sketch = Sketch::union(db, &args[1..2])?;
    let mut has_changed = db.store.key(args[1]).is_none();
    for element in &args[2..] {
        db.work.add_bytes(element.len());
        has_changed |= sketch.insert(element);
    }

    out.flag(has_changed);
    if has_changed {
        db.update_string(args[1], &sketch.encode())?;
    }
    Ok(())
}

/// Implements `PFCOUNT`. It does not cache the count in the string, so that any replica can answer.
pub(super) fn count(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    out.integer(Sketch::union(db, &args[1..])?.estimate());
    Ok(())
}

pub(super) fn merge(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let sketch = Sketch::union(db, &args[1..])?;
    out.ok();
    db.update_string(args[1], &sketch.encode())
}

/// A decoded HyperLogLog.
struct Sketch {
    registers: Vec<u8>,
    is_dense: bool,
}

impl Sketch {
    fn union(db: &Database, keys: &[&[u8]]) -> Result<Self, Failure> {
        let mut sketch = Self {
            registers: vec![0; REGISTERS],
            is_dense: false,
        };

        for key in keys {
            db.work.spend(SKETCH_UNITS)?;
            let Some(value) = db.string(key)? else {
                continue;
            };

            let (header, body) = value.split_at_checked(HEADER_BYTES).ok_or(NOT_A_SKETCH)?;
            match &header[..5] {
                b"HYLL\x00" if body.len() == REGISTERS * 6 / 8 => sketch.merge_dense(body),
                b"HYLL\x01" => sketch.merge_sparse(body).ok_or(CORRUPT)?,
                _ => return Err(NOT_A_SKETCH),
            }
        }
        Ok(sketch)
    }

    fn merge_dense(&mut self, body: &[u8]) {
        self.is_dense = true;
        for (registers, &[low, middle, high]) in
            self.registers.chunks_mut(4).zip(body.as_chunks::<3>().0)
        {
            let values = [
                low,
                (low >> 6) | (middle << 2),
                (middle >> 4) | (high << 4),
                high >> 2,
            ];
            for (register, value) in registers.iter_mut().zip(values) {
                *register = (*register).max(value & 63);
            }
        }
    }

    /// Returns `None` unless the runs cover exactly all registers.
    fn merge_sparse(&mut self, body: &[u8]) -> Option<()> {
        let mut bytes = body.iter().copied();
        let mut start = 0;
        while let Some(byte) = bytes.next() {
            let (value, length) = match byte >> 6 {
                0 => (0, usize::from(byte) + 1),
                1 => (
                    0,
                    usize::from(u16::from_be_bytes([byte & 63, bytes.next()?])) + 1,
                ),
                _ => (((byte >> 2) & 31) + 1, usize::from(byte & 3) + 1),
            };

            let run: &mut [u8] = self.registers.get_mut(start..start + length)?;
            for register in run {
                *register = (*register).max(value);
            }
            start += length;
        }
        (start == REGISTERS).then_some(())
    }

    /// Adds an element, and returns true if a register has changed.
    fn insert(&mut self, element: &[u8]) -> bool {
        let hash = murmur_hash_64a(element);
        let [low, high, ..] = hash.to_le_bytes();
        let register =
            &mut self.registers[usize::from(u16::from_le_bytes([low, high])) % REGISTERS];
        let zeros = ((hash >> INDEX_BITS) | (1_u64 << RANK_BITS)).trailing_zeros();

        let old = *register;
        *register = old.max(zeros.to_le_bytes()[0] + 1);
        *register != old
    }

    fn encode(&self) -> Vec<u8> {
        self.encode_sparse().unwrap_or_else(|| {
            let mut bytes = header(0);
            for &[first, second, third, fourth] in self.registers.as_chunks::<4>().0 {
                bytes.extend([
                    first | (second << 6),
                    (second >> 2) | (third << 4),
                    (third >> 4) | (fourth << 2),
                ]);
            }
            bytes
        })
    }

    /// Returns `None` if the sketch needs the dense encoding.
    fn encode_sparse(&self) -> Option<Vec<u8>> {
        if self.is_dense {
            return None;
        }

        let mut bytes = header(1);
        for run in self.registers.chunk_by(|left, right| left == right) {
            let [low, high, ..] = (run.len() - 1).to_le_bytes();
            match run[0] {
                0 if run.len() <= 64 => bytes.push(low),
                0 => bytes.extend([0x40 | high, low]),
                value @ 1..=32 => {
                    for part in run.chunks(4) {
                        bytes.push(0x80 | ((value - 1) << 2) | u8::try_from(part.len() - 1).ok()?);
                    }
                }
                _ => return None,
            }
        }
        (bytes.len() <= SPARSE_BYTES_MAX).then_some(bytes)
    }

    /// Estimates the number of elements, as in Otmar Ertl's "New cardinality estimation algorithms for HyperLogLog
    /// sketches" (2017).
    #[expect(
        clippy::cast_possible_truncation,
        reason = "the cast rounds the estimate"
    )]
    fn estimate(&self) -> i64 {
        let mut histogram = [0_u32; 64];
        for register in &self.registers {
            histogram[usize::from(*register)] += 1;
        }

        let size = REGISTERS as f64;
        let mut sum = size * tau(1.0 - f64::from(histogram[RANK_BITS + 1]) / size);
        for count in histogram[1..=RANK_BITS].iter().rev() {
            sum = (sum + f64::from(*count)) * 0.5;
        }
        sum += size * sigma(f64::from(histogram[0]) / size);

        (0.5 / core::f64::consts::LN_2 * size * size / sum + 0.5) as i64
    }
}

/// Builds a header whose cached count is stale.
fn header(encoding: u8) -> Vec<u8> {
    [&b"HYLL"[..], &[encoding], &[0; 10], &[0x80]].concat()
}

/// Computes the paper's correction for the share of empty registers.
fn sigma(share: f64) -> f64 {
    if share == 1.0 {
        return f64::INFINITY;
    }

    let mut power = share;
    let mut sum = share;
    for term in 0..SERIES_TERMS {
        power *= power;
        sum += power * f64::from(1_u32 << term);
    }
    sum
}

/// Computes the paper's correction for the share of registers that are not saturated.
fn tau(share: f64) -> f64 {
    if share == 0.0 || share == 1.0 {
        return 0.0;
    }

    let mut root = share;
    let mut sum = 1.0 - share;
    for term in 1..=SERIES_TERMS {
        // `core` has no square root, so this is Newton's method.
        root = (0..SERIES_TERMS).fold(1.0_f64, |guess, _| guess.midpoint(root / guess));
        sum -= (1.0 - root) * (1.0 - root) / f64::from(1_u32 << term);
    }
    sum / 3.0
}

fn murmur_hash_64a(bytes: &[u8]) -> u64 {
    let multiply = |word: u64| word.wrapping_mul(0xc6a4_a793_5bd1_e995);
    let fold = |word: u64| word ^ (word >> 47);

    let (words, rest) = bytes.as_chunks::<8>();
    let mut state = HASH_SEED ^ multiply(bytes.len() as u64);
    for word in words {
        state = multiply(state ^ multiply(fold(multiply(u64::from_le_bytes(*word)))));
    }

    if !rest.is_empty() {
        let mut last = [0; 8];
        last[..rest.len()].copy_from_slice(rest);
        state = multiply(state ^ u64::from_le_bytes(last));
    }
    fold(multiply(fold(state)))
}

const HASH_SEED: u64 = 0xadc8_3b19;
const INDEX_BITS: usize = 14;
const RANK_BITS: usize = 64 - INDEX_BITS;
const REGISTERS: usize = 1 << INDEX_BITS;
const HEADER_BYTES: usize = 16;
const SPARSE_BYTES_MAX: usize = 3000;

/// Both corrections reach full precision within this many terms.
const SERIES_TERMS: u32 = 30;

/// The work of decoding and encoding one sketch.
const SKETCH_UNITS: usize = REGISTERS / 16;

const NOT_A_SKETCH: Failure =
    Failure::fixed("WRONGTYPE Key is not a valid HyperLogLog string value.");
const CORRUPT: Failure = Failure::fixed("INVALIDOBJ Corrupted HLL object detected");
