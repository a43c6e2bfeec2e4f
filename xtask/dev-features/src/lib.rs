//! This crate has no code. Its manifest enables features of other crates.
