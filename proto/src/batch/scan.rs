//! Streaming validation of a batch's records. Memory use is bounded by the largest record, not by the batch.

use super::compression::decoder::Decoder;
use super::compression::window::Window;
use super::record::{Position, Record, Records};
use super::{BatchError, BatchHeader, Codec, HEADER_BYTES, RecordError};

/// The outcome of [`scan`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub struct Scanned {
    /// The number of bytes that were decompressed, even if the scan failed. Zero for an uncompressed batch.
    pub decompressed_bytes: usize,
    /// The first error that was found, if any.
    pub result: Result<(), BatchError>,
}

/// Parses every record of `batch` and passes it to `visit`, with its index in the batch.
///
/// The caller must have checked the batch with [`super::validate`] or [`super::check_crc`]. Compressed records fail with
/// [`BatchError::UnpackedTooLarge`] once they exceed `bytes_max`. The scan is stricter than [`super::BatchView`]: it also rejects
/// framings that Kafka's Java client or librdkafka cannot read.
pub fn scan(
    batch: &[u8],
    bytes_max: usize,
    visit: &mut dyn FnMut(u32, &Record<'_>) -> Result<(), RecordError>,
) -> Scanned {
    let mut scanner = Scanner {
        bytes_max,
        decompressed_bytes: 0,
        visit,
    };
    let result = Window::reuse(|window| scanner.run(batch, window));
    Scanned {
        decompressed_bytes: scanner.decompressed_bytes,
        result,
    }
}

struct Scanner<'a> {
    bytes_max: usize,
    decompressed_bytes: usize,
    visit: &'a mut dyn FnMut(u32, &Record<'_>) -> Result<(), RecordError>,
}

impl Scanner<'_> {
    fn run(&mut self, batch: &[u8], window: &mut Window) -> Result<(), BatchError> {
        let header = BatchHeader::decode(batch)?;
        let codec = header.attributes.codec()?;
        let body = &batch[HEADER_BYTES..];
        let Some(mut decoder) = Decoder::new(codec, body)? else {
            return self.visit_rest(Records::new(&header, body));
        };

        // The window's unread bytes start with the next record.
        let mut position = Position::default();
        while self.refill(&mut decoder, codec, window)? {
            let mut records = Records::resume(&header, position, window.unread());
            while !records.needs_more_bytes() {
                self.visit_next(&mut records)?;
            }
            position = records.checkpoint();
            window.keep_last(records.remaining());
        }

        self.visit_rest(Records::resume(&header, position, window.unread()))
    }

    /// Appends decompressed bytes to `window`. Returns false at the end of the stream.
    fn refill(
        &mut self,
        decoder: &mut Decoder<'_>,
        codec: Codec,
        window: &mut Window,
    ) -> Result<bool, BatchError> {
        let too_large = BatchError::UnpackedTooLarge {
            codec,
            max: self.bytes_max as u64,
        };
        let before = window.unread().len();
        let appended = decoder.append(window, self.bytes_max - self.decompressed_bytes);

        self.decompressed_bytes += window.unread().len() - before;
        match appended {
            Err(BatchError::UnpackedTooLarge { .. }) => Err(too_large),
            Ok(_) if self.decompressed_bytes > self.bytes_max => Err(too_large),
            appended => appended,
        }
    }

    fn visit_rest(&mut self, mut records: Records<'_>) -> Result<(), BatchError> {
        while self.visit_next(&mut records)? {}
        Ok(())
    }

    /// Parses the next record and passes it to the visitor. Returns false after the last record.
    fn visit_next(&mut self, records: &mut Records<'_>) -> Result<bool, BatchError> {
        let at = records.checkpoint().at;
        let Some(record) = records.next() else {
            return Ok(false);
        };
        (self.visit)(at, &record?).map_err(|reason| BatchError::Record { at, reason })?;
        Ok(true)
    }
}
