//! Works on files that belong to subordinate ids.
//!
//! An ordinary user must be root of a user namespace for that. Only a single-threaded process can
//! enter one, so the work runs in a child.

use std::collections::BTreeMap;
use std::io::{self, PipeReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::{env, fs};

use rustix::process::geteuid;

use crate::error::{at, optional};
use crate::repack::{pack, repack};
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
            [verb, path] if verb == "repack" => repack(Path::new(path), &mut io::stdout()),
            [verb, path] if verb == "unpack" => {
                unpack(&mut io::stdin(), Path::new(path), ArchiveKind::Layer)
            }
            [verb, json] if verb == "pack-data" => {
                pack(&serde_json::from_slice(json.as_encoded_bytes())?, &mut io::stdout())
            }
            [verb, path] if verb == "unpack-data" => {
                unpack(&mut io::stdin(), Path::new(path), ArchiveKind::Data)
            }
            _ => Err(io::Error::other("expected a known verb and its argument")),
        }
    };
    let Err(error) = run() else { return ExitCode::SUCCESS };
    eprintln!("{error}");
    ExitCode::FAILURE
}

fn call(
    verb: &str,
    argument: impl AsRef<std::ffi::OsStr>,
    input: Stdio,
    sink: &mut dyn Write,
) -> io::Result<()> {
    let mut child = Command::new("/proc/self/exe")
        .args([HELPER_COMMAND, verb])
        .arg(argument)
        .stdin(input)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let copied = child.stdout.take().map(|mut stdout| io::copy(&mut stdout, sink));
    let output = child.wait_with_output()?;
    copied.transpose()?;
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
    call("unpack", destination, input.into(), &mut io::sink())
}

pub(crate) fn repack_as_owner(layer: &Path, output: &mut dyn Write) -> io::Result<()> {
    if geteuid().is_root() {
        return repack(layer, output);
    }
    call("repack", layer, Stdio::null(), output)
}

/// Archives each directory under its name. Subordinate ids may own the files of a container.
pub fn pack_data(
    directories: &BTreeMap<String, PathBuf>,
    of_container: bool,
    output: &mut dyn Write,
) -> io::Result<()> {
    if !of_container || geteuid().is_root() {
        return pack(directories, output);
    }
    call("pack-data", serde_json::to_string(directories)?, Stdio::null(), output)
}

/// Unpacks the output of [`pack_data`] into an existing directory, and syncs it.
pub fn unpack_data(
    mut input: PipeReader,
    of_container: bool,
    destination: &Path,
) -> io::Result<()> {
    if !of_container || geteuid().is_root() {
        unpack(&mut input, destination, ArchiveKind::Data)?;
    } else {
        call("unpack-data", destination, input.into(), &mut io::sink())?;
    }
    Ok(rustix::fs::syncfs(fs::File::open(destination)?)?)
}

/// Removes a file or a directory if it exists, also if subordinate ids own parts of it.
pub fn remove_tree(path: &Path) -> io::Result<()> {
    match optional(fs::remove_dir_all(path)) {
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied && !geteuid().is_root() => {
            call("remove", path, Stdio::null(), &mut io::sink())
        }
        result => result.map(drop),
    }
    .map_err(at(path))
}
