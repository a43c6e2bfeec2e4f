//! Reads the configurations and secrets that the manifest lists under `files`.

use std::path::Path;
use std::{env, fs, io};

/// Returns the current content of a file in `$SYNOD_FILES`.
///
/// # Errors
/// Fails if the variable is unset or the file cannot be read.
pub fn read_file(name: &str) -> io::Result<Vec<u8>> {
    let dir = env::var_os("SYNOD_FILES");
    let dir = dir.ok_or_else(|| io::Error::other(format!("set SYNOD_FILES to find {name}")))?;
    fs::read(Path::new(&dir).join(name))
        .map_err(|error| io::Error::other(format!("{name}: {error}")))
}
