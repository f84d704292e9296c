//! Direct I/O, which writes to the disk without allocating, filling and writing back pages of the page cache.

use memmap2::MmapMut;
use rustix::io::Errno;
use std::cell::RefCell;
use std::fs::File;
use std::io::{self, IoSlice};
use std::os::unix::fs::FileExt;

/// The alignment of a direct write's buffer, offset and length. It is a multiple of every common sector size.
pub(crate) const BLOCK_BYTES: usize = 4096;

/// The largest single direct write, and the size of a huge page. Each thread that writes keeps one buffer of this size.
const BUFFER_BYTES: usize = 2 << 20;

/// The outcome of a direct write that met no disk error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DirectWrite {
    Done,
    /// The process has no descriptor left. A later attempt may succeed.
    NotNow,
    /// The file system or the sandbox does not allow direct I/O on this file.
    Unsupported,
}

/// Writes `parts` at the aligned offset `at`, followed by zeros up to the end of their last block.
pub(crate) fn write(file: &File, parts: &[IoSlice<'_>], mut at: u64) -> io::Result<DirectWrite> {
    thread_local!(static BUFFER: Option<RefCell<MmapMut>> = map_buffer().ok().map(RefCell::new));

    let direct = match raftline_platform::open_direct(file) {
        Ok(direct) => File::from(direct),
        Err(Errno::MFILE | Errno::NFILE | Errno::INTR) => return Ok(DirectWrite::NotNow),
        Err(_) => return Ok(DirectWrite::Unsupported),
    };

    let result = BUFFER.with(|buffer| {
        let mut buffer = buffer
            .as_ref()
            .ok_or(io::ErrorKind::InvalidInput)?
            .borrow_mut();
        let start = buffer.as_ptr().align_offset(BUFFER_BYTES);
        let buffer = &mut buffer[start..start + BUFFER_BYTES];

        let mut filled = 0;
        for mut part in parts.iter().map(|part| &**part) {
            while let Some(piece) = part.split_off(..part.len().min(BUFFER_BYTES - filled))
                && !piece.is_empty()
            {
                buffer[filled..filled + piece.len()].copy_from_slice(piece);
                filled += piece.len();
                if filled == BUFFER_BYTES {
                    direct.write_all_at(buffer, at)?;
                    at += BUFFER_BYTES as u64;
                    filled = 0;
                }
            }
        }

        let padded = filled.next_multiple_of(BLOCK_BYTES);
        buffer[filled..padded].fill(0);
        direct.write_all_at(&buffer[..padded], at)
    });

    match result {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(DirectWrite::Unsupported),
        result => result.map(|()| DirectWrite::Done),
    }
}

/// Maps enough memory to hold an aligned buffer, and asks for a huge page. The disk receives a write from small pages as
/// one piece per page, which halved the throughput of a virtual disk.
fn map_buffer() -> io::Result<MmapMut> {
    let map = MmapMut::map_anon(2 * BUFFER_BYTES)?;
    raftline_platform::advise_huge_pages(&map);
    Ok(map)
}
