//! Writes and reads the frames of an exported table, and recognises the files that people mistake for one.

use super::progress::Progress;
use crate::support::failure::{Code, failure, require};
use anyhow::{Context as _, ensure};
use raftline_proto::table_file::{self, Contents, FRAME_BYTES_MAX, MAGIC};
use raftline_security::aws_lc_rs::digest::{Context, SHA256};
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read as _, Seek as _, Write as _};

/// The number at offset 16 of a bbolt database, which is the format of etcd's own snapshots.
const BBOLT_MAGIC: [u8; 4] = 0xED0C_DAED_u32.to_le_bytes();

/// A file that is being written. It is valid only after [`FrameWriter::finish`].
pub(super) struct FrameWriter<'a> {
    output: BufWriter<&'a File>,
    checksum: Context,
    position: usize,
    progress: Progress,
}

/// One pass over a file.
pub(super) struct FrameReader<'a> {
    input: BufReader<&'a File>,
    checksum: Context,
    position: usize,
    progress: Progress,
}

impl<'a> FrameWriter<'a> {
    pub(super) fn new(file: &'a File, contents: Contents) -> io::Result<Self> {
        let mut writer = Self {
            output: BufWriter::new(file),
            checksum: Context::new(&SHA256),
            position: 0,
            progress: Progress::new("Copying", None),
        };
        writer.write(&table_file::header(contents))?;
        Ok(writer)
    }

    pub(super) fn push(&mut self, payload: &[u8]) -> anyhow::Result<()> {
        let start = table_file::frame_start(payload).context("a value is too large for a table")?;
        self.write(&start)?;
        self.write(payload)?;
        self.progress.advance(start.len() + payload.len());
        Ok(())
    }

    pub(super) fn finish(mut self) -> anyhow::Result<()> {
        self.write(&table_file::ending(self.position))?;
        self.output.write_all(self.checksum.finish().as_ref())?;
        Ok(self.output.flush()?)
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.checksum.update(bytes);
        self.position += bytes.len();
        self.output.write_all(bytes)
    }
}

impl<'a> FrameReader<'a> {
    /// Starts a pass at the first frame. `phase` labels its progress.
    pub(super) fn open(
        mut file: &'a File,
        phase: &'static str,
    ) -> anyhow::Result<(Contents, Self)> {
        let metadata = file.metadata()?;
        require!(
            metadata.is_file(),
            Code::InvalidArgument,
            "the input must be a regular file, because it is read more than once"
        );

        let mut start = Vec::new();
        file.rewind()?;
        file.take(20).read_to_end(&mut start)?;
        let contents = identify(&start)?;

        file.rewind()?;
        let mut reader = Self {
            input: BufReader::new(file),
            checksum: Context::new(&SHA256),
            position: 0,
            progress: Progress::new(phase, Some(metadata.len())),
        };
        reader.read(&mut table_file::header(contents))?;
        Ok((contents, reader))
    }

    /// Returns the next payload, which is never empty. At the end, verifies the checksum and returns `None`.
    pub(super) fn next_frame(&mut self) -> anyhow::Result<Option<Vec<u8>>> {
        let mut start = [0; 4];
        self.read(&mut start)?;

        let length = u32::from_be_bytes(start) as usize;
        if length == 0 {
            let mut ending = table_file::ending(self.position - start.len());
            self.read(&mut ending[start.len()..])?;
            return self.verify().map(|()| None);
        }

        ensure!(length <= FRAME_BYTES_MAX, corrupt("a frame is too large"));
        let mut payload = vec![0; length];
        self.read(&mut payload)?;
        self.progress.advance(start.len() + length);
        Ok(Some(payload))
    }

    fn verify(&mut self) -> anyhow::Result<()> {
        let expected = self.checksum.clone().finish();
        let mut stored = [0; 32];
        self.read(&mut stored)?;

        ensure!(
            stored.as_slice() == expected.as_ref(),
            corrupt("its checksum does not match")
        );
        ensure!(
            self.input.read(&mut [0])? == 0,
            corrupt("data follows its checksum")
        );
        Ok(())
    }

    fn read(&mut self, buffer: &mut [u8]) -> anyhow::Result<()> {
        match self.input.read_exact(buffer) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Err(truncated()),
            result => result?,
        }

        self.checksum.update(buffer);
        self.position += buffer.len();
        Ok(())
    }
}

pub(super) fn corrupt(cause: &str) -> anyhow::Error {
    failure!(
        Code::CorruptData,
        "the file is corrupt ({cause}). Copy or export it again"
    )
}

fn truncated() -> anyhow::Error {
    failure!(
        Code::CorruptData,
        "the file is truncated. Copy or export it again"
    )
}

fn identify(start: &[u8]) -> anyhow::Result<Contents> {
    for contents in [Contents::Etcd, Contents::Redis] {
        let header = table_file::header(contents);
        ensure!(!header.starts_with(start), truncated());
        if start.starts_with(&header) {
            return Ok(contents);
        }
    }

    let problem = if start.starts_with(MAGIC) {
        "has a format that this release does not know. Import it with a newer `raftline`"
    } else if start.starts_with(b"REDIS") || start.starts_with(b"VALKEY") {
        "is a Redis RDB file. Start a Redis on it, and import with --from-redis HOST:PORT"
    } else if start.get(16..) == Some(BBOLT_MAGIC.as_slice()) {
        "is etcd's own snapshot (bbolt). Restore it with `etcdutl snapshot restore`, start an etcd on it, and \
         import with --from-etcd HOST:PORT"
    } else {
        "is not an exported table. Create one with `raftline table export`"
    };
    Err(failure!(Code::InvalidInput, "the file {problem}"))
}
