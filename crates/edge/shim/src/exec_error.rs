//! Why the system did not run a program that is there, in better words than its own.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

/// No first line that the kernel reads is longer.
const LINE_BYTES_MAX: u64 = 256;

/// Says why, without the program's path: that may be of the caller's `PATH`, and reasons get into the store.
pub(crate) fn describe_exec_error(program: &Path, error: &io::Error) -> String {
    let hint = match (error.kind(), interpreter(program)) {
        (io::ErrorKind::NotFound, Some(name)) => {
            format!("; is {name} there, the interpreter in its first line?")
        }
        (io::ErrorKind::NotFound, None) => "; was it built for another system?".to_owned(),
        (io::ErrorKind::PermissionDenied, Some(name)) => {
            format!("; may this user run it, and {name}, the interpreter in its first line?")
        }
        (io::ErrorKind::PermissionDenied, None) => "; may this user run it?".to_owned(),
        _ => String::new(),
    };
    format!("its program is there and does not run: {error}{hint}")
}

/// What the first line of a script asks for.
fn interpreter(program: &Path) -> Option<String> {
    let mut line = Vec::new();
    BufReader::new(File::open(program).ok()?.take(LINE_BYTES_MAX))
        .read_until(b'\n', &mut line)
        .ok()?;
    let line = String::from_utf8(line).ok()?;
    line.strip_prefix("#!")?.split_whitespace().next().map(str::to_owned)
}
