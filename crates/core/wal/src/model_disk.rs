//! In-memory disk for tests and simulation. A crash keeps synced data and any subset of the rest.
//!
//! The model follows real disks and file systems. Any subset of unsynced sector writes can survive,
//! as can any subset of creations, renames and removals since the last directory sync. Syncing a
//! file does not sync its name. If two surviving writes overlap, the later one wins.
//!
//! Callers can also inject bit rot, unreadable pages, misdirected writes, lost writes and failed
//! syncs (see [`SyncFailureMode`]).
//!
//! Costs are proportional to the bytes written since the last sync, not to the file's length.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::{DiskOp, FileName};

mod inode;

use inode::Inode;

/// The size of an atomic disk write.
const SECTOR: usize = 512;

/// The size of a cache page. To write part of a page, the kernel must first read the rest.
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

/// A change that a crash may keep or lose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnsyncedChange {
    /// A file's preallocated length.
    Length { file: FileName },
    /// A creation, renaming or removal.
    Name {
        /// The name that is added or removed.
        file: FileName,
    },
    /// A write to one sector.
    Sector {
        file: FileName,
        offset: u64,
        /// At most one sector.
        len: u64,
    },
}

/// The kernel's handling of dirty pages after a failed sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncFailureMode {
    /// The pages are dropped, so reads return the disk's content.
    Dropped,
    /// The pages stay cached and are marked clean, as on ext4 and XFS. Reads return them until
    /// eviction or power loss, and no later sync writes them.
    Kept,
}

#[derive(Clone, Copy, Debug)]
enum NameChange {
    Link(FileName, u64),
    Rename(FileName, FileName),
    Unlink(FileName),
}

impl ModelDisk {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    #[must_use]
    pub fn files(&self) -> Vec<FileName> {
        self.names.keys().copied().collect()
    }

    #[must_use]
    pub fn len(&self, file: FileName) -> Option<usize> {
        self.names.get(&file).map(|inode| self.inodes[inode].len())
    }

    /// Returns whether the directory has no files.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Returns a file's content, or `None` if the file is missing or partly unreadable.
    #[must_use]
    pub fn content(&self, file: FileName) -> Option<Vec<u8>> {
        self.read(file, 0, usize::MAX)
    }

    /// Reads up to `len` bytes at `offset`. Returns `None` if the file is missing or the range is
    /// partly unreadable.
    #[must_use]
    pub fn read(&self, file: FileName, offset: u64, len: usize) -> Option<Vec<u8>> {
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        let inode = &self.inodes[self.names.get(&file)?];
        inode.is_readable(offset, len).then(|| inode.read(offset, len))
    }

    /// Returns whether `op` would fail because it writes part of an unreadable page.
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
    /// Panics if the operation needs a file that does not exist, which is a bug in the caller.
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

    /// Simulates a power loss. Calls `survives` once for each unsynced change.
    pub fn crash(&mut self, mut survives: impl FnMut() -> bool) {
        self.crash_with(|_| survives());
    }

    /// Simulates a power loss. `survives` decides whether each unsynced change reached the disk. It
    /// receives directory changes first, then each file's changes, in execution order.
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
            // An unlinked file is unreachable, so its content does not matter.
            if let Some(file) = last_names.get(inode) {
                content.crash(*file, &mut survives);
            }
        }
        self.names = self.durable_names.clone();
        self.free_unlinked();
    }

    /// Returns a file's unsynced changes, in write order.
    #[must_use]
    pub fn unsynced(&self, file: FileName) -> Vec<UnsyncedChange> {
        self.names.get(&file).map_or(Vec::new(), |inode| self.inodes[inode].unsynced(file))
    }

    /// Silently drops the `nth` write of [`unsynced`](Self::unsynced). Returns whether it existed.
    pub fn lose_write(&mut self, file: FileName, nth: usize) -> bool {
        self.names
            .get(&file)
            .and_then(|inode| self.inodes.get_mut(inode))
            .is_some_and(|inode| inode.lose_write(nth))
    }

    /// Simulates a failed sync. `persists` decides whether each unsynced write reached the disk
    /// anyway. Lengths are journaled and always persist.
    pub fn fail_sync(
        &mut self,
        file: FileName,
        mode: SyncFailureMode,
        persists: impl FnMut(UnsyncedChange) -> bool,
    ) {
        self.inode(file).fail_sync(file, mode, persists);
    }

    /// Simulates memory pressure. `should_evict` selects among the sectors that a failed sync left
    /// in the cache, and those revert to the disk's content.
    pub fn evict(&mut self, mut should_evict: impl FnMut() -> bool) {
        self.inodes.values_mut().for_each(|inode| inode.evict(&mut should_evict));
    }

    /// Returns whether the range is on disk or will be after the next sync, meaning that no failed
    /// sync left part of it only in the cache.
    #[must_use]
    pub fn is_on_disk(&self, file: FileName, offset: u64, len: usize) -> bool {
        let offset = usize::try_from(offset).expect("model files are small");
        self.names.get(&file).is_none_or(|inode| self.inodes[inode].is_on_disk(offset, len))
    }

    /// Returns whether a failed sync left bytes that exist only in the cache.
    #[must_use]
    pub fn has_cache_only_writes(&self) -> bool {
        self.inodes.values().any(Inode::has_cache_only_writes)
    }

    /// Makes the page at `offset` unreadable until it is fully overwritten.
    pub fn make_unreadable(&mut self, file: FileName, offset: u64) {
        let offset = usize::try_from(offset).expect("model files are small");
        self.inode(file).make_unreadable(offset);
    }

    /// Lets `damage` modify a file's content. The result is durable, including unsynced writes.
    pub fn damage(&mut self, file: FileName, damage: impl FnOnce(&mut Vec<u8>)) {
        self.inode(file).damage(damage);
    }

    /// XORs `mask` into up to `len` bytes at `offset`. Unsynced writes are unaffected and may still
    /// overwrite the range.
    pub fn flip_bits(&mut self, file: FileName, offset: u64, len: usize, mask: u8) {
        let offset = usize::try_from(offset).expect("model files are small");
        self.inode(file).flip_bits(offset, len, mask);
    }

    /// Simulates a misdirected write by copying the sector at `source` over the sector at `target`.
    /// Each is a file and an offset within the sector.
    pub fn misdirect(&mut self, target: (FileName, u64), source: (FileName, u64)) {
        let sector = |offset: u64| offset / SECTOR as u64 * SECTOR as u64;
        let bytes = self.read(source.0, sector(source.1), SECTOR).expect("the file exists");
        let offset = usize::try_from(sector(target.1)).expect("model files are small");
        self.inode(target.0).overwrite(offset, &bytes);
    }

    /// Durably unlinks a file, to simulate its loss.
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
        let inode = *self.names.get(&file).unwrap_or_else(|| panic!("{file} does not exist"));
        self.inodes.get_mut(&inode).expect("every name has an inode")
    }

    /// Frees unlinked inodes. Requires that `names` equals `durable_names`.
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
