//! Reports tests that cannot run on this machine.

use std::io::{self, Write};

/// Prints the reason for skipping a test. Avoids `eprintln!`, whose output the harness captures for
/// passing tests.
pub(crate) fn skipped(reason: &str) {
    write!(io::stderr(), "\nSKIPPED: {reason}\n\n").expect("write to stderr");
}
