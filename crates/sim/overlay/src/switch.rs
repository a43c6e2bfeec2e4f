//! The process-wide switch that enables one bug at a time.
//!
//! The core crates cannot depend on this crate, so [`apply`](crate::apply()) copies this file into
//! `synod-base` and points the `mutants` binary at the copy.

use core::sync::atomic::{AtomicU64, Ordering};

/// Whether this build contains the bugs. True only in the patched copy.
pub const HAS_MUTANTS: bool = false;

static SELECTED: AtomicU64 = AtomicU64::new(0);

/// Enables the given bug, or disables all bugs.
pub fn select(id: Option<&str>) {
    SELECTED.store(id.map_or(0, pack), Ordering::Relaxed);
}

#[inline]
#[must_use]
pub fn is_on(id: &str) -> bool {
    SELECTED.load(Ordering::Relaxed) == pack(id)
}

/// Packs a bug id, which has at most seven bytes, into an integer.
#[inline]
pub(crate) fn pack(id: &str) -> u64 {
    id.bytes().fold(0, |packed, byte| packed << 8 | u64::from(byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_selected_bug_is_on() {
        let on = || ["R5", "R56", "R56a", "P56a"].map(is_on);
        assert_eq!(on(), [false; 4]);
        select(Some("R56a"));
        assert_eq!(on(), [false, false, true, false]);
        select(None);
        assert_eq!(on(), [false; 4]);
    }
}
