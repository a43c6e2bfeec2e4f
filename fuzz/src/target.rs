//! What is fuzzed: a decoder, and inputs that it takes.

/// A decoder of bytes that others have made.
pub(crate) struct FuzzTarget {
    pub(crate) name: &'static str,
    /// Inputs to begin with: one of each kind, as they are really sent or written.
    pub(crate) samples: fn() -> Vec<Vec<u8>>,
    /// Reads an input. Panics when what it reads is not as it should be.
    pub(crate) run: fn(&[u8]),
    /// Memory that it may ask for, per byte of the input. What it makes of few bytes may be larger
    /// than they are, but only by so much.
    pub(crate) heap_per_byte: usize,
    /// Memory that it may ask for whatever the input is.
    pub(crate) heap_base: usize,
}
