//! The definition of a fuzz target.

/// A decoder of untrusted bytes, with its seed corpus and memory limits.
pub(crate) struct FuzzTarget {
    pub(crate) name: &'static str,
    /// Returns realistic valid inputs to mutate, one of each kind.
    pub(crate) samples: fn() -> Vec<Vec<u8>>,
    /// Decodes an input, and panics if an invariant is violated.
    pub(crate) run: fn(&[u8]),
    /// The allowed heap usage per input byte.
    pub(crate) heap_per_byte: usize,
    /// The allowed heap usage in addition, regardless of input size.
    pub(crate) heap_base: usize,
}
