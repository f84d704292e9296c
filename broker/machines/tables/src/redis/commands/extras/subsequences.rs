//! `LCS`, which finds the longest common subsequence of two strings.

use crate::redis::commands::arguments::{SYNTAX, integer, magnitude};
use crate::redis::commands::{CommandCall, Done};
use crate::redis::database::Failure;
use crate::redis::limits::LCS_PAIRS_MAX;
use alloc::vec;
use alloc::vec::Vec;
use raftline_proto::resp::reply::ReplyWriter;

pub(super) fn longest(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let (Ok(left), Ok(right)) = (db.string(args[1]), db.string(args[2])) else {
        return Err("ERR The specified keys must contain string values".into());
    };
    let left = left.unwrap_or_default();
    let right = right.unwrap_or_default();
    let options = LcsOptions::parse(&args[3..])?;

    let size = (left.len() + 1).saturating_mul(right.len() + 1);
    if size > LCS_PAIRS_MAX {
        return Err(Failure::TooMuchWork);
    }
    db.work.spend(size / 8)?;

    let matches = matching_indexes(left, right);
    if options.returns_ranges {
        write_ranges(&matches, &options, out);
    } else if options.returns_length {
        out.count(matches.len());
    } else {
        out.bulk(
            matches
                .iter()
                .rev()
                .map(|pair| left[pair[0]])
                .collect::<Vec<u8>>(),
        );
    }
    Ok(())
}

#[derive(Default)]
struct LcsOptions {
    returns_length: bool,
    returns_ranges: bool,
    has_range_lengths: bool,
    range_length_min: usize,
}

impl LcsOptions {
    fn parse(arguments: &[&[u8]]) -> Result<Self, Failure> {
        let mut options = Self::default();
        let mut words = arguments.iter();
        while let Some(word) = words.next() {
            match &word.to_ascii_lowercase()[..] {
                b"len" => options.returns_length = true,
                b"idx" => options.returns_ranges = true,
                b"withmatchlen" => options.has_range_lengths = true,
                b"minmatchlen" => {
                    let value = words.next().ok_or(SYNTAX)?;
                    options.range_length_min = magnitude(integer(value)?.max(0));
                }
                _ => return Err(SYNTAX),
            }
        }

        if options.returns_length && options.returns_ranges {
            return Err("ERR If you want both the length and indexes, please just use IDX.".into());
        }
        Ok(options)
    }
}

/// Returns the index in both strings of each byte of the subsequence, from the last to the first.
fn matching_indexes(left: &[u8], right: &[u8]) -> Vec<[usize; 2]> {
    // One bit for each pair of prefixes says whether the left one should lose its last byte.
    let mut shortens_left = vec![0_u8; (left.len() * right.len()).div_ceil(8)];
    // The size limit keeps the shorter string, and so every length, below 65,536.
    let mut lengths = vec![0_u16; right.len() + 1];
    for (row, left_byte) in left.iter().enumerate() {
        let mut diagonal = 0;
        for (column, right_byte) in right.iter().enumerate() {
            let above = lengths[column + 1];
            let before = lengths[column];
            let bit = row * right.len() + column;
            shortens_left[bit / 8] |= u8::from(above > before) << (bit % 8);
            lengths[column + 1] = if left_byte == right_byte {
                diagonal + 1
            } else {
                above.max(before)
            };
            diagonal = above;
        }
    }

    let mut matches = Vec::new();
    let mut rows = left.len();
    let mut columns = right.len();
    while rows > 0 && columns > 0 {
        let bit = (rows - 1) * right.len() + columns - 1;
        if left[rows - 1] == right[columns - 1] {
            rows -= 1;
            columns -= 1;
            matches.push([rows, columns]);
        } else if (shortens_left[bit / 8] >> (bit % 8)) & 1 == 1 {
            rows -= 1;
        } else {
            columns -= 1;
        }
    }
    matches
}

fn write_ranges(matches: &[[usize; 2]], options: &LcsOptions, out: &mut ReplyWriter) {
    let runs: Vec<_> = matches
        .chunk_by(|later, earlier| *later == earlier.map(|index| index + 1))
        .filter(|run| run.len() >= options.range_length_min)
        .collect();

    out.map(2);
    out.bulk("matches");
    out.array(runs.len());
    for run in runs {
        out.array(2 + usize::from(options.has_range_lengths));
        for last in run[0] {
            out.array(2);
            out.count(last + 1 - run.len());
            out.count(last);
        }
        if options.has_range_lengths {
            out.count(run.len());
        }
    }

    out.bulk("len");
    out.count(matches.len());
}
