//! Tests that this machine cannot run.

use std::io::{self, Write};

/// Says why a test is skipped. Not by a macro, whose words are kept back when a test passes.
pub(crate) fn skipped(reason: &str) {
    write!(io::stderr(), "\nSKIPPED: {reason}\n\n").expect("stderr is there");
}
