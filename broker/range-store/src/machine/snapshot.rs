//! The format of a region's snapshot: a version, the state, and the pages of each table. Each of these is encoded
//! after its length.

use crate::KeyRange;
use crate::disk::{self, CHANGED, Definition, Disk, PAIRS, PageLimit};
use crate::limits::RESTORE_COMMIT_PAGES;
use crate::messages::{Direction, Page};
use crate::state::State;
use raftline_embed::{Codec, MESSAGE_BYTES_MAX};
use redb::ReadTransaction;
use std::io::{self, ErrorKind, Read, Write};

/// Writes a snapshot. The outer error is the database's, and the inner one the writer's.
pub(super) fn export(
    view: &ReadTransaction,
    state: &State,
    writer: &mut dyn Write,
) -> Result<io::Result<()>, redb::Error> {
    let mut written = write_frame(writer, &VERSION).and_then(|()| write_frame(writer, state));

    for definition in TABLES {
        let table = view.open_table(definition)?;
        let mut rest = Some(KeyRange::all());

        while written.is_ok()
            && let Some(range) = rest.take()
        {
            let page = disk::page(&table, &range, Direction::Forward, PageLimit::FULL)?;
            written = write_frame(writer, &page);
            rest = page.rest;
        }
    }

    Ok(written)
}

/// Fills an empty database from a snapshot, and returns the snapshot's state.
pub(super) fn import(disk: &mut Disk, reader: &mut dyn Read) -> io::Result<State> {
    let version: u8 = read_frame(reader)?;
    if version != VERSION {
        return Err(io::Error::other(format!(
            "the region's snapshot has the unknown version {version}. Upgrade this node"
        )));
    }

    let state = read_frame(reader)?;

    for definition in TABLES {
        for number in 1_usize.. {
            let page: Page = read_frame(reader)?;
            insert(disk, definition, &page).map_err(io::Error::other)?;

            if page.rest.is_none() {
                break;
            }

            if number.is_multiple_of(RESTORE_COMMIT_PAGES) {
                disk.commit().map_err(io::Error::other)?;
            }
        }
    }

    disk.commit().map_err(io::Error::other)?;
    Ok(state)
}

fn insert(disk: &Disk, definition: Definition, page: &Page) -> Result<(), redb::Error> {
    let mut table = disk.table(definition)?;
    for (key, value) in &page.pairs {
        disk::set(&mut table, key, Some(&value[..]))?;
    }

    Ok(())
}

fn write_frame(writer: &mut dyn Write, value: &impl Codec) -> io::Result<()> {
    let bytes = value.encode()?;

    writer.write_all(&(bytes.len() as u64).to_le_bytes())?;
    writer.write_all(&bytes)
}

fn read_frame<T: Codec>(reader: &mut dyn Read) -> io::Result<T> {
    let mut length = [0; 8];
    reader.read_exact(&mut length)?;

    let length = usize::try_from(u64::from_le_bytes(length)).unwrap_or(usize::MAX);
    if length > MESSAGE_BYTES_MAX {
        let cause = "the region's snapshot is corrupt";
        return Err(io::Error::new(ErrorKind::InvalidData, cause));
    }

    let mut bytes = vec![0; length];
    reader.read_exact(&mut bytes)?;
    T::decode(&bytes)
}

const VERSION: u8 = 1;
const TABLES: [Definition; 2] = [PAIRS, CHANGED];
