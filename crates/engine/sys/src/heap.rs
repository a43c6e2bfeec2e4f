//! A wrapper around the system allocator that measures peak memory use, for test tools.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

static ALLOCATED: AtomicUsize = AtomicUsize::new(0);
static PEAK: AtomicUsize = AtomicUsize::new(0);

/// Install with `#[global_allocator] static HEAP: MeteredAllocator = MeteredAllocator;`.
#[derive(Clone, Copy, Debug)]
pub struct MeteredAllocator;

impl MeteredAllocator {
    /// Resets the peak to the number of bytes allocated now, and returns that number.
    #[must_use]
    pub fn reset_peak(self) -> usize {
        let allocated = ALLOCATED.load(Relaxed);
        PEAK.store(allocated, Relaxed);
        allocated
    }

    /// Returns the peak number of allocated bytes since the last [`reset_peak`](Self::reset_peak).
    #[must_use]
    pub fn peak(self) -> usize {
        PEAK.load(Relaxed)
    }
}

fn record_allocation(bytes: usize) {
    let allocated = ALLOCATED.fetch_add(bytes, Relaxed) + bytes;
    PEAK.fetch_max(allocated, Relaxed);
}

// SAFETY: every call is forwarded unchanged to the system allocator.
unsafe impl GlobalAlloc for MeteredAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        record_allocation(layout.size());
        // SAFETY: the caller upholds the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        record_allocation(layout.size());
        // SAFETY: as above.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, ptr: *mut u8, layout: Layout) {
        ALLOCATED.fetch_sub(layout.size(), Relaxed);
        // SAFETY: as above.
        unsafe { System.dealloc(ptr, layout) }
    }

    unsafe fn realloc(&self, ptr: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        record_allocation(size);
        ALLOCATED.fetch_sub(layout.size(), Relaxed);
        // SAFETY: as above.
        unsafe { System.realloc(ptr, layout, size) }
    }
}
