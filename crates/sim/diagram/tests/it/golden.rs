//! Comparing with a file, or writing it.

use std::path::Path;
use std::{env, fs};

/// Asserts that `got` is what the file in `testdata` says.
///
/// # Panics
/// When it is not.
pub(crate) fn check(name: &str, actual: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(name);
    if env::var_os("SYNOD_REWRITE").is_some() {
        fs::write(&path, actual).expect("testdata can be written");
        return;
    }
    let expected =
        fs::read_to_string(&path).expect("the picture is there; SYNOD_REWRITE=1 makes it");
    if actual != expected {
        let differs = actual.lines().zip(expected.lines()).position(|(actual, old)| actual != old);
        panic!(
            "{name} differs from line {:?} on; look at it, then run with SYNOD_REWRITE=1\n\
             {actual}",
            differs.map(|line| line + 1)
        );
    }
}
