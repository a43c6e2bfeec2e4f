//! Golden file comparison.

use std::path::Path;
use std::{env, fs};

/// Compares `actual` with the file `name` in `testdata`.
///
/// # Panics
/// Panics if they differ.
pub(crate) fn check(name: &str, actual: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(name);
    if env::var_os("SYNOD_REWRITE").is_some() {
        fs::write(&path, actual).expect("testdata can be written");
        return;
    }
    let expected =
        fs::read_to_string(&path).expect("read golden file; create it with SYNOD_REWRITE=1");
    if actual != expected {
        let differs = actual.lines().zip(expected.lines()).position(|(actual, old)| actual != old);
        panic!(
            "{name} differs from line {:?} on; look at it, then run with SYNOD_REWRITE=1\n\
             {actual}",
            differs.map(|line| line + 1)
        );
    }
}
