//! The files of one signal: slices of time with blocks in them, and the open block.
//!
//! `<number of its first block>.slice` grows until it is a sixteenth of what may be kept, and is removed whole. The
//! rows of a block that is not full yet stand in `open`, as small blocks with the number that it will have. When it
//! is written, that number is in a slice, and what `open` has is no longer valid.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::block::{self, Block};
use crate::rows::Rows;

/// How many slices the space is for.
const SLICES: u64 = 16;

/// How much of a signal is kept.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) bytes_max: u64,
    pub(crate) age_us_max: u64,
    /// What is left to others on the disk.
    pub(crate) free_bytes_min: u64,
}

struct Slice {
    path: PathBuf,
    file: Arc<File>,
    bytes: u64,
    blocks: usize,
    /// When its first and its last block were written.
    first_us: u64,
    last_us: u64,
}

pub(crate) struct Files {
    directory: PathBuf,
    slices: VecDeque<Slice>,
    open: File,
    open_bytes: u64,
    /// The number of the next block.
    next: u64,
    bounds: Bounds,
}

/// What was there.
pub(crate) struct Found {
    pub(crate) files: Files,
    pub(crate) blocks: Vec<Arc<Block>>,
    /// Rows that had no whole block yet.
    pub(crate) rows: Vec<Rows>,
}

impl Files {
    /// Makes the directory if there is none.
    pub(crate) fn prepare(directory: &Path) -> Result<(), OpenError> {
        let failed = |source| OpenError::Io { path: directory.to_owned(), source };
        fs::create_dir_all(directory).map_err(failed)?;
        let path = directory.join("open");
        let opened = File::options().read(true).append(true).create(true).open(&path);
        opened.map(drop).map_err(|source| OpenError::Io { path, source })
    }

    /// Reads what is known of the blocks, and cuts off what was not written to its end.
    pub(crate) fn load(directory: &Path, bounds: Bounds) -> io::Result<Found> {
        let mut numbers = Vec::new();
        for entry in fs::read_dir(directory)? {
            let name = entry?.file_name();
            let number =
                name.to_str().and_then(|name| name.strip_suffix(".slice")?.parse::<u64>().ok());
            numbers.extend(number);
        }
        numbers.sort_unstable();
        let open =
            File::options().read(true).append(true).create(true).open(directory.join("open"))?;
        let mut files = Self {
            directory: directory.to_owned(),
            slices: VecDeque::new(),
            open,
            open_bytes: 0,
            next: 0,
            bounds,
        };
        let mut blocks = Vec::new();
        for number in numbers {
            files.load_slice(files.slice_path(number), &mut blocks)?;
            files.next = files.next.max(number + 1);
        }
        let rows = files.load_open()?;
        Ok(Found { files, blocks, rows })
    }

    fn slice_path(&self, number: u64) -> PathBuf {
        self.directory.join(format!("{number:020}.slice"))
    }

    fn load_slice(&mut self, path: PathBuf, blocks: &mut Vec<Arc<Block>>) -> io::Result<()> {
        let file = Arc::new(File::options().read(true).append(true).open(&path)?);
        let mut slice = Slice { path, file, bytes: 0, blocks: 0, first_us: 0, last_us: 0 };
        while let Some(block) = block::open(&slice.file, slice.bytes)? {
            slice.add(&block);
            self.next = self.next.max(block.head.number + 1);
            blocks.push(Arc::new(block));
        }
        if slice.file.metadata()?.len() > slice.bytes {
            tracing::info!(path = %slice.path.display(), "cut off what was not written to its end");
            slice.file.set_len(slice.bytes)?;
        }
        if slice.blocks == 0 {
            return fs::remove_file(&slice.path);
        }
        self.slices.push_back(slice);
        Ok(())
    }

    /// What stands in `open` and in no slice.
    fn load_open(&mut self) -> io::Result<Vec<Rows>> {
        let file = Arc::new(self.open.try_clone()?);
        let mut offset = 0;
        let mut all = Vec::new();
        let mut rows = Rows::default();
        while let Some(block) = block::open(&file, offset)? {
            offset += block.head.length;
            let Some(part) = block.rows()?.filter(|_| block.head.number >= self.next) else {
                continue;
            };
            let mut row = 0;
            while row < part.len() {
                row = rows.take(&part, row..part.len());
                if rows.is_full() {
                    all.push(std::mem::take(&mut rows));
                }
            }
        }
        if rows.len() > 0 {
            all.push(rows);
        }
        self.open_bytes = offset;
        Ok(all)
    }

    /// Whether the disk has so many bytes beside what is left to others.
    pub(crate) fn has_room(&self, bytes: u64) -> bool {
        let free_bytes_min = self.bounds.free_bytes_min;
        free_bytes_min == 0
            || synod_sys::file::has_free_space(
                &self.directory,
                free_bytes_min.saturating_add(bytes),
            )
    }

    /// Writes a whole block, after which `open` is empty.
    pub(crate) fn write(&mut self, rows: &Rows, now_us: u64) -> io::Result<Block> {
        let bytes = block::encode(rows, self.next, now_us);
        let slice = self.slice(now_us)?;
        if let Err(error) = (&*slice.file).write_all(&bytes) {
            // What follows a part of a block would not be found.
            slice.file.set_len(slice.bytes)?;
            return Err(error);
        }
        let block = block::open(&slice.file, slice.bytes)?;
        let block = block.ok_or_else(|| io::Error::other("the file was changed by others"))?;
        slice.add(&block);
        self.next += 1;
        self.empty_open()?;
        Ok(block)
    }

    /// Adds rows of the block that is not full yet.
    pub(crate) fn save(&mut self, rows: &Rows, now_us: u64) -> io::Result<()> {
        let bytes = block::encode(rows, self.next, now_us);
        if let Err(error) = self.open.write_all(&bytes) {
            self.open.set_len(self.open_bytes)?;
            return Err(error);
        }
        self.open_bytes += bytes.len() as u64;
        Ok(())
    }

    /// Forgets what was saved of the open block.
    pub(crate) fn empty_open(&mut self) -> io::Result<()> {
        if self.open_bytes > 0 {
            self.open.set_len(0)?;
            self.open_bytes = 0;
        }
        Ok(())
    }

    /// Removes slices that are too old or too much, and says how many blocks they had.
    pub(crate) fn retire(&mut self, now_us: u64) -> usize {
        let mut blocks = 0;
        while let Some(oldest) = self.slices.front() {
            let is_old = oldest.last_us.saturating_add(self.bounds.age_us_max) < now_us;
            let is_much = self.bytes() > self.bounds.bytes_max && self.slices.len() > 1;
            let is_in_the_way = self.slices.len() > 1 && !self.has_room(0);
            if !is_old && !is_much && !is_in_the_way {
                break;
            }
            if let Err(error) = fs::remove_file(&oldest.path) {
                tracing::warn!(path = %oldest.path.display(), %error, "old telemetry stays");
                break;
            }
            blocks += oldest.blocks;
            self.slices.pop_front();
        }
        blocks
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.slices.iter().map(|slice| slice.bytes).sum::<u64>() + self.open_bytes
    }

    /// The slice that gets the next block.
    fn slice(&mut self, now_us: u64) -> io::Result<&mut Slice> {
        let (bytes_max, age_us_max) =
            (self.bounds.bytes_max / SLICES, self.bounds.age_us_max / SLICES);
        let goes_on = self.slices.back().is_some_and(|slice| {
            slice.bytes < bytes_max && slice.first_us.saturating_add(age_us_max) > now_us
        });
        if !goes_on {
            let path = self.slice_path(self.next);
            let file = File::options().read(true).append(true).create(true).open(&path)?;
            let (bytes, first_us) = (file.metadata()?.len(), now_us);
            let slice =
                Slice { path, file: Arc::new(file), bytes, blocks: 0, first_us, last_us: now_us };
            self.slices.push_back(slice);
        }
        Ok(self.slices.back_mut().expect("there is one now"))
    }
}

impl Slice {
    fn add(&mut self, block: &Block) {
        if self.blocks == 0 {
            self.first_us = block.head.written_us;
        }
        self.last_us = block.head.written_us;
        self.bytes += block.head.length;
        self.blocks += 1;
    }
}

/// Why nothing can be kept.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The directory can't be used.
    #[error("telemetry cannot be kept in {path}")]
    Io {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
}
