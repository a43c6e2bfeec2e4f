//! Explains why an existing program could not be executed.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

/// The maximum length of a shebang line that the kernel reads.
const LINE_BYTES_MAX: u64 = 256;

/// Describes the error without the program's path. The path may come from the caller's `PATH`,
/// which must not reach the store.
pub(crate) fn describe_exec_error(program: &Path, error: &io::Error) -> String {
    let hint = match (error.kind(), interpreter(program)) {
        (io::ErrorKind::NotFound, Some(name)) => {
            format!("; check that its interpreter {name} exists")
        }
        (io::ErrorKind::NotFound, None) => "; was it built for another system?".to_owned(),
        (io::ErrorKind::PermissionDenied, Some(name)) => {
            format!("; check that this user can execute it and its interpreter {name}")
        }
        (io::ErrorKind::PermissionDenied, None) => {
            "; check that this user can execute it".to_owned()
        }
        _ => String::new(),
    };
    format!("its program exists but failed to execute: {error}{hint}")
}

/// Returns the interpreter from a script's shebang line.
fn interpreter(program: &Path) -> Option<String> {
    let mut line = Vec::new();
    BufReader::new(File::open(program).ok()?.take(LINE_BYTES_MAX))
        .read_until(b'\n', &mut line)
        .ok()?;
    let line = String::from_utf8(line).ok()?;
    line.strip_prefix("#!")?.split_whitespace().next().map(str::to_owned)
}
