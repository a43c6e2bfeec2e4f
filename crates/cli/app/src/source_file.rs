//! Reads the file of a configuration or a secret.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use synod_text::format_size;

/// Reads a regular file of at most `bytes_max`. A pipe could block, and cannot be read twice.
pub(crate) fn read(path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(bytes_max as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > bytes_max {
        let limit = format_size(bytes_max as u64);
        return Err(io::Error::other(format!("it exceeds the limit of {limit}")));
    }
    Ok(bytes)
}

/// Formats `path` for a message, relative to the working directory if it is below that.
pub(crate) fn display(path: &Path) -> String {
    let cwd = std::env::current_dir().unwrap_or_default();
    path.strip_prefix(cwd).unwrap_or(path).display().to_string()
}
