//! A copy of a member's data directory at startup.

use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

use synod_base::{Decode, DecodeError, Encode, Reader};
use synod_wal::FileName;

use crate::{DirectoryImage, ImageReadError};

/// Files are captured in parts of this size. All-zero parts, which are common in preallocated
/// segments, are omitted.
const PART_BYTES: usize = 64 << 10;

/// The captured files of a data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordedImage {
    files: Vec<RecordedFile>,
    /// Files whose captured content was in the page cache but not on the disk.
    unsynced: Vec<FileName>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct RecordedFile {
    name: FileName,
    len: u64,
    /// The non-zero parts, sorted by offset.
    parts: Vec<(u64, Vec<u8>)>,
}

impl RecordedImage {
    /// Copies `image`. Returns `None` if it exceeds `bytes_max` or cannot be read.
    pub(crate) fn capture(image: &impl DirectoryImage, bytes_max: usize) -> Option<Self> {
        let mut budget = bytes_max;
        let files = image.files().into_iter();
        let files = files.map(|name| RecordedFile::capture(image, name, &mut budget));
        Some(Self { files: files.collect::<Option<Vec<_>>>()?, unsynced: Vec::new() })
    }

    pub(crate) fn set_unsynced(&mut self, unsynced: Vec<FileName>) {
        self.unsynced = unsynced;
    }
}

impl RecordedFile {
    fn capture(image: &impl DirectoryImage, name: FileName, budget: &mut usize) -> Option<Self> {
        let mut file = Self { name, len: 0, parts: Vec::new() };
        loop {
            let part = image.read(name, file.len, PART_BYTES).ok()?;
            let used = part.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
            if used > 0 {
                *budget = budget.checked_sub(used)?;
                file.parts.push((file.len, part[..used].to_vec()));
            }
            file.len += part.len() as u64;
            if part.len() < PART_BYTES {
                return Some(file);
            }
        }
    }

    fn read(&self, offset: u64, len: usize) -> Vec<u8> {
        let rest = usize::try_from(self.len.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; rest.min(len)];
        let end = offset + bytes.len() as u64;
        for (part_offset, part) in &self.parts {
            let from = offset.max(*part_offset);
            let until = end.min(part_offset + part.len() as u64);
            if from < until {
                let relative = |position: u64, start: u64| {
                    usize::try_from(position - start).expect("offset is within the buffer")
                };
                bytes[relative(from, offset)..relative(until, offset)].copy_from_slice(
                    &part[relative(from, *part_offset)..relative(until, *part_offset)],
                );
            }
        }
        bytes
    }
}

impl DirectoryImage for RecordedImage {
    fn files(&self) -> Vec<FileName> {
        self.files.iter().map(|file| file.name).collect()
    }

    fn read(&self, file: FileName, offset: u64, len: usize) -> Result<Vec<u8>, ImageReadError> {
        let found = self.files.iter().find(|recorded| recorded.name == file);
        let missing = || ImageReadError {
            file,
            reason: "not found in the recording".into(),
            is_corruption: false,
        };
        Ok(found.ok_or_else(missing)?.read(offset, len))
    }

    fn is_on_disk(&self, file: FileName, _offset: u64, _bytes: &[u8]) -> bool {
        !self.unsynced.contains(&file)
    }
}

impl Encode for RecordedImage {
    fn encode(&self, out: &mut Vec<u8>) {
        self.files.encode(out);
    }
}

impl Decode for RecordedImage {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { files: Vec::decode(input)?, unsynced: Vec::new() })
    }
}

impl Encode for RecordedFile {
    fn encode(&self, out: &mut Vec<u8>) {
        format!("{}", self.name).encode(out);
        self.len.encode(out);
        let count = u32::try_from(self.parts.len()).expect("part count fits in u32");
        count.encode(out);
        for (part_offset, part) in &self.parts {
            part_offset.encode(out);
            part[..].encode(out);
        }
    }
}

impl Decode for RecordedFile {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let cursor = input.clone();
        let name = FileName::parse(&String::decode(input)?).ok_or(cursor.error("a file's name"))?;
        let len = u64::decode(input)?;
        let count = u32::decode(input)?;
        let mut parts = Vec::new();
        for _ in 0..count {
            let cursor = input.clone();
            let start = u64::decode(input)?;
            let part = input.byte_string()?.to_vec();
            if start.checked_add(part.len() as u64).is_none_or(|end| end > len) {
                return Err(cursor.error("a part within the file"));
            }
            parts.push((start, part));
        }
        Ok(Self { name, len, parts })
    }
}
