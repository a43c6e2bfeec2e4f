//! Detects a copied data directory. The fingerprint file holds its own inode and birth time, which
//! a copy changes.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use synod_base::{LogPosition, decode_all, encode_to_vec};
use synod_sys::file::{Durability, replace};
use synod_sys::file_identity::FileIdentity;

const FILE_NAME: &str = "birthmark";
const TEMP_FILE_NAME: &str = ".birthmark";

/// Starts the file's content for [`DirectoryOrigin::SoleCopy`].
const SOLE_COPY_PREFIX: &[u8] = b"sole copy";

/// The result of checking a directory's fingerprint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DirectoryOrigin {
    /// The fingerprint does not match, or is corrupt.
    Copy,
    /// A copy that has run as its cluster's only voter, so no peer could confirm that it is
    /// current. Holds the end of its log before it first ran.
    SoleCopy(LogPosition),
    Original,
    /// The directory is new, restored, or from a release without fingerprints.
    Unmarked,
}

pub(crate) fn read(directory: &Path) -> io::Result<DirectoryOrigin> {
    let mut file = match File::open(directory.join(FILE_NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Ok(DirectoryOrigin::Unmarked);
        }
        file => file?,
    };
    let (file_identity, mut bytes) = (FileIdentity::from_file(&file)?, Vec::new());
    let stored = file.read_to_end(&mut bytes).ok().and_then(|_| decode_all(&bytes).ok());
    if let Some(end) = bytes.strip_prefix(SOLE_COPY_PREFIX).and_then(|end| decode_all(end).ok()) {
        return Ok(DirectoryOrigin::SoleCopy(end));
    }
    let is_original = stored.is_some_and(|(inode, time_ns)| {
        file_identity.matches(FileIdentity { inode, created_ns: time_ns })
    });
    Ok(if is_original { DirectoryOrigin::Original } else { DirectoryOrigin::Copy })
}

/// Marks the directory as the original.
pub(crate) fn write(directory: &Path) -> io::Result<()> {
    let temp_path = directory.join(TEMP_FILE_NAME);
    let mut options = File::options();
    let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(&temp_path)?;
    let FileIdentity { inode, created_ns: time_ns } = FileIdentity::from_file(&file)?;
    file.write_all(&encode_to_vec(&(inode, time_ns)))?;
    file.sync_all()?;
    fs::rename(temp_path, directory.join(FILE_NAME))?;
    synod_sys::file::sync_directory(directory)
}

/// Marks the directory as a sole voter's copy, whose log ended at `end`.
pub(crate) fn write_sole_copy(directory: &Path, end: LogPosition) -> io::Result<()> {
    let content = [SOLE_COPY_PREFIX, &encode_to_vec(&end)].concat();
    replace(&directory.join(FILE_NAME), &content, Durability::Durable)
}
