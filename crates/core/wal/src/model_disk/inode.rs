//! A simulated file: cached content, durable content and pending writes.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::{PAGE, SECTOR, SyncFailureMode, UnsyncedChange};
use crate::FileName;

/// The maximum number of unsynced versions of one sector. Kernels write dirty pages back within
/// seconds, so versions must not pile up for a sector that is often rewritten and never synced,
/// such as a ring slot.
const VERSIONS_MAX: usize = 4;

#[derive(Clone, Debug, Default)]
pub(super) struct Inode {
    current: SparseContent,
    durable: SparseContent,
    /// Changes since the last sync, in order.
    pending: Vec<PendingChange>,
    /// Writes that failed syncs left only in the cache.
    cache_only: Vec<PendingChange>,
    unreadable_pages: BTreeSet<usize>,
}

/// File content whose zeros after the last write take no memory.
#[derive(Clone, Debug, Default)]
struct SparseContent {
    written: Vec<u8>,
    len: usize,
}

#[derive(Clone, Debug)]
enum PendingChange {
    Length(usize),
    Sector { offset: usize, bytes: Vec<u8> },
}

impl Inode {
    pub(super) fn preallocated(len: usize) -> Self {
        let mut inode = Self::default();
        inode.current.len = len;
        inode.pending.push(PendingChange::Length(len));
        inode
    }

    pub(super) fn len(&self) -> usize {
        self.current.len
    }

    pub(super) fn read(&self, offset: usize, len: usize) -> Vec<u8> {
        self.current.read(offset, len)
    }

    pub(super) fn is_readable(&self, offset: usize, len: usize) -> bool {
        let end = offset.saturating_add(len).min(self.current.len);
        offset >= end
            || self.unreadable_pages.range(offset / PAGE..end.div_ceil(PAGE)).next().is_none()
    }

    /// Returns whether all partially written pages of the range are readable.
    pub(super) fn is_writable(&self, offset: usize, len: usize) -> bool {
        let ends = [offset, offset + len].into_iter().filter(|end| !end.is_multiple_of(PAGE));
        ends.into_iter().all(|end| !self.unreadable_pages.contains(&(end / PAGE)))
    }

    pub(super) fn make_unreadable(&mut self, offset: usize) {
        self.unreadable_pages.insert(offset / PAGE);
    }

    pub(super) fn write(&mut self, offset: usize, bytes: &[u8]) {
        let full_pages = offset.div_ceil(PAGE)..(offset + bytes.len()) / PAGE;
        self.unreadable_pages.retain(|page| !full_pages.contains(page));
        self.current.put(offset, bytes);
        let mut start = offset;
        while start < offset + bytes.len() {
            let end = ((start / SECTOR + 1) * SECTOR).min(offset + bytes.len());
            self.write_back_versions(start, end - start);
            let bytes = bytes[start - offset..end - offset].to_vec();
            self.pending.push(PendingChange::Sector { offset: start, bytes });
            start = end;
        }
    }

    pub(super) fn is_on_disk(&self, offset: usize, len: usize) -> bool {
        self.cache_only.iter().all(|unwritten| {
            let (start, unwritten_len) = unwritten.extent();
            start + unwritten_len <= offset || offset + len <= start
        })
    }

    pub(super) fn sync(&mut self) {
        for pending in self.pending.drain(..) {
            self.durable.apply(&pending);
        }
        let Self { current, durable, .. } = self;
        self.cache_only.retain(|change| {
            let (offset, len) = change.extent();
            current.read(offset, len) != durable.read(offset, len)
        });
    }

    pub(super) fn fail_sync(
        &mut self,
        file: FileName,
        mode: SyncFailureMode,
        mut persists: impl FnMut(UnsyncedChange) -> bool,
    ) {
        let mut lost = Vec::new();
        for pending in core::mem::take(&mut self.pending) {
            if matches!(pending, PendingChange::Length(_)) || persists(pending.describe(file)) {
                self.durable.apply(&pending);
            } else {
                lost.push(pending);
            }
        }
        match mode {
            SyncFailureMode::Dropped => self.revert(&lost),
            SyncFailureMode::Kept => self.cache_only.append(&mut lost),
        }
    }

    pub(super) fn evict(&mut self, should_evict: &mut impl FnMut() -> bool) {
        let unwritten = core::mem::take(&mut self.cache_only);
        let (evicted, kept): (Vec<_>, Vec<_>) = unwritten.into_iter().partition(|_| should_evict());
        self.cache_only = kept;
        if !evicted.is_empty() {
            self.revert(&evicted);
            self.pending.iter().for_each(|pending| self.current.apply(pending));
        }
    }

    pub(super) fn has_cache_only_writes(&self) -> bool {
        !self.cache_only.is_empty()
    }

    pub(super) fn crash(
        &mut self,
        file: FileName,
        survives: &mut impl FnMut(UnsyncedChange) -> bool,
    ) {
        let mut pending = core::mem::take(&mut self.pending);
        for pending in &pending {
            if survives(pending.describe(file)) {
                self.durable.apply(pending);
            }
        }
        pending.append(&mut self.cache_only);
        self.revert(&pending);
    }

    pub(super) fn unsynced(&self, file: FileName) -> Vec<UnsyncedChange> {
        self.pending.iter().map(|pending| pending.describe(file)).collect()
    }

    pub(super) fn lose_write(&mut self, nth: usize) -> bool {
        if nth >= self.pending.len() {
            return false;
        }
        let lost = self.pending.remove(nth);
        self.revert(core::slice::from_ref(&lost));
        for pending in &self.pending {
            self.current.apply(pending);
        }
        true
    }

    pub(super) fn damage(&mut self, damage: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = self.current.read(0, usize::MAX);
        damage(&mut bytes);
        self.current = SparseContent { len: bytes.len(), written: bytes };
        self.durable = self.current.clone();
        self.pending.clear();
        self.cache_only.clear();
    }

    pub(super) fn flip_bits(&mut self, offset: usize, len: usize, mask: u8) {
        for content in [&mut self.current, &mut self.durable] {
            let mut bytes = content.read(offset, len);
            bytes.iter_mut().for_each(|byte| *byte ^= mask);
            content.put(offset, &bytes);
        }
    }

    /// Durably overwrites existing bytes without extending the file.
    pub(super) fn overwrite(&mut self, offset: usize, bytes: &[u8]) {
        for content in [&mut self.current, &mut self.durable] {
            let fits = bytes.len().min(content.len.saturating_sub(offset));
            content.put(offset, &bytes[..fits]);
        }
    }

    /// Resets the ranges in `pending` to their durable content.
    fn revert(&mut self, pending: &[PendingChange]) {
        for pending in pending {
            if let PendingChange::Sector { offset, bytes } = pending {
                let durable = self.durable.read_padded(*offset, bytes.len());
                self.current.put(*offset, &durable);
            }
        }
        let longest = self.pending.iter().map(PendingChange::end).max().unwrap_or(0);
        self.current.set_len(self.durable.len.max(longest));
    }

    /// Makes the oldest unsynced write to this range durable, once there are [`VERSIONS_MAX`] of
    /// them.
    fn write_back_versions(&mut self, start: usize, len: usize) {
        let is_version = |pending: &PendingChange| matches!(pending, PendingChange::Sector { offset, bytes } if *offset == start && bytes.len() == len);
        // Only frequently rewritten sectors pile up, so checking recent writes is enough.
        let recent = self.pending.len().saturating_sub(8 * VERSIONS_MAX);
        let versions = self.pending[recent..].iter().filter(|pending| is_version(pending)).count();
        if versions >= VERSIONS_MAX
            && let Some(oldest) = self.pending.iter().position(is_version)
        {
            let written = self.pending.remove(oldest);
            self.durable.apply(&written);
        }
    }
}

impl SparseContent {
    fn read(&self, offset: usize, len: usize) -> Vec<u8> {
        self.read_padded(offset, len.min(self.len.saturating_sub(offset)))
    }

    fn read_padded(&self, offset: usize, len: usize) -> Vec<u8> {
        let end = offset.saturating_add(len).min(self.written.len());
        let mut bytes = Vec::with_capacity(len);
        bytes.extend_from_slice(self.written.get(offset..end).unwrap_or_default());
        bytes.resize(len, 0);
        bytes
    }

    fn put(&mut self, offset: usize, bytes: &[u8]) {
        let end = offset + bytes.len();
        if self.written.len() < end {
            self.written.resize(end, 0);
        }
        self.written[offset..end].copy_from_slice(bytes);
        self.len = self.len.max(end);
    }

    fn set_len(&mut self, len: usize) {
        self.written.truncate(len);
        self.len = len;
    }

    fn apply(&mut self, pending: &PendingChange) {
        match pending {
            PendingChange::Length(len) => self.set_len(*len),
            PendingChange::Sector { offset, bytes } => self.put(*offset, bytes),
        }
    }
}

impl PendingChange {
    fn describe(&self, file: FileName) -> UnsyncedChange {
        match self {
            Self::Length(_) => UnsyncedChange::Length { file },
            Self::Sector { offset, bytes } => {
                UnsyncedChange::Sector { file, offset: *offset as u64, len: bytes.len() as u64 }
            }
        }
    }

    /// Returns the offset and length of the write.
    fn extent(&self) -> (usize, usize) {
        match self {
            Self::Length(_) => (0, 0),
            Self::Sector { offset, bytes } => (*offset, bytes.len()),
        }
    }

    fn end(&self) -> usize {
        match self {
            Self::Length(len) => *len,
            Self::Sector { offset, bytes } => offset + bytes.len(),
        }
    }
}
