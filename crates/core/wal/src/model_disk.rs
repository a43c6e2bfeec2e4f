//! A disk as a value, for tests and simulation: it keeps only what was synced, and a crash leaves
//! any part of the rest.
//!
//! What the model allows is what real disks and file systems allow: unsynced writes survive per
//! sector, in any subset; creations, renamings and removals survive in any subset until the
//! directory is synced; syncing a file does not sync its name. A file's own unsynced writes are
//! kept in order: where two that survive overlap, the later one shows.
//!
//! Disks also fail otherwise, and whoever owns the model can have that too: bytes rot or can't be read,
//! a sector is written in another one's place, a write that was reported good is lost. A sync can
//! fail, and kernels differ in what becomes of the bytes that it did not write: see [`SyncFailureMode`].
//!
//! Everything costs what was written since the last sync, never a file's length.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::{DiskOp, FileName};

mod inode;

use inode::Inode;

/// Bytes that a disk writes whole or not at all.
const SECTOR: usize = 512;

/// Bytes that the kernel caches as one: to write a part of them, it must have read the rest.
const PAGE: usize = 4096;

/// An in-memory data directory that can crash.
#[derive(Clone, Debug, Default)]
pub struct ModelDisk {
    inodes: BTreeMap<u64, Inode>,
    last_inode: u64,
    names: BTreeMap<FileName, u64>,
    durable_names: BTreeMap<FileName, u64>,
    pending_names: Vec<NameChange>,
}

/// One thing that a crash may keep or lose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnsyncedChange {
    /// A file's preallocated length.
    Length { file: FileName },
    /// A creation, renaming or removal.
    Name {
        /// The name that appears, or that goes.
        file: FileName,
    },
    /// A write to one sector.
    Sector {
        file: FileName,
        /// Where the write's first byte lies.
        offset: u64,
        /// Its bytes, at most a sector.
        len: u64,
    },
}

/// What the kernel does with bytes that a failed sync was to write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncFailureMode {
    /// It drops them: what is read then is what the disk has.
    Dropped,
    /// It keeps them in its cache and takes them for written, as ext4 and XFS do. They are read until
    /// memory is short or power is lost, and no later sync writes them.
    Kept,
}

#[derive(Clone, Copy, Debug)]
enum NameChange {
    Link(FileName, u64),
    Rename(FileName, FileName),
    Unlink(FileName),
}

impl ModelDisk {
    /// An empty directory.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// The files of the directory.
    #[must_use]
    pub fn files(&self) -> Vec<FileName> {
        self.names.keys().copied().collect()
    }

    #[must_use]
    pub fn len(&self, file: FileName) -> Option<usize> {
        self.names.get(&file).map(|inode| self.inodes[inode].len())
    }

    /// Whether the directory has no files.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// A copy of a file's content; `None` if it is not there or a part of it can't be read.
    #[must_use]
    pub fn content(&self, file: FileName) -> Option<Vec<u8>> {
        self.read(file, 0, usize::MAX)
    }

    /// A copy of up to `len` bytes of a file from `offset` on, fewer where it ends; `None` if it is
    /// not there or some of them can't be read.
    #[must_use]
    pub fn read(&self, file: FileName, offset: u64, len: usize) -> Option<Vec<u8>> {
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        let inode = &self.inodes[self.names.get(&file)?];
        inode.is_readable(offset, len).then(|| inode.read(offset, len))
    }

    /// Whether an operation fails because the kernel would have to read what can't be read: the rest
    /// of a page that is written in part.
    #[must_use]
    pub fn would_fail(&self, op: &DiskOp) -> bool {
        let DiskOp::Write { file, offset, bytes } = op else { return false };
        let offset = usize::try_from(*offset).expect("model files are small");
        let inode = self.names.get(file).map(|inode| &self.inodes[inode]);
        inode.is_some_and(|inode| !inode.is_writable(offset, bytes.len()))
    }

    /// Executes one operation.
    ///
    /// # Panics
    /// When it names a file that does not exist; no disk operation of ours may.
    pub fn execute(&mut self, op: &DiskOp) {
        match op {
            DiskOp::Create { file, len } => self.create(*file, *len),
            DiskOp::Remove { file } => {
                if self.names.remove(file).is_some() {
                    self.pending_names.push(NameChange::Unlink(*file));
                }
            }
            DiskOp::Rename { from, to } => {
                let inode = self.names.remove(from).expect("the renamed file exists");
                self.names.insert(*to, inode);
                self.pending_names.push(NameChange::Rename(*from, *to));
            }
            DiskOp::Sync { file } => self.inode(*file).sync(),
            DiskOp::SyncDirectory => {
                if !self.pending_names.is_empty() {
                    self.durable_names = self.names.clone();
                    self.pending_names.clear();
                    self.free_unlinked();
                }
            }
            DiskOp::Write { file, offset, bytes } => {
                let offset = usize::try_from(*offset).expect("model files are small");
                if matches!(file, FileName::Records { .. }) && !self.names.contains_key(file) {
                    self.create(*file, 0);
                }
                self.inode(*file).write(offset, bytes);
            }
        }
    }

    /// Loses power. `survives` is asked once for each thing that was not synced.
    pub fn crash(&mut self, mut survives: impl FnMut() -> bool) {
        self.crash_with(|_| survives());
    }

    /// Loses power. `survives` says of each thing that was not synced whether the disk has it: first
    /// of names, then file by file, each in the order of the operations.
    pub fn crash_with(&mut self, mut survives: impl FnMut(UnsyncedChange) -> bool) {
        let mut last_names = BTreeMap::new();
        for (file, inode) in self.durable_names.iter().chain(&self.names) {
            last_names.insert(*inode, *file);
        }
        for change in self.pending_names.drain(..) {
            if survives(UnsyncedChange::Name { file: change.file() }) {
                change.apply(&mut self.durable_names);
            }
        }
        for (inode, content) in &mut self.inodes {
            // A file with no name left cannot be found again, whatever it holds.
            if let Some(file) = last_names.get(inode) {
                content.crash(*file, &mut survives);
            }
        }
        self.names = self.durable_names.clone();
        self.free_unlinked();
    }

    /// What a crash now could lose of a file's content, in the order of the writes.
    #[must_use]
    pub fn unsynced(&self, file: FileName) -> Vec<UnsyncedChange> {
        self.names.get(&file).map_or(Vec::new(), |inode| self.inodes[inode].unsynced(file))
    }

    /// Loses the write at this place of [`unsynced`](Self::unsynced), although the disk has called
    /// it good. Answers whether there was such a write.
    pub fn lose_write(&mut self, file: FileName, nth: usize) -> bool {
        self.names
            .get(&file)
            .and_then(|inode| self.inodes.get_mut(inode))
            .is_some_and(|inode| inode.lose_write(nth))
    }

    /// Has a sync of the file fail. `reaches` says of each write that was not synced whether the disk
    /// has it nevertheless; lengths are kept in the file system's journal, and stay.
    pub fn fail_sync(
        &mut self,
        file: FileName,
        mode: SyncFailureMode,
        persists: impl FnMut(UnsyncedChange) -> bool,
    ) {
        self.inode(file).fail_sync(file, mode, persists);
    }

    /// The kernel needs memory: of what a failed sync has left in its cache, `goes` says which sectors
    /// it forgets. What is read there then is what the disk has.
    pub fn evict(&mut self, mut should_evict: impl FnMut() -> bool) {
        self.inodes.values_mut().for_each(|inode| inode.evict(&mut should_evict));
    }

    /// Whether the disk has what is read there, or is to get it with the next sync: nothing of it was left
    /// by a failed sync in the kernel's cache alone.
    #[must_use]
    pub fn is_on_disk(&self, file: FileName, offset: u64, len: usize) -> bool {
        let offset = usize::try_from(offset).expect("model files are small");
        self.names.get(&file).is_none_or(|inode| self.inodes[inode].is_on_disk(offset, len))
    }

    /// Whether a failed sync has left bytes in the kernel's cache that the disk does not have.
    #[must_use]
    pub fn has_unwritten(&self) -> bool {
        self.inodes.values().any(Inode::has_unwritten)
    }

    /// The page with this byte can't be read any more, until all of it is written.
    pub fn make_unreadable(&mut self, file: FileName, offset: u64) {
        let offset = usize::try_from(offset).expect("model files are small");
        self.inode(file).make_unreadable(offset);
    }

    /// A file's content, to be damaged behind the log's back. The damage is durable, and so is what
    /// was not synced.
    pub fn damage(&mut self, file: FileName, damage: impl FnOnce(&mut Vec<u8>)) {
        self.inode(file).damage(damage);
    }

    /// Flips the bits of `mask` in `len` bytes of a file from `offset` on, as far as it reaches.
    /// What is unsynced there is not touched and may still overwrite it.
    pub fn flip_bits(&mut self, file: FileName, offset: u64, len: usize, mask: u8) {
        let offset = usize::try_from(offset).expect("model files are small");
        self.inode(file).flip_bits(offset, len, mask);
    }

    /// Has the sector of `from` overwritten by that of `by`, each a file and an offset within the
    /// sector: a write that went to the wrong place.
    pub fn misdirect(&mut self, target: (FileName, u64), source: (FileName, u64)) {
        let sector = |offset: u64| offset / SECTOR as u64 * SECTOR as u64;
        let bytes = self.read(source.0, sector(source.1), SECTOR).expect("the file exists");
        let offset = usize::try_from(sector(target.1)).expect("model files are small");
        self.inode(target.0).overwrite(offset, &bytes);
    }

    /// Unlinks a file behind the log's back, durably.
    pub fn lose_file(&mut self, file: FileName) {
        self.names.remove(&file);
        self.durable_names.remove(&file);
    }

    fn create(&mut self, file: FileName, len: u64) {
        let len = usize::try_from(len).expect("model files are small");
        self.last_inode += 1;
        self.inodes.insert(self.last_inode, Inode::preallocated(len));
        self.names.insert(file, self.last_inode);
        self.pending_names.push(NameChange::Link(file, self.last_inode));
    }

    fn inode(&mut self, file: FileName) -> &mut Inode {
        let inode = *self.names.get(&file).unwrap_or_else(|| panic!("{file} exists"));
        self.inodes.get_mut(&inode).expect("names lead to files")
    }

    /// Both rows of names agree now, so what neither has is gone.
    fn free_unlinked(&mut self) {
        let named: Vec<u64> = self.names.values().copied().collect();
        self.inodes.retain(|inode, _| named.contains(inode));
    }
}

impl NameChange {
    fn file(self) -> FileName {
        match self {
            Self::Link(file, _) | Self::Rename(_, file) | Self::Unlink(file) => file,
        }
    }

    fn apply(self, names: &mut BTreeMap<FileName, u64>) {
        match self {
            Self::Link(file, inode) => {
                names.insert(file, inode);
            }
            Self::Rename(from, to) => {
                if let Some(inode) = names.remove(&from) {
                    names.insert(to, inode);
                }
            }
            Self::Unlink(file) => {
                names.remove(&file);
            }
        }
    }
}

#[cfg(test)]
mod tests;
