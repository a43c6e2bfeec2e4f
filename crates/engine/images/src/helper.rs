//! Works on files that belong to subordinate ids.
//!
//! An ordinary user must be root of a user namespace for that. Only a single-threaded process can
//! enter one, so the work runs in a child.

use std::io::{self, PipeReader};
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::{env, fs};

use rustix::process::geteuid;

use crate::error::{at, optional};
use crate::unpack::{ArchiveKind, unpack};

/// The first argument for which the program must call [`helper_main`].
pub const HELPER_COMMAND: &str = "image-helper";

/// Runs the child. Must be called before any thread is started.
#[must_use]
pub fn helper_main() -> ExitCode {
    let run = || {
        synod_sys::user_namespace::enter().map_err(io::Error::other)?;
        match &env::args_os().skip(2).collect::<Vec<_>>()[..] {
            [verb, path] if verb == "remove" => fs::remove_dir_all(path),
            [verb, path] if verb == "unpack" => {
                unpack(&mut io::stdin(), Path::new(path), ArchiveKind::Layer)
            }
            _ => Err(io::Error::other("expected `remove PATH` or `unpack PATH`")),
        }
    };
    let Err(error) = run() else { return ExitCode::SUCCESS };
    eprintln!("{error}");
    ExitCode::FAILURE
}

fn call(verb: &str, path: &Path, input: Stdio) -> io::Result<()> {
    let output = Command::new("/proc/self/exe")
        .args([HELPER_COMMAND, verb])
        .arg(path)
        .stdin(input)
        .output()?;
    match String::from_utf8_lossy(&output.stderr).trim() {
        _ if output.status.success() => Ok(()),
        "" => Err(io::Error::other(format!("failed to {verb}: {}", output.status))),
        message => Err(io::Error::other(message)),
    }
}

pub(crate) fn unpack_as_owner(
    mut input: PipeReader,
    destination: &Path,
    kind: ArchiveKind,
) -> io::Result<()> {
    if kind == ArchiveKind::Plain || geteuid().is_root() {
        return unpack(&mut input, destination, kind);
    }
    call("unpack", destination, input.into())
}

/// Removes a file or a directory if it exists, also if subordinate ids own parts of it.
pub fn remove_tree(path: &Path) -> io::Result<()> {
    match optional(fs::remove_dir_all(path)) {
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied && !geteuid().is_root() => {
            call("remove", path, Stdio::null())
        }
        result => result.map(drop),
    }
    .map_err(at(path))
}
