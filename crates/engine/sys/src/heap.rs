//! The system's allocator with a meter, for tools that watch what their subject asks for.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

static ALLOCATED: AtomicUsize = AtomicUsize::new(0);
static PEAK: AtomicUsize = AtomicUsize::new(0);

/// To be put in place by a program: `#[global_allocator] static HEAP: Metered = Metered;`.
#[derive(Clone, Copy, Debug)]
pub struct MeteredAllocator;

impl MeteredAllocator {
    /// Bytes that are allocated now. From here on the peak is taken anew.
    #[must_use]
    pub fn reset_peak(self) -> usize {
        let allocated = ALLOCATED.load(Relaxed);
        PEAK.store(allocated, Relaxed);
        allocated
    }

    /// The most that was allocated at one time since the last [`restart`](Self::reset_peak).
    #[must_use]
    pub fn peak(self) -> usize {
        PEAK.load(Relaxed)
    }
}

fn count(bytes: usize) {
    let allocated = ALLOCATED.fetch_add(bytes, Relaxed) + bytes;
    PEAK.fetch_max(allocated, Relaxed);
}

// SAFETY: every call is handed on to the system's allocator as it is.
unsafe impl GlobalAlloc for MeteredAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size());
        // SAFETY: the caller keeps to the contract, which is the same.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size());
        // SAFETY: as above.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, ptr: *mut u8, layout: Layout) {
        ALLOCATED.fetch_sub(layout.size(), Relaxed);
        // SAFETY: as above.
        unsafe { System.dealloc(ptr, layout) }
    }

    unsafe fn realloc(&self, ptr: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size);
        ALLOCATED.fetch_sub(layout.size(), Relaxed);
        // SAFETY: as above.
        unsafe { System.realloc(ptr, layout, size) }
    }
}
