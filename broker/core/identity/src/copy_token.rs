//! The token with which an operator confirms that the broker may start on one particular copy of a data directory.
//!
//! The token is derived from files that every successful startup replaces and a rejected startup leaves alone. It
//! therefore stays the same across rejected startups, works only once, and does not match a later copy, even of the
//! same backup.

use super::file::FileId;
use super::{Identity, rollback_marker};
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// Returns the token for the directory as it is now: eight hexadecimal digits.
pub fn copy_token(directory: &Path) -> String {
    let shards = Identity::shards_of(directory).unwrap_or_default().len();
    let floors = (0..shards).map(|shard| format!("shard-{shard}/floors"));
    let mut hasher = crc32fast::Hasher::new();
    for name in floors.chain([rollback_marker::NAME.to_owned()]) {
        let mut content = Vec::new();
        let birth = File::open(directory.join(name)).and_then(|mut file| {
            file.read_to_end(&mut content)
                .and_then(|_| FileId::of(&file))
        });

        // A missing file is part of what identifies the copy.
        if let Ok(FileId { inode, born }) = birth {
            hasher.update(format!("{inode} {born} ").as_bytes());
            hasher.update(&content);
        }
    }

    format!("{:08x}", hasher.finalize())
}
