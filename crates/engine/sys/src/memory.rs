//! Allocator tuning.

/// Limits glibc to one malloc arena for all threads. Does nothing under musl.
///
/// This helps processes that retain much of their memory, because glibc grows additional arenas one
/// page and one system call at a time. Call it before starting other threads.
pub fn use_single_arena() {
    #[cfg(target_env = "gnu")]
    // SAFETY: `mallopt` takes two integers and ignores unknown parameters.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 1);
    }
}
