//! Which bug is switched on: one at a time, for the whole process.
//!
//! The cores can't depend on this crate. So [`apply`](crate::lay()) copies this file into `synod-base`,
//! and points the lab's program at that copy.

use core::sync::atomic::{AtomicU64, Ordering};

/// Whether this build holds the bugs. It is true in the copy only.
pub const HAS_MUTANTS: bool = false;

static SELECTED: AtomicU64 = AtomicU64::new(0);

/// Switches the bug with this number on, or none.
pub fn select(id: Option<&str>) {
    SELECTED.store(id.map_or(0, pack), Ordering::Relaxed);
}

#[inline]
#[must_use]
pub fn is_on(id: &str) -> bool {
    SELECTED.load(Ordering::Relaxed) == pack(id)
}

/// A bug's number has seven bytes at most.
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
