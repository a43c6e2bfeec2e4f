//! Stores the members' watermarks (the highest progress seen from each) in the data directory.
//!
//! Watermarks change several times a second, so the file is overwritten in place. That takes one
//! sync, and no new space on a full disk. Writes alternate between two checksummed slots.
//! Watermarks only rise, so any intact slot is a valid lower bound.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use synod_base::{Decode, MemberId, Reader, checksum, encode_to_vec};
use synod_peer_identity::MemberProgress;

const FILE_NAME: &str = "notes";
const SLOT_BYTES: usize = 4096;

/// A watermark takes 32 bytes. Another 32 are reserved for the checksum and the count.
const WATERMARKS_MAX: usize = SLOT_BYTES / 32 - 1;

/// Seeds the checksum: a slot of another version is not read.
const VERSION: u64 = 1;

pub(crate) type Watermarks = Vec<(MemberId, MemberProgress)>;

#[derive(Debug)]
pub(crate) struct WatermarkFile {
    directory: PathBuf,
    last_written: Watermarks,
    write_count: u64,
}

impl WatermarkFile {
    /// Returns the file and the watermarks of both slots. Errors are only logged, because peers
    /// resend lost watermarks.
    pub(crate) fn open(directory: &Path) -> (Self, Watermarks) {
        let bytes = fs::read(directory.join(FILE_NAME)).unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, "failed to read the other members' saved progress");
            }
            Vec::new()
        });
        let watermarks = bytes.chunks(SLOT_BYTES).filter_map(read_slot).flatten().collect();
        (
            Self { directory: directory.to_owned(), last_written: Vec::new(), write_count: 0 },
            watermarks,
        )
    }

    /// Writes `watermarks` durably, unless they are unchanged.
    pub(crate) fn write(&mut self, mut watermarks: Watermarks) -> io::Result<()> {
        watermarks.truncate(WATERMARKS_MAX);
        if watermarks == self.last_written {
            return Ok(());
        }
        let mut content = encode_to_vec(&watermarks);
        content.resize(SLOT_BYTES - size_of::<u64>(), 0);
        let slot = [&checksum(VERSION, &content).to_le_bytes()[..], &content].concat();
        let path = self.directory.join(FILE_NAME);
        let file =
            File::options().write(true).create(true).truncate(false).mode(0o600).open(path)?;
        file.write_all_at(&slot, self.write_count % 2 * SLOT_BYTES as u64)?;
        file.sync_data()?;
        if self.write_count == 0 {
            synod_sys::file::sync_directory(&self.directory)?;
        }
        (self.last_written, self.write_count) = (watermarks, self.write_count + 1);
        Ok(())
    }
}

fn read_slot(slot: &[u8]) -> Option<Watermarks> {
    let (sum, content) = slot.split_first_chunk()?;
    let is_intact = u64::from_le_bytes(*sum) == checksum(VERSION, content);
    is_intact.then(|| Watermarks::decode(&mut Reader::new(content)).ok())?
}
