//! The allocator.

/// Has all threads allocate from one heap, where the C library would give several their own.
///
/// For processes that keep much of what they allocate: the further heaps of glibc grow by a page at a
/// time, with a system call each. To be called before there are other threads. With musl it does
/// nothing.
pub fn use_single_arena() {
    #[cfg(target_env = "gnu")]
    // SAFETY: it takes two numbers, and an allocator that does not know the first ignores them.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 1);
    }
}
