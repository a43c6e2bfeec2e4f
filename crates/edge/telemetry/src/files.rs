//! The files of one signal: time slices that hold blocks, and the `open` file.
//!
//! `<first block number>.slice` grows to a sixteenth of the retention limit and is deleted as a
//! whole. The rows of the unfinished block are saved in `open`, as small blocks that carry its
//! future number. Once a slice has a block with that number, the contents of `open` are stale.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::block::{self, Block};
use crate::rows::RowBuffer;

/// Number of slices that the retention limit is divided into.
const SLICES: u64 = 16;

#[derive(Clone, Copy, Debug)]
pub(crate) struct RetentionLimits {
    pub(crate) bytes_max: u64,
    pub(crate) age_us_max: u64,
    /// Disk space to leave free.
    pub(crate) free_bytes_min: u64,
}

struct SliceFile {
    path: PathBuf,
    file: Arc<File>,
    bytes: u64,
    blocks: usize,
    first_write_us: u64,
    last_write_us: u64,
}

pub(crate) struct SignalFiles {
    directory: PathBuf,
    slices: VecDeque<SliceFile>,
    open_file: File,
    open_bytes: u64,
    next_block_number: u64,
    retention: RetentionLimits,
}

/// The data found on disk at startup.
pub(crate) struct LoadedFiles {
    pub(crate) files: SignalFiles,
    pub(crate) blocks: Vec<Arc<Block>>,
    /// Rows recovered from the `open` file.
    pub(crate) rows: Vec<RowBuffer>,
}

impl SignalFiles {
    /// Creates the directory and the `open` file if they are missing.
    pub(crate) fn prepare(directory: &Path) -> Result<(), TelemetryOpenError> {
        let failed = |source| TelemetryOpenError::Io { path: directory.to_owned(), source };
        fs::create_dir_all(directory).map_err(failed)?;
        let path = directory.join("open");
        let opened = File::options().read(true).append(true).create(true).open(&path);
        opened.map(drop).map_err(|source| TelemetryOpenError::Io { path, source })
    }

    /// Reads all block headers and truncates torn writes.
    pub(crate) fn load(directory: &Path, retention: RetentionLimits) -> io::Result<LoadedFiles> {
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
            open_file: open,
            open_bytes: 0,
            next_block_number: 0,
            retention,
        };
        let mut blocks = Vec::new();
        for number in numbers {
            files.load_slice(files.slice_path(number), &mut blocks)?;
            files.next_block_number = files.next_block_number.max(number + 1);
        }
        let rows = files.load_open()?;
        Ok(LoadedFiles { files, blocks, rows })
    }

    fn slice_path(&self, number: u64) -> PathBuf {
        self.directory.join(format!("{number:020}.slice"))
    }

    fn load_slice(&mut self, path: PathBuf, blocks: &mut Vec<Arc<Block>>) -> io::Result<()> {
        let file = Arc::new(File::options().read(true).append(true).open(&path)?);
        let mut slice =
            SliceFile { path, file, bytes: 0, blocks: 0, first_write_us: 0, last_write_us: 0 };
        while let Some(block) = block::open(&slice.file, slice.bytes)? {
            slice.add(&block);
            self.next_block_number = self.next_block_number.max(block.header.number + 1);
            blocks.push(Arc::new(block));
        }
        if slice.file.metadata()?.len() > slice.bytes {
            tracing::info!(path = %slice.path.display(), "truncated an incomplete telemetry block");
            slice.file.set_len(slice.bytes)?;
        }
        if slice.blocks == 0 {
            return fs::remove_file(&slice.path);
        }
        self.slices.push_back(slice);
        Ok(())
    }

    /// Returns the rows in `open` that are not yet in a slice.
    fn load_open(&mut self) -> io::Result<Vec<RowBuffer>> {
        let file = Arc::new(self.open_file.try_clone()?);
        let mut offset = 0;
        let mut batches = Vec::new();
        let mut rows = RowBuffer::default();
        while let Some(block) = block::open(&file, offset)? {
            offset += block.header.length;
            let Some(part) =
                block.rows()?.filter(|_| block.header.number >= self.next_block_number)
            else {
                continue;
            };
            let mut row = 0;
            while row < part.len() {
                row = rows.extend_from(&part, row..part.len());
                if rows.is_full() {
                    batches.push(std::mem::take(&mut rows));
                }
            }
        }
        if rows.len() > 0 {
            batches.push(rows);
        }
        self.open_bytes = offset;
        Ok(batches)
    }

    /// Returns whether the disk has `bytes` free beyond the reserve.
    pub(crate) fn has_space(&self, bytes: u64) -> bool {
        let free_bytes_min = self.retention.free_bytes_min;
        free_bytes_min == 0
            || synod_sys::file::has_free_space(
                &self.directory,
                free_bytes_min.saturating_add(bytes),
            )
    }

    /// Appends a finished block to a slice and clears `open`.
    pub(crate) fn write_block(&mut self, rows: &RowBuffer, now_us: u64) -> io::Result<Block> {
        let bytes = block::encode(rows, self.next_block_number, now_us);
        let slice = self.current_slice(now_us)?;
        if let Err(error) = (&*slice.file).write_all(&bytes) {
            // Remove the partial block, because loading stops there and would miss all later
            // blocks.
            slice.file.set_len(slice.bytes)?;
            return Err(error);
        }
        let block = block::open(&slice.file, slice.bytes)?;
        let block =
            block.ok_or_else(|| io::Error::other("the file was modified by another process"))?;
        slice.add(&block);
        self.next_block_number += 1;
        self.clear_open()?;
        Ok(block)
    }

    /// Appends rows of the unfinished block to `open`.
    pub(crate) fn save_open_rows(&mut self, rows: &RowBuffer, now_us: u64) -> io::Result<()> {
        let bytes = block::encode(rows, self.next_block_number, now_us);
        if let Err(error) = self.open_file.write_all(&bytes) {
            self.open_file.set_len(self.open_bytes)?;
            return Err(error);
        }
        self.open_bytes += bytes.len() as u64;
        Ok(())
    }

    /// Truncates the `open` file.
    pub(crate) fn clear_open(&mut self) -> io::Result<()> {
        if self.open_bytes > 0 {
            self.open_file.set_len(0)?;
            self.open_bytes = 0;
        }
        Ok(())
    }

    /// Deletes the oldest slices while a retention limit is exceeded. Returns the number of blocks
    /// deleted.
    pub(crate) fn enforce_retention(&mut self, now_us: u64) -> usize {
        let mut blocks = 0;
        while let Some(oldest) = self.slices.front() {
            let is_old = oldest.last_write_us.saturating_add(self.retention.age_us_max) < now_us;
            let is_over_limit = self.bytes() > self.retention.bytes_max && self.slices.len() > 1;
            let is_disk_low = self.slices.len() > 1 && !self.has_space(0);
            if !is_old && !is_over_limit && !is_disk_low {
                break;
            }
            if let Err(error) = fs::remove_file(&oldest.path) {
                tracing::warn!(path = %oldest.path.display(), %error, "failed to delete old telemetry");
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

    /// Returns the slice for the next block, starting a new one if necessary.
    fn current_slice(&mut self, now_us: u64) -> io::Result<&mut SliceFile> {
        let (bytes_max, age_us_max) =
            (self.retention.bytes_max / SLICES, self.retention.age_us_max / SLICES);
        let can_append = self.slices.back().is_some_and(|slice| {
            slice.bytes < bytes_max && slice.first_write_us.saturating_add(age_us_max) > now_us
        });
        if !can_append {
            let path = self.slice_path(self.next_block_number);
            let file = File::options().read(true).append(true).create(true).open(&path)?;
            let (bytes, first_us) = (file.metadata()?.len(), now_us);
            let slice = SliceFile {
                path,
                file: Arc::new(file),
                bytes,
                blocks: 0,
                first_write_us: first_us,
                last_write_us: now_us,
            };
            self.slices.push_back(slice);
        }
        Ok(self.slices.back_mut().expect("at least one slice exists"))
    }
}

impl SliceFile {
    fn add(&mut self, block: &Block) {
        if self.blocks == 0 {
            self.first_write_us = block.header.written_us;
        }
        self.last_write_us = block.header.written_us;
        self.bytes += block.header.length;
        self.blocks += 1;
    }
}

/// Failure to open the telemetry store.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryOpenError {
    #[error("failed to open the telemetry store at {path}")]
    Io {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
}
